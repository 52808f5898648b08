//! The causes of task events that an agent must recognise in the journal after a restart.
//!
//! A cause is stored as a code in the details of the event. Earlier releases ignore the code. A new field of the journal's record would
//! keep them from reading the journal when an upgrade is rolled back.

use std::sync::Arc;

use pannier_model::{TaskEvent, event_kind};

/// The key of the code in the details.
const KEY: &str = "cause";

/// Why the node killed or restarted a task by its own decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventCause {
    DisconnectedTooLong,
    RanTooLong,
    TemplateChanged,
}

impl EventCause {
    const ALL: [Self; 3] = [Self::DisconnectedTooLong, Self::RanTooLong, Self::TemplateChanged];

    /// The stored form. It never changes.
    fn code(self) -> &'static str {
        match self {
            Self::DisconnectedTooLong => "stop_on_client_after",
            Self::RanTooLong => "max_run_duration",
            Self::TemplateChanged => "template",
        }
    }

    pub fn of(event: &TaskEvent) -> Option<Self> {
        match event.details.get(KEY) {
            Some(code) => Self::ALL.into_iter().find(|cause| *cause.code() == **code),
            None => Self::ALL.into_iter().find(|cause| cause.matches_released_text(event)),
        }
    }

    /// Releases up to level 4 stored only these sentences. They stay as they are when today's messages are reworded.
    fn matches_released_text(self, event: &TaskEvent) -> bool {
        let is_kill_for = |text: &str| event.details.get("kill_reason").is_some_and(|reason| reason.contains(text));
        match self {
            Self::DisconnectedTooLong => is_kill_for("the servers were out of reach for too long"),
            Self::RanTooLong => is_kill_for("it has run for as long as max_run_duration allows"),
            Self::TemplateChanged => {
                *event.kind == *event_kind::RESTART_SIGNALED && &*event.message == "Template with change_mode restart re-rendered"
            }
        }
    }
}

/// Stores the cause in the event, if there is one.
pub fn with_cause(mut event: TaskEvent, cause: Option<EventCause>) -> TaskEvent {
    if let Some(cause) = cause {
        Arc::make_mut(&mut event.body).details.insert(KEY.into(), cause.code().into());
    }
    event
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task_runner::event;
    use pannier_util::clock::Timestamp;

    const AT: Timestamp = Timestamp(0);

    #[test]
    fn the_code_decides_whatever_the_text_is() {
        assert_eq!(EventCause::ALL.map(EventCause::code), ["stop_on_client_after", "max_run_duration", "template"]);
        for cause in EventCause::ALL {
            assert_eq!(EventCause::of(&with_cause(event::killed(AT, "reworded"), Some(cause))), Some(cause));
        }
    }

    #[test]
    fn events_of_earlier_releases_keep_their_cause() {
        for (stored, cause) in [
            (event::killed(AT, "the servers were out of reach for too long"), Some(EventCause::DisconnectedTooLong)),
            (event::killed(AT, "it has run for as long as max_run_duration allows"), Some(EventCause::RanTooLong)),
            (event::restart_signaled(AT, "Template with change_mode restart re-rendered"), Some(EventCause::TemplateChanged)),
            (event::killed(AT, "alloc not needed by the job"), None),
            (event::restart_signaled(AT, "User requested task to restart"), None),
        ] {
            assert_eq!(EventCause::of(&stored), cause, "{stored:?}");
        }
    }
}
