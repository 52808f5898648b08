//! The text format of Prometheus. `promtool check metrics` complains only about some of Nomad's names.

use std::fmt::Write as _;

use super::help;
use super::series::Series;
use pannier_util::metrics::{Distribution, MetricKey};

pub fn prometheus(series: Series) -> String {
    let mut text = String::new();
    family(&mut text, "gauge", series.gauges, |text, name, labels, value| {
        let _ = writeln!(text, "{name}{labels} {value}");
    });
    family(&mut text, "counter", series.counters, |text, name, labels, value| {
        let _ = writeln!(text, "{name}{labels} {value}");
    });
    family(&mut text, "summary", series.timings, |text, name, labels, seen: Distribution| {
        let _ = writeln!(text, "{name}_sum{labels} {}\n{name}_count{labels} {}", seen.sum, seen.count);
    });
    text
}

/// Writes the metrics of one type. Those with the same name follow each other.
fn family<Value>(
    text: &mut String,
    kind: &str,
    mut metrics: Vec<(MetricKey, Value)>,
    mut line: impl FnMut(&mut String, &str, &str, Value),
) {
    metrics.sort_by(|(a, _), (b, _)| a.cmp(b));
    let mut last = String::new();
    for (key, value) in metrics {
        let name = name_of(&key.name);
        if name != last {
            let _ = writeln!(text, "# HELP {name} {}\n# TYPE {name} {}", help::of(&key.name), type_of(&name, kind));
        }
        line(text, &name, &labels_of(&key.labels), value);
        last = name;
    }
}

/// Only the names of counters end with `_total`. If one of Nomad's names breaks this rule, its type is `untyped`.
fn type_of<'a>(name: &str, kind: &'a str) -> &'a str {
    match kind {
        "counter" if !name.ends_with("_total") => "untyped",
        "gauge" if name.starts_with("process_") && name.ends_with("_total") => "counter",
        "gauge" if name.ends_with("_total") => "untyped",
        kind => kind,
    }
}

/// Converts a name to the style of Prometheus: `nomad.raft.lastIndex` becomes `nomad_raft_last_index`.
fn name_of(name: &str) -> String {
    let mut found = String::with_capacity(name.len() + 2);
    for character in name.chars() {
        match character {
            'A'..='Z' => found.extend(['_', character.to_ascii_lowercase()]),
            'a'..='z' | '0'..='9' | '_' | ':' => found.push(character),
            _ => found.push('_'),
        }
    }
    found
}

fn labels_of(labels: &[(String, String)]) -> String {
    if labels.is_empty() {
        return String::new();
    }
    let quoted = labels.iter().map(|(key, value)| {
        let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        format!("{}=\"{value}\"", name_of(key))
    });
    format!("{{{}}}", quoted.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use pannier_util::metrics::Registry;

    #[test]
    fn names_are_grouped_described_and_their_labels_escaped() {
        let registry = Registry::default();
        registry.counter("nomad.rpc-x.count_total", &[("job", "a\"b\\")]).add(3);
        registry.counter("nomad.client.allocs.complete", &[]).add(1);
        registry.timing("nomad.raft.commitTime", &[]).record(Duration::from_millis(4));
        let gauges = vec![(MetricKey::new("nomad.client.host.memory.total", &[]), 5.0)];
        let text = prometheus(Series { gauges, ..Series::of(&registry) });
        assert!(text.contains("# TYPE nomad_rpc_x_count_total counter\nnomad_rpc_x_count_total{job=\"a\\\"b\\\\\"} 3\n"), "{text}");
        assert!(
            text.contains("# TYPE nomad_raft_commit_time summary\nnomad_raft_commit_time_sum 4\nnomad_raft_commit_time_count 1\n"),
            "{text}"
        );
        assert!(text.contains("# TYPE nomad_client_allocs_complete untyped\n"), "{text}");
        assert!(text.contains("# HELP nomad_client_host_memory_total Memory of the machine, in bytes\n"), "{text}");
        assert!(text.contains("# TYPE nomad_client_host_memory_total untyped\nnomad_client_host_memory_total 5\n"), "{text}");
    }
}
