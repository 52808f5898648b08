//! Percent-encoding (RFC 3986). [`query_string`](crate::query_string) reads whole query strings.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

/// Everything except the unreserved characters. Signatures for S3 require exactly this set.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const ESCAPED_IN_PATH: &AsciiSet = &ESCAPED.remove(b'/');
const ESCAPED_EXCEPT_SPACE: &AsciiSet = &ESCAPED.remove(b' ');

/// A `%` is not followed by two hexadecimal digits, or the decoded bytes are not UTF-8.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed URL escape in {0:?}")]
pub struct MalformedEscape(String);

/// Encodes one segment of a path, or a name or value in a query string.
pub fn encode(text: &str) -> String {
    percent_encode(text.as_bytes(), ESCAPED).collect()
}

/// Like [`encode`], but keeps slashes.
pub fn encode_path(text: &str) -> String {
    percent_encode(text.as_bytes(), ESCAPED_IN_PATH).collect()
}

/// Like [`encode`], but a space becomes `+`. This is Go's `url.QueryEscape`; `form_urlencoded` differs from it in `*` and `~`.
pub fn encode_with_plus(bytes: &[u8]) -> String {
    percent_encode(bytes, ESCAPED_EXCEPT_SPACE).collect::<String>().replace(' ', "+")
}

/// Decodes a path or a part of one. A `+` stays a `+`.
///
/// # Errors
/// See [`MalformedEscape`].
pub fn decode(text: &str) -> Result<String, MalformedEscape> {
    decode_strictly(text).ok_or_else(|| MalformedEscape(text.to_owned()))
}

/// Like [`decode`], but a `+` is a space, as in query strings and forms.
///
/// # Errors
/// See [`MalformedEscape`].
pub fn decode_with_plus(text: &str) -> Result<String, MalformedEscape> {
    decode_strictly(&text.replace('+', " ")).ok_or_else(|| MalformedEscape(text.to_owned()))
}

/// Like [`decode`], but keeps malformed escapes and replaces bytes that are not UTF-8.
pub fn decode_lossy(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

fn decode_strictly(text: &str) -> Option<String> {
    let has_two_digits = |rest: &str| rest.as_bytes().get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit));
    if !text.split('%').skip(1).all(has_two_digits) {
        return None;
    }
    percent_decode_str(text).decode_utf8().ok().map(String::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unreserved_characters_are_kept() {
        let ascii: String = (0..128).map(char::from).collect();
        let kept: String = ascii.chars().filter(|c| encode(&c.to_string()).len() == 1).collect();
        assert_eq!(kept, "-.0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz~");
        assert_eq!(decode(&encode(&ascii)).unwrap(), ascii);
    }

    #[test]
    fn encoders_differ_in_slash_and_space() {
        assert_eq!(encode("a/b +*~é"), "a%2Fb%20%2B%2A~%C3%A9");
        assert_eq!(encode_path("a/b +*~é"), "a/b%20%2B%2A~%C3%A9");
        assert_eq!(encode_with_plus(b"a/b +*~\xff"), "a%2Fb+%2B%2A~%FF");
    }

    #[test]
    fn decoders_differ_in_plus_and_malformed_escapes() {
        assert_eq!(decode("batch%2Fnightly+x").unwrap(), "batch/nightly+x");
        assert_eq!(decode_with_plus("a+b%20%2b%C3%A9").unwrap(), "a b +é");
        for malformed in ["%", "%4", "%zz", "%ff", "%%41", "%é", "a+%+5"] {
            let expected = format!("malformed URL escape in {malformed:?}");
            assert_eq!(decode(malformed).unwrap_err().to_string(), expected);
            assert_eq!(decode_with_plus(malformed).unwrap_err().to_string(), expected);
        }
        assert_eq!(decode_lossy("a+%20%zz%ff%"), "a+ %zz\u{fffd}%");
    }
}
