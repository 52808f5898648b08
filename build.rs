//! Link flags and version of the program.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // Every task has a shim, which is this same program. A position-independent one is relocated anew in each process: more than a megabyte
    // of private memory and milliseconds before its first instruction, per task. Stack, heap and libraries stay randomised.
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "linux") {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
    let suffix = commit().map(|commit| format!("+{commit}")).unwrap_or_default();
    println!("cargo::rustc-env=PANNIER_BUILD={}{suffix}", env!("CARGO_PKG_VERSION"));
}

/// `None` if the sources are not a clone.
fn commit() -> Option<String> {
    // git would also find a repository in a directory above the sources.
    if !Path::new(".git").exists() {
        return None;
    }
    // A file of this name points to the repository.
    if Path::new(".git").is_file() {
        println!("cargo::rerun-if-changed=.git");
    }
    // HEAD changes with the branch, and its log with each commit.
    for name in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--git-path", name])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=7", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
