//! Turns the lines that `batch run` reads into the entries of a batch.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};

use crate::jobs::dispatch_batch;
use pannier_model::batch::MAX_POSITIONS;
use pannier_model::run_text::script_positions;
use pannier_wire::types::run::RunRequest;

/// The environment variable that has the line.
pub const VARIABLE: &str = "LINE";

const PLACEHOLDER: &str = "{}";

/// A line of the input that stands for a run.
#[derive(Clone, Copy, Debug)]
pub struct Line<'a> {
    /// Begins at 1, and counts the skipped lines too.
    pub number: usize,
    pub text: &'a str,
}

/// How a run gets its line.
#[derive(Debug)]
pub enum LineUse {
    /// Only in [`VARIABLE`]. All runs have this command.
    Variable(Vec<String>),
    /// Also in place of each [`PLACEHOLDER`] of this command.
    Arguments(Vec<String>),
    /// As the parameters of a parameterized job.
    Dispatch,
}

impl LineUse {
    /// # Errors
    /// A shell would execute the line.
    pub fn of_command(command: &[String]) -> anyhow::Result<Self> {
        let mut words = command.to_vec();
        if !words.iter().any(|word| word.contains(PLACEHOLDER)) {
            if !script_positions(command).is_empty() {
                return Ok(Self::Variable(words));
            }
            words.push(PLACEHOLDER.to_owned());
        }
        let is_executed = script_positions(&words).into_iter().any(|position| words[position].contains(PLACEHOLDER));
        ensure!(
            !is_executed,
            "the shell would execute each line as a part of its script: write \"${VARIABLE}\" instead of {PLACEHOLDER}, as in \
             sh -c 'echo \"${VARIABLE}\"'"
        );
        Ok(Self::Arguments(words))
    }

    /// The command for the defaults of the batch.
    pub fn shared_command(&self) -> Vec<String> {
        match self {
            Self::Variable(command) => command.clone(),
            Self::Arguments(_) | Self::Dispatch => Vec::new(),
        }
    }

    /// The lines that stand for runs. All are checked here, so that a bad one starts nothing.
    ///
    /// # Errors
    /// A line cannot be used, or there are none or too many.
    pub fn lines<'a>(&self, input: &'a str) -> anyhow::Result<Vec<Line<'a>>> {
        let all = input.lines().zip(1..).map(|(text, number)| Line { number, text });
        let lines: Vec<Line<'a>> = all.filter(|line| !self.skips(line.text)).collect();
        ensure!(!lines.is_empty(), "standard input has no lines, so there is nothing to run");
        ensure!(lines.len() <= MAX_POSITIONS, "{} lines are more than the {MAX_POSITIONS} runs of a batch: split the input", lines.len());
        for line in &lines {
            self.entry(*line)?;
        }
        Ok(lines)
    }

    fn skips(&self, text: &str) -> bool {
        match self {
            Self::Variable(_) | Self::Arguments(_) => text.trim().is_empty(),
            Self::Dispatch => dispatch_batch::is_skipped(text),
        }
    }

    /// What the run of this line adds to the defaults.
    ///
    /// # Errors
    /// The line cannot be used. The error has its number.
    pub fn entry(&self, line: Line<'_>) -> anyhow::Result<RunRequest> {
        let command = match self {
            Self::Variable(_) => Vec::new(),
            Self::Arguments(words) => words.iter().map(|word| word.replace(PLACEHOLDER, line.text)).collect(),
            Self::Dispatch => {
                let run = dispatch_batch::parse_line(line.text).with_context(|| format!("line {}", line.number))?;
                return Ok(RunRequest { meta: run.meta, payload: run.payload.into_bytes(), ..RunRequest::default() });
            }
        };
        ensure!(!line.text.contains('\0'), "line {} has a NUL character, which no program can get: use line breaks instead", line.number);
        let env = BTreeMap::from([(VARIABLE.to_owned(), line.text.to_owned())]);
        Ok(RunRequest { command, env, ..RunRequest::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line_use(command: &[&str]) -> anyhow::Result<LineUse> {
        LineUse::of_command(&command.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn the_line_is_an_argument_unless_a_script_reads_it() {
        let text = " a {} $(b)";
        for (command, expected) in [
            (&["echo"][..], &["echo", text][..]),
            (&[], &[text]),
            (&["cp", "{}", "{}.old"], &["cp", text, " a {} $(b).old"]),
            (&["sh", "-c", "echo $LINE"], &["sh", "-c", "echo $LINE"]),
            (&["sh", "-c", "echo $1", "sh", "{}"], &["sh", "-c", "echo $1", "sh", text]),
            (&["sh", "file.sh"], &["sh", "file.sh", text]),
        ] {
            let line_use = line_use(command).unwrap();
            let entry = line_use.entry(Line { number: 1, text }).unwrap();
            assert_eq!(entry.env[VARIABLE], text);
            assert_eq!([line_use.shared_command(), entry.command].concat(), expected);
        }
    }

    #[test]
    fn a_line_never_becomes_a_part_of_a_script() {
        for command in [&["sh", "-c", "echo {}"][..], &["env", "bash", "-ec", "{}"], &["sh", "-c"]] {
            assert!(line_use(command).unwrap_err().to_string().contains("\"$LINE\""), "{command:?}");
        }
    }

    #[test]
    fn skipped_lines_keep_their_numbers() {
        let echo = line_use(&["echo"]).unwrap();
        let lines = echo.lines("a\r\n\n \n# b").unwrap();
        assert_eq!(lines.iter().map(|line| (line.number, line.text)).collect::<Vec<_>>(), [(1, "a"), (4, "# b")]);
        assert!(echo.lines("\n").unwrap_err().to_string().contains("no lines"));
        assert!(echo.lines("a\nb\0c").unwrap_err().to_string().contains("line 2"));
    }

    #[test]
    fn the_lines_for_a_job_are_its_parameters() {
        let lines = LineUse::Dispatch.lines("# films\nfile=\"a b\"\n").unwrap();
        assert_eq!(LineUse::Dispatch.entry(lines[0]).unwrap().meta["file"], "a b");
        assert_eq!(LineUse::Dispatch.lines("a=1\n\nb").unwrap_err().to_string(), "line 3");
    }
}
