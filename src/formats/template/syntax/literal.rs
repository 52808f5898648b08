//! Parses Go's literals: numbers, characters and quoted strings.

/// A number. Its type depends on the notation: `1.0` is a float.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Number {
    Integer(i64),
    Float(f64),
}

pub(crate) fn number(text: &str) -> Result<Number, String> {
    let invalid = || format!("not a number: {text}");
    let has_good_underscores = !text.contains('_') || (!text.ends_with('_') && !text.contains("__") && !text.starts_with('_'));
    if !has_good_underscores {
        return Err(invalid());
    }
    let plain = text.replace('_', "");
    let (negative, digits) = match plain.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, plain.strip_prefix('+').unwrap_or(&plain)),
    };
    let lower = digits.to_ascii_lowercase();
    let (radix, digits) = match lower.get(..2) {
        Some("0x") => (16, &lower[2..]),
        Some("0o") => (8, &lower[2..]),
        Some("0b") => (2, &lower[2..]),
        // A leading zero means octal, as in C.
        _ if lower.len() > 1 && lower.starts_with('0') && lower.bytes().all(|byte| byte.is_ascii_digit()) => (8, &lower[1..]),
        _ => (10, lower.as_str()),
    };
    let is_float = digits.contains('.') || (radix == 10 && digits.contains('e')) || digits.contains('p');
    if is_float {
        let value = if radix == 16 { hexadecimal_float(digits) } else { digits.parse::<f64>().ok().filter(|value| value.is_finite()) };
        let value = value.ok_or_else(invalid)?;
        return Ok(Number::Float(if negative { -value } else { value }));
    }
    let value = i128::from_str_radix(digits, radix).map_err(|_| invalid())?;
    let value = if negative { -value } else { value };
    i64::try_from(value).map(Number::Integer).map_err(|_| format!("{text} is too large for an integer"))
}

/// Parses `1.8p3`: a mantissa in hexadecimal digits, and a power of two.
fn hexadecimal_float(digits: &str) -> Option<f64> {
    let (mantissa, exponent) = digits.split_once('p')?;
    let exponent: i32 = exponent.parse().ok()?;
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let mut value = 0.0;
    for c in whole.chars().chain(fraction.chars()) {
        value = value * 16.0 + f64::from(c.to_digit(16)?);
    }
    let exponent = exponent.checked_sub(i32::try_from(fraction.len() * 4).ok()?)?;
    Some(value * 2f64.powi(exponent)).filter(|value| value.is_finite())
}

/// The code point of a character literal such as `'c'`.
pub(crate) fn character(literal: &str) -> Result<i64, String> {
    let inside = literal.get(1..literal.len() - 1).unwrap_or_default();
    let mut characters = Vec::new();
    let mut rest = inside;
    while !rest.is_empty() {
        let (unit, length) = unit(rest, '\'')?;
        characters.push(unit);
        rest = &rest[length..];
    }
    match characters[..] {
        [Unit::Character(c)] => Ok(i64::from(u32::from(c))),
        [Unit::Byte(byte)] => Ok(i64::from(byte)),
        _ => Err(format!("{literal} is not one character: write strings between double quotes")),
    }
}

/// The contents of a string in double quotes. Escapes can produce bytes that are not valid UTF-8.
pub(crate) fn string(literal: &str) -> Result<Vec<u8>, String> {
    let mut rest = literal.get(1..literal.len() - 1).unwrap_or_default();
    let mut bytes = Vec::with_capacity(rest.len());
    while let Some(special) = rest.find('\\') {
        bytes.extend_from_slice(&rest.as_bytes()[..special]);
        rest = &rest[special..];
        let (unit, length) = unit(rest, '"')?;
        match unit {
            Unit::Byte(byte) => bytes.push(byte),
            Unit::Character(c) => bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
        rest = &rest[length..];
    }
    bytes.extend_from_slice(rest.as_bytes());
    Ok(bytes)
}

enum Unit {
    Character(char),
    /// Written as `\xff` or `\377`.
    Byte(u8),
}

/// The character or escape at the start of `rest`, and its length.
fn unit(rest: &str, quote: char) -> Result<(Unit, usize), String> {
    let mut characters = rest.chars();
    let first = characters.next().unwrap_or_default();
    if first != '\\' {
        return Ok((Unit::Character(first), first.len_utf8()));
    }
    let kind = characters.next().unwrap_or_default();
    let unknown = || format!("unknown escape \\{kind}: write \\\\ for a backslash, or use back quotes");
    let code = |length: usize, radix: u32| {
        let digits = rest.get(2..2 + length).filter(|digits| digits.chars().all(|c| c.is_digit(radix)));
        digits.and_then(|digits| u32::from_str_radix(digits, radix).ok()).ok_or_else(unknown)
    };
    let simple = match kind {
        'a' => '\u{7}',
        'b' => '\u{8}',
        'f' => '\u{c}',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\u{b}',
        '\\' => '\\',
        _ if kind == quote => quote,
        'x' => return Ok((Unit::Byte(code(2, 16)? as u8), 4)),
        'u' => return char::from_u32(code(4, 16)?).map(|c| (Unit::Character(c), 6)).ok_or_else(unknown),
        'U' => return char::from_u32(code(8, 16)?).map(|c| (Unit::Character(c), 10)).ok_or_else(unknown),
        '0'..='7' => {
            let digits = rest.get(1..4).and_then(|digits| u32::from_str_radix(digits, 8).ok());
            let byte = digits.and_then(|code| u8::try_from(code).ok()).ok_or_else(unknown)?;
            return Ok((Unit::Byte(byte), 4));
        }
        _ => return Err(unknown()),
    };
    Ok((Unit::Character(simple), 2))
}
