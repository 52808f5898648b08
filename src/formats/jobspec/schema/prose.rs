//! The descriptions and defaults of blocks and attributes. They are in `prose.txt`, which tests compare with the tables.

use std::collections::BTreeMap;

/// The description of a block or attribute.
pub struct Entry {
    pub text: &'static str,
    /// The default as written in a jobspec. Empty: none.
    pub default: &'static str,
}

/// Descriptions by `block` and `block.attribute`.
pub fn entries() -> BTreeMap<&'static str, Entry> {
    let lines = include_str!("prose.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .filter_map(|line| {
            let mut parts = line.splitn(3, '|').map(str::trim);
            let (name, second) = (parts.next()?, parts.next()?);
            Some(match parts.next() {
                Some(text) => (name, Entry { text, default: second }),
                None => (name, Entry { text: second, default: "" }),
            })
        })
        .collect()
}
