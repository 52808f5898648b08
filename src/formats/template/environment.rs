//! The environment variables that a rendered template defines, for templates with `env = true`.

use std::collections::BTreeMap;

/// Contains only the position and the kind of mistake, because the lines hold secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct EnvironmentError {
    /// Counted from 1.
    pub line: usize,
    pub message: &'static str,
}

/// Reads one `KEY=VALUE` per line. If a key occurs twice, the last line takes precedence.
///
/// `export ` before the key, blanks around key and value, and comments after `#` are removed. Text between `'` is taken literally. Text
/// between `"` has JSON's escapes, so that `KEY={{ .value | toJSON }}` is safe for every value. Variables are not expanded.
///
/// # Errors
/// A line has no `=`, an invalid key, or an unclosed quote.
pub fn environment(text: &str) -> Result<BTreeMap<String, String>, EnvironmentError> {
    let mut variables = BTreeMap::new();
    for (index, line) in text.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (key, value) = variable(line).map_err(|message| EnvironmentError { line: index + 1, message })?;
        variables.insert(key.to_owned(), value);
    }
    Ok(variables)
}

fn variable(line: &str) -> Result<(&str, String), &'static str> {
    let (key, value) = line.split_once('=').ok_or("expected KEY=VALUE; for values with several lines use toJSON")?;
    let key = key.strip_prefix("export ").unwrap_or(key).trim();
    let is_good_start = key.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    if !is_good_start || !key.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'/' | b'.')) {
        return Err("the key must begin with a letter or _, and go on with letters, digits, _, . and /");
    }
    let value = unquote(value.trim())?;
    if value.contains('\0') {
        return Err("the value has a zero byte, which no environment can hold");
    }
    Ok((key, value))
}

/// Adjacent parts with and without quotes are joined: `a"b"'c'` is `abc`.
fn unquote(value: &str) -> Result<String, &'static str> {
    let mut unquoted = String::with_capacity(value.len());
    let mut rest = value;
    while let Some(at) = rest.find(['\'', '"', '#']) {
        let (plain, special) = rest.split_at(at);
        if special.starts_with('#') {
            return Ok(unquoted + plain.trim_end());
        }
        unquoted.push_str(plain);
        let length = match special.as_bytes()[0] {
            b'\'' => {
                let length = special[1..].find('\'').ok_or("the value has a ' without an end")?;
                unquoted.push_str(&special[1..=length]);
                length + 2
            }
            _ => {
                let length = quoted_length(special).ok_or("the value has a \" without an end")?;
                let text: String = serde_json::from_str(&special[..length].replace('\t', "\\t"))
                    .map_err(|_| "the value has an escape between \" that is not one of JSON's")?;
                unquoted.push_str(&text);
                length
            }
        };
        rest = &special[length..];
    }
    unquoted.push_str(rest);
    Ok(unquoted)
}

fn quoted_length(text: &str) -> Option<usize> {
    let mut escaped = false;
    let end = text.bytes().enumerate().skip(1).find(|(_, byte)| {
        let is_end = *byte == b'"' && !escaped;
        escaped = *byte == b'\\' && !escaped;
        is_end
    });
    end.map(|(at, _)| at + 1)
}

#[cfg(test)]
mod tests {
    use super::environment;

    fn value(text: &str) -> Result<String, String> {
        environment(text).map(|variables| variables["A"].clone()).map_err(|error| error.to_string())
    }

    #[test]
    fn values_are_read_as_nomad_reads_them() {
        let cases = [
            ("A=1\n\n# c\nB=2", "1"),
            ("  export A = a b  c ", "a b  c"),
            ("A=", ""),
            ("A=x#y", "x"),
            ("A='a' # c", "a"),
            ("A= #x", ""),
            ("A=\"a \" # c", "a "),
            ("A='#'\"#\"#", "##"),
            (r#"A="a\n\u00e9\"\\\/$b" "#, "a\né\"\\/$b"),
            (r#"A=a"b"'c' d"#, "abc d"),
            (r#"A='a"b$\n'"#, r#"a"b$\n"#),
            ("A=b=c;\\n$HOME`x`", "b=c;\\n$HOME`x`"),
            ("A=1\r\nA=2\r\n", "2"),
            ("A=\" a \"", " a "),
        ];
        for (text, expected) in cases {
            assert_eq!(value(text), Ok(expected.to_owned()), "{text}");
        }
        assert!(environment("a.b/c_1=1\n_=2").is_ok_and(|variables| variables.len() == 2));
    }

    #[test]
    fn bad_lines_are_named_by_number() {
        let cases = [
            ("A=1\nsecret", "line 2: expected KEY=VALUE"),
            ("1A=x", "line 1: the key must begin"),
            ("A-B=x", "line 1: the key must begin"),
            ("=x", "line 1: the key must begin"),
            ("A='a\\'b'", "a ' without an end"),
            ("A=\"a", "a \" without an end"),
            ("A=\"a\\$b\"", "an escape between \""),
            ("A=a\0b", "a zero byte"),
            (r#"A="a\u0000b""#, "a zero byte"),
        ];
        for (text, expected) in cases {
            let error = value(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("secret"), "{text}: {error}");
        }
    }
}
