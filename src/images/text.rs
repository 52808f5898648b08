//! Decodes text files that users provide, in the forms in which Windows and editors save them.

use std::io;
use std::path::Path;

/// Reads a file like [`decode`].
pub fn read(path: &Path) -> io::Result<String> {
    std::fs::read(path).map(|content| decode(&content))
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which PowerShell writes. The result has no byte order marks and no CRLF.
pub fn decode(content: &[u8]) -> String {
    let utf16 = |content: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&content.as_chunks::<2>().0.iter().map(|pair| unit(*pair)).collect::<Vec<_>>())
    };
    let text = match content {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8_lossy(content).into_owned(),
    };
    // Concatenated files have marks in the middle.
    text.replace('\u{feff}', "").replace("\r\n", "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_forms_give_the_same_text() {
        let windows = "\u{feff}ä\r\nb\r\n";
        let little: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = windows.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for content in ["ä\nb\n".as_bytes(), windows.as_bytes(), "ä\n\u{feff}b\n".as_bytes(), &little, &big] {
            assert_eq!(decode(content), "ä\nb\n");
        }
    }
}
