//! Host names of requests.

use std::borrow::Cow;
use std::net::Ipv6Addr;

/// The host of `host[:port]` as routes write it: in lower case, without a final dot and without brackets. `None` if it is malformed.
pub fn name(authority: &str) -> Option<Cow<'_, str>> {
    let is_port = |rest: &str| rest.is_empty() || rest.strip_prefix(':').is_some_and(|port| port.bytes().all(|byte| byte.is_ascii_digit()));
    if let Some(rest) = authority.strip_prefix('[') {
        let (address, rest) = rest.split_once(']')?;
        return address.parse::<Ipv6Addr>().ok().filter(|_| is_port(rest)).map(|address| address.to_string().into());
    }
    let end = authority.bytes().position(|byte| !byte.is_ascii_alphanumeric() && !matches!(byte, b'-' | b'.' | b'_'));
    let (host, rest) = authority.split_at(end.unwrap_or(authority.len()));
    let host = host.strip_suffix('.').unwrap_or(host);
    if host.is_empty() || host.len() > 253 || host.starts_with('.') || host.ends_with('.') || !is_port(rest) {
        return None;
    }
    Some(if host.bytes().any(|byte| byte.is_ascii_uppercase()) { host.to_ascii_lowercase().into() } else { host.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_normalized_or_refused() {
        for (authority, host) in [("Shop.Example.org.:443", "shop.example.org"), ("[0::1]:80", "::1"), ("10.0.0.1", "10.0.0.1")] {
            assert_eq!(name(authority).as_deref(), Some(host));
        }
        for authority in ["", ":80", "a@b", "a:80@b", "a b", "a/b", "a:x", "[::1", "[a]", ".a", "a..", "ä"] {
            assert_eq!(name(authority), None, "{authority}");
        }
    }
}
