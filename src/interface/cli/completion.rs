//! `completion`: prints shell completion scripts.

use clap::{Args, Command, ValueEnum};
use clap_complete::Shell;

use super::exit::{Exit, Outcome};
use super::output::print_bytes;

/// Print the completion script for a shell
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier completion bash > /etc/bash_completion.d/pannier
  pannier completion zsh > \"${fpath[1]}/_pannier\"
  pannier completion fish > ~/.config/fish/completions/pannier.fish")]
pub struct CompletionArgs {
    #[arg(value_name = "SHELL")]
    shell: SupportedShell,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum SupportedShell {
    Bash,
    Zsh,
    Fish,
}

/// Appended to the generated script, which only knows long flags with two dashes. It offers one dash unless the user typed two.
const BASH_ONE_DASH: &str = r#"
_pannier_one_dash() {
    local word="$2" previous="$3"
    [[ $word == -* && $word != --* ]] && word="-$word"
    [[ $previous == -[a-z]?* ]] && previous="-$previous"
    _pannier "$1" "$word" "$previous"
    [[ $2 == --* ]] || COMPREPLY=("${COMPREPLY[@]/#--/-}")
}

complete -F _pannier_one_dash -o bashdefault -o default pannier
"#;

impl CompletionArgs {
    pub fn run(self, command: Command) -> Outcome {
        print_bytes(&script(self.shell, command))?;
        Ok(Exit::Ok)
    }
}

pub fn script(shell: SupportedShell, mut command: Command) -> Vec<u8> {
    let (generator, addition) = match shell {
        SupportedShell::Bash => (Shell::Bash, BASH_ONE_DASH),
        SupportedShell::Zsh => (Shell::Zsh, ""),
        SupportedShell::Fish => (Shell::Fish, ""),
    };
    let mut script = Vec::new();
    clap_complete::generate(generator, &mut command, "pannier", &mut script);
    script.extend(addition.as_bytes());
    script
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use clap::CommandFactory as _;

    use super::*;
    use crate::Cli;

    /// What bash offers for the last word of a line.
    fn offered(line: &str) -> String {
        let words: Vec<&str> = line.split(' ').collect();
        let (previous, word) = (words[words.len() - 2], words[words.len() - 1]);
        // The script is too long for an argument, so it is written to a file.
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(&script(SupportedShell::Bash, Cli::command())).unwrap();
        let call = format!("_pannier_one_dash pannier '{word}' '{previous}'; echo \"${{COMPREPLY[@]}}\"");
        writeln!(file, "COMP_WORDS=({line}); COMP_CWORD={}; {call}", words.len() - 1).unwrap();
        let output = std::process::Command::new("bash").arg(file.path()).output().unwrap();
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    #[test]
    fn bash_completes_flags_with_the_dashes_that_were_typed() {
        assert_eq!(offered("pannier job run -de"), "-detach");
        assert_eq!(offered("pannier job run --de"), "--detach");
        assert_eq!(offered("pannier job hist"), "history");
    }
}
