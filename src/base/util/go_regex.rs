//! Translates regular expressions from Go's notation (RE2's syntax) to that of the `regex` crate.
//!
//! The notations differ in a few cases that jobspecs use. In Go a `{` that starts no repetition is a plain character, `\Q...\E` quotes
//! text, a class contains no operators and no other classes, `\w`, `\d`, `\s` and `\b` only cover ASCII, and `\123` is the octal number
//! of a character. Source: <https://pkg.go.dev/regexp/syntax>.

use std::borrow::Cow;

use regex::{Regex, RegexBuilder};

/// The memory limit for a compiled expression, in bytes. Without it a few characters could ask for gigabytes.
pub const SIZE_LIMIT: usize = 4 << 20;

/// Compiles an expression in Go's notation.
///
/// # Errors
/// The problem, on one line.
pub fn compile(pattern: &str) -> Result<Regex, String> {
    let built = RegexBuilder::new(&translate(pattern)).size_limit(SIZE_LIMIT).build();
    built.map_err(|error| {
        let text = error.to_string();
        let last = text.lines().last().unwrap_or_default();
        last.strip_prefix("error: ").unwrap_or(last).to_owned()
    })
}

fn translate(pattern: &str) -> Cow<'_, str> {
    if !pattern.contains(['{', '[', '\\']) {
        return pattern.into();
    }
    let mut translated = String::with_capacity(pattern.len() + 8);
    let mut rest = pattern;
    while let Some(c) = rest.chars().next() {
        let taken = match c {
            '\\' => escape(rest, false, &mut translated),
            '[' => class(rest, &mut translated),
            '{' if !is_repetition(rest) => {
                translated.push_str("\\{");
                1
            }
            c => {
                translated.push(c);
                c.len_utf8()
            }
        };
        rest = &rest[taken..];
    }
    translated.into()
}

/// Translates an escape sequence, which starts with a backslash. Returns its length.
fn escape(rest: &str, in_class: bool, translated: &mut String) -> usize {
    let next = rest[1..].chars().next();
    match next {
        Some('Q') => {
            let quoted = &rest[2..];
            let (literal, length) = quoted.find("\\E").map_or((quoted, rest.len()), |end| (&quoted[..end], end + 4));
            translated.push_str(&regex::escape(literal));
            length
        }
        // `\pL`, `\p{Greek}`, `\x{10FFFF}`: the braces belong to the escape sequence.
        Some('p' | 'P' | 'x') if rest[2..].starts_with('{') => {
            let length = rest.find('}').map_or(rest.len(), |end| end + 1);
            translated.push_str(&rest[..length]);
            length
        }
        // The crate reads these as word boundaries, Go as plain characters.
        Some(c @ ('<' | '>')) => {
            translated.push(c);
            2
        }
        Some('b') if !in_class => {
            translated.push_str(r"(?-u:\b)");
            2
        }
        Some('B') if !in_class => {
            translated.push_str(r"(?-u:\B)");
            2
        }
        Some(c) if perl_class(c).is_some() => {
            let (is_negated, members) = perl_class(c).unwrap_or_default();
            match (in_class, is_negated) {
                (true, false) => translated.push_str(members),
                (_, true) => translated.push_str(&format!("[^{members}]")),
                (false, false) => translated.push_str(&format!("[{members}]")),
            }
            2
        }
        Some('0'..='7') => octal(rest, translated),
        Some(c) => {
            translated.push('\\');
            translated.push(c);
            1 + c.len_utf8()
        }
        None => {
            translated.push('\\');
            1
        }
    }
}

/// The ASCII characters that `\w` and similar classes stand for, and whether the class is negated.
fn perl_class(c: char) -> Option<(bool, &'static str)> {
    let members = match c.to_ascii_lowercase() {
        'w' => "0-9A-Za-z_",
        'd' => "0-9",
        's' => r"\t\n\f\r ",
        _ => return None,
    };
    Some((c.is_ascii_uppercase(), members))
}

/// Translates `\0`, `\12` or `\123`. A single `\1` would be a reference to a group, which does not exist here.
fn octal(rest: &str, translated: &mut String) -> usize {
    let digits = rest[1..].bytes().take(3).take_while(|byte| matches!(byte, b'0'..=b'7')).count();
    let digits = &rest[1..=digits];
    if digits.len() == 1 && digits != "0" {
        translated.push_str(&rest[..2]);
    } else {
        let number = digits.bytes().fold(0, |number, digit| number * 8 + u32::from(digit - b'0'));
        translated.push_str(&format!(r"\x{{{number:x}}}"));
    }
    1 + digits.len()
}

/// Translates a class from its `[` on. Returns its length.
fn class(rest: &str, translated: &mut String) -> usize {
    let mut at = 1;
    translated.push('[');
    if rest[at..].starts_with('^') {
        translated.push('^');
        at += 1;
    }
    if rest[at..].starts_with(']') {
        translated.push_str("\\]");
        at += 1;
    }
    while let Some(c) = rest[at..].chars().next() {
        let named = if rest[at..].starts_with("[:") { rest[at..].find(":]") } else { None };
        match (c, named) {
            (']', _) => {
                translated.push(']');
                return at + 1;
            }
            ('[', Some(end)) => {
                translated.push_str(&rest[at..at + end + 2]);
                at += end + 2;
            }
            ('\\', _) => at += escape(&rest[at..], true, translated),
            // Two of these in a row would start an operator.
            ('[' | '&' | '~', _) => {
                translated.push('\\');
                translated.push(c);
                at += 1;
            }
            _ => {
                translated.push(c);
                at += c.len_utf8();
            }
        }
    }
    at
}

/// Whether `rest` begins with `{n}`, `{n,}` or `{n,m}`.
fn is_repetition(rest: &str) -> bool {
    let Some((inside, _)) = rest[1..].split_once('}') else { return false };
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    match inside.split_once(',') {
        Some((least, most)) => is_number(least) && (most.is_empty() || is_number(most)),
        None => is_number(inside),
    }
}

#[cfg(test)]
mod tests {
    use super::compile;

    fn matches(pattern: &str, text: &str) -> bool {
        compile(pattern).unwrap().is_match(text)
    }

    #[test]
    fn braces_that_repeat_nothing_are_characters() {
        assert!(matches(r"^server\s{\s$", "server { "));
        assert!(matches(r"^{\s+}$", "{  }") && matches("^a{,2}$", "a{,2}") && matches("^a{b}$", "a{b}"));
        assert!(matches("^a{2}$", "aa") && !matches("^a{2}$", "a{2}") && matches("^a{1,}b{1,2}$", "aabb"));
        assert!(matches(r"^\x{61}\p{Greek}\pL$", "aβc"));
    }

    #[test]
    fn classes_hold_no_operators() {
        assert!(matches("^[[]$", "[") && matches("^[]a]+$", "]a") && matches("^[^]a]$", "b"));
        assert!(matches("^[a&&b]+$", "a&b") && matches("^[[:alpha:]_-]+$", "a_-") && matches(r"^[\]\d]+$", "]1"));
        assert!(matches(r"^[{}]+$", "{}"));
    }

    #[test]
    fn quoted_text_is_itself() {
        assert!(matches(r"^\Qa.b{\E+c$", "a.b{{c") && !matches(r"^\Qa.b\E$", "axb") && matches(r"^\Qa.", "a."));
        assert!(matches(r"^\<a\>$", "<a>"));
    }

    #[test]
    fn classes_are_about_ascii() {
        assert!(matches(r"^\w{1,30}$", "web_1") && !matches(r"^\w{1,30}$", "é") && matches(r"^[\w-]+\W$", "a-bé"));
        assert!(matches(r"^[^\w]$", "é") && matches(r"^[\W\d]+$", "é1") && !matches(r"^\d$", "\u{661}") && matches(r"^\s\S$", " \u{a0}"));
        // The boundary of an ASCII word, also next to other letters.
        assert!(matches(r"\bcaf\b", "café") && !matches(r"a\Bb", "a b") && matches(r"a\Bb", "ab"));
    }

    #[test]
    fn numbers_of_characters_may_be_octal() {
        assert!(matches(r"^\141\0[\060-\062]$", "a\u{0}1") && compile(r"(a)\1").is_err());
    }

    #[test]
    fn a_count_may_be_a_thousand() {
        for pattern in [r"^.{1,1000}$", r"^[^/]{1,1000}$", r"^\S{1,1000}$", r"^\pL{1,60}$"] {
            assert!(matches(pattern, "web"), "{pattern}");
        }
    }

    #[test]
    fn what_is_wrong_is_one_line() {
        assert_eq!(compile("a(b").unwrap_err(), "unclosed group");
        assert_eq!(compile("[a").unwrap_err(), "unclosed character class");
        for odd in ["\\", "[", "[^", "[\\", "\\Q", "{", "\\p{", "[[:alpha", "ö{ö[ö"] {
            let _ = compile(odd);
        }
        assert!(compile("(((a{1000}){1000}){1000})").unwrap_err().contains("limit"));
    }
}
