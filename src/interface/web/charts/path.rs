//! The outlines of series. `x` is the position of a value, and `y` goes from 0 at the top to [`HEIGHT`].

use std::fmt::Write as _;

pub const HEIGHT: u32 = 200;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    Slopes,
    /// For a value that holds until it is changed, such as a reservation.
    Steps,
}

/// The line through the values, and the area below it. Both are interrupted where values are missing.
pub fn outlines(values: &[Option<f64>], top: f64, shape: Shape) -> (String, String) {
    let (mut line, mut area) = (String::new(), String::new());
    let height = |value: &Option<f64>| HEIGHT - ((value.unwrap_or(0.0) / top * f64::from(HEIGHT)).round() as u32).min(HEIGHT);
    let mut first = 0;
    for run in values.split(Option::is_none) {
        if let Some(value) = run.first() {
            let (mut part, mut y) = (format!("M{first} {}", height(value)), height(value));
            for (position, value) in run.iter().enumerate().skip(1) {
                let (x, next) = (first + position, height(value));
                let stays_level = next == y && run.get(position + 1).is_some_and(|after| height(after) == y);
                // Writing to a string does not fail.
                let _ = match shape {
                    _ if stays_level => Ok(()),
                    Shape::Steps => write!(part, "H{x}V{next}"),
                    Shape::Slopes => write!(part, " {x} {next}"),
                };
                y = next;
            }
            // A single value needs a width to be seen.
            if run.len() == 1 {
                part.push_str(if first == 0 { "h.5" } else { "h-.5" });
            }
            line.push_str(&part);
            let _ = write!(area, "{part}V{HEIGHT}H{first}z");
        }
        first += run.len() + 1;
    }
    (line, area)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_values_are_gaps_and_not_zeros() {
        let values = [None, Some(1.0), Some(2.0), None, None, Some(9.0), None];
        let (line, area) = outlines(&values, 4.0, Shape::Slopes);
        assert_eq!((line.as_str(), area.as_str()), ("M1 150 2 100M5 0h-.5", "M1 150 2 100V200H1zM5 0h-.5V200H5z"));
    }

    #[test]
    fn a_reservation_changes_at_once() {
        let values = [1.0, 1.0, 1.0, 2.0, 2.0, 2.0].map(Some);
        assert_eq!(outlines(&values, 2.0, Shape::Steps).0, "M0 100H2V100H3V0H5V0");
    }
}
