//! Shows the history of usage as text: sparklines, values with their units, and the table of `job status -stats`.

use std::time::Duration;

use crate::style::{Style, printable};
use crate::table::Table;
use crate::time;
use pannier_client::{Client, ClientError};
use pannier_util::byte_size::human_size;
use pannier_wire::types::history::{GroupBy, History, HistoryRequest, HistorySeries, Metric};

/// The width of a sparkline in the table.
const TABLE_POINTS: u32 = 30;

/// The rows of a group: the label, the metric, its peak and its reservation.
const ROWS: [(&str, Metric, Metric, Option<Metric>); 11] = [
    ("Instances", Metric::Instances, Metric::Instances, None),
    ("CPU", Metric::Cpu, Metric::CpuPeak, Some(Metric::CpuReserved)),
    ("Memory", Metric::Memory, Metric::MemoryPeak, Some(Metric::MemoryReserved)),
    ("Disk", Metric::Disk, Metric::Disk, Some(Metric::DiskReserved)),
    ("Network in", Metric::NetworkIn, Metric::NetworkIn, None),
    ("Network out", Metric::NetworkOut, Metric::NetworkOut, None),
    ("Requests", Metric::Requests, Metric::Requests, None),
    ("Errors (5xx)", Metric::Errors, Metric::Errors, None),
    ("Latency (p95)", Metric::LatencyP95, Metric::LatencyP95, None),
    ("Restarts", Metric::Restarts, Metric::Restarts, None),
    ("Memory kills", Metric::MemoryKills, Metric::MemoryKills, None),
];

/// As [`Client::history`], with an explanation if the agent does not know the route.
pub async fn fetch(client: &Client, request: &HistoryRequest) -> anyhow::Result<History> {
    client.history(request).await.map_err(|error: ClientError| match error.is_not_found() {
        true => anyhow::anyhow!("the agent or its server is too old for the history of usage: upgrade with `pannier operator upgrade`"),
        false => error.into(),
    })
}

/// The request for [`groups`]. A range of zero selects the newest sample.
pub fn request_of_groups(job: &str, range: Duration) -> HistoryRequest {
    // A range of zero would stand for an hour.
    let range = range.max(Duration::from_secs(1));
    let step = (range / TABLE_POINTS).max(Duration::from_secs(1));
    HistoryRequest { job: job.to_owned(), by: GroupBy::Group, range, step, ..HistoryRequest::default() }
}

/// A table with the sums of each group. `newest` has the current values: the last step of `history` is a mean of up to several hours.
pub fn groups(history: &History, newest: &History, style: Style) -> String {
    let span = format!("Last {}", time::span(u64::from(history.step) * u64::from(history.points)));
    let mut table = Table::new(["Task Group", "Metric", &span, "Now", "Mean", "Peak", "Reserved"]);
    for series in &history.series {
        let current = |metric| newest.series.iter().find(|other| other.group == series.group)?.latest(metric);
        for (label, metric, peak, reserved) in ROWS {
            let measured: Vec<f32> = series.values(metric).iter().flatten().copied().collect();
            let sum: f32 = measured.iter().sum();
            let is_count = matches!(metric, Metric::Restarts | Metric::MemoryKills);
            if measured.is_empty() || (is_count && sum == 0.0) {
                continue;
            }
            let label = if is_count { format!("{label} ({sum:.0} in all)") } else { label.to_owned() };
            let mean = (!is_count).then(|| sum / measured.len() as f32);
            let now = if is_count { series.latest(metric) } else { current(metric) };
            let values = [now, mean, highest(&[highest(series.values(peak)), now]), reserved.and_then(current)];
            let [now, mean, peak, reserved] = values.map(|found| value(metric, found).into());
            table.row([(&series.group).into(), label.into(), sparkline(series.values(metric)).into(), now, mean, peak, reserved]);
        }
    }
    let text = table.render_or("Nothing was measured in this time. Nodes take a sample every 10 s.", style);
    history.gaps().map_or_else(|| text.clone(), |gaps| format!("{text}\n{}", printable(&gaps)))
}

/// Processor and memory in one line of fixed width.
pub fn brief(series: &HistorySeries) -> String {
    let part = |metric| format!("{} {:>9}", sparkline(series.values(metric)), value(metric, series.latest(metric)));
    format!("cpu {}  mem {}", part(Metric::Cpu), part(Metric::Memory))
}

/// One bar for each value, from zero to the highest. A missing value is a space.
fn sparkline(values: &[Option<f32>]) -> String {
    const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let top = highest(values).unwrap_or(0.0).max(f32::MIN_POSITIVE);
    let bar = |value: f32| BARS[((value / top * 7.0).round() as usize).min(7)];
    values.iter().map(|value| value.map_or(' ', bar)).collect()
}

pub fn highest(values: &[Option<f32>]) -> Option<f32> {
    values.iter().flatten().copied().reduce(f32::max)
}

/// With its unit; `-` if there is none.
fn value(metric: Metric, value: Option<f32>) -> String {
    let Some(value) = value else { return "-".to_owned() };
    match metric {
        Metric::Cpu => format!("{value:.0} MHz"),
        Metric::Memory | Metric::Disk => human_size(value as u64),
        Metric::NetworkIn | Metric::NetworkOut => format!("{}/s", human_size(value as u64)),
        Metric::Requests | Metric::Errors => format!("{value:.1}/s"),
        Metric::LatencyP95 => format!("{value:.1} ms"),
        _ => format!("{}", (value * 10.0).round() / 10.0),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_sparkline_begins_at_zero_and_has_gaps() {
        assert_eq!(sparkline(&[Some(0.0), None, Some(3.0), Some(7.0)]), "▁ ▄█");
        assert_eq!(sparkline(&[Some(0.0), Some(0.0)]), "▁▁");
    }

    #[test]
    fn the_table_has_what_was_measured_and_names_missing_nodes() {
        let metrics =
            json!({"cpu": [100, 300], "cpu_peak": [150, 900], "cpu_reserved": [500, 500], "restarts": [2, 1], "memory_kills": [0, 0]});
        let history = json!({"Step": 60, "Points": 2, "Series": [{"Group": "web", "Metrics": metrics}], "MissingNodes": [{"Name": "m3", "Reason": "is down"}]});
        let newest = json!({"Series": [{"Group": "web", "Metrics": {"cpu": [400], "cpu_reserved": [600]}}]});
        assert_eq!(
            groups(&serde_json::from_value(history).unwrap(), &serde_json::from_value(newest).unwrap(), Style::PLAIN),
            "Task Group  Metric               Last 2m  Now      Mean     Peak     Reserved\n\
             web         CPU                  ▃█       400 MHz  200 MHz  900 MHz  600 MHz\n\
             web         Restarts (3 in all)  █▅       1        -        2        -\n\
             Some measurements are missing: m3 is down."
        );
    }
}
