//! Turns the lines that `batch run` reads into the entries of a batch.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};

use super::lists::Lists;
use super::placeholders;
use crate::jobs::dispatch_batch;
use pannier_model::batch::MAX_POSITIONS;
use pannier_model::run_text::script_positions;
use pannier_wire::types::run::RunRequest;

/// The environment variable that has the line.
pub const VARIABLE: &str = "LINE";

/// A line of the input, or a combination of the lists, that stands for a run.
#[derive(Clone, Copy, Debug)]
pub struct Line<'a> {
    /// Begins at 1, and counts the skipped lines too.
    pub number: usize,
    pub text: &'a str,
}

/// How a run gets its line.
#[derive(Debug)]
pub enum LineUse {
    /// Only in the environment. All runs have this command.
    Variable(Vec<String>, Lists),
    /// Also in place of the placeholders of this command, outside its scripts.
    Arguments(Vec<String>, Lists),
    /// As the parameters of a parameterized job.
    Dispatch,
}

impl LineUse {
    /// # Errors
    /// A shell would execute the line, or the lists cannot be used.
    pub fn of_command(command: &[String]) -> anyhow::Result<Self> {
        let (mut words, lists) = Lists::split(command)?;
        let values = lists.len().max(1);
        let scripts = script_positions(&words);
        let mut arguments = words.iter().enumerate().filter(|(position, _)| !scripts.contains(position));
        let has_placeholder = arguments.any(|(_, word)| placeholders::is_in_argument(word, values));
        if !has_placeholder && scripts.is_empty() {
            words.extend((1..=values).map(|number| format!("{{{number}}}")));
        }
        // After `sh -c` without a script, an appended value would be the script.
        for position in script_positions(&words) {
            let Some(found) = placeholders::first_in_script(&words[position], values) else { continue };
            let number = found.trim_matches(['{', '}']).parse::<usize>().ok();
            let variable = number.and_then(|number| lists.variables().nth(number - 1)).unwrap_or_else(|| VARIABLE.to_owned());
            bail!(
                "the shell would execute each value as a part of its script: write \"${variable}\" instead of {found}, as in \
                 sh -c 'echo \"${variable}\"'"
            );
        }
        Ok(if has_placeholder || scripts.is_empty() { Self::Arguments(words, lists) } else { Self::Variable(words, lists) })
    }

    /// `None` if the lines come from standard input.
    pub fn lists(&self) -> Option<&Lists> {
        match self {
            Self::Variable(_, lists) | Self::Arguments(_, lists) => (!lists.is_empty()).then_some(lists),
            Self::Dispatch => None,
        }
    }

    /// The environment variables that differ between the runs.
    pub fn variables(&self) -> Vec<String> {
        let of_lists = self.lists().into_iter().flat_map(Lists::variables);
        of_lists.chain([VARIABLE.to_owned()]).collect()
    }

    /// The command for the defaults of the batch.
    pub fn shared_command(&self) -> Vec<String> {
        match self {
            Self::Variable(command, _) => command.clone(),
            Self::Arguments(..) | Self::Dispatch => Vec::new(),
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
            Self::Variable(..) | Self::Arguments(..) => text.trim().is_empty(),
            Self::Dispatch => dispatch_batch::is_skipped(text),
        }
    }

    /// What the run of this line adds to the defaults.
    ///
    /// # Errors
    /// The line cannot be used. The error has its number.
    pub fn entry(&self, line: Line<'_>) -> anyhow::Result<RunRequest> {
        let values = self.lists().map_or_else(|| vec![line.text], |lists| lists.values(line.number - 1));
        let command = match self {
            Self::Variable(..) => Vec::new(),
            Self::Arguments(words, _) => filled(words, line.text, &values),
            Self::Dispatch => {
                let run = dispatch_batch::parse_line(line.text).with_context(|| format!("line {}", line.number))?;
                return Ok(RunRequest { meta: run.meta, payload: run.payload.into_bytes(), ..RunRequest::default() });
            }
        };
        ensure!(!line.text.contains('\0'), "line {} has a NUL character, which no program can get: use line breaks instead", line.number);
        let mut env = BTreeMap::from([(VARIABLE.to_owned(), line.text.to_owned())]);
        if let Some(lists) = self.lists() {
            env.extend(lists.variables().zip(values.into_iter().map(str::to_owned)));
        }
        Ok(RunRequest { command, env, ..RunRequest::default() })
    }
}

/// The lines for the texts of [`Lists::texts`]. None is skipped, because its number selects its values.
pub fn numbered(texts: &[String]) -> Vec<Line<'_>> {
    texts.iter().zip(1..).map(|(text, number)| Line { number, text }).collect()
}

/// The command of one run. Its scripts stay as they are.
fn filled(words: &[String], line: &str, values: &[&str]) -> Vec<String> {
    let scripts = script_positions(words);
    let mut command = Vec::new();
    for (position, word) in words.iter().enumerate() {
        command.push(if scripts.contains(&position) { word.clone() } else { placeholders::replace(word, line, values) });
    }
    command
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
            (&["echo", "{1}", "{2}"], &["echo", text, "{2}"]),
            (&["sh", "-c", "awk '{1}' ${1}", "sh", "{1}"], &["sh", "-c", "awk '{1}' ${1}", "sh", text]),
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
        for command in [&["sh", "-c", "echo {}"][..], &["env", "bash", "-ec", "{}"], &["sh", "-c"], &["sh", "-c", "echo {1}"]] {
            assert!(line_use(command).unwrap_err().to_string().contains("\"$LINE\""), "{command:?}");
        }
    }

    #[test]
    fn the_values_of_lists_are_arguments_and_variables() {
        for (command, expected) in [
            (&["echo"][..], &["echo", "b c", "1"][..]),
            (&["echo", "{2}-{1}", "{}"], &["echo", "1-b c", "b c 1"]),
            (&["sh", "-c", "echo $ARG1"], &["sh", "-c", "echo $ARG1"]),
        ] {
            let line_use = line_use(&[command, &[":::", "", "b c", ":::", "1", "2"][..]].concat()).unwrap();
            let texts = line_use.lists().unwrap().texts();
            let entry = line_use.entry(numbered(&texts)[2]).unwrap();
            assert_eq!(line_use.variables().iter().map(|name| entry.env[name].as_str()).collect::<Vec<_>>(), ["b c", "1", "b c 1"]);
            assert_eq!([line_use.shared_command(), entry.command].concat(), expected);
        }
    }

    #[test]
    fn a_value_never_becomes_a_part_of_a_script() {
        assert!(line_use(&["sh", "-c", "echo {2}", ":::", "a", ":::", "b"]).unwrap_err().to_string().contains("$ARG2"));
        assert!(line_use(&["sh", "-c", ":::", "a"]).unwrap_err().to_string().contains("$ARG1"));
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
