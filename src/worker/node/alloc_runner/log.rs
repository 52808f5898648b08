//! What an allocation writes to the agent's log at the level `DEBUG`.

use tracing::{Instrument as _, debug, debug_span};

use super::runner::{AllocRunner, RunnerExit};
use pannier_model::allocation::AllocationUpdate;

impl AllocRunner {
    pub async fn run_in_span(&mut self) -> RunnerExit {
        let job = &self.assignment.job.key;
        let span = debug_span!("allocation", job = %job.id, namespace = %job.namespace, alloc = %self.id().short());
        self.run().instrument(span).await
    }

    /// Logs the events that the last report lacked. The lines name the job, because the span is missing if the level was raised later.
    /// They leave out the message, which may quote a command or the output of a check.
    pub(super) fn log_events(&self, update: &AllocationUpdate) {
        if !pannier_util::errors::logs_debug() {
            return;
        }
        let (job, alloc) = (&self.assignment.job.key.id, self.id().short());
        for (task, state) in update.task_states.iter() {
            let reported = self.last_report.iter().flat_map(|last| last.task_states.iter()).find(|(name, _)| *name == task);
            let mut previous = None;
            for event in &state.events {
                let after_ms = previous.replace(event.time).map(|time| event.time.since(time).as_millis() as u64);
                if reported.is_none_or(|(_, reported)| !reported.events.contains(event)) {
                    let [exit_code, signal] = ["exit_code", "signal"].map(|name| event.details.get(name).map(tracing::field::display));
                    // The secrets of the task were removed from these.
                    let error = event.details.iter().find(|(name, _)| name.ends_with("_error")).map(|(_, text)| &**text);
                    debug!(%job, %alloc, %task, after_ms, exit_code, signal, error, "task event: {}", event.kind);
                }
            }
        }
    }
}
