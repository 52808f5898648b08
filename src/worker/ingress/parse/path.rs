//! Paths of requests. The proxy matches and forwards the normal form, so an instance cannot see another path than the route's checks did.

use std::borrow::Cow;
use std::fmt::Write as _;

/// The normal form of RFC 3986, 6.2.2: unreserved characters are decoded, other escapes are in upper case, and `.` and `..` are resolved.
/// `None` for a path without a leading slash, with a malformed escape, or with a zero byte.
pub fn normalize(path: &str) -> Option<Cow<'_, str>> {
    if !path.starts_with('/') {
        return None;
    }
    if path.bytes().all(|byte| byte != b'%' && byte.is_ascii_graphic()) && !has_pair(path, b"/.") {
        return Some(path.into());
    }
    let decoded = decode(path, |byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))?;
    Some(resolve(decoded.split('/').skip(1)).into())
}

/// How the most lenient servers read a normal path: they decode `%2F`, take `\` for `/`, drop `;parameters` and merge slashes. A request
/// is refused if this form belongs to another route.
pub fn lenient(normal: &str) -> Cow<'_, str> {
    if !normal.bytes().any(|byte| matches!(byte, b'%' | b'\\' | b';')) && !has_pair(normal, b"//") {
        return normal.into();
    }
    let decoded = decode(normal, |byte| byte.is_ascii_graphic() && byte != b'%').unwrap_or_default();
    let segments = decoded.split(['/', '\\']).map(|segment| segment.split(';').next().unwrap_or_default());
    resolve(segments.filter(|segment| !segment.is_empty())).into()
}

/// The rest of `path` if it starts with the whole segments of `prefix`, which has no final slash.
pub fn strip<'a>(path: &'a str, prefix: &str) -> Option<&'a str> {
    path.strip_prefix(prefix).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn has_pair(path: &str, pair: &[u8; 2]) -> bool {
    path.as_bytes().windows(2).any(|window| window == pair)
}

fn decode(path: &str, is_decoded: fn(u8) -> bool) -> Option<String> {
    let (mut result, mut bytes) = (String::with_capacity(path.len()), path.bytes());
    while let Some(first) = bytes.next() {
        let mut digit = || char::from(bytes.next()?).to_digit(16);
        let (byte, is_literal) = match first {
            b'%' => Some((digit()? * 16 + digit()?) as u8).map(|byte| (byte, is_decoded(byte)))?,
            _ => (first, first.is_ascii_graphic()),
        };
        match byte {
            0 => return None,
            _ if is_literal => result.push(byte.into()),
            _ => write!(result, "%{byte:02X}").ok()?,
        }
    }
    Some(result)
}

fn resolve<'a>(segments: impl Iterator<Item = &'a str>) -> String {
    let (mut result, mut ends_in_dots) = (String::new(), true);
    for segment in segments {
        ends_in_dots = matches!(segment, "." | "..");
        match segment {
            "." => {}
            ".." => result.truncate(result.rfind('/').unwrap_or(0)),
            _ => result.extend(["/", segment]),
        }
    }
    if ends_in_dots {
        result.push('/');
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_get_their_normal_form() {
        for (path, normal) in [
            ("/", "/"),
            ("/a//b/", "/a//b/"),
            ("/a/../../b", "/b"),
            ("/a/b/..", "/a/"),
            ("/a/%2e%2E/%62", "/b"),
            ("/.well-known/./x", "/.well-known/x"),
            ("/a%2fb%252e", "/a%2Fb%252e"),
            ("/ä", "/%C3%A4"),
        ] {
            assert_eq!(normalize(path).as_deref(), Some(normal));
        }
        for path in ["", "*", "/%", "/%2", "/%zz", "/%%32e", "/a%00"] {
            assert_eq!(normalize(path), None, "{path}");
        }
    }

    #[test]
    fn lenient_form_reveals_hidden_segments() {
        for path in ["//admin", "/a/..%2Fadmin", "/a/..;x/admin", "/a\\..\\admin", "/admin;x", "/a%5C..%5Cadmin"] {
            assert_eq!(lenient(path), "/admin", "{path}");
        }
    }
}
