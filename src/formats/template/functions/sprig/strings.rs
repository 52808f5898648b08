use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256, Sha512};

use super::convert::{integer, size, text};
use super::{Arity, Function, Outcome};
use crate::format::quote;
use crate::functions::arguments::{bytes, list, printed};
use crate::functions::text::{self as plain, join, regex_replace, replace, split_exactly, upper};
use crate::limits;
use crate::value::{Entries, MapKind, Value, too_large};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::pure("sprig_abbrev", Arity::exactly(2), |arguments| Ok(abbreviate(&text(arguments, 1), integer(&arguments[0])).into())),
    Function::pure("sprig_b64dec", Arity::exactly(1), |arguments| {
        STANDARD.decode(bytes(arguments, 0)?).map(Value::from_bytes).map_err(|_| "the argument is not base64".to_owned())
    }),
    Function::pure("sprig_b64enc", Arity::exactly(1), |arguments| Ok(STANDARD.encode(bytes(arguments, 0)?).into())),
    Function::pure("sprig_camelcase", Arity::exactly(1), |arguments| Ok(camel_case(&text(arguments, 0)).into())),
    Function::pure("sprig_cat", Arity::at_least(0), |arguments| Ok(join(&without_nil(arguments), " ")?.into())),
    Function::pure("sprig_contains", Arity::exactly(2), |arguments| Ok(text(arguments, 1).contains(&text(arguments, 0)).into())),
    Function::pure("sprig_hasPrefix", Arity::exactly(2), |arguments| Ok(text(arguments, 1).starts_with(&text(arguments, 0)).into())),
    Function::pure("sprig_hasSuffix", Arity::exactly(2), |arguments| Ok(text(arguments, 1).ends_with(&text(arguments, 0)).into())),
    Function::pure("sprig_indent", Arity::exactly(2), |arguments| Ok(indent(&text(arguments, 1), size(&arguments[0]))?.into())),
    Function::pure("sprig_initials", Arity::exactly(1), |arguments| {
        Ok(text(arguments, 0).split_whitespace().filter_map(|word| word.chars().next()).collect::<String>().into())
    }),
    Function::pure("sprig_join", Arity::exactly(2), |arguments| match &arguments[1] {
        Value::List(items) => Ok(join(&without_nil(&items.items), &text(arguments, 0))?.into()),
        single => Ok(printed(single).into()),
    }),
    Function::pure("sprig_kebabcase", Arity::exactly(1), |arguments| Ok(separated_case(&text(arguments, 0), '-').into())),
    Function::pure("sprig_lower", Arity::exactly(1), |arguments| Ok(text(arguments, 0).to_lowercase().into())),
    Function::pure("sprig_nindent", Arity::exactly(2), |arguments| {
        Ok(format!("\n{}", indent(&text(arguments, 1), size(&arguments[0]))?).into())
    }),
    Function::pure("sprig_nospace", Arity::exactly(1), |arguments| {
        Ok(text(arguments, 0).chars().filter(|c| !c.is_whitespace()).collect::<String>().into())
    }),
    Function::pure("sprig_plural", Arity::exactly(3), |arguments| Ok(arguments[usize::from(integer(&arguments[2]) != 1)].clone())),
    Function::pure("sprig_quote", Arity::at_least(0), |arguments| {
        let quoted: Vec<String> = without_nil(arguments).iter().map(|text| quote(text.as_bytes(), '"', false)).collect();
        Ok(join(&quoted, " ")?.into())
    }),
    Function::stateful("sprig_regexFind", Arity::exactly(2), |run, arguments| {
        let source = text(arguments, 1);
        Ok(Value::text(run.regex(&text(arguments, 0), &source)?.find(&source).map_or("", |found| found.as_str())))
    }),
    Function::stateful("sprig_regexFindAll", Arity::exactly(3), |run, arguments| {
        let source = text(arguments, 1);
        let regex = run.regex(&text(arguments, 0), &source)?;
        Value::texts(regex.find_iter(&source).take(limit(&arguments[2])).map(|found| found.as_str()))
    }),
    Function::stateful("sprig_regexMatch", Arity::exactly(2), |run, arguments| {
        let source = text(arguments, 1);
        Ok(run.regex(&text(arguments, 0), &source)?.is_match(&source).into())
    }),
    Function::pure("sprig_regexQuoteMeta", Arity::exactly(1), |arguments| {
        let quoted = text(arguments, 0)
            .chars()
            .flat_map(|c| "\\.+*?()|[]{}^$".contains(c).then_some('\\').into_iter().chain([c]))
            .collect::<String>();
        Ok(quoted.into())
    }),
    Function::stateful("sprig_regexReplaceAll", Arity::exactly(3), |run, arguments| {
        let source = text(arguments, 1);
        Ok(regex_replace(&run.regex(&text(arguments, 0), &source)?, &source, &text(arguments, 2))?.into())
    }),
    Function::stateful("sprig_regexReplaceAllLiteral", Arity::exactly(3), |run, arguments| {
        let source = text(arguments, 1);
        Ok(regex_replace(&run.regex(&text(arguments, 0), &source)?, &source, &text(arguments, 2).replace('$', "$$"))?.into())
    }),
    Function::stateful("sprig_regexSplit", Arity::exactly(3), |run, arguments| {
        let source = text(arguments, 1);
        Value::texts(run.regex(&text(arguments, 0), &source)?.splitn(&source, limit(&arguments[2])))
    }),
    Function::pure("sprig_repeat", Arity::exactly(2), |arguments| {
        let (count, source) = (size(&arguments[0]), text(arguments, 1));
        if count.saturating_mul(source.len()) > limits::SIZE {
            return Err(too_large());
        }
        Ok(source.repeat(count).into())
    }),
    Function::pure("sprig_replace", Arity::exactly(3), |arguments| {
        Ok(replace(&text(arguments, 2), &text(arguments, 0), &text(arguments, 1))?.into())
    }),
    Function::pure("sprig_sha1sum", Arity::exactly(1), |arguments| Ok(hex::encode(sha1::Sha1::digest(bytes(arguments, 0)?)).into())),
    Function::pure("sprig_sha256sum", Arity::exactly(1), |arguments| Ok(hex::encode(Sha256::digest(bytes(arguments, 0)?)).into())),
    Function::pure("sprig_sha512sum", Arity::exactly(1), |arguments| Ok(hex::encode(Sha512::digest(bytes(arguments, 0)?)).into())),
    Function::pure("sprig_snakecase", Arity::exactly(1), |arguments| Ok(separated_case(&text(arguments, 0), '_').into())),
    Function::pure("sprig_sortAlpha", Arity::exactly(1), |arguments| {
        let mut texts: Vec<String> = list(arguments, 0)?.iter().map(printed).collect();
        texts.sort();
        Value::texts(texts)
    }),
    Function::pure("sprig_split", Arity::exactly(2), |arguments| numbered(split_exactly(&text(arguments, 1), &text(arguments, 0)))),
    Function::pure("sprig_splitList", Arity::exactly(2), |arguments| Value::texts(split_exactly(&text(arguments, 1), &text(arguments, 0)))),
    Function::pure("sprig_splitn", Arity::exactly(3), |arguments| {
        numbered(text(arguments, 2).splitn(limit(&arguments[1]), &text(arguments, 0)).collect())
    }),
    Function::pure("sprig_squote", Arity::at_least(0), |arguments| {
        let quoted: Vec<String> = without_nil(arguments).iter().map(|text| format!("'{text}'")).collect();
        Ok(join(&quoted, " ")?.into())
    }),
    Function::pure("sprig_substr", Arity::exactly(3), |arguments| {
        let source = text(arguments, 2);
        let end = usize::try_from(integer(&arguments[1])).unwrap_or(source.len()).min(source.len());
        Ok(Value::from_bytes(source.as_bytes()[size(&arguments[0]).min(end)..end].to_vec()))
    }),
    Function::pure("sprig_swapcase", Arity::exactly(1), |arguments| {
        let swap = |c: char| if c.is_uppercase() { c.to_lowercase().next().unwrap_or(c) } else { plain::upper_letter(c) };
        Ok(text(arguments, 0).chars().map(swap).collect::<String>().into())
    }),
    Function::pure("sprig_title", Arity::exactly(1), |arguments| Ok(each_word(&text(arguments, 0), plain::upper_letter).into())),
    Function::pure("sprig_toString", Arity::exactly(1), |arguments| Ok(text(arguments, 0).into())),
    Function::pure("sprig_toStrings", Arity::exactly(1), |arguments| Value::texts(list(arguments, 0)?.iter().map(printed))),
    Function::pure("sprig_trim", Arity::exactly(1), |arguments| Ok(Value::text(text(arguments, 0).trim()))),
    Function::pure("sprig_trimAll", Arity::exactly(2), |arguments| Ok(Value::text(plain::trim(&text(arguments, 1), &text(arguments, 0))))),
    Function::pure("sprig_trimPrefix", Arity::exactly(2), |arguments| {
        Ok(Value::text(plain::trim_prefix(&text(arguments, 1), &text(arguments, 0))))
    }),
    Function::pure("sprig_trimSuffix", Arity::exactly(2), |arguments| {
        Ok(Value::text(plain::trim_suffix(&text(arguments, 1), &text(arguments, 0))))
    }),
    Function::pure("sprig_trunc", Arity::exactly(2), |arguments| Ok(truncate(&text(arguments, 1), integer(&arguments[0])))),
    Function::pure("sprig_untitle", Arity::exactly(1), |arguments| {
        Ok(each_word(&text(arguments, 0), |c| c.to_lowercase().next().unwrap_or(c)).into())
    }),
    Function::pure("sprig_upper", Arity::exactly(1), |arguments| Ok(upper(&text(arguments, 0)).into())),
    Function::pure("sprig_wrap", Arity::exactly(2), |arguments| Ok(wrap(&text(arguments, 1), size(&arguments[0])).into())),
];

fn without_nil(values: &[Value]) -> Vec<String> {
    values.iter().filter(|value| !matches!(value, Value::Nil)).map(printed).collect()
}

/// A negative number means no limit.
fn limit(value: &Value) -> usize {
    usize::try_from(integer(value)).unwrap_or(usize::MAX)
}

/// Also indents empty lines, unlike `indent`.
fn indent(source: &str, width: usize) -> Result<String, String> {
    let blanks = width.min(limits::SIZE);
    replace(source, "\n", &format!("\n{}", " ".repeat(blanks))).map(|indented| " ".repeat(blanks) + &indented)
}

/// Uses the keys `_0`, `_1` and so on, so that a template can write `._0`.
fn numbered(parts: Vec<&str>) -> Outcome {
    let entries: Entries = parts.into_iter().enumerate().map(|(index, part)| (format!("_{index}").into(), Value::text(part))).collect();
    Value::map_of(MapKind::Texts, entries)
}

fn abbreviate(source: &str, width: i64) -> String {
    let width = usize::try_from(width).unwrap_or(0);
    if width < 4 || source.chars().count() <= width {
        return source.to_owned();
    }
    source.chars().take(width - 3).chain("...".chars()).collect()
}

/// A negative `length` counts from the end. The unit is bytes.
fn truncate(source: &str, length: i64) -> Value {
    let wanted = usize::try_from(length.unsigned_abs()).unwrap_or(usize::MAX).min(source.len());
    let bytes = if length < 0 { &source.as_bytes()[source.len() - wanted..] } else { &source.as_bytes()[..wanted] };
    Value::from_bytes(bytes.to_vec())
}

fn each_word(source: &str, change: impl Fn(char) -> char) -> String {
    let mut before = ' ';
    let change = |c: char| {
        let is_inside = before.is_alphanumeric() || before == '_';
        before = c;
        if is_inside { c } else { change(c) }
    };
    source.chars().map(change).collect()
}

fn camel_case(source: &str) -> String {
    let is_separator = |c: char| matches!(c, '_' | '-') || c.is_whitespace();
    let words = source.split(is_separator).filter(|word| !word.is_empty());
    words.flat_map(|word| word.chars().enumerate().map(|(index, c)| if index == 0 { plain::upper_letter(c) } else { c })).collect()
}

/// Converts `HTTPServer` to `http_server`.
fn separated_case(source: &str, separator: char) -> String {
    let characters: Vec<char> = source.chars().collect();
    let mut out = String::with_capacity(source.len() + 8);
    for (index, c) in characters.iter().copied().enumerate() {
        if matches!(c, '_' | '-') || c.is_whitespace() {
            out.push(separator);
            continue;
        }
        let before = index.checked_sub(1).map(|before| characters[before]);
        let begins_word = c.is_uppercase()
            && before.is_some_and(|before| {
                let is_next_lower = characters.get(index + 1).is_some_and(|next| next.is_lowercase());
                before.is_lowercase() || before.is_ascii_digit() || (before.is_uppercase() && is_next_lower)
            });
        if begins_word {
            out.push(separator);
        }
        out.extend(c.to_lowercase());
    }
    out
}

/// Wraps lines at `width` characters. Only longer words exceed it.
fn wrap(source: &str, width: usize) -> String {
    let mut wrapped = String::with_capacity(source.len());
    let mut length = 0;
    for word in source.split(' ') {
        let word_length = word.chars().count();
        if !wrapped.is_empty() {
            let fits = length + 1 + word_length <= width;
            wrapped.push(if fits { ' ' } else { '\n' });
            length = if fits { length + 1 } else { 0 };
        }
        wrapped.push_str(word);
        length += word_length;
    }
    wrapped
}
