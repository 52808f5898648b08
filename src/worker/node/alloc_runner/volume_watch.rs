//! Reports the first write to a `VOLUME` of an image. From then on, the servers do not replace the instance while its node is away.

use std::time::{Duration, Instant};

use super::handle::TaskReport;
use super::runner::AllocRunner;
use crate::storage::anonymous_volumes::written;
use pannier_model::{JobType, Task, Text};
use pannier_runtime::kept_root;
use pannier_util::backoff::Backoff;
use pannier_util::blocking;

/// Most programs write when they start, so the pauses grow.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(4);

/// A pause is longer by this many times the duration of the search, because the image may have many files there.
const SHARE_OF_TIME: u32 = 100;

impl AllocRunner {
    pub(super) fn watch_image_volumes(&mut self, name: &Text) {
        let is_passed_on = self.group().and_then(|group| group.task(name)).is_some_and(Task::keeps_volumes);
        let is_reported = self.tasks.slots.get(name).is_none_or(|slot| slot.machine.state().reports_written_volume());
        if self.assignment.job.job_type != JobType::Service || !is_passed_on || is_reported {
            return;
        }
        if !kept_root::volumes(self.dirs.root()).join(&**name).exists() {
            return;
        }
        let dirs = self.dirs.clone();
        let task = name.clone();
        self.with_handle(name, move |handle| async move {
            let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
            let mut has_ended = false;
            loop {
                let began = Instant::now();
                let dirs = dirs.clone();
                let task = task.clone();
                if blocking::run(move || written::has_data(&dirs, &task)).await.is_ok_and(|has_data| has_data) {
                    return Err(TaskReport::Progress(written::event()));
                }
                if has_ended {
                    return Ok(());
                }
                let pause = backoff.next_delay() + began.elapsed() * SHARE_OF_TIME;
                has_ended = tokio::time::timeout(pause, handle.wait()).await.is_ok();
            }
        });
    }
}
