//! For tests that this machine cannot run completely.

use std::fmt::Display;
use std::fs::OpenOptions;
use std::io::{self, Write as _};

/// Reports what was not tested. It writes to standard error directly, because the test harness hides what a passing test prints. It also
/// writes to the file that `PANNIER_SKIPPED` names, which `scripts/test` counts.
pub fn skipped(what: impl Display) {
    let _ = writeln!(io::stderr(), "SKIPPED: {what}");
    if let Some(path) = std::env::var_os("PANNIER_SKIPPED") {
        let list = OpenOptions::new().create(true).append(true).open(path);
        let _ = list.and_then(|mut list| writeln!(list, "{what}"));
    }
}
