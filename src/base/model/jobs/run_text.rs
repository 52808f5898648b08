//! Which texts of a run stay as they were sent. Everywhere else, the node replaces `${NAME}` as in a job file.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{Job, Task, Text};

/// The shells that take a script after `-c`, and expand `${NAME}` in it.
const SHELLS: [&str; 7] = ["sh", "ash", "bash", "dash", "ksh", "mksh", "zsh"];

/// What the caller of a run wants to pass unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Literal {
    #[default]
    Nothing,
    /// The values that a dispatch has given to these keys. The parameterized job keeps its own references.
    Meta(BTreeSet<Text>),
    /// The `config`, `env` and `meta` of a run of an image.
    Everything,
}

impl Job {
    pub fn literal(&self) -> &Literal {
        self.run.as_ref().map_or(&Literal::Nothing, |run| &run.literal)
    }

    /// Whether the node leaves the variables in the task's scripts to their shells.
    pub fn protects_scripts(&self) -> bool {
        self.is_image_run() && *self.literal() == Literal::Nothing
    }
}

impl Task {
    /// What follows the entrypoint in the command line, as it is written in the job.
    pub fn command_and_args(&self) -> impl Iterator<Item = &str> {
        let command = self.config.get("command").and_then(|command| command.as_str());
        command.into_iter().chain(self.config.texts("args"))
    }
}

/// The positions of the arguments that a shell gets as its script with `-c`. Another program may start the shell, as `env` does.
pub fn script_positions(command_line: &[impl AsRef<str>]) -> Vec<usize> {
    let mut positions = Vec::new();
    for (position, word) in command_line.iter().enumerate() {
        let file_name = word.as_ref().rsplit('/').next().unwrap_or_default();
        if SHELLS.contains(&file_name) {
            let first_argument = position + 1;
            positions.extend(script_among(&command_line[first_argument..]).map(|script| first_argument + script));
        }
    }
    positions
}

/// The position of a shell's first operand, if one of its options is `c`. Without that option, the operand is the name of a file.
fn script_among(arguments: &[impl AsRef<str>]) -> Option<usize> {
    let mut has_script = false;
    let mut position = 0;
    while let Some(option) = arguments.get(position).map(AsRef::as_ref).filter(|word| word.starts_with(['-', '+'])) {
        position += 1;
        match option {
            "-" | "--" => break,
            "--rcfile" | "--init-file" => position += 1,
            _ if option.starts_with("--") => {}
            letters => {
                has_script |= letters.contains('c');
                // Each of these letters takes a value, as in `-euo pipefail`.
                position += letters.matches(['o', 'O']).count();
            }
        }
    }
    (has_script && position < arguments.len()).then_some(position)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_script_is_the_first_operand_of_a_shell_with_the_option_c() {
        for line in [
            "sh -c SCRIPT",
            "sh -ec SCRIPT name argument",
            "/bin/bash -lc SCRIPT",
            "bash --login -euo pipefail +x -c SCRIPT",
            "bash --rcfile file -c -e -- SCRIPT",
            "env A=b sh -c SCRIPT",
            "busybox sh -c SCRIPT",
            "sh -c SCRIPT -- dash -c SCRIPT",
            "sh file -c argument",
            "bash --norc file",
            "sh -c",
            "python -c program",
            "ssh -c cipher host",
        ] {
            let words: Vec<&str> = line.split(' ').collect();
            let expected: Vec<usize> = (0..words.len()).filter(|position| words[*position] == "SCRIPT").collect();
            assert_eq!(script_positions(&words), expected, "{line}");
        }
    }
}
