//! Prints the table of a benchmark.

/// Prints a line of the table. Uses standard error if standard output contains JSON lines.
pub fn line(json: bool, text: &str) {
    if json {
        eprintln!("{text}");
    } else {
        println!("{text}");
    }
}
