//! Asks QEMU for its properties.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::machine::hypervisor::Properties;

pub fn properties(program: &Path) -> Properties {
    let ask = |arguments: &[&str]| {
        let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
        output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
    };
    let version = version(&ask(&["--version"])).unwrap_or_default().to_owned();
    Properties { version, machine_types: machine_types(&ask(&["-machine", "help"])) }
}

/// Parses "QEMU emulator version 7.2.22 (Debian ...)".
fn version(text: &str) -> Option<&str> {
    text.lines().next()?.split("version ").nth(1)?.split(' ').next()
}

/// Parses the list of machine types. Versions such as `pc-q35-7.2` are left out.
fn machine_types(text: &str) -> String {
    let lines = text.lines().skip(1).filter_map(|line| line.split_whitespace().next());
    let mut names: Vec<&str> = lines.filter(|name| !name.contains('.') && *name != "none").collect();
    names.sort();
    names.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_emulator_says_what_it_is() {
        assert_eq!(version("QEMU emulator version 7.2.22 (Debian 1:7.2)\nCopyright"), Some("7.2.22"));
        let help = "Supported machines are:\nmicrovm              microvm (i386)\npc                   Standard PC (alias of pc-i440fx-7.2)\npc-i440fx-7.2        Standard PC\nnone                 empty machine\n";
        assert_eq!(machine_types(help), "microvm,pc");
    }
}
