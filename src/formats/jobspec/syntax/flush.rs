//! Removes the common indentation of `<<-` heredocs.
//!
//! The parser does this wrongly: it uses the indentation of other lines (`${x} {` beside an indented `}`), and ignores text within
//! `%{ if }`. So it gets plain heredocs, and the indentation is removed afterwards. Blank lines are ignored and do not change.

use std::borrow::Cow;
use std::collections::BTreeSet;

use hcl_edit::Span as _;
use hcl_edit::template::{Directive, Element, HeredocTemplate, Template};
use hcl_edit::visit_mut::{self, VisitMut};

use super::place;
use crate::format::lexer::{self, Kind};

/// Replaces `<<-` by plain heredocs without changing the length. Also returns the positions where the contents of the replaced ones begin.
pub fn plain(text: &str) -> (Cow<'_, str>, BTreeSet<usize>) {
    if !text.contains("<<-") {
        return (Cow::Borrowed(text), BTreeSet::new());
    }
    let mut plain = text.to_owned();
    let mut contents = BTreeSet::new();
    let heredocs = lexer::tokens(text).filter(|token| token.kind == Kind::Heredoc);
    for token in heredocs.filter(|token| token.text.starts_with("<<-")) {
        let start = place(text, token.text);
        plain.replace_range(start..start + 3, " <<");
        contents.extend(token.text.find('\n').map(|end| start + end + 1));
    }
    (Cow::Owned(plain), contents)
}

/// Removes the indentation of the heredocs whose contents begin at these positions.
pub struct Flush(pub BTreeSet<usize>);

impl VisitMut for Flush {
    fn visit_heredoc_template_mut(&mut self, heredoc: &mut HeredocTemplate) {
        if heredoc.template.span().is_some_and(|span| self.0.contains(&span.start)) {
            let mut lines = Lines { least: None, taken: None, at_start: true };
            lines.walk(&mut heredoc.template);
            (lines.taken, lines.at_start) = (lines.least, true);
            lines.walk(&mut heredoc.template);
        }
        visit_mut::visit_heredoc_template_mut(self, heredoc);
    }
}

/// Processes the lines of a template, including those within directives. The first pass measures the indentation, the second one removes
/// it.
struct Lines {
    least: Option<usize>,
    taken: Option<usize>,
    at_start: bool,
}

impl Lines {
    fn walk(&mut self, template: &mut Template) {
        for element in template.iter_mut() {
            match element {
                Element::Literal(literal) => *literal.as_mut() = self.literal(literal),
                Element::Interpolation(_) => self.sequence(),
                Element::Directive(directive) => {
                    self.sequence();
                    match &mut **directive {
                        Directive::If(choice) => {
                            self.walk(&mut choice.if_expr.template);
                            if let Some(other) = &mut choice.else_expr {
                                self.sequence();
                                self.walk(&mut other.template);
                            }
                        }
                        Directive::For(walk) => self.walk(&mut walk.for_expr.template),
                    }
                    self.sequence();
                }
            }
        }
    }

    /// Called for `${...}` and `%{...}`. A line that begins with one has no indentation.
    fn sequence(&mut self) {
        if std::mem::replace(&mut self.at_start, false) {
            self.least = Some(0);
        }
    }

    fn literal(&mut self, text: &str) -> String {
        let mut cut = String::with_capacity(text.len());
        for line in text.split_inclusive('\n') {
            let indentation = line.chars().take_while(|c| c.is_whitespace() && *c != '\n').count();
            let is_blank = line.trim().is_empty() && line.ends_with('\n');
            if self.at_start && !is_blank {
                self.least = Some(self.least.map_or(indentation, |least| least.min(indentation)));
                cut.extend(line.chars().skip(self.taken.unwrap_or(0)));
            } else {
                cut.push_str(line);
            }
            self.at_start = line.ends_with('\n');
        }
        cut
    }
}
