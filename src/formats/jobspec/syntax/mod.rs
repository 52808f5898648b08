//! Explains syntax errors. The parser only reports what it expected next, which rarely tells an author what is wrong.

pub mod effort;
mod flush;
mod line;
mod repeated_keys;
mod sequences;
mod structure;

#[cfg(test)]
mod tests;

use std::ops::Range;

use hcl_edit::expr::Expression;
use hcl_edit::parser;
use hcl_edit::structure::Body;
use hcl_edit::visit_mut::VisitMut as _;

use self::effort::Limit;
use pannier_config::MAX_FILE_SIZE;
use pannier_config::diagnostic::{Diagnostic, Severity, Source};

/// The maximum number of reported errors. The parser stops at the first one, so the text is corrected and parsed again to find others.
const MAX_ERRORS: usize = 20;
/// Longer texts are not parsed again, since that would take too long.
const MAX_REPARSED_LENGTH: usize = 100_000;

/// The explanation of an error.
struct Explanation {
    span: Range<usize>,
    message: String,
    help: Option<String>,
    /// The text with this mistake corrected and the same length. Used to find further mistakes.
    corrected: Option<String>,
}

/// Parses a text.
///
/// # Errors
/// The text is not valid HCL. Contains the first mistake, and later ones that are independent of it.
pub fn parse(source: &Source<'_>) -> Result<Body, Vec<Diagnostic>> {
    source.check_length(MAX_FILE_SIZE)?;
    let effort = effort::of(source.text).map_err(|(limit, offset)| vec![limit.diagnostic(source, offset)])?;
    let (text, contents) = flush::plain(source.text);
    let (mut body, mut keys) =
        repeated_keys::parse(&text, effort, parser::parse_body).map_err(|error| syntax_errors(source, &error, effort))?;
    keys.visit_body_mut(&mut body);
    flush::Flush(contents).visit_body_mut(&mut body);
    Ok(body)
}

/// Parses a single expression.
///
/// # Errors
/// Why the text is not an expression.
pub fn parse_expression(text: &str) -> Result<Expression, String> {
    let effort = effort::of(text).map_err(|(limit, _)| limit.to_string())?;
    let (text, contents) = flush::plain(text);
    let (mut expression, mut keys) = repeated_keys::parse(&text, effort, parser::parse_expr).map_err(|error| error.message().to_owned())?;
    keys.visit_expr_mut(&mut expression);
    flush::Flush(contents).visit_expr_mut(&mut expression);
    Ok(expression)
}

/// `effort`: the work for parsing the text once.
fn syntax_errors(source: &Source<'_>, error: &parser::Error, effort: usize) -> Vec<Diagnostic> {
    let (first, mut corrected) = diagnose(source, error, source.text);
    let mut found = vec![first];
    let most = MAX_ERRORS.min(effort::MAX_BYTES / effort.max(1));
    while let Some(text) = corrected.take().filter(|text| text.len() <= MAX_REPARSED_LENGTH && found.len() < most) {
        let Err(error) = parser::parse_body(&text) else { break };
        let (next, again) = diagnose(source, &error, &text);
        // An error that cannot be explained may be caused by the correction.
        if again.is_some() {
            found.push(next);
        }
        corrected = again;
    }
    found
}

/// The position of `part`, which must be a slice of `text`.
fn place(text: &str, part: &str) -> usize {
    part.as_ptr() as usize - text.as_ptr() as usize
}

/// `text` is the source's text, or a corrected version with the same length.
fn diagnose(source: &Source<'_>, error: &parser::Error, text: &str) -> (Diagnostic, Option<String>) {
    let offset = error.location().offset();
    let expected = error.message();
    if let Some(limit) = Limit::of_parser(expected) {
        return (limit.diagnostic(source, offset), None);
    }
    // In a generated text, explanations would refer to code that the author does not know.
    let explained = if source.origin.is_none() { explain(text, offset, expected) } else { None };
    match explained {
        Some(Explanation { span, message, help, corrected }) => {
            let mut diagnostic = source.diagnostic(Severity::Error, "syntax", Some(span), message);
            diagnostic.help = help;
            (diagnostic, corrected)
        }
        None => {
            // The parser's message lists the characters with which a value may begin.
            let is_value = expected.starts_with("invalid expression");
            let message = if is_value { "a value is expected here: \"text\", 5, true, [...], {...}, var.name or f(x)" } else { expected };
            (source.diagnostic(Severity::Error, "syntax", Some(offset..offset + 1), message), None)
        }
    }
}

fn explain(text: &str, offset: usize, expected: &str) -> Option<Explanation> {
    let offset = (0..=offset.min(text.len())).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
    let start = text[..offset].rfind('\n').map_or(0, |at| at + 1);
    let line = text[start..].lines().next().unwrap_or_default();
    let on_its_line = |found: line::LineMistake| Explanation {
        span: start + found.span.start..start + found.span.end,
        message: found.message.into_owned(),
        help: Some(found.help.into_owned()),
        corrected: found.corrected.map(|line| {
            debug_assert_eq!(line.len(), text[start..].lines().next().unwrap_or_default().len());
            format!("{}{line}{}", &text[..start], &text[start + line.len()..])
        }),
    };
    structure::key_repeated(offset, expected)
        .or_else(|| sequences::foreign(text, offset))
        .or_else(|| structure::open_comment(text))
        .or_else(|| structure::open_text(text, offset))
        .or_else(|| line::common_mistake(line, offset - start).map(on_its_line))
        .or_else(|| structure::block_in_map(text, offset))
        .or_else(|| structure::open_heredoc(text))
        .or_else(|| structure::unbalanced(text))
        .or_else(|| structure::missing_comma(text, offset, expected))
        .or_else(|| structure::defined_twice(text, offset, expected))
        .or_else(|| line::extra_text(line, offset - start, expected).map(on_its_line))
}
