//! What the commands and the web interface say about the move of a volume.

use super::volume_move::{MovePhase, MovedServices, VolumeMove};
use pannier_util::byte_size::human_size;

impl VolumeMove {
    fn subject(&self) -> String {
        let names: Vec<String> = self.volume_names.iter().map(|name| format!("{name:?}")).collect();
        format!("volume{} {}", if names.len() == 1 { "" } else { "s" }, names.join(", "))
    }

    pub fn headline(&self) -> String {
        format!("Moving {} from node {:?} to {:?}", self.subject(), self.source_node_name, self.target_node_name)
    }

    /// The present step, or the outcome.
    pub fn status(&self) -> String {
        let subject = self.subject();
        let Self { source_node_name: source, target_node_name: target, .. } = self;
        let error = &self.error;
        match self.services {
            None | Some(MovedServices::Working) => {}
            Some(MovedServices::Starting) => return format!("waiting for its services to work on node {target:?}"),
            Some(MovedServices::Returning) => return format!("moving back to node {source:?}, because {error}"),
            Some(MovedServices::Returned) => {
                return format!("The move of {subject} was undone, and node {source:?} has the newest data: {error}");
            }
            Some(MovedServices::Failed) => return format!("Moved {subject} to node {target:?}, but {error}"),
        }
        match self.phase {
            MovePhase::Copying if !self.awaited_job_id.is_empty() => {
                format!("copying the data; job {:?} has to finish first", self.awaited_job_id)
            }
            MovePhase::Copying => "copying the data while it is in use".to_owned(),
            MovePhase::Stopping => "stopping the allocations that use it".to_owned(),
            MovePhase::Finishing => "copying the last changes".to_owned(),
            MovePhase::Done => {
                let (size, seconds) = (human_size(self.total_bytes), (self.modify_time - self.hold_time).max(0) as f64 / 1e9);
                let skipped = if self.skipped == 0 { String::new() } else { format!(" Sockets and devices left out: {}.", self.skipped) };
                format!(
                    "Moved {subject} to node {target:?}: {size}, held for {seconds:.1}s.{skipped} Node {source:?} keeps its copy for a day"
                )
            }
            MovePhase::Failed => format!("The move of {subject} failed, and the data stays on node {source:?}: {error}"),
            MovePhase::Cancelled => format!("The move of {subject} was cancelled, and the data stays on node {source:?}"),
        }
    }
}
