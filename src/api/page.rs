//! Splits lists into pages. The token of a page is the *first row of the next page*. New and deleted rows do not shift the pages: a client
//! that reads all pages gets every row that existed the whole time exactly once.

use std::fmt::Display;
use std::str::FromStr;

use super::error::ApiError;
use super::query::ListQuery;
use pannier_model::JobKey;

/// The order of a list, from which its tokens are created.
pub trait PageKey: Ord + Display {
    fn parse(token: &str) -> Option<Self>
    where
        Self: Sized;
}

/// By creation: `createIndex.id`, compared as numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CreatedKey<Id>(pub u64, pub Id);

/// By id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct IdKey<Id>(pub Id);

/// Jobs: `namespace.id`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NamedKey(pub JobKey);

impl<Id: Display> Display for CreatedKey<Id> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

impl<Id: Ord + Display + FromStr> PageKey for CreatedKey<Id> {
    fn parse(token: &str) -> Option<Self> {
        let (index, id) = token.split_once('.')?;
        Some(Self(index.parse().ok()?, id.parse().ok()?))
    }
}

impl<Id: Display> Display for IdKey<Id> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl<Id: Ord + Display + FromStr> PageKey for IdKey<Id> {
    fn parse(token: &str) -> Option<Self> {
        token.parse().ok().map(Self)
    }
}

impl Display for NamedKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.0.namespace, self.0.id)
    }
}

impl PageKey for NamedKey {
    fn parse(token: &str) -> Option<Self> {
        let (namespace, id) = token.split_once('.')?;
        Some(Self(JobKey::new(namespace, id)))
    }
}

/// By modify index: a single number.
impl PageKey for u64 {
    fn parse(token: &str) -> Option<Self> {
        token.parse().ok()
    }
}

/// One page of rows.
#[derive(Debug)]
pub struct Page<Row> {
    pub rows: Vec<Row>,
    /// The start of the next page. `None` on the last page.
    pub next_token: Option<String>,
}

/// Sorts `rows` by key, and returns the requested page of those for which `keep` is true. Rows with the same key are on the same page,
/// because the next page begins at a key.
pub fn paginate<Key: PageKey, Row>(
    mut rows: Vec<(Key, Row)>,
    list: &ListQuery,
    mut keep: impl FnMut(&Row) -> Result<bool, ApiError>,
) -> Result<Page<Row>, ApiError> {
    rows.sort_unstable_by(|(a, _), (b, _)| if list.reverse { b.cmp(a) } else { a.cmp(b) });
    let start = match &list.next_token {
        None => None,
        Some(token) => Some(Key::parse(token).ok_or_else(|| ApiError::bad_request(format!("invalid next_token {token:?}")))?),
    };
    let is_before_start = |key: &Key| match &start {
        None => false,
        Some(start) if list.reverse => key > start,
        Some(start) => key < start,
    };
    let mut page = Page { rows: Vec::new(), next_token: None };
    let mut last = None;
    for (key, row) in rows {
        if is_before_start(&key) || !keep(&row)? {
            continue;
        }
        if list.per_page > 0 && page.rows.len() >= list.per_page && last.as_ref() != Some(&key) {
            page.next_token = Some(key.to_string());
            break;
        }
        page.rows.push(row);
        last = Some(key);
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn walk(per_page: usize, reverse: bool) -> Vec<u64> {
        let mut seen = Vec::new();
        let mut list = ListQuery { per_page, reverse, ..ListQuery::default() };
        loop {
            // Compared as numbers: as text, "10" is before "9".
            let rows: Vec<_> = (0..23).map(|n| (CreatedKey(n, n), n)).collect();
            let page = paginate(rows, &list, |n| Ok(n % 5 != 0)).unwrap();
            seen.extend(page.rows);
            let Some(token) = page.next_token else { return seen };
            list.next_token = Some(token);
        }
    }

    #[test]
    fn pages_cover_every_kept_row_once_in_order() {
        let expected: Vec<u64> = (0..23).filter(|n| n % 5 != 0).collect();
        for per_page in [0, 1, 2, 7, 18, 100] {
            assert_eq!(walk(per_page, false), expected, "{per_page}");
            assert_eq!(walk(per_page, true), expected.iter().rev().copied().collect::<Vec<_>>(), "{per_page} reversed");
        }
    }

    #[test]
    fn rows_with_the_same_key_are_on_one_page() {
        let mut list = ListQuery { per_page: 2, ..ListQuery::default() };
        let mut pages = Vec::new();
        loop {
            let rows: Vec<(u64, u64)> = [(5, 0), (7, 1), (7, 2), (7, 3), (9, 4)].to_vec();
            let page = paginate(rows, &list, |_| Ok(true)).unwrap();
            pages.push(page.rows.len());
            list.next_token = page.next_token;
            if list.next_token.is_none() {
                break;
            }
        }
        assert_eq!(pages, [4, 1]);
    }

    #[test]
    fn a_token_survives_the_removal_of_its_row() {
        let list = ListQuery { next_token: Some("4.4".into()), ..ListQuery::default() };
        let rows: Vec<_> = [1u64, 3, 5, 6].map(|n| (CreatedKey(n, n), n)).into();
        assert_eq!(paginate(rows, &list, |_| Ok(true)).unwrap().rows, [5, 6]);
    }

    #[test]
    fn a_broken_token_is_refused() {
        let list = ListQuery { next_token: Some("x".into()), ..ListQuery::default() };
        assert!(paginate(vec![(CreatedKey(1, 1u64), ())], &list, |()| Ok(true)).is_err());
    }
}
