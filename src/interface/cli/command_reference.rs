//! Generates the manual's page `commands` from the help.

use clap::{Arg, Args as _, Command, CommandFactory as _};

use crate::Cli;
use crate::connection::Connection;

const COLUMNS: usize = 120;

/// Markdown, without the title.
pub fn text() -> String {
    let connection = Command::new("pannier").disable_help_flag(true).help_template("{all-args}").term_width(COLUMNS);
    let mut page = format!(
        "This page is generated from the help of each command. Long flags take one dash or two. Commands that talk to an agent\n\
         also have these flags:\n\n{}",
        code_block(Connection::augment_args(connection))
    );
    write_commands(&mut page, "pannier", &Cli::command());
    page
}

/// The help of all commands below `parent`. The flags of the connection are the same everywhere, and are left out.
fn write_commands(page: &mut String, parent_path: &str, parent: &Command) {
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        let path = format!("{parent_path} {}", command.get_name());
        if command.has_subcommands() {
            write_commands(page, &path, command);
            continue;
        }
        let hide = |flag: Arg| if flag.get_help_heading() == Some("Connection") { flag.hide(true) } else { flag };
        let shown = command.clone().mut_args(hide).disable_help_flag(true).bin_name(&path).term_width(COLUMNS);
        page.push_str(&format!("\n## {path}\n\n{}", code_block(shown)));
    }
}

fn code_block(mut command: Command) -> String {
    let help = command.render_help().to_string();
    format!("```text\n{}\n```\n", help.trim().lines().map(str::trim_end).collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_has_a_section_with_its_own_flags() {
        let page = text();
        let section = page.split("\n## ").find(|section| section.starts_with("pannier job run\n")).unwrap();
        assert!(section.contains("-detach") && section.contains("pannier job run web.nomad.hcl"), "{section}");
        assert!(!section.contains("-ca-cert") && page.contains("-ca-cert"));
    }
}
