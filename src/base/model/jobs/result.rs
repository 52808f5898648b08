//! The result of a job that the garbage collection has removed. It is made from the job's record. Servers before 0.18 also stored it.

use serde::{Deserialize, Serialize};

use crate::{AllocId, JobKey, Text};
use pannier_util::clock::Timestamp;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobResult {
    pub key: JobKey,
    /// With `job_modify_index`, it tells this job from earlier and later ones with the same key.
    pub create_index: u64,
    pub job_modify_index: u64,
    pub submit_time: Timestamp,
    pub outcome: JobOutcome,
    /// The desired number of instances.
    pub wanted: u32,
    /// Instances that have finished their work.
    pub complete: u32,
    /// When the last task ended.
    pub finished_at: Option<Timestamp>,
    /// The tasks of the newest allocation of each instance. For a large job only some, those that failed first.
    pub tasks: Vec<TaskResult>,
    pub collected_at: Timestamp,
}

impl JobResult {
    /// A copy that shares no text with the collected rows. A few surviving bytes would keep each page of their memory in use. Equal texts
    /// are shared with the result `similar` instead.
    #[must_use]
    pub fn detached(&self, similar: Option<&Self>) -> Self {
        let copy =
            |text: &Text, known: Option<&Text>| known.filter(|known| *known == text).map_or_else(|| Text::from(&**text), Text::clone);
        let mut result = self.clone();
        result.key = JobKey::new(copy(&self.key.namespace, similar.map(|other| &other.key.namespace)), &*self.key.id);
        let known = similar.and_then(|other| other.tasks.first());
        for task in &mut result.tasks {
            task.group = copy(&task.group, known.map(|known| &known.group));
            task.task = copy(&task.task, known.map(|known| &known.task));
        }
        result
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobOutcome {
    Complete,
    /// The cause is empty if no instance has failed, but none has finished either.
    Failed {
        cause: Text,
    },
    Stopped,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskResult {
    pub allocation: AllocId,
    pub group: Text,
    pub index: u32,
    pub task: Text,
    /// `None` if the task never ran.
    pub exit_code: Option<i32>,
    pub started_at: Option<Timestamp>,
    pub finished_at: Option<Timestamp>,
}
