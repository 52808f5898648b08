//! Handles Nomad's verbs and flags that no command declares, so that scripts written for Nomad work or get advice. `table` lists them.
//!
//! Only the parser of the verb on the command line gets its flags from the table. Help and completion never show them.

pub mod agent_verbs;
mod table;
#[cfg(test)]
mod tests;

use std::ffi::OsString;

use anyhow::bail;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches as _};

use crate::argv;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{note, print};
use crate::ui::{Page, PageRequest};
use pannier_util::random::random_u128;

/// What a verb does.
#[derive(Clone, Copy)]
enum Verb {
    /// It is another name of this verb.
    Alias(&'static str),
    /// It prints a secret for the setting `encrypt`.
    GenerateKey,
    /// It succeeds with a warning that has this reason.
    Unneeded(&'static str),
    /// It fails with this advice.
    Refused(&'static str),
}

/// What a flag does.
#[derive(Clone, Copy)]
enum Flag {
    /// The command always does what the flag asks for.
    Implied,
    /// It opens the page of the web interface for the command's first argument.
    Opens(Page),
    /// The command runs without it, after a warning with this reason.
    Ignored(&'static str),
    /// The command fails with this advice, because running without the flag could do harm.
    Refused(&'static str),
}

/// Replaces an alias in a command line. Returns the outcome of a verb that the table handles alone.
pub fn handle_verb(argv: &mut Vec<OsString>) -> Option<Outcome> {
    let is_given = |name: &&str| name.split(' ').zip(1..).all(|(word, position)| argv.get(position).is_some_and(|given| given == word));
    let (name, verb) = table::VERBS.iter().find_map(|(names, verb)| Some((names.split(',').find(is_given)?, *verb)))?;
    let asks_for_help = argv.iter().any(|word| word == "-h" || word == "-help" || word == "--help");
    let text = match verb {
        Verb::Alias(other) => {
            let arguments = argv.split_off(1 + name.split(' ').count());
            argv.truncate(1);
            argv.extend(other.split(' ').map(OsString::from).chain(arguments));
            return None;
        }
        Verb::GenerateKey if asks_for_help => "Print a random secret for the setting `encrypt` of servers".to_owned(),
        Verb::GenerateKey => STANDARD.encode([random_u128().to_le_bytes(), random_u128().to_le_bytes()].as_flattened()),
        Verb::Unneeded(reason) | Verb::Refused(reason) if asks_for_help => format!("`{name}` is only Nomad's: {reason}"),
        Verb::Unneeded(reason) => {
            note(&format!("Warning: `{name}` has no effect: {reason}"));
            return Some(Ok(Exit::Ok));
        }
        Verb::Refused(advice) => return Some(Err(anyhow::anyhow!("`{name}` is not supported: {advice}"))),
    };
    Some(print(&text).map(|()| Exit::Ok).map_err(Into::into))
}

/// The flags of the table for the verb of one command line.
pub struct ExtraFlags {
    /// The words of the verb.
    path: Vec<String>,
    /// Id of the verb's first argument.
    first_argument: Option<String>,
    /// Names as in the table.
    flags: Vec<(&'static str, Flag)>,
}

impl ExtraFlags {
    pub fn of(root: &Command, argv: &[OsString]) -> Self {
        let (mut command, mut path) = (root, Vec::new());
        for word in argv.iter().skip(1) {
            let named = argv::subcommands(command, &word.to_string_lossy());
            let Some(last) = named.last() else { break };
            command = last;
            path.extend(named.iter().map(|subcommand| subcommand.get_name().to_owned()));
        }
        let verb = path.join(" ");
        let mut flags = Vec::new();
        for (_, names, flag) in table::FLAGS.iter().filter(|(verbs, ..)| verbs.split(',').any(|name| name == verb)) {
            flags.extend(names.split(' ').map(|name| (name, *flag)));
        }
        Self { path, first_argument: command.get_positionals().next().map(|argument| argument.get_id().to_string()), flags }
    }

    /// Makes the parser accept the flags.
    pub fn add_to(&self, root: Command) -> Command {
        if self.flags.is_empty() { root } else { self.add_below(root, &self.path) }
    }

    fn add_below(&self, mut command: Command, path: &[String]) -> Command {
        if let [name, rest @ ..] = path {
            return command.mut_subcommand(name, |subcommand| self.add_below(subcommand, rest));
        }
        for (name, _) in &self.flags {
            let action = if name.ends_with('=') { ArgAction::Append } else { ArgAction::SetTrue };
            command = command.arg(Arg::new(*name).long(name.trim_end_matches('=')).action(action).hide(true));
        }
        command
    }

    /// Prints the warnings for the flags that were given. Returns the page that `-ui` asks for.
    ///
    /// # Errors
    /// A flag is refused.
    pub fn apply(&self, root: &ArgMatches) -> anyhow::Result<Option<PageRequest>> {
        let mut matches = root;
        while let Some((_, below)) = matches.subcommand() {
            matches = below;
        }
        let mut request = None;
        for (id, flag) in &self.flags {
            if matches.value_source(id) != Some(clap::parser::ValueSource::CommandLine) {
                continue;
            }
            // A value may be a secret, so messages have only the name.
            let name = id.trim_end_matches('=');
            match *flag {
                Flag::Implied => {}
                Flag::Ignored(reason) => note(&format!("Warning: -{name} has no effect: {reason}")),
                Flag::Refused(advice) => bail!("-{name} is not supported: {advice}"),
                Flag::Opens(page) => {
                    let argument = self.first_argument.as_deref().and_then(|id| matches.get_raw(id)?.next());
                    let argument = argument.map(|text| text.to_string_lossy().into_owned()).unwrap_or_default();
                    request = Some(PageRequest { page, argument, connection: Connection::from_arg_matches(matches)? });
                }
            }
        }
        Ok(request)
    }
}
