//! `pannier --help`: the commands that a new user needs, on one screen. `command_groups` lists all of them.

use clap::Command;

/// The descriptions are shorter than those of the commands themselves, so that each fits in one line.
const COMMANDS: &[(&str, &str)] = &[
    ("agent", "Run the agent; with -dev, a cluster of one for trying things"),
    ("install", "Make this machine a server or a node"),
    ("token", "Let another machine join the cluster"),
    ("status", "Show what runs, and what is wrong"),
    ("job", "Deploy a job file: plan, run, status, logs, stop"),
    ("alloc", "Look into an instance: status, logs, exec, fs"),
    ("batch", "Run a command for many lines of input"),
    ("compose", "Deploy a Compose project: up, ps, logs, exec, rollback"),
    ("node", "Show the machines, and empty one for maintenance"),
    ("site", "Show the sites of a fleet, and replace their nodes"),
    ("volume", "Back up, restore and move data"),
    ("ui", "Open the web interface"),
    ("docs", "Read getting-started, first-site, first-fleet or first-batch"),
];

const EXAMPLES: &[(&str, &str)] = &[
    ("pannier job run hello.nomad.hcl", "deploys a job file"),
    ("pannier compose up -d --wait", "deploys a Compose project"),
    ("pannier batch run -- echo ::: a b", "runs two processes"),
];

/// Makes this text the help of `root`.
pub fn add_to(root: Command) -> Command {
    let heading = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();
    let mut template = String::from("{about-with-newline}{usage-heading} {usage}\n\n");
    template += &format!("{heading}Commands:{heading:#}\n");
    let name_width = first_column_width(COMMANDS);
    for (name, description) in COMMANDS {
        template += &format!("  {literal}{name:name_width$}{literal:#}  {description}\n");
    }
    template += &format!("\n{heading}Examples:{heading:#}\n");
    let example_width = first_column_width(EXAMPLES);
    for (example, comment) in EXAMPLES {
        template += &format!("  {example:example_width$}  # {comment}\n");
    }
    template += "\n`pannier help all` lists all commands, and `pannier help COMMAND` explains one.";
    root.help_template(template)
}

fn first_column_width(rows: &[(&str, &str)]) -> usize {
    rows.iter().map(|(first, _)| first.len()).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use clap::CommandFactory as _;

    use super::*;
    use crate::{Cli, argv};

    #[test]
    fn the_help_fits_one_screen() {
        let help = add_to(Cli::command()).render_help().to_string();
        assert!(help.lines().count() <= 24, "{help}");
        assert!(help.lines().all(|line| line.len() <= 80), "{help}");
    }

    #[test]
    fn the_help_names_each_first_guide() {
        let help = add_to(Cli::command()).render_help().to_string();
        for guide in ["getting-started", "first-site", "first-fleet", "first-batch"] {
            assert!(help.contains(guide), "{help}");
        }
    }

    #[test]
    fn the_commands_exist_and_the_examples_are_valid() {
        let mut root = Cli::command();
        for (name, _) in COMMANDS {
            assert!(root.find_subcommand(name).is_some(), "{name}");
        }
        for (example, _) in EXAMPLES {
            let words = argv::normalize(&root, example.split(' ').map(OsString::from));
            if let Err(error) = root.try_get_matches_from_mut(words) {
                panic!("{example}: {error}");
            }
        }
    }
}
