//! The causes of task events that decisions depend on.
//!
//! A cause is stored as a code in the details of the event. Earlier releases ignore the code. A new field of the event would keep them from
//! reading the node's journal when an upgrade is rolled back.

use crate::{Allocation, TaskEvent, TaskState, event_kind};

/// The key of the code in the details.
pub const CAUSE_DETAIL: &str = "cause";

/// A detail of [`EventCause::ImageVolumeUnmounted`]: the directories, as a list for users.
pub const PATHS_DETAIL: &str = "paths";

/// A detail of [`event_kind::TERMINATED`]: why the node has ended the task, as text for users.
pub const EXIT_MESSAGE_DETAIL: &str = "exit_message";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventCause {
    DisconnectedTooLong,
    RanTooLong,
    /// A drain has ended work whose job allows no second attempt.
    Drained,
    TemplateChanged,
    DiskFilled,
    /// A check, a script of a template or the boot of a guest has failed.
    Unhealthy,
    KillTimeout,
    /// A stop has begun with SIGKILL.
    KillRequested,
    LeaseRevoked,
    /// No volume is mounted at a `VOLUME` of the image.
    ImageVolumeUnmounted,
    /// The predecessor has not sent that directory.
    ImageVolumeLost,
    /// Two containers of an instance have each written to their own copy of it.
    ImageVolumeDiverged,
    /// A canary would hide the data in it.
    ImageVolumeInUse,
    StickyDiskLost,
    /// Any other warning.
    Warning,
    /// The machine shuts down, and has the only copy of what the task has written to a `VOLUME` of its image.
    ShutdownWithData,
    /// The task cannot start before its predecessor on another node has ended.
    AwaitsPredecessor,
    /// A `VOLUME` of the image has data that a replacement has to get.
    ImageVolumeWritten,
    /// The main process of a service has ended with success, and has left others behind.
    WentToBackground,
}

impl EventCause {
    const ALL: [Self; 19] = [
        Self::DisconnectedTooLong,
        Self::RanTooLong,
        Self::TemplateChanged,
        Self::DiskFilled,
        Self::Unhealthy,
        Self::KillTimeout,
        Self::KillRequested,
        Self::LeaseRevoked,
        Self::ImageVolumeUnmounted,
        Self::ImageVolumeLost,
        Self::ImageVolumeDiverged,
        Self::ImageVolumeInUse,
        Self::StickyDiskLost,
        Self::Warning,
        Self::ShutdownWithData,
        Self::AwaitsPredecessor,
        Self::ImageVolumeWritten,
        Self::WentToBackground,
        Self::Drained,
    ];

    /// The stored form. It never changes.
    pub fn code(self) -> &'static str {
        match self {
            Self::DisconnectedTooLong => "stop_on_client_after",
            Self::RanTooLong => "max_run_duration",
            Self::Drained => "drained",
            Self::TemplateChanged => "template",
            Self::DiskFilled => "disk_filled",
            Self::Unhealthy => "unhealthy",
            Self::KillTimeout => "kill_timeout",
            Self::KillRequested => "kill_requested",
            Self::LeaseRevoked => "lease_revoked",
            Self::ImageVolumeUnmounted => "image_volume_unmounted",
            Self::ImageVolumeLost => "image_volume_lost",
            Self::ImageVolumeDiverged => "image_volume_diverged",
            Self::ImageVolumeInUse => "image_volume_in_use",
            Self::StickyDiskLost => "sticky_disk_lost",
            Self::Warning => "warning",
            Self::ShutdownWithData => "shutdown_with_data",
            Self::AwaitsPredecessor => "awaits_predecessor",
            Self::ImageVolumeWritten => "image_volume_written",
            Self::WentToBackground => "went_to_background",
        }
    }

    pub fn of(event: &TaskEvent) -> Option<Self> {
        Self::of_parts(&event.message, |key| event.details.get(key).map(|value| &**value))
    }

    /// The cause of an event in any representation. `detail` looks up one of its details.
    pub fn of_parts<'a>(message: &str, detail: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        if let Some(code) = detail(CAUSE_DETAIL) {
            return Self::ALL.into_iter().find(|cause| cause.code() == code);
        }
        let kill_reason = detail("kill_reason");
        Self::ALL.into_iter().find(|cause| cause.matches_released_text(message, kill_reason))
    }

    pub fn is_loss_of_data(self) -> bool {
        matches!(self, Self::ImageVolumeLost | Self::ImageVolumeDiverged | Self::StickyDiskLost)
    }

    /// Whether the user who has started the task should see the event.
    pub fn is_warning(self) -> bool {
        matches!(self, Self::Warning | Self::ImageVolumeUnmounted) || self.is_loss_of_data()
    }

    /// Recognises the events of earlier releases, which stored only these sentences.
    fn matches_released_text(self, message: &str, kill_reason: Option<&str>) -> bool {
        let is_kill_for = |text: &str| kill_reason.is_some_and(|reason| reason.contains(text));
        match self {
            Self::DisconnectedTooLong => is_kill_for("the servers were out of reach for too long"),
            Self::RanTooLong => is_kill_for("it has run for as long as max_run_duration allows"),
            Self::Drained => false,
            Self::TemplateChanged => message == "Template with change_mode restart re-rendered",
            Self::ImageVolumeUnmounted => message.starts_with(event_kind::IMAGE_VOLUME_MESSAGE),
            Self::ImageVolumeLost => message.starts_with(event_kind::IMAGE_VOLUME_LOST_MESSAGE),
            Self::ImageVolumeDiverged => message.starts_with(event_kind::IMAGE_VOLUME_DIVERGED_MESSAGE),
            Self::ImageVolumeInUse => message.contains(event_kind::IMAGE_VOLUME_IN_USE_MESSAGE),
            Self::StickyDiskLost => message.starts_with(event_kind::DISK_LOST_MESSAGE),
            Self::Warning => message.starts_with("Warning:"),
            Self::AwaitsPredecessor => message.starts_with("Copying the image's VOLUME from"),
            Self::DiskFilled
            | Self::Unhealthy
            | Self::KillTimeout
            | Self::KillRequested
            | Self::LeaseRevoked
            | Self::ShutdownWithData
            | Self::ImageVolumeWritten
            | Self::WentToBackground => false,
        }
    }
}

impl Allocation {
    /// Whether its node has reported data in a `VOLUME` of an image.
    pub fn has_written_image_volume(&self) -> bool {
        let mut events = self.task_states.values().flat_map(|task| &task.events);
        events.any(|event| event.reports_written_volume() || EventCause::of(event) == Some(EventCause::ShutdownWithData))
    }
}

impl TaskState {
    pub fn reports_written_volume(&self) -> bool {
        self.events.iter().any(TaskEvent::reports_written_volume)
    }
}

impl TaskEvent {
    pub fn reports_written_volume(&self) -> bool {
        self.details.get(CAUSE_DETAIL).is_some_and(|code| **code == *EventCause::ImageVolumeWritten.code())
    }

    pub fn reports_lost_data(&self) -> bool {
        EventCause::of(self).is_some_and(EventCause::is_loss_of_data)
    }

    /// The directories that an event with [`EventCause::ImageVolumeUnmounted`] is about.
    pub fn unmounted_paths(&self) -> Option<&str> {
        if let Some(paths) = self.details.get(PATHS_DETAIL) {
            return Some(&**paths);
        }
        // Nodes up to 0.16 name them only in the message.
        let (paths, _) = self.message.strip_prefix(event_kind::IMAGE_VOLUME_MESSAGE)?.rsplit_once(": ")?;
        Some(paths.trim())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_code_decides_whatever_the_text_is() {
        let released = [
            "stop_on_client_after",
            "max_run_duration",
            "template",
            "disk_filled",
            "unhealthy",
            "kill_timeout",
            "kill_requested",
            "lease_revoked",
            "image_volume_unmounted",
            "image_volume_lost",
            "image_volume_diverged",
            "image_volume_in_use",
            "sticky_disk_lost",
            "warning",
            "shutdown_with_data",
            "awaits_predecessor",
            "image_volume_written",
            "went_to_background",
            "drained",
        ];
        let causes = released.map(|code| EventCause::of_parts("Warning: reworded", |_| Some(code)));
        assert_eq!(causes, EventCause::ALL.map(Some));
    }

    #[test]
    fn a_written_volume_is_reported_once_and_outlasts_later_events() {
        let event = |cause: EventCause| {
            let details = [(CAUSE_DETAIL.into(), cause.code().into())].into();
            let body = crate::task_event::EventBody { kind: event_kind::DRIVER.into(), message: "".into(), details, fails_task: false };
            TaskEvent { time: Default::default(), body: body.into() }
        };
        let mut task = TaskState::default();
        for _ in 0..20 {
            task.push(event(EventCause::Unhealthy));
            task.push(event(EventCause::ImageVolumeWritten));
            assert_eq!(task.events.last().and_then(EventCause::of), Some(EventCause::Unhealthy));
        }
        task.push(event(EventCause::Unhealthy));
        assert_eq!(task.events.len(), 10);
        assert!(task.events[0].reports_written_volume());
        assert!(!task.events[1..].iter().any(TaskEvent::reports_written_volume));
    }

    #[test]
    fn events_of_earlier_releases_keep_their_cause() {
        for (message, cause) in [
            ("Template with change_mode restart re-rendered", Some(EventCause::TemplateChanged)),
            ("Warning: the image's VOLUME starts without the data of allocation 1", Some(EventCause::ImageVolumeLost)),
            ("Warning: a command of `post_start` has failed", Some(EventCause::Warning)),
            ("User requested task to restart", None),
        ] {
            assert_eq!(EventCause::of_parts(message, |_| None), cause, "{message}");
        }
        for (reason, cause) in [
            ("the servers were out of reach for too long", Some(EventCause::DisconnectedTooLong)),
            ("it has run for as long as max_run_duration allows", Some(EventCause::RanTooLong)),
            ("alloc not needed by the job", None),
        ] {
            assert_eq!(EventCause::of_parts("", |key| (key == "kill_reason").then_some(reason)), cause, "{reason}");
        }
    }
}
