//! `-t`: formats the JSON of a verb with a Go template.
//!
//! No verb declares the flag. It is added to every verb whose `-json` prints a document, and is replaced by `-json` before the command line
//! is parsed. [`crate::output::print_json`] then renders the template instead of printing the document.

use std::ffi::OsString;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, bail};
use clap::{Arg, Command};
use pannier_template::Template;

use crate::output::{note, print_bytes};

const ID: &str = "output_template";
pub const LETTER: char = 't';

/// Verbs whose `-json` is about a file, or prints a stream of lines.
const WITHOUT_DOCUMENT: &str = "job logs,job plan,job run,job template,job validate,monitor,namespace apply,node pool apply,node pool init,\
    batch results,batch run,compose events,operator upgrade,plan,quota apply,quota init,run,validate,volume init";

static TEMPLATE: OnceLock<Template> = OnceLock::new();
static WAS_RENDERED: AtomicBool = AtomicBool::new(false);

/// Adds the flag to a top-level command and to the verbs below it.
pub fn add_flag(command: Command) -> Command {
    add_below("", command)
}

fn add_below(parent: &str, command: Command) -> Command {
    let path = format!("{parent} {}", command.get_name());
    let has_json = command.get_arguments().any(|flag| flag.get_long() == Some("json"));
    let has_letter = command.get_arguments().any(|flag| flag.get_short() == Some(LETTER));
    if !has_json || has_letter || WITHOUT_DOCUMENT.split(',').any(|verb| verb == path.trim_start()) {
        return command.mut_subcommands(|subcommand| add_below(&path, subcommand));
    }
    let help = "Format the output with a Go template, which sees what `nomad` prints with -json";
    command.arg(Arg::new(ID).short(LETTER).value_name("TEMPLATE").allow_hyphen_values(true).help(help))
}

/// Replaces `-t` by `-json` in a normalized command line, and keeps the template for [`render`].
///
/// # Errors
/// The template is invalid, or `-json` is given too.
pub fn take(root: &Command, argv: &mut Vec<OsString>) -> anyhow::Result<()> {
    if let Some(source) = replace(root, argv)? {
        let _ = TEMPLATE.set(Template::parse_for_output(&source).context("-t")?);
    }
    Ok(())
}

fn replace(root: &Command, argv: &mut Vec<OsString>) -> anyhow::Result<Option<String>> {
    let (mut verb, mut position) = (root, 1);
    while let Some(subcommand) = argv.get(position).and_then(|word| verb.find_subcommand(word)) {
        (verb, position) = (subcommand, position + 1);
    }
    if verb.get_arguments().all(|flag| flag.get_id() != ID) {
        return Ok(None);
    }
    let (first_flag, mut source, mut has_json) = (position, String::new(), false);
    while let Some(word) = argv.get(position).map(|word| word.to_string_lossy().into_owned()).filter(|word| word != "--") {
        match word.split_once('=') {
            Some(("-t" | "--t", value)) => {
                source = value.to_owned();
                argv.remove(position);
            }
            // The parser reports a missing value.
            None if (word == "-t" || word == "--t") && position + 1 < argv.len() => {
                source = argv.remove(position + 1).to_string_lossy().into_owned();
                argv.remove(position);
            }
            _ => {
                has_json |= word == "--json";
                position += 1;
            }
        }
    }
    // As in Nomad, an empty template is none.
    if source.is_empty() {
        return Ok(None);
    }
    if has_json {
        bail!("-json and -t cannot be used together: leave out one of them");
    }
    argv.insert(first_flag, "--json".into());
    Ok(Some(source))
}

pub fn is_set() -> bool {
    TEMPLATE.get().is_some()
}

/// Prints a JSON document through the template, and a line break. `None` without `-t`.
pub fn render(json: &str) -> Option<anyhow::Result<()>> {
    let template = TEMPLATE.get()?;
    WAS_RENDERED.store(true, Ordering::Relaxed);
    let print = || {
        let mut text = template.render_output(&serde_json::from_str(json)?).context("-t")?;
        text.push(b'\n');
        Ok(print_bytes(&text)?)
    };
    Some(print())
}

/// Another flag, such as `-monitor`, may take precedence over the template.
pub fn warn_if_unused() {
    if is_set() && !WAS_RENDERED.load(Ordering::Relaxed) {
        note("Warning: -t had no effect, because the command printed no JSON");
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::{Cli, argv};

    /// The template, and the rest of the line.
    fn replaced(line: &str) -> anyhow::Result<(Option<String>, String)> {
        let root = Cli::command();
        let mut argv = argv::normalize(&root, format!("pannier {line}").split(' ').map(OsString::from));
        let source = replace(&root, &mut argv)?;
        root.try_get_matches_from(&argv)?;
        Ok((source, argv[1..].iter().map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")))
    }

    #[test]
    fn the_flag_becomes_json() {
        for (line, source, rest) in [
            ("node status -t {{.ID}} -self", Some("{{.ID}}"), "node status --json --self"),
            ("node-status -t=a=b", Some("a=b"), "node status --json"),
            ("job status --t -x web", Some("-x"), "job status --json web"),
            ("job status -t= -json", None, "job status --json"),
            ("job status -token -t web", None, "job status --token=-t web"),
            ("job status -- -t", None, "job status -- -t"),
            ("alloc exec -t abc ls -t x", None, "alloc exec -t abc -- ls -t x"),
        ] {
            assert_eq!(replaced(line).unwrap(), (source.map(str::to_owned), rest.to_owned()), "{line}");
        }
        for line in ["job status -json -t x", "job status -t", "job status -typo", "job run -t x a.hcl"] {
            assert!(replaced(line).is_err(), "{line}");
        }
    }

    fn check(command: &Command, path: &str) {
        let path = format!("{path} {}", command.get_name());
        command.get_subcommands().for_each(|subcommand| check(subcommand, &path));
        let Some(json) = command.get_arguments().find(|flag| flag.get_long() == Some("json")) else { return };
        let help = json.get_help().unwrap().to_string();
        let is_about_a_file = help.starts_with("Read ") || help.starts_with("Write ");
        let is_stream = help.contains(" line");
        let has_flag = command.get_arguments().any(|flag| flag.get_id() == ID);
        assert_eq!(has_flag, !is_about_a_file && !is_stream, "{path}: see WITHOUT_DOCUMENT");
    }

    #[test]
    fn every_verb_that_prints_a_document_has_the_flag() {
        check(&Cli::command(), "");
    }
}
