//! Decodes text files that users provide, in the forms in which Windows and editors save them.

use std::io;
use std::path::Path;

use pannier_util::text_file;

/// Reads a file like [`decode`].
pub fn read(path: &Path) -> io::Result<String> {
    std::fs::read(path).map(|content| decode(&content))
}

/// Like [`text_file::source`], but replaces invalid bytes: other programs read these files too, and accept such bytes in comments.
pub fn decode(content: &[u8]) -> String {
    text_file::source(content).unwrap_or_else(|_| text_file::normalize(&String::from_utf8_lossy(content)))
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
