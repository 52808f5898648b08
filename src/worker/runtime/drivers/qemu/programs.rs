//! Finds the programs that are installed on the node.

use std::path::PathBuf;

pub fn find(program: &str) -> Option<PathBuf> {
    if program.contains('/') {
        return Some(PathBuf::from(program)).filter(|path| path.is_file());
    }
    pannier_util::system_program::in_path(program)
}

pub fn missing(emulator: &str) -> String {
    format!("there is no {emulator} in the agent's $PATH: install QEMU (on Debian, the package qemu-system)")
}
