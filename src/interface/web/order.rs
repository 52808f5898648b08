//! Sorting and pagination of tables. Both are links that put their choice into the URL, so they work without JavaScript and can be shared.

use std::cmp::Ordering;

use maud::{Html, html};

use crate::components::{self, encoded_segment};

/// Rows per page. Longer tables are slow to read and to update.
const ROWS: usize = 100;

pub struct Order<'a> {
    /// URL of the page with its other query parameters. Ends in `?` or `&`.
    address: String,
    /// Empty for the page's default order.
    column: &'a str,
    is_reversed: bool,
}

impl<'a> Order<'a> {
    /// `sort` is a column's name, or `-name` for descending order. `asked` are the other query parameters.
    pub fn new(path: &str, asked: &[(&str, &str)], sort: &'a str) -> Self {
        let (column, is_reversed) = sort.strip_prefix('-').map_or((sort, false), |column| (column, true));
        Self { address: format!("{path}?{}", components::query(asked)), column, is_reversed }
    }

    /// Sorts by the chosen column, whose name is passed to `compare`. The sort is stable.
    pub fn arrange<T>(&self, rows: &mut [T], compare: impl Fn(&str, &T, &T) -> Ordering) {
        if !self.column.is_empty() {
            rows.sort_by(|one, other| if self.is_reversed { compare(self.column, other, one) } else { compare(self.column, one, other) });
        }
    }

    /// A column heading that sorts by its column. A second click reverses the order.
    pub fn heading(&self, column: &str, label: &str) -> Html {
        self.link(column, label, false, None)
    }

    /// Like [`Self::heading`], for amounts and times. The first click sorts them in descending order.
    pub fn amount(&self, column: &str, label: &str) -> Html {
        self.link(column, label, true, None)
    }

    /// Like [`Self::amount`], for a column whose cells have classes.
    pub fn amount_with(&self, class: &str, column: &str, label: &str) -> Html {
        self.link(column, label, true, Some(class))
    }

    fn link(&self, column: &str, label: &str, begins_reversed: bool, class: Option<&str>) -> Html {
        let is_chosen = self.column == column;
        let (direction, arrow) = if self.is_reversed { ("descending", " ↓") } else { ("ascending", " ↑") };
        let reverses = if is_chosen { !self.is_reversed } else { begins_reversed };
        let sign = if reverses { "-" } else { "" };
        html! {
            th class=[class] aria-sort=[is_chosen.then_some(direction)] {
                a href={ (self.address) "sort=" (sign) (column) } { (label) @if is_chosen { span aria-hidden="true" { (arrow) } } }
            }
        }
    }

    /// The rows of a page, with links to the previous and next ones. Pages count from 1; a number beyond the last page returns the last
    /// page.
    pub fn part<'r, T>(&self, rows: &'r [T], page: usize) -> (&'r [T], Html) {
        let last = rows.len().div_ceil(ROWS).max(1);
        let page = page.clamp(1, last);
        let from = (page - 1) * ROWS;
        let shown = &rows[from..rows.len().min(from + ROWS)];
        let link = |to: usize, label: &str| {
            let sort = if self.is_reversed { format!("-{}", self.column) } else { self.column.to_owned() };
            let sort = if sort.is_empty() { sort } else { format!("sort={}&", encoded_segment(&sort)) };
            html! { a class="button" href={ (self.address) (sort) "page=" (to) } { (label) } }
        };
        let links = html! {
            @if last > 1 {
                nav class="parts" aria-label="Parts of the list" {
                    @if page > 1 { (link(page - 1, "Previous")) }
                    span { (from + 1) " to " (from + shown.len()) " of " (rows.len()) }
                    @if page < last { (link(page + 1, "Next")) }
                }
            }
        };
        (shown, links)
    }
}

/// Whether a name passes the filter of a list, in any letter case.
pub fn has_part(name: &str, part: &str) -> bool {
    part.is_empty() || name.to_lowercase().contains(&part.trim().to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heading_sorts_and_then_turns_round() {
        let rows = |sort| {
            let mut rows = [(2, 'a'), (1, 'b'), (1, 'c')];
            Order::new("/x", &[], sort).arrange(&mut rows, |_, one, other| one.0.cmp(&other.0));
            rows.map(|(_, name)| name)
        };
        assert_eq!([rows(""), rows("size"), rows("-size")], [['a', 'b', 'c'], ['b', 'c', 'a'], ['a', 'b', 'c']]);
        let heading = |sort| Order::new("/x", &[("q", "a&b"), ("status", "")], sort).heading("size", "Size").into_string();
        assert!(heading("").contains("href=\"/x?q=a%26b&amp;sort=size\"") && !heading("").contains("aria-sort"));
        assert!(heading("size").contains("sort=-size\"") && heading("size").contains("ascending"));
        assert!(heading("-size").contains("sort=size\"") && heading("-size").contains("descending"));
        assert!(Order::new("/x", &[], "").amount("size", "Size").into_string().contains("sort=-size\""));
    }

    #[test]
    fn every_row_is_on_one_page() {
        for count in [0, 1, 100, 101, 250] {
            let rows: Vec<usize> = (0..count).collect();
            let order = Order::new("/x", &[], "-size");
            let pages = 1..=count.div_ceil(ROWS).max(1);
            let seen: Vec<usize> = pages.clone().flat_map(|page| order.part(&rows, page).0).copied().collect();
            assert_eq!(seen, rows);
            assert_eq!(order.part(&rows, usize::MAX).0, order.part(&rows, *pages.end()).0);
            assert_eq!(order.part(&rows, 0).1.into_string().contains("sort=-size&amp;page=2"), count > 100);
        }
    }
}
