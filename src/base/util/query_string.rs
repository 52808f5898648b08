//! Reads query strings and the bodies of forms: `name=value&other=value`.

use crate::percent::{self, MalformedEscape};

/// The decoded names and values, in their order. A name without `=` has an empty value.
///
/// # Errors
/// An escape is malformed. `form_urlencoded` would accept it, but Nomad's API rejects it.
pub fn parse(query: &str) -> Result<Vec<(String, String)>, MalformedEscape> {
    raw_pairs(query).map(|(name, value)| Ok((percent::decode_with_plus(name)?, percent::decode_with_plus(value)?))).collect()
}

/// The names and values, not decoded.
pub fn raw_pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// The text after the first `name=`, not decoded.
pub fn raw_value<'a>(query: &'a str, name: &str) -> Option<&'a str> {
    query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_keep_their_order_and_repetitions() {
        let pairs = parse("a=1+2&&flag&a=%26=&=x").unwrap();
        let pairs: Vec<(&str, &str)> = pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(pairs, [("a", "1 2"), ("flag", ""), ("a", "&="), ("", "x")]);
        assert!(parse("a=%zz").is_err() && parse("%=1").is_err());
    }

    #[test]
    fn raw_value_needs_the_whole_name() {
        assert_eq!(raw_value("node_id=1&node&node=a%20b&node=c", "node"), Some("a%20b"));
        assert_eq!(raw_value("node_id=1", "id"), None);
    }
}
