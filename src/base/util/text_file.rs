//! Reads text files as editors save them, also on Windows. Every file that a user writes is read through this module.

use std::io;
use std::path::Path;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Why bytes cannot be read as text. The encoding of such a file is not guessed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    #[error("line {line} holds bytes that are not UTF-8; save the file as UTF-8")]
    Utf8 { line: usize },
    #[error("it begins like UTF-16 text, but is not; save it as UTF-8")]
    Utf16,
}

impl From<NotText> for io::Error {
    fn from(error: NotText) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Reads a file with [`source`].
///
/// # Errors
/// The file cannot be read, or is not text.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(source(&std::fs::read(path)?)?)
}

/// The text of a file that is parsed, such as a job or a certificate: see [`decode`] and [`normalize`].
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

/// Like [`source`], but replaces invalid bytes. For files of other programs, which accept such bytes in comments.
pub fn source_lossy(bytes: &[u8]) -> String {
    source(bytes).unwrap_or_else(|_| normalize(&String::from_utf8_lossy(bytes)))
}

/// The text of a file that is passed on to a task, such as a template. If all of its lines end with CR LF, that is the editor's doing, and
/// they get LF. A file with both kinds of line ends, such as an HTTP response, keeps them.
///
/// # Errors
/// See [`NotText`].
pub fn content(bytes: &[u8]) -> Result<String, NotText> {
    decode(bytes).map(|text| if has_windows_line_ends(&text) { text.replace("\r\n", "\n") } else { text })
}

/// Decodes UTF-8 or UTF-16, and removes the byte order mark. Line ends do not change.
///
/// # Errors
/// See [`NotText`].
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let text = match bytes {
        [0xff, 0xfe, ..] => utf16(bytes, u16::from_le_bytes)?,
        [0xfe, 0xff, ..] => utf16(bytes, u16::from_be_bytes)?,
        // UTF-16 without a mark: the first two characters are ASCII.
        [1..=0x7f, 0, 1..=0x7f, 0, ..] => utf16(bytes, u16::from_le_bytes)?,
        [0, 1..=0x7f, 0, 1..=0x7f, ..] => utf16(bytes, u16::from_be_bytes)?,
        _ => {
            let line_of = |error: std::str::Utf8Error| bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
            std::str::from_utf8(bytes).map_err(|error| NotText::Utf8 { line: line_of(error) })?.to_owned()
        }
    };
    Ok(text.trim_start_matches(BYTE_ORDER_MARK).to_owned())
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, NotText> {
    let (pairs, []) = bytes.as_chunks::<2>() else { return Err(NotText::Utf16) };
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
    // UTF-32 and binary data are often valid UTF-16, with NUL characters.
    text.ok().filter(|text| !text.contains('\0')).ok_or(NotText::Utf16)
}

/// Ends all lines with LF. Removes byte order marks at the beginning of lines, which joined files have, and the Ctrl-Z that `copy` of
/// Windows appends.
pub fn normalize(text: &str) -> String {
    let text = text.trim_start_matches(BYTE_ORDER_MARK).trim_end_matches('\u{1a}');
    // CR CR LF is the result of converting a file twice.
    let text = if text.contains('\n') { text.replace("\r\r\n", "\n").replace("\r\n", "\n") } else { text.replace('\r', "\n") };
    text.replace("\n\u{feff}", "\n")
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
        let plain = "name = \"Zoë 🚲\"\n\nb = 1\n";
        for line_end in ["\n", "\r\n", "\r", "\r\r\n"] {
            for mark in ["", "\u{feff}"] {
                let text = format!("{mark}{}", plain.replace('\n', line_end));
                let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
                let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
                for bytes in [text.as_bytes(), &little, &big] {
                    assert_eq!(source(bytes).as_deref(), Ok(plain), "{bytes:?}");
                }
            }
        }
        assert_eq!(normalize("\u{feff}a\r\n\u{feff}b\nc\rd\u{1a}"), "a\nb\nc\rd");
    }

    #[test]
    fn other_encodings_are_not_guessed() {
        assert_eq!(decode(b"a\nb\xe4"), Err(NotText::Utf8 { line: 2 }));
        for bytes in [&b"\xff\xfea"[..], b"\xff\xfe\0\0a\0\0\0", b"\xff\xfe\0\xd8"] {
            assert_eq!(decode(bytes), Err(NotText::Utf16), "{bytes:?}");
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
