//! Reads sizes, and formats them for people.

/// The largest first.
const UNITS: [(&str, u64); 9] = [
    ("TiB", 1 << 40),
    ("TB", 1_000_000_000_000),
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("kB", 1_000),
    ("B", 1),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Notation {
    /// A whole number and a complete unit.
    Exact,
    /// Also fractions, and units without `B`, such as `1.5G`.
    Nomad,
    /// As Nomad's, but all units are binary.
    Docker,
}

/// Parses a size in bytes.
pub fn parse(text: &str, notation: Notation) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    let prefix = unit.trim().strip_suffix('b').or((unit.is_empty() || notation != Notation::Exact).then_some(unit.trim()))?;
    let letter = prefix.strip_suffix('i').filter(|letter| !letter.is_empty()).unwrap_or(prefix);
    let power = ["", "k", "m", "g", "t"].iter().position(|known| *known == letter)?;
    let factor = u64::pow(if letter != prefix || notation == Notation::Docker { 1024 } else { 1000 }, power as u32);
    let bytes = number.parse::<f64>().ok()? * factor as f64;
    match notation {
        Notation::Exact => number.parse::<u64>().ok()?.checked_mul(factor),
        _ if bytes >= i64::MAX as f64 => None,
        Notation::Nomad => Some(bytes.round() as u64),
        Notation::Docker => Some(bytes as u64),
    }
}

/// Parses a size in bytes, such as `100GB`, `2 GiB` or `500`.
///
/// # Errors
/// A message for users.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let size = parse(text, Notation::Exact);
    size.ok_or_else(|| format!("{text:?} is not a size such as \"100GB\""))
}

/// Bytes in the largest unit that leaves a whole number. [`parse_size`] reads it back.
pub fn exact_size(bytes: u64) -> String {
    let (unit, factor) = UNITS.into_iter().find(|(_, factor)| bytes.is_multiple_of(*factor)).unwrap_or(("B", 1));
    format!("{}{unit}", bytes / factor)
}

/// Bytes with one decimal in the largest fitting binary unit.
pub fn human_size(bytes: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let mut value = bytes as f64 / 1024.0;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    format!("{value:.1} {}", UNITS[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_sizes_are_read_back() {
        for text in ["3GiB", "5GB", "1536MiB", "1B"] {
            assert_eq!(exact_size(parse_size(text).unwrap()), text);
        }
        assert_eq!([" 2 gib", "500"].map(parse_size), [Ok(2 << 30), Ok(500)]);
        assert!(["", "GB", "1.5GB", "-1", "99999999999TB"].iter().all(|text| parse_size(text).is_err()));
    }

    #[test]
    fn dockers_units_are_binary() {
        assert_eq!(["1.5g", "10MB", "2 KiB", "7b"].map(|text| parse(text, Notation::Docker)), [3 << 29, 10 << 20, 2048, 7].map(Some));
    }

    #[test]
    fn sizes_are_in_the_largest_unit_that_fits() {
        assert_eq!(human_size(1023), "1023 B");
        assert_eq!(human_size(1536), "1.5 KiB");
        assert_eq!(human_size(5 << 40), "5.0 TiB");
        assert_eq!(human_size(u64::MAX), "16777216.0 TiB");
    }
}
