//! Quotes words of command lines that users can copy.

use std::borrow::Cow;

/// The word in quotes, if a shell needs them.
pub fn quoted(word: &str) -> Cow<'_, str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./=:,@%+".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) { Cow::Borrowed(word) } else { format!("'{}'", word.replace('\'', r"'\''")).into() }
}

/// The flag that selects a namespace, with a space before it. Empty for the default namespace.
pub fn namespace_flag(namespace: &str) -> String {
    if namespace == "default" { String::new() } else { format!(" -namespace {}", quoted(namespace)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_needs_it_is_quoted() {
        for (word, shown) in [("web.hcl", "web.hcl"), ("", "''"), ("a b", "'a b'"), ("it's", r"'it'\''s'"), ("$(x)", "'$(x)'")] {
            assert_eq!(quoted(word), shown);
        }
    }
}
