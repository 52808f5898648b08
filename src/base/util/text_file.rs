//! Reads text files as editors save them, also on Windows. Every file that a user writes is read through this module.

use std::borrow::Cow;
use std::io;
use std::path::Path;

use encoding_rs::UTF_8;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Why bytes cannot be read as text. The encoding of such a file is not guessed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    #[error("line {line} holds bytes that are not {encoding}; save the file as UTF-8")]
    Invalid { line: usize, encoding: &'static str },
    #[error("it holds NUL bytes, as binary data and UTF-16 without a byte order mark do; save it as UTF-8")]
    Nul,
}

impl From<NotText> for io::Error {
    fn from(error: NotText) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, and removes that mark. Line ends do not change.
///
/// # Errors
/// See [`NotText`].
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let (text, encoding, has_errors) = UTF_8.decode(bytes);
    if text.contains('\0') {
        return Err(NotText::Nul);
    }
    if has_errors {
        let valid_start = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
        return Err(NotText::Invalid { line: valid_start.split('\n').count(), encoding: encoding.name() });
    }
    Ok(text)
}

/// Reads a file with [`source`].
///
/// # Errors
/// The file cannot be read, or is not text.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(source(&std::fs::read(path)?)?)
}

/// The text of a file that is parsed, such as a job: see [`decode`] and [`normalize`].
///
/// # Errors
/// See [`NotText`].
pub fn source(bytes: &[u8]) -> Result<String, NotText> {
    decode(bytes).map(|text| normalize(&text))
}

/// Reads a file with [`source_lossy`].
///
/// # Errors
/// The file cannot be read.
pub fn read_lossy(path: impl AsRef<Path>) -> io::Result<String> {
    std::fs::read(path).map(|bytes| source_lossy(&bytes))
}

/// Like [`source`], for the files of other programs, which accept invalid bytes in comments. It removes all byte order marks, because a
/// parser of joined certificates would silently skip the one that follows such a mark.
pub fn source_lossy(bytes: &[u8]) -> String {
    let (text, ..) = UTF_8.decode(bytes);
    normalize(&text).replace(BYTE_ORDER_MARK, "")
}

/// The text of a file that is passed on to a task, such as a template. If all of its lines end with CR LF, that is the editor's doing, and
/// they get LF. A file with both kinds of line ends, such as an HTTP response, keeps them.
///
/// # Errors
/// See [`NotText`].
pub fn content(bytes: &[u8]) -> Result<String, NotText> {
    decode(bytes).map(|text| if has_windows_line_ends(&text) { text.replace("\r\n", "\n") } else { text.into_owned() })
}

/// Ends all lines with LF. A text that another program has decoded may still begin with a byte order mark, which is removed.
pub fn normalize(text: &str) -> String {
    let text = text.trim_start_matches(BYTE_ORDER_MARK);
    text.replace(if text.contains('\n') { "\r\n" } else { "\r" }, "\n")
}

/// Whether the text has line ends, and all of them are CR LF.
pub fn has_windows_line_ends(text: &str) -> bool {
    text.contains('\n') && text.matches('\n').count() == text.matches("\r\n").count()
}

/// Whether a file's name ends with a dot and one of `extensions`, in any letter case.
pub fn has_extension(path: impl AsRef<Path>, extensions: &[&str]) -> bool {
    path.as_ref().extension().is_some_and(|found| extensions.iter().any(|extension| found.eq_ignore_ascii_case(extension)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lossy_source_accepts_every_encoding_and_invalid_bytes() {
        let windows = "\u{feff}ä\r\nb\r\n";
        let little: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = windows.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in ["ä\nb\n".as_bytes(), windows.as_bytes(), "ä\n\u{feff}b\n".as_bytes(), &little, &big] {
            assert_eq!(source_lossy(bytes), "ä\nb\n");
        }
        assert_eq!(source_lossy(b"# \xe4\r\nb"), "# \u{fffd}\nb");
    }

    #[test]
    fn every_form_of_a_file_gives_the_same_text() {
        let plain = "name = \"Zoë 🚲 \u{fffd}\"\n\nb = 1\n";
        for line_end in ["\n", "\r\n", "\r"] {
            let unmarked = plain.replace('\n', line_end);
            let marked = format!("\u{feff}{unmarked}");
            let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [unmarked.as_bytes(), marked.as_bytes(), &little, &big] {
                assert_eq!(source(bytes).as_deref(), Ok(plain), "{bytes:?}");
            }
        }
        assert_eq!(normalize("\u{feff}a\r\nb\nc\rd"), "a\nb\nc\rd");
    }

    #[test]
    fn other_encodings_are_not_guessed() {
        assert_eq!(decode(b"a\nb\xe4"), Err(NotText::Invalid { line: 2, encoding: "UTF-8" }));
        for bytes in [&b"\xff\xfea"[..], b"\xff\xfe\0\xd8"] {
            assert_eq!(decode(bytes), Err(NotText::Invalid { line: 1, encoding: "UTF-16LE" }), "{bytes:?}");
        }
        for bytes in [&b"a\0b\0"[..], b"\xff\xfe\0\0a\0\0\0"] {
            assert_eq!(decode(bytes), Err(NotText::Nul), "{bytes:?}");
        }
    }

    #[test]
    fn content_keeps_line_ends_that_are_meant() {
        assert_eq!(content(b"\xef\xbb\xbf#!/bin/sh\r\nid\r\n").unwrap(), "#!/bin/sh\nid\n");
        assert_eq!(content(b"HTTP/1.0 503\r\n\r\nsorry\n").unwrap(), "HTTP/1.0 503\r\n\r\nsorry\n");
    }

    #[test]
    fn extensions_have_any_letter_case() {
        assert!(
            has_extension("dir/AGENT.HCL", &["json", "hcl"]) && !has_extension("a.hcl.bak", &["hcl"]) && !has_extension("hcl", &["hcl"])
        );
    }
}
