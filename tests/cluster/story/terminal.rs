//! A shell of root on a machine that also has its own `/etc`, `/usr/local` and `/var/lib`.

use std::fs;

use pannier_kit::builders::Builder;
use pannier_kit::machine::Machine;
use pannier_kit::{must, program};

/// The directory of the scripts that machines and containers run.
pub const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/story");

/// The home directory is the machine's disk. It has the program as `pannier`.
#[derive(Clone, Copy)]
pub struct Terminal<'a>(pub &'a Machine);

impl Terminal<'_> {
    pub fn prepare(&self, name_server: &str, builder: &Builder) {
        must(
            self.0
                .command("bash")
                .arg(format!("{SCRIPTS}/prepare.sh"))
                .arg(self.0.dir())
                .arg(self.0.log_path())
                .args([program(), name_server])
                .arg(builder.program()),
        );
    }

    /// Runs lines in a shell of root, up to the first that fails. Returns whether all succeeded, and their output and error output.
    pub fn try_run(&self, lines: &str) -> (bool, String) {
        let (home, path) = (self.0.dir(), std::env::var("PATH").unwrap_or_default());
        let mut command = self.0.command("bash");
        command.args(["-ec", &format!("exec 2>&1\nsudo() {{ \"$@\"; }}\ncd\n{lines}")]);
        command.env_clear().env("PATH", format!("/usr/local/bin:{path}")).env("HOME", home).env("TMPDIR", home);
        // Only the visitors' machine has this file.
        let output = command.env("SSL_CERT_FILE", home.join("roots.pem")).output().expect("nsenter runs");
        (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    }

    /// The lines must succeed.
    pub fn run(&self, lines: &str) -> String {
        let (has_succeeded, output) = self.try_run(lines);
        eprintln!("$ {}\n{output}", lines.trim_end());
        assert!(has_succeeded, "{lines}\n{output}");
        output
    }

    /// The lines must fail.
    pub fn run_failing(&self, lines: &str) -> String {
        let (has_succeeded, output) = self.try_run(lines);
        assert!(!has_succeeded, "{lines}\n{output}");
        output
    }

    /// Writes a file in the home directory.
    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.0.dir().join(name), text).expect("the file is written");
    }
}

/// The secret in the output of `acl token create`.
pub fn secret_id(output: &str) -> &str {
    let line = output.lines().find(|line| line.starts_with("Secret ID")).expect("a token was created");
    line.split(' ').next_back().expect("a secret")
}

/// The lines of an output from the first that contains `first` to the next that contains `last`.
pub fn excerpt(output: &str, first: &str, last: &str) -> String {
    let lines: Vec<&str> = output.lines().skip_while(|line| !line.contains(first)).collect();
    let end = lines.iter().position(|line| line.contains(last));
    assert!(end.is_some(), "the output lacks {first:?} or {last:?}:\n{output}");
    lines[..=end.unwrap_or_default()].join("\n")
}
