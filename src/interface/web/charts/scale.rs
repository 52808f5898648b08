//! The axes of charts: units, round numbers and round times.

use pannier_util::clock::Timestamp;

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Megahertz,
    Bytes,
    PerSecond,
    Milliseconds,
}

impl Unit {
    /// The multiple in which values up to `largest` are written: its size and its name.
    pub fn multiple(self, largest: f64) -> (f64, &'static str) {
        let (base, limit, names): (f64, f64, &[&'static str]) = match self {
            // Job files have MHz, so these are kept as long as they fit.
            Self::Megahertz => (1000.0, 8000.0, &["MHz", "GHz", "THz"]),
            Self::Bytes => (1024.0, 1024.0, &["B", "KiB", "MiB", "GiB", "TiB", "PiB"]),
            Self::PerSecond => (1000.0, 8000.0, &["per second", "thousand per second"]),
            Self::Milliseconds => (1000.0, 2000.0, &["ms", "s"]),
        };
        let (mut size, mut position) = (1.0, 0);
        while largest / size >= limit && position + 1 < names.len() {
            (size, position) = (size * base, position + 1);
        }
        (size, names[position])
    }

    /// The number and the name of its multiple.
    pub fn parts(self, value: f64) -> (String, &'static str) {
        let (size, name) = self.multiple(value);
        (number(value / size), name)
    }

    /// Such as `318 MiB`.
    pub fn text(self, value: f64) -> String {
        let (number, name) = self.parts(value);
        format!("{number} {name}")
    }
}

/// Two or three significant digits, without zeros after the point.
pub fn number(value: f64) -> String {
    let factor = match value {
        ..1.0 => 100.0,
        ..10.0 => 10.0,
        _ => 1.0,
    };
    ((value * factor).round() / factor).to_string()
}

/// The distance between the lines of an axis that holds `largest`, and their number above zero.
pub fn grid(largest: f64) -> (f64, u32) {
    if largest <= 0.0 {
        return (0.5, 2);
    }
    let mut magnitude = 0.01;
    loop {
        for (digits, lines) in [(1.0, 2), (1.0, 3), (2.0, 2), (2.0, 3), (4.0, 2), (5.0, 2), (4.0, 3), (5.0, 3)] {
            if digits * magnitude * f64::from(lines) >= largest {
                return (digits * magnitude, lines);
            }
        }
        magnitude *= 10.0;
    }
}

/// At most five round times between `start` and `end`, with their labels in UTC.
pub fn times(start: Timestamp, end: Timestamp) -> Vec<(Timestamp, String)> {
    let span = end.seconds() - start.seconds();
    let distance = [120, 300, 600, 900, 1800, HOUR, 2 * HOUR, 3 * HOUR, 6 * HOUR, 12 * HOUR, DAY, 2 * DAY]
        .into_iter()
        .find(|distance| span <= 5 * distance)
        .unwrap_or(span / 4);
    let label = |at: Timestamp| {
        let text = at.rfc3339();
        text.get(if distance < DAY { 11..16 } else { 5..10 }).unwrap_or_default().to_owned()
    };
    let all = (start.seconds() / distance + 1..=end.seconds() / distance).map(|count| Timestamp(count * distance * 1_000_000_000));
    all.map(|at| (at, label(at))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_a_fitting_unit_and_few_digits() {
        for (unit, value, expected) in [
            (Unit::Bytes, 318.4 * 1_048_576.0, "318 MiB"),
            (Unit::Bytes, 1536.0 * 1_048_576.0, "1.5 GiB"),
            (Unit::Bytes, 0.0, "0 B"),
            (Unit::Megahertz, 4890.0, "4890 MHz"),
            (Unit::Megahertz, 48_900.0, "49 GHz"),
            (Unit::PerSecond, 0.0333, "0.03 per second"),
        ] {
            assert_eq!(unit.text(value), expected);
        }
    }

    #[test]
    fn an_axis_holds_its_values_and_wastes_at_most_half_of_its_height() {
        for largest in (0..2000).map(|power| 0.02 * 1.01_f64.powi(power)) {
            let (distance, lines) = grid(largest);
            let top = distance * f64::from(lines);
            assert!(top >= largest && top <= largest * 1.51, "{largest}: {top}");
        }
    }

    #[test]
    fn times_are_round() {
        let labels = |start: &str| {
            let [start, end] = [start, "2026-03-08T14:32:00Z"].map(|text| Timestamp::from_rfc3339(text).unwrap());
            times(start, end).into_iter().map(|(_, label)| label).collect::<Vec<_>>()
        };
        assert_eq!(labels("2026-03-08T13:32:00Z"), ["13:45", "14:00", "14:15", "14:30"]);
        assert_eq!(labels("2026-03-07T14:32:00Z"), ["18:00", "00:00", "06:00", "12:00"]);
        assert!(labels("2026-03-01T14:32:00Z").iter().all(|label| label.starts_with("03-0")));
    }
}
