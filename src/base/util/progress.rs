//! A progress bar for long operations.

const PLACES: usize = 20;

/// `[######..............]`
pub fn bar(done: u64, all: u64) -> String {
    let filled = if all == 0 { PLACES } else { (done.min(all) as f64 / all as f64 * PLACES as f64) as usize };
    format!("[{}{}]", "#".repeat(filled), ".".repeat(PLACES - filled))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bar_fills_from_the_left() {
        for (done, all, filled) in [(0, 7, 0), (1, 2, 10), (7, 7, 20), (9, 7, 20), (0, 0, 20), (u64::MAX, u64::MAX, 20)] {
            assert_eq!(bar(done, all), format!("[{}{}]", "#".repeat(filled), ".".repeat(20 - filled)), "{done} of {all}");
        }
    }
}
