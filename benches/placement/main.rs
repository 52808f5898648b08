//! Measures the duration of scheduling decisions, for the packing core alone and for complete evaluations.
//!
//! Run it with `scripts/bench placement`. Each case prints a line of a table, or with `--json` a line of JSON. Times are CPU times of the
//! thread, since other work on the machine affects them less. The result is the median of all rounds. The ratio compares it to the slow
//! reference scheduler of the tests (`src/control/scheduler/packing/reference.rs`), which is measured with the same fleet in the same run.
//!
//! Criterion has the statistics, but neither the ratio within one run nor percentiles of complete evaluations.

mod core_rows;
mod fleets;
mod grid;
mod measure;
mod other_rows;
mod whole_rows;

use measure::Report;

fn main() {
    let mut quick = false;
    let mut json = false;
    let mut filter = String::new();
    // Cargo passes `--bench` to every benchmark.
    for argument in std::env::args().skip(1).filter(|argument| argument != "--bench") {
        match argument.as_str() {
            "--quick" => quick = true,
            "--json" => json = true,
            "--help" | "-h" => {
                println!(
                    "usage: scripts/bench placement [--quick] [--json] [FILTER]\n\nrows whose name contains FILTER; --quick: few rounds"
                );
                return;
            }
            text => filter = text.to_owned(),
        }
    }
    let mut report = Report::new(quick, json, filter);
    core_rows::run(&mut report);
    whole_rows::run(&mut report);
    other_rows::run(&mut report);
    grid::run(&mut report);
    report.finish();
}
