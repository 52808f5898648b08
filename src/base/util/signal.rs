//! Names and numbers of signals.

use std::str::FromStr as _;

use nix::sys::signal::Signal;

/// The real-time signals as the C library counts them. It keeps two for itself.
const FIRST_REAL_TIME: i32 = 34;
const LAST_REAL_TIME: i32 = 64;

/// Parses `SIGTERM` or `TERM` in any case; `None` if there is no such signal.
pub fn parse(name: &str) -> Option<Signal> {
    let name = name.to_uppercase();
    let full = if name.starts_with("SIG") { name } else { format!("SIG{name}") };
    Signal::from_str(&full).ok()
}

/// The number of a signal, given by name or number. Real-time signals are given by their distance from
/// the first or the last one: `SIGRTMIN+3`.
pub fn number(text: &str) -> Option<i32> {
    let upper = text.to_uppercase();
    let plain = upper.strip_prefix("SIG").unwrap_or(&upper);
    let distance = |rest: &str, sign: char| if rest.is_empty() { Some(0) } else { rest.strip_prefix(sign)?.parse::<i32>().ok() };
    let number = match (plain.parse(), plain.strip_prefix("RTMIN"), plain.strip_prefix("RTMAX")) {
        (Ok(number), ..) => number,
        (_, Some(rest), _) => FIRST_REAL_TIME + distance(rest, '+')?,
        (.., Some(rest)) => LAST_REAL_TIME - distance(rest, '-')?,
        _ => return parse(text).map(|signal| signal as i32),
    };
    (1..=LAST_REAL_TIME).contains(&number).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_all_forms() {
        for name in ["SIGTERM", "term", "SigTerm"] {
            assert_eq!(parse(name), Some(Signal::SIGTERM));
        }
        assert_eq!(parse("SIGNOPE"), None);
        assert_eq!(parse(""), None);
    }

    #[test]
    fn numbers_of_all_signals() {
        for (text, expected) in [
            ("SIGQUIT", Some(3)),
            ("15", Some(15)),
            ("SIGRTMIN+3", Some(37)),
            ("rtmax-1", Some(63)),
            ("SIGRTMAX", Some(64)),
            ("65", None),
            ("RTMIN3", None),
        ] {
            assert_eq!(number(text), expected, "{text}");
        }
    }
}
