//! Detects mistakes from the line at which the parser failed.

use std::borrow::Cow;
use std::ops::Range;

use super::sequences::{ESCAPE_DOLLAR, ESCAPE_PERCENT, NO_DIRECTIVE, OF_A_SHELL};

/// A mistake with its position in the line.
pub struct LineMistake {
    pub span: Range<usize>,
    pub message: Cow<'static, str>,
    pub help: Cow<'static, str>,
    /// The corrected line with the same length, if the correction is clear.
    pub corrected: Option<String>,
}

fn found(span: Range<usize>, message: impl Into<Cow<'static, str>>, help: impl Into<Cow<'static, str>>) -> LineMistake {
    LineMistake { span, message: message.into(), help: help.into(), corrected: None }
}

impl LineMistake {
    fn with_correction(mut self, line: String) -> Self {
        self.corrected = Some(line);
        self
    }
}

/// Replaces one byte of `line`.
fn with_byte(line: &str, at: usize, byte: u8) -> String {
    let mut bytes = line.as_bytes().to_vec();
    bytes[at] = byte;
    String::from_utf8_lossy(&bytes).into_owned()
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '-')
}

/// The parts of a line that the checks use.
struct Parts<'a> {
    line: &'a str,
    /// The position at which the parser failed.
    at: usize,
    indent: usize,
    trimmed: &'a str,
    /// The name at the beginning of the line.
    word: &'a str,
    after_word: &'a str,
}

impl<'a> Parts<'a> {
    fn of(line: &'a str, at: usize) -> Self {
        let trimmed = line.trim();
        let length = trimmed.find(|c: char| !is_word(c)).unwrap_or(trimmed.len());
        let word = &trimmed[..length];
        Self {
            line,
            at: at.min(line.len()),
            indent: line.len() - line.trim_start().len(),
            trimmed,
            word,
            after_word: trimmed[length..].trim_start(),
        }
    }

    fn whole(&self) -> Range<usize> {
        self.indent..self.indent + self.trimmed.len()
    }

    /// The value after `name =`.
    fn value(&self) -> Option<&'a str> {
        let value = self.after_word.strip_prefix('=').filter(|rest| !self.word.is_empty() && !rest.starts_with('='))?;
        Some(value.trim())
    }

    fn place_of(&self, part: &str) -> usize {
        part.as_ptr() as usize - self.line.as_ptr() as usize
    }
}

/// Detects common mistakes.
pub fn common_mistake(line: &str, at: usize) -> Option<LineMistake> {
    let parts = Parts::of(line, at);
    invisible_character(&parts)
        .or_else(|| blank_after_marker(&parts))
        .or_else(|| of_a_shell(&parts))
        .or_else(|| of_a_template(&parts))
        .or_else(|| quotes(&parts))
        .or_else(|| percent_brace(&parts))
        .or_else(|| escape(&parts))
        .or_else(|| separators(&parts))
}

/// Detects invisible characters, and white space that is not ASCII.
fn invisible_character(parts: &Parts<'_>) -> Option<LineMistake> {
    let (at, c) = parts.line.char_indices().find(|(index, c)| {
        let near = *index + c.len_utf8() >= parts.at;
        near && (matches!(c, '\u{200b}'..='\u{200f}' | '\u{feff}' | '\u{2060}' | '\0') || (c.is_whitespace() && !c.is_ascii()))
    })?;
    // Later in the line, the character may be in a text or a comment, where it is allowed.
    if parts.line[parts.at.min(at)..at].contains(['"', '#']) {
        return None;
    }
    let blank = " ".repeat(c.len_utf8());
    let corrected = format!("{}{blank}{}", &parts.line[..at], &parts.line[at + c.len_utf8()..]);
    let message = format!("there is an invisible character here: U+{:04X}", u32::from(c));
    Some(found(at..at + c.len_utf8(), message, "delete it, or type a plain space").with_correction(corrected))
}

/// Detects white space after the marker of a heredoc.
fn blank_after_marker(parts: &Parts<'_>) -> Option<LineMistake> {
    let start = parts.line.rfind("<<")?;
    let (marker, blank) = parts.line[start..].split_at(parts.line[start..].trim_end().len());
    let is_marker = marker.len() > 2 && marker[2..].chars().all(is_word);
    if blank.is_empty() || !is_marker || parts.at < start + marker.len() {
        return None;
    }
    let corrected = format!("{}{blank}{marker}", &parts.line[..start]);
    let span = start + marker.len()..parts.line.len();
    Some(found(span, format!("nothing may follow `{marker}` on its line"), "delete the white space there").with_correction(corrected))
}

/// Detects shell syntax such as `${NAME:-default}`.
fn of_a_shell(parts: &Parts<'_>) -> Option<LineMistake> {
    let start = parts.line[..parts.at].rfind("${").filter(|start| !parts.line[..*start].ends_with('$'))?;
    if parts.line[start..parts.at].contains('}') {
        return None;
    }
    let inner = &parts.line[start + 2..];
    let behind_name = inner.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
    let is_operator = behind_name.len() < inner.len() && behind_name.starts_with([':', '%', '/', '[', '^', ',', '@', '=', '+', '?']);
    if !is_operator && !inner.starts_with(['!', '*', '@', '?', '$']) && !inner.starts_with("-}") {
        return None;
    }
    let end = inner.find('}').map_or(parts.line.len(), |end| start + 2 + end + 1);
    Some(found(start..end, OF_A_SHELL, ESCAPE_DOLLAR).with_correction(with_byte(parts.line, start + 1, b'(')))
}

/// Detects the syntax of programs that generate jobspecs from templates.
fn of_a_template(parts: &Parts<'_>) -> Option<LineMistake> {
    const TERRAFORM: &str = "in a file for Terraform's templatefile(), render it first";
    if parts.trimmed.starts_with("%{") {
        let help =
            format!("a list of blocks is `dynamic \"name\" {{ for_each = ... }}`, a map `{{ for k, v in var.x : k => v }}`; {TERRAFORM}");
        let blank = blanked(parts.line);
        return Some(LineMistake { corrected: blank, ..found(parts.whole(), "`%{...}` stands only inside of a text", help) });
    }
    let text = parts.value().unwrap_or(parts.trimmed);
    let place = parts.place_of(text);
    let span = place..place + text.len();
    if let Some(reference) = text.strip_prefix("${") {
        let inner = reference.split('}').next().unwrap_or_default().trim();
        let help = format!("outside of a text, write the value itself, as in `var.{}`; {TERRAFORM}", inner.trim_start_matches("var."));
        return Some(LineMistake { corrected: blanked(parts.line), ..found(span, "`${...}` stands only inside of a text", help) });
    }
    let is_levant = text.starts_with("[[") && text.ends_with("]]") && text[2..].starts_with([' ', '-', '.', '/']);
    let is_mustache = text.starts_with("{{") || text.starts_with("{%");
    let is_octopus = text.starts_with("#{") && parts.value().is_some();
    if is_levant || is_mustache || is_octopus || text.starts_with("<%") {
        let whose = if is_levant { "Levant or Nomad Pack" } else { "another program" };
        let message = format!("this belongs to a template of {whose}, not to a jobspec");
        return Some(LineMistake {
            corrected: blanked(parts.line),
            ..found(span, message, "render the template first; a jobspec has `variable` blocks and `-var`")
        });
    }
    None
}

/// An empty line as a replacement, if the line's brackets are balanced.
fn blanked(line: &str) -> Option<String> {
    let count = |c: char| line.matches(c).count();
    let balanced = count('{') == count('}') && count('[') == count(']') && !line.contains("<<");
    balanced.then(|| " ".repeat(line.len()))
}

fn quotes(parts: &Parts<'_>) -> Option<LineMistake> {
    let Parts { line, at, .. } = *parts;
    if let Some(quote) = line.find('\'').filter(|quote| *quote >= at && !line[..*quote].contains('"')) {
        let single = found(quote..quote + 1, "text stands in double quotes, not in single ones", "write \"...\"");
        return Some(if line.contains('"') { single } else { single.with_correction(line.replace('\'', "\"")) });
    }
    let fancy = ['“', '”', '„', '«', '»', '‘', '’', '`'];
    if let Some((quote, c)) = line.char_indices().find(|(index, c)| *index >= at && fancy.contains(c))
        && !line[..quote].contains('"')
    {
        let message = format!("text stands in plain double quotes, and `{c}` is none");
        return Some(LineMistake { corrected: blanked(line), ..found(quote..quote + c.len_utf8(), message, "write \"...\"") });
    }
    // The name begins the line, or the contents of a block on one line.
    let next = line.len() - line[at..].trim_start().len();
    let name = [parts.indent, next].into_iter().find_map(|start| {
        let (name, rest) = line[start..].strip_prefix('"')?.split_once('"')?;
        rest.trim_start().starts_with(['=', ':']).then_some((start, name))
    });
    if let Some((start, name)) = name {
        let message = "the name of an attribute is not quoted";
        let help = "write the name without quotes; names that need them go into a map, as in `env = { \"MY-KEY\" = \"value\" }`";
        let plain: String =
            name.bytes().map(|byte| if is_word(char::from(byte)) && byte.is_ascii() { char::from(byte) } else { '_' }).collect();
        let rest = &line[start + name.len() + 2..];
        let corrected = format!("{}_{plain}_{}", &line[..start], rest.replacen(':', "=", usize::from(rest.trim_start().starts_with(':'))));
        let span = if start == parts.indent { parts.whole() } else { start..start + name.len() + 2 };
        return Some(found(span, message, help).with_correction(corrected));
    }
    None
}

fn percent_brace(parts: &Parts<'_>) -> Option<LineMistake> {
    let directive = parts.line.find("%{").filter(|at| !parts.line[..*at].ends_with('%'))?;
    Some(found(directive..directive + 2, NO_DIRECTIVE, ESCAPE_PERCENT).with_correction(with_byte(parts.line, directive + 1, b'(')))
}

/// Detects backslash sequences that HCL does not have.
fn escape(parts: &Parts<'_>) -> Option<LineMistake> {
    let before = parts.line[..parts.at].rfind('\\')?;
    let escaped = parts.line[before + 1..].chars().next()?;
    let is_near = parts.at - before <= 3;
    let is_known = matches!(escaped, 'n' | 'r' | 't' | '\\' | '"');
    // The second backslash of `\\` does not begin a sequence.
    let is_second = parts.line[..before].bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1;
    if !is_near || is_known || is_second || parts.line[..before].matches('"').count().is_multiple_of(2) {
        return None;
    }
    let message = format!("`\\{escaped}` means nothing in a text; there are \\n, \\r, \\t, \\\", \\\\, \\uXXXX and \\UXXXXXXXX");
    let corrected = with_byte(parts.line, before, b'/');
    Some(
        found(before..before + 1 + escaped.len_utf8(), message, format!("write `\\\\{escaped}` for a backslash"))
            .with_correction(corrected),
    )
}

/// Detects wrong separators between names and values, and after values.
fn separators(parts: &Parts<'_>) -> Option<LineMistake> {
    let Parts { line, at, indent, trimmed, word, after_word } = *parts;
    if !word.is_empty() && after_word.starts_with(':') {
        let colon = parts.place_of(after_word);
        let message = "an attribute has `=` between its name and its value";
        return Some(found(colon..colon + 1, message, "write `name = value`").with_correction(with_byte(line, colon, b'=')));
    }
    if !word.is_empty() && after_word.starts_with(['"', '[']) && !line.contains('{') && !line.contains('=') {
        return Some(found(parts.whole(), "neither an attribute nor a block", "write `name = value`, or `name \"label\" { ... }`"));
    }
    let last = parts.whole().end.saturating_sub(1);
    if after_word.starts_with('=') && trimmed.ends_with([',', ';']) {
        let message = "attributes stand on lines of their own, with nothing between them";
        let help = format!("leave the {} out", if trimmed.ends_with(',') { "comma" } else { "semicolon" });
        return Some(found(last..last + 1, message, help).with_correction(with_byte(line, last, b' ')));
    }
    if trimmed.len() > 1 && trimmed.ends_with(['{', '}']) && at > last && after_word.is_empty() {
        return None;
    }
    let opens_here = line[..at].contains('{') && after_word.starts_with(['{', '"']);
    if opens_here && line[..at].contains('=') && line[at..].starts_with(|c: char| is_word(c)) {
        let help = "put each attribute and block on a line of its own";
        return Some(found(at..at + 1, "a block on one line holds one attribute, and no blocks", help));
    }
    // Detects a name without a valid value.
    let name_end = indent + word.len();
    if word.is_empty() || at < name_end || word.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    if after_word.is_empty() && at == name_end {
        let help = format!("write `{word} = value`, or `{word} {{ ... }}`");
        return Some(LineMistake { corrected: blanked(line), ..found(parts.whole(), "neither an attribute nor a block", help) });
    }
    if parts.value().is_some_and(|value| value.is_empty() || value.starts_with('#') || value.starts_with("//")) {
        let message = format!("`{word}` has no value");
        return Some(LineMistake {
            corrected: blanked(line),
            ..found(indent..name_end, message, format!("write `{word} = ...`, or delete the line"))
        });
    }
    if after_word.starts_with(|c: char| c.is_ascii_digit()) {
        let message = "an attribute has `=` between its name and its value";
        return Some(LineMistake { corrected: blanked(line), ..found(parts.whole(), message, format!("write `{word} = {after_word}`")) });
    }
    None
}

/// Detects additional text after a complete value. Used if no other check applies.
pub fn extra_text(line: &str, at: usize, expected: &str) -> Option<LineMistake> {
    let parts = Parts::of(line, at);
    if !expected.starts_with("expected newline") {
        return None;
    }
    let rest = line[parts.at..].trim_end();
    let word = &rest[..rest.find(|c: char| !is_word(c)).unwrap_or(rest.len())];
    let follows_number = line[..parts.at].ends_with(|c: char| c.is_ascii_digit());
    if follows_number && !word.is_empty() {
        let value = parts.value().unwrap_or_default();
        let number = &value[..value.len().saturating_sub(rest.len())];
        let is_duration = matches!(word, "s" | "m" | "h" | "ms");
        let help = if is_duration {
            format!("a duration is a text: \"{value}\"")
        } else {
            format!("write `{} = {number}`: cpu in MHz, memory and disk in MiB", parts.word)
        };
        return Some(LineMistake {
            corrected: blanked(line),
            ..found(parts.at..parts.at + word.len(), "a number stands without a unit", help)
        });
    }
    let what = if rest.is_empty() { return None } else { rest };
    let span = parts.at..parts.at + what.len();
    Some(LineMistake {
        corrected: blanked(line),
        ..found(span, "the value ends before this", "one attribute stands on a line; text needs quotes around all of it")
    })
}
