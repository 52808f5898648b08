//! Generates the man pages from the help.

use std::path::Path;
use std::{fs, io};

use clap::Command;

/// Writes `pannier.1`, `pannier-job.1`, `pannier-job-run.1` and so on.
pub fn write(command: Command, directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    clap_mangen::generate_to(command, directory)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Cli;

    #[test]
    fn a_command_has_a_page_with_its_flags_and_examples() {
        let directory = tempfile::tempdir().unwrap();
        write(Cli::command(), directory.path()).unwrap();
        let page = fs::read_to_string(directory.path().join("pannier-job-run.1")).unwrap();
        assert!(page.contains("detach") && page.contains("pannier job run web.nomad.hcl"), "{page}");
    }
}
