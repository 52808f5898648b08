//! Batches as text.

use std::cmp::Reverse;

use crate::style::Style;
use crate::table::{Cell, Pairs, Table, section};
use crate::time;
use pannier_util::shell::{namespace_flag, quoted};
use pannier_wire::types::run::Batch;

/// Such as `pannier batch cancel batch-0a1b`.
pub fn command(verb: &str, namespace: &str, id: &str) -> String {
    format!("pannier batch {verb}{} {}", namespace_flag(namespace), quoted(id))
}

/// Puts the newest batch first.
pub fn sort(batches: &mut [Batch]) {
    batches.sort_by_cached_key(|batch| Reverse(time::nanos(&batch.submitted_at)));
}

/// Such as `3 of 10 succeeded, 1 failed, 6 queued`.
pub fn counts(batch: &Batch) -> String {
    let counts = &batch.counts;
    let mut parts = vec![format!("{} of {} succeeded", counts.succeeded, batch.total)];
    let others = [(counts.failed, "failed"), (counts.cancelled, "cancelled"), (counts.running, "running"), (counts.queued, "queued")];
    for (count, status) in others {
        if count > 0 {
            parts.push(format!("{count} {status}"));
        }
    }
    if batch.refused > 0 {
        parts.push(format!("{} more refused at dispatch", batch.refused));
    }
    parts.join(", ")
}

pub fn table(batches: &[Batch]) -> Table {
    let mut table = Table::new(["ID", "Job", "Status", "Submitted", "Runs"]);
    for batch in batches {
        let submitted = time::at_text(Some(&batch.submitted_at));
        table.row([(&batch.id).into(), (&batch.job).into(), Cell::status(&batch.status), submitted.into(), counts(batch).into()]);
    }
    table
}

pub fn status(batch: &Batch, style: Style) -> String {
    let mut facts = Pairs::default();
    facts.add("ID", &batch.id);
    facts.add("Job", &batch.job);
    facts.add("Namespace", &batch.namespace);
    facts.add("Status", Cell::status(&batch.status));
    facts.add("Runs", counts(batch));
    if let Some(submitter) = &batch.submitter {
        facts.add("Submitter", submitter.to_string());
    }
    facts.add("Submitted", time::at_text(Some(&batch.submitted_at)));
    facts.add("Finished", time::at_text(batch.finished_at.as_deref()));
    let mut text = format!("{}\n", facts.render(style));
    if batch.counts.failed > 0 {
        let mut causes = Table::new(["Cause", "Runs"]);
        for (cause, count) in &batch.failures {
            causes.row([cause.into(), count.to_string().into()]);
        }
        text.push_str(&section(style, "Failures", &format!("{}\n\n{}", causes.render(style), advice(batch))));
    }
    text
}

/// What to do about the failed runs.
pub fn advice(batch: &Batch) -> String {
    let list = format!("pannier job runs{} -status failed -batch {}", namespace_flag(&batch.namespace), quoted(&batch.id));
    format!("`{list}` lists the failed runs\n`{}` repeats them", command("retry", &batch.namespace, &batch.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_has_counts_causes_and_the_next_command() {
        let batch = serde_json::json!({"ID": "b1", "Namespace": "lab", "Total": 10,
            "Counts": {"Succeeded": 3, "Failed": 1, "Queued": 6}, "Failures": {"timed-out": 1}});
        let text = status(&serde_json::from_value(batch).unwrap(), Style::PLAIN);
        for part in ["3 of 10 succeeded, 1 failed, 6 queued", "timed-out  1", "pannier batch retry -namespace lab b1"] {
            assert!(text.contains(part), "{text}");
        }
    }
}
