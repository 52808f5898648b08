//! Which limit has made the kernel kill a process. The two need opposite remedies.

use serde::{Deserialize, Serialize};

use crate::TaskEvent;

const DETAIL: &str = "oom_limit";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemoryLimit {
    Task,
    /// That of all tasks together, or the memory of the machine.
    Node,
}

impl MemoryLimit {
    /// Its key and value among the details of an event.
    pub fn detail(self) -> (&'static str, String) {
        (DETAIL, self.name().to_owned())
    }

    /// `None` for a task that a release before 0.10 has started.
    pub fn of(event: &TaskEvent) -> Option<Self> {
        let name = event.details.get(DETAIL)?;
        [Self::Task, Self::Node].into_iter().find(|limit| **name == *limit.name())
    }

    fn name(self) -> &'static str {
        match self {
            Self::Task => "task",
            Self::Node => "node",
        }
    }
}
