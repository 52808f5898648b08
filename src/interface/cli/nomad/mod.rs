//! Nomad's forms of output, for scripts that were written for it. They are active if the program is called `nomad`, and with `-t`.
//!
//! A verb whose output differs little adapts it with the functions here and with `for_nomad` of its table. The others have a file here.
//! `tests/agent/nomad_command.rs` compares the result with Nomad's own command.

pub mod allocation;
pub mod deployment;
pub mod evaluation;
pub mod job;
pub mod node;

use std::cmp::Reverse;
use std::ffi::OsString;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::output_template;
use crate::progress::short;

/// Nomad's exit code for a command that does not exist.
pub const UNKNOWN_COMMAND: u8 = 127;

static HAS_NAME: AtomicBool = AtomicBool::new(false);

/// Activates the forms if the command line begins with Nomad's name.
pub fn detect(argv: &mut [OsString]) {
    let [program, arguments @ ..] = argv else { return };
    if Path::new(program).ends_with("nomad") {
        HAS_NAME.store(true, Ordering::Relaxed);
        if let Some(flag) = arguments.first_mut().filter(|word| *word == "-version" || *word == "--version") {
            *flag = "version".into();
        }
    }
}

pub fn is_active() -> bool {
    HAS_NAME.load(Ordering::Relaxed) || output_template::is_set()
}

/// pannier's text, or Nomad's.
pub fn choose<'a>(own: &'a str, nomads: &'a str) -> &'a str {
    if is_active() { nomads } else { own }
}

/// Nomad lists the newest rows first, so scripts take the first one.
pub fn sort<T>(rows: &mut [T], create_index: fn(&T) -> u64) {
    if is_active() {
        rows.sort_by_key(|row| Reverse(create_index(row)));
    }
}

/// Nomad's JSON has `null` for a time that is not set.
pub fn json(text: String) -> String {
    if is_active() { text.replace(": \"0001-01-01T00:00:00Z\"", ": null") } else { text }
}

/// Converts a time in RFC 3339 and UTC to the text that Go prints.
pub fn go_time(text: &str) -> String {
    if is_active() { text.replace('T', " ").replace('Z', " +0000 UTC") } else { text.to_owned() }
}

/// A size such as `4.0 KiB` or `32 MiB`.
pub fn size(bytes: u64) -> String {
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let power = bytes.ilog(1024);
    let value = (bytes as f64 / 1024_u64.pow(power) as f64 * 10.0).round() / 10.0;
    format!("{value:.0$} {1}", usize::from(value < 10.0), units[power as usize])
}

fn mebibytes(count: i64) -> String {
    size(u64::try_from(count).unwrap_or(0).saturating_mul(1 << 20))
}

fn id(id: &str, verbose: bool) -> &str {
    if verbose { id } else { short(id) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_a_decimal_only_below_ten() {
        assert_eq!([0, 10, 1023, 4096, 1536 << 10, 24_102 << 20].map(size), ["0 B", "10 B", "1023 B", "4.0 KiB", "1.5 MiB", "24 GiB"]);
    }
}
