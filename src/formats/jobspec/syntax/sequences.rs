//! Detects `${...}` and `%{...}` of other programs in a text. HCL reads `${#list[@]}` and `${name//a/b}` as the beginning of a comment, and
//! reports an unknown `%{...}` at the beginning of its heredoc. The parser therefore fails on another line.

use std::ops::Range;

use super::{Explanation, place};
use crate::format::lexer::{self, Kind};

pub const OF_A_SHELL: &str = "`${` in a text begins an expression of HCL, and this is one of a shell";
pub const ESCAPE_DOLLAR: &str = "write `$${` where a shell shall see `${`";
pub const NO_DIRECTIVE: &str = "`%{` in a text begins a directive (`%{if ...}`, `%{for ...}`)";
pub const ESCAPE_PERCENT: &str = "write `%%{` where the two characters are meant";

/// Checks the texts that begin before the end of the line at which the parser failed.
pub fn foreign(text: &str, offset: usize) -> Option<Explanation> {
    let line_end = text[offset..].find('\n').map_or(text.len(), |end| offset + end);
    let tokens = lexer::tokens(text).take_while(|token| place(text, token.text) <= line_end);
    let mut texts = tokens.filter(|token| matches!(token.kind, Kind::Quoted | Kind::Heredoc));
    let (start, (span, message, help)) = texts.find_map(|token| Some((place(text, token.text), first_in(token.text)?)))?;
    let at = start + span.start;
    // The same length, and plain text for the parser.
    let corrected = format!("{}({}", &text[..=at], &text[at + 2..]);
    Some(Explanation { span: at..start + span.end, message: message.to_owned(), help: Some(help.to_owned()), corrected: Some(corrected) })
}

/// The first such sequence, with its message and help.
fn first_in(text: &str) -> Option<(Range<usize>, &'static str, &'static str)> {
    text.match_indices('{').find_map(|(brace, _)| {
        let (before, inner) = (&text[..brace], &text[brace + 1..]);
        if before.ends_with('$') && !before.ends_with("$$") && begins_comment(inner) {
            let length = inner.lines().next().unwrap_or_default().find('}').map_or(0, |end| end + 1);
            return Some((brace - 1..brace + 1 + length, OF_A_SHELL, ESCAPE_DOLLAR));
        }
        let is_sequence = before.ends_with('%') && !before.ends_with("%%");
        (is_sequence && !is_directive(inner)).then_some((brace - 1..brace + 1, NO_DIRECTIVE, ESCAPE_PERCENT))
    })
}

fn is_directive(inner: &str) -> bool {
    let name = inner.trim_start_matches('~').trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next();
    matches!(name, Some("if" | "else" | "endif" | "for" | "endfor"))
}

/// Whether HCL reads a comment after an optional name and its index, as in `${#list[@]}`, `${path##*/}` and `${list[0]//a/b}`.
fn begins_comment(inner: &str) -> bool {
    let mut rest = inner.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
    if let Some(index) = rest.strip_prefix('[') {
        rest = index.split_once(']').map_or("", |(_, rest)| rest);
    }
    ["#", "//", "/*"].iter().any(|mark| rest.starts_with(mark))
}
