//! Formats floats like Go's `strconv`.

/// `%v`: the fewest digits that identify the float.
pub(crate) fn shortest(value: f64) -> String {
    general(value, None)
}

/// The text for values that are not finite.
pub(crate) fn special(value: f64) -> Option<&'static str> {
    match value {
        _ if value.is_nan() => Some("NaN"),
        f64::INFINITY => Some("+Inf"),
        f64::NEG_INFINITY => Some("-Inf"),
        _ => None,
    }
}

/// `%e`: `1.5e+00`. Without a precision, it has as few digits as possible.
pub(crate) fn exponent(value: f64, precision: Option<usize>) -> String {
    if let Some(special) = special(value) {
        return special.to_owned();
    }
    let text = match precision {
        Some(precision) => format!("{value:.precision$e}"),
        None => format!("{value:e}"),
    };
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let (sign, digits) = exponent.strip_prefix('-').map_or(('+', exponent), |digits| ('-', digits));
    format!("{mantissa}e{sign}{digits:0>2}")
}

/// `%f`.
pub(crate) fn fixed(value: f64, precision: Option<usize>) -> String {
    match (special(value), precision) {
        (Some(special), _) => special.to_owned(),
        (None, Some(precision)) => format!("{value:.precision$}"),
        (None, None) => format!("{value}"),
    }
}

/// `%g`: without an exponent if the exponent is at least -4 and below the precision (6 if none is given).
pub(crate) fn general(value: f64, precision: Option<usize>) -> String {
    if let Some(special) = special(value) {
        return special.to_owned();
    }
    let precision = precision.map(|precision| precision.max(1));
    let text = exponent(value, precision.map(|precision| precision - 1));
    let (mantissa, power) = text.split_once('e').unwrap_or((&text, "0"));
    let power: i32 = power.parse().unwrap_or(0);
    let mantissa = if mantissa.contains('.') { mantissa.trim_end_matches('0') } else { mantissa };
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count();
    let as_i32 = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
    let limit = match precision {
        None => 6,
        // If all digits are written anyway, the exponent is not needed.
        Some(precision) if precision > digits && as_i32(digits) > power => as_i32(digits),
        Some(precision) => as_i32(precision),
    };
    if power < -4 || power >= limit {
        return exponent(value, Some(digits - 1));
    }
    fixed(value, usize::try_from((as_i32(digits) - 1 - power).max(0)).ok())
}
