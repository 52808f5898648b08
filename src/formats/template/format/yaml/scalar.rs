//! Chooses the notation in which a string is read back as the same string.

/// The simplest possible notation for a string.
#[derive(Debug, PartialEq)]
pub(super) enum Plain {
    Yes,
    /// In single quotes.
    Quoted,
    /// As a block of lines.
    Lines,
    /// In double quotes, with escapes.
    Escaped,
}

pub(super) fn plainness(text: &str) -> Plain {
    if is_other_type(text) {
        return Plain::Escaped;
    }
    let is_special = |c: char| c != '\n' && (c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}'));
    if text.contains(is_special) || text.contains(" \n") {
        return Plain::Escaped;
    }
    if text.contains('\n') {
        return Plain::Lines;
    }
    let first = text.chars().next().unwrap_or_default();
    let has_indicator = match first {
        '#' | ',' | '[' | ']' | '{' | '}' | '&' | '*' | '!' | '|' | '>' | '\'' | '"' | '%' | '@' | '`' | ' ' => true,
        '-' | '?' | ':' => text[1..].is_empty() || text[1..].starts_with(' '),
        _ => false,
    };
    let is_marker = text.starts_with("---") || text.starts_with("...");
    if has_indicator || is_marker || text.ends_with([' ', ':']) || text.contains(": ") || text.contains(" #") {
        return Plain::Quoted;
    }
    Plain::Yes
}

/// Whether the text would be read as a number, a bool, a time or null.
fn is_other_type(text: &str) -> bool {
    let Some(first) = text.chars().next() else { return true };
    match first {
        '~' => text == "~",
        'a'..='z' | 'A'..='Z' => {
            let is_word = ["null", "true", "false", "yes", "no", "on", "off", "y", "n"].contains(&text.to_ascii_lowercase().as_str());
            let rest = &text[1..];
            is_word && (rest == rest.to_ascii_lowercase() || text == text.to_ascii_uppercase())
        }
        '0'..='9' | '+' | '-' | '.' => is_number(text) || is_time(text),
        _ => false,
    }
}

fn is_number(text: &str) -> bool {
    let plain = text.replace('_', "").to_ascii_lowercase();
    let digits = plain.strip_prefix(['+', '-']).unwrap_or(&plain);
    if matches!(digits, ".inf" | ".nan") {
        return true;
    }
    let has_radix = |prefix: &str, radix: u32| {
        digits.strip_prefix(prefix).is_some_and(|digits| !digits.is_empty() && digits.chars().all(|c| c.is_digit(radix)))
    };
    // In YAML 1.1, `1:30` is the number 90.
    let is_sexagesimal =
        digits.contains(':') && digits.split(':').all(|part| part.starts_with(|c: char| c.is_ascii_digit()) && part.parse::<f64>().is_ok());
    let is_decimal = digits.starts_with(|c: char| c.is_ascii_digit() || c == '.') && digits.parse::<f64>().is_ok();
    is_decimal || is_sexagesimal || has_radix("0x", 16) || has_radix("0o", 8) || has_radix("0b", 2)
}

fn is_time(text: &str) -> bool {
    let date = text.split(['T', 't', ' ']).next().unwrap_or_default();
    let parts: Vec<&str> = date.split('-').collect();
    let is_part = |part: &&str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    parts.len() == 3 && parts[0].len() == 4 && parts.iter().all(is_part)
}

/// The header of a block: `|`, the indentation if the first line starts with blanks, and a mark for the newlines at the end.
pub(super) fn literal_header(text: &str) -> String {
    let indentation = if text.starts_with([' ', '\n']) { "2" } else { "" };
    let ending = match text.strip_suffix('\n') {
        None => "-",
        Some(rest) if rest.is_empty() || rest.ends_with('\n') => "+",
        Some(_) => "",
    };
    format!("|{indentation}{ending}")
}
