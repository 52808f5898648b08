//! Formats tokens as text.

use super::lexer::{Kind, Token};

/// A line in three columns, without the spaces between them.
#[derive(Default)]
struct Cells {
    /// The indentation, and all tokens that are not in the other columns.
    lead: String,
    /// The part from `=` on, if the value ends on the same line.
    assign: String,
    comment: String,
}

pub fn lay_out(lines: &[Vec<Token<'_>>]) -> String {
    let mut depth = Depth::default();
    let mut rows: Vec<Cells> = lines.iter().map(|line| cells(line, &mut depth)).collect();
    align(&mut rows, |row| (!row.assign.is_empty()).then(|| width(&row.lead)), |row, pad| row.lead.push_str(pad));
    for row in &mut rows {
        if !row.assign.is_empty() {
            row.lead.push(' ');
            row.lead.push_str(&std::mem::take(&mut row.assign));
        }
    }
    align(&mut rows, |row| (!row.comment.is_empty()).then(|| width(&row.lead)), |row, pad| row.lead.push_str(pad));
    let mut text = String::new();
    for row in &rows {
        text.push_str(&row.lead);
        if !row.comment.is_empty() {
            text.push(' ');
            text.push_str(&row.comment);
        }
        text.push('\n');
    }
    // An empty file stays empty.
    if text.trim().is_empty() { String::new() } else { text }
}

/// Aligns consecutive lines for which `measure` returns a width, by padding them to the widest one.
fn align(rows: &mut [Cells], measure: impl Fn(&Cells) -> Option<usize>, pad: impl Fn(&mut Cells, &str)) {
    let mut start = 0;
    while start < rows.len() {
        let run = rows[start..].iter().map_while(&measure).count();
        let widest = rows[start..start + run].iter().filter_map(&measure).max().unwrap_or(0);
        for row in &mut rows[start..start + run] {
            let missing = widest - measure(row).unwrap_or(widest);
            pad(row, &" ".repeat(missing));
        }
        start += run.max(1);
    }
}

fn width(text: &str) -> usize {
    // For a token with several lines, only the last line counts.
    text.rsplit('\n').next().unwrap_or(text).chars().count()
}

fn cells(line: &[Token<'_>], depth: &mut Depth) -> Cells {
    let Some(first) = line.first() else { return Cells::default() };
    let indent = "  ".repeat(depth.of_line(line));
    let has_comment = line.len() > 1 && line[line.len() - 1].kind == Kind::Comment;
    let (code, comment) = line.split_at(line.len() - usize::from(has_comment));
    let equals = code.iter().skip(1).position(|token| token.text == "=").map(|at| at + 1);
    let assign = equals.filter(|at| is_whole(&code[*at..])).unwrap_or(code.len());
    let (lead, assign) = code.split_at(assign);
    debug_assert!(!first.text.is_empty());
    Cells { lead: format!("{indent}{}", joined(lead)), assign: joined(assign), comment: comment.iter().map(|token| token.text).collect() }
}

/// Whether a value ends on the line on which it begins.
fn is_whole(code: &[Token<'_>]) -> bool {
    net(code) == 0 && code.iter().all(|token| !token.text.contains('\n'))
}

/// The number of opened brackets minus the number of closed ones.
fn net(code: &[Token<'_>]) -> isize {
    code.iter()
        .map(|token| match token.kind {
            Kind::Open => 1,
            Kind::Close => -1,
            _ => 0,
        })
        .sum()
}

/// The number of unclosed brackets for each line that opened some. Together, the brackets of a line indent by one level.
#[derive(Default)]
struct Depth(Vec<isize>);

impl Depth {
    /// Returns the indentation level of a line, and updates the state for the next one.
    fn of_line(&mut self, line: &[Token<'_>]) -> usize {
        let net = net(line);
        if net >= 0 {
            let level = self.0.len();
            if net > 0 {
                self.0.push(net);
            }
            return level;
        }
        let mut closed = -net;
        while closed > 0 {
            let Some(top) = self.0.last_mut() else { break };
            if *top > closed {
                *top -= closed;
                break;
            }
            closed -= *top;
            self.0.pop();
        }
        self.0.len()
    }
}

fn joined(tokens: &[Token<'_>]) -> String {
    let mut text = String::new();
    for (at, token) in tokens.iter().enumerate() {
        if let Some(before) = at.checked_sub(1).map(|before| &tokens[before])
            && is_spaced(at.checked_sub(2).map(|at| &tokens[at]), before, token)
        {
            text.push(' ');
        }
        text.push_str(token.text);
    }
    text
}

/// Whether there is a space between two tokens. `earlier`: the token before them.
fn is_spaced(earlier: Option<&Token<'_>>, left: &Token<'_>, right: &Token<'_>) -> bool {
    if left.kind == Kind::Comment || right.kind == Kind::Comment {
        return true;
    }
    match (left.text, right.text) {
        (_, "," | ")" | "]" | "." | "..." | "::") | ("(" | "[" | "." | "::" | "!", _) | ("{", "}") => return false,
        _ => {}
    }
    let ends_value = |token: &Token<'_>| matches!(token.kind, Kind::Word | Kind::Quoted | Kind::Close | Kind::Heredoc);
    if left.text == "-" && !earlier.is_some_and(ends_value) {
        return false;
    }
    // Without a space in the source, this is a call or an index. After a keyword such as `in`, there is a space.
    if matches!(right.text, "(" | "[") && ends_value(left) {
        return right.spaced;
    }
    // The star in `list.*.name`.
    if left.text == "*" && earlier.is_some_and(|token| token.text == ".") && right.text == "[" {
        return false;
    }
    true
}
