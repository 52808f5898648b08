//! The changed lines of a text, with a few lines around them.

use std::time::{Duration, Instant};

use maud::{Html, html};
use similar::{Algorithm, ChangeTag, capture_diff_slices_deadline};

/// After this time, the rest of a changed part is shown as removed and added as a whole.
const MAX_TIME: Duration = Duration::from_millis(20);
const MAX_SHOWN: usize = 500;
const CONTEXT: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Line<'a> {
    Same(&'a str),
    Removed(&'a str),
    Added(&'a str),
}

pub fn render(old: &str, new: &str) -> Html {
    let lines = compare(old, new);
    let is_near_change = |index: &usize| {
        lines[index.saturating_sub(CONTEXT)..lines.len().min(index + CONTEXT + 1)].iter().any(|line| !matches!(line, Line::Same(_)))
    };
    let shown: Vec<usize> = (0..lines.len()).filter(is_near_change).collect();
    html! {
        @if shown.is_empty() { p class="foot" { "No line has changed." } }
        @for part in shown[..shown.len().min(MAX_SHOWN)].chunk_by(|one, next| one + 1 == *next) {
            div class="diff verbatim" { @for index in part { div { (render_line(lines[*index])) } } }
        }
        @if shown.len() > MAX_SHOWN { p class="foot" { "Only the first " (MAX_SHOWN) " lines of the difference are shown." } }
    }
}

fn render_line(line: Line<'_>) -> Html {
    match line {
        Line::Same(text) => html! { "  " (text) },
        Line::Removed(text) => html! { del { "- " (text) } },
        Line::Added(text) => html! { ins { "+ " (text) } },
    }
}

fn compare<'a>(old: &'a str, new: &'a str) -> Vec<Line<'a>> {
    let [old, new] = [old, new].map(|text| text.lines().collect::<Vec<_>>());
    let operations = capture_diff_slices_deadline(Algorithm::Myers, &old, &new, Some(Instant::now() + MAX_TIME));
    let changes = operations.iter().flat_map(|operation| operation.iter_changes(&old, &new));
    let lines = changes.map(|change| match change.tag() {
        ChangeTag::Equal => Line::Same(change.value()),
        ChangeTag::Delete => Line::Removed(change.value()),
        ChangeTag::Insert => Line::Added(change.value()),
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::Line::{Added, Removed, Same};
    use super::*;

    #[test]
    fn lines_between_changes_are_kept() {
        assert_eq!(compare("a\nb\nc\nd", "a\nx\nc\ny\nd"), [Same("a"), Removed("b"), Added("x"), Same("c"), Added("y"), Same("d")]);
        assert_eq!(compare("a\na", "a"), [Same("a"), Removed("a")]);
        assert_eq!(compare("", "a"), [Added("a")]);
    }

    #[test]
    fn a_huge_difference_is_cut() {
        let page = render(&"a\n".repeat(100_000), &"b\n".repeat(100_000)).into_string();
        assert_eq!(page.matches("<del>").count(), MAX_SHOWN);
        assert!(page.contains("Only the first"));
    }
}
