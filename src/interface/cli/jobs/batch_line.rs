//! Splits a line of a dispatch batch into its `key=value` words.

use anyhow::bail;

/// Opening quotes with their closing ones. Word processors replace the plain ones by the others.
const QUOTES: [(char, char); 5] = [('"', '"'), ('\'', '\''), ('“', '”'), ('„', '“'), ('‘', '’')];

/// A whole word or its value may be in quotes: `"title=My film"`, `title="My film"`. Other quotes and backslashes are plain characters, as
/// in `name=O'Brien` and `file=C:\films`.
///
/// # Errors
/// A quote is not closed, or the word goes on after it.
pub fn words(line: &str) -> anyhow::Result<Vec<String>> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while !rest.is_empty() {
        let plain = rest.split(char::is_whitespace).next().unwrap_or_default();
        let starts = [Some(0), plain.find('=').map(|at| at + 1)];
        let opening = starts
            .into_iter()
            .flatten()
            .find_map(|start| QUOTES.iter().find_map(|(open, close)| Some((&plain[..start], rest[start..].strip_prefix(*open)?, *close))));
        let (word, after) = match opening {
            Some((key, inside, close)) => quoted(inside, close).map(|(text, after)| (format!("{key}{text}"), after))?,
            None => (plain.to_owned(), &rest[plain.len()..]),
        };
        words.push(word);
        rest = after.trim_start();
    }
    Ok(words)
}

/// The text up to the closing quote, and what follows. A quote in the text has a backslash before it, or is doubled as by spreadsheets.
fn quoted(inside: &str, close: char) -> anyhow::Result<(String, &str)> {
    let mut text = String::new();
    let mut chars = inside.chars();
    while let Some(c) = chars.next() {
        let after = chars.as_str();
        if (c == '\\' || c == close) && after.starts_with(close) {
            text.extend(chars.next());
        } else if c != close {
            text.push(c);
        } else if after.is_empty() || after.starts_with(char::is_whitespace) {
            return Ok((text, after));
        } else {
            bail!("a space must follow the closing {close}; write \\{close} for a quote inside of a value");
        }
    }
    bail!("the closing {close} of a value is missing")
}

#[cfg(test)]
mod tests {
    use super::words;

    #[test]
    fn values_may_be_in_quotes() {
        for (line, expected) in [
            ("a=1\t b=2", &["a=1", "b=2"][..]),
            (r#"a="x y" b='z' "c=v w" d="" e=“x y”"#, &["a=x y", "b=z", "c=v w", "d=", "e=x y"]),
            (r#"a="say \"hi\"" b="5"" disk""#, &[r#"a=say "hi""#, r#"b=5" disk"#]),
            (r#"a=O'Brien b=C:\films c={"k":1} d=x="y""#, &["a=O'Brien", r"b=C:\films", r#"c={"k":1}"#, r#"d=x="y""#]),
        ] {
            assert_eq!(words(line).unwrap(), expected, "{line}");
        }
        assert!(words("a=\"x y").unwrap_err().to_string().contains("is missing"));
        assert!(words("a=\"x\",b=1").unwrap_err().to_string().contains("a space must follow"));
    }
}
