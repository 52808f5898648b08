//! Writes to the terminal. If the reader closes the output, as in `| head`, this is not an error.

use std::io::{self, Write};

use serde::Serialize;

use crate::terminal::Stream;
use crate::{nomad, output_template, wrap};

/// Prints a text for people, and a line break if it has none. Its sentences are wrapped on a terminal.
///
/// # Errors
/// When standard output is closed; see [`is_closed_pipe`].
pub fn print(text: &str) -> io::Result<()> {
    print_verbatim(&wrap::sentences(text, Stream::Output.width()))
}

/// As [`print()`], for a file, a value or a log line, which is never wrapped.
///
/// # Errors
/// As [`print()`].
pub fn print_verbatim(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    if !text.ends_with('\n') {
        stdout.write_all(b"\n")?;
    }
    stdout.flush()
}

/// Prints bytes as they are.
///
/// # Errors
/// As [`print()`].
pub fn print_bytes(bytes: &[u8]) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(bytes)?;
    stdout.flush()
}

/// Prints `value` as indented JSON, or through the template of `-t`.
///
/// # Errors
/// As [`print()`].
pub fn print_json(value: &impl Serialize) -> anyhow::Result<()> {
    print_json_text(to_json(value)?)
}

/// As [`print_json`], for a finished document.
///
/// # Errors
/// As [`print()`], or the template does not fit the document.
pub fn print_json_text(text: String) -> anyhow::Result<()> {
    output_template::render(&text).unwrap_or_else(|| Ok(print_verbatim(&nomad::json(text))?))
}

/// Prints `value` as JSON if `json` is set, otherwise as text.
///
/// # Errors
/// As [`print()`].
pub fn show(json: bool, value: &impl Serialize, text: impl FnOnce() -> String) -> anyhow::Result<()> {
    if json { print_json(value) } else { Ok(print(&text())?) }
}

/// Indented by four spaces, as scripts that compare the text expect.
pub fn to_json(value: &impl Serialize) -> serde_json::Result<String> {
    let mut bytes = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    value.serialize(&mut serde_json::Serializer::with_formatter(&mut bytes, formatter))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Prints a message to standard error. Ignores errors, because they cannot be reported.
pub fn note(text: &str) {
    note_verbatim(&wrap::sentences(text, Stream::Error.width()));
}

/// As [`note`], for a text that is never wrapped.
pub fn note_verbatim(text: &str) {
    let _ = writeln!(io::stderr(), "{text}");
}

/// Prints the error of a command with its causes. Causes that are part of an earlier text are left out.
pub fn report(error: &anyhow::Error) {
    let mut text = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    note(&format!("Error: {text}"));
}

/// Whether the error only means that the reader has closed the output.
pub fn is_closed_pipe(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_broken_pipe_counts_as_closed_output() {
        assert!(is_closed_pipe(&io::Error::from(io::ErrorKind::BrokenPipe).into()));
        assert!(!is_closed_pipe(&io::Error::from(io::ErrorKind::NotFound).into()));
        assert!(!is_closed_pipe(&anyhow::anyhow!("broken pipe")));
    }

    #[test]
    fn json_is_indented_by_four() {
        assert_eq!(to_json(&serde_json::json!({"A": 1})).unwrap(), "{\n    \"A\": 1\n}");
    }
}
