//! Caches the encoded job specifications for nodes, because a large job goes to thousands of nodes.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;

use pannier_model::run_text::Literal;
use pannier_model::{Job, JobType};
use pannier_rpc::{RpcError, pack_job};

/// The cache is cleared when it would exceed this many bytes.
const MAX_BYTES: usize = 8 << 20;

/// Keyed by the specification's address and the nodes' schema level. The `Arc` is kept, so that the address cannot be reused.
#[derive(Default)]
pub struct PackedJobs {
    known: HashMap<(usize, u32), (Arc<Job>, Bytes)>,
    bytes: usize,
}

impl PackedJobs {
    pub fn get(&mut self, job: &Arc<Job>, level: u32) -> Result<Bytes, RpcError> {
        let key = (Arc::as_ptr(job) as usize, level);
        if let Some((_, packed)) = self.known.get(&key) {
            return Ok(packed.clone());
        }
        let release = job.release.as_ref().and_then(|release| release.for_nodes());
        let has_text_rules = *job.literal() != Literal::Nothing || job.protects_scripts();
        let run = job.run.clone().filter(|run| has_text_rules || !run.inputs.is_empty() || run.batch.is_some());
        // A node needs no stages, but it has to know that the job has some: it then keeps the versions of the job's variables, and
        // recognises a project with `sites`.
        let staging = job.staging.as_ref().map(|_| Arc::default());
        // A node has to recognise a rollback, so that it does not return to the variables of the failed release. It needs no other
        // submitter, and no tags.
        let submitter = if job.is_automatic_revert() { job.submitter.clone() } else { None };
        let packed = pack_job(
            &Arc::new(Job { submitter, image_tags: Vec::new(), informs_handlers: false, staging, release, run, ..Job::clone(job) }),
            level,
        )?;
        if is_single_run(job) {
            return Ok(packed);
        }
        if self.bytes + packed.len() > MAX_BYTES {
            *self = Self::default();
        }
        self.bytes += packed.len();
        self.known.insert(key, (Arc::clone(job), packed.clone()));
        Ok(packed)
    }
}

/// Such a job goes to one node. The cache would keep thousands of them in memory after their collection.
fn is_single_run(job: &Job) -> bool {
    job.job_type == JobType::Batch && job.groups.len() == 1 && job.groups.iter().all(|group| group.count == 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_codec::LEVEL;
    use pannier_model::actor::ActorKind;
    use pannier_model::fixtures;

    #[test]
    fn a_single_run_is_not_kept() {
        let mut jobs = PackedJobs::default();
        for (count, references) in [(1, 1), (2, 2)] {
            let job = Arc::new(fixtures::job("run", JobType::Batch, count));
            jobs.get(&job, LEVEL).unwrap();
            assert_eq!(Arc::strong_count(&job), references);
        }
    }

    #[test]
    fn a_node_learns_whether_a_job_has_stages() {
        for staging in [None, Some(Arc::default())] {
            let job = Arc::new(Job { staging, ..fixtures::job("kiosk", JobType::System, 1) });
            let packed = PackedJobs::default().get(&job, LEVEL).unwrap();
            assert_eq!(packed, pack_job(&job, LEVEL).unwrap());
        }
    }

    #[test]
    fn a_node_learns_of_a_rollback_and_of_no_other_submitter() {
        let plain = fixtures::job("kiosk", JobType::System, 1);
        let from = |kind: ActorKind| Arc::new(Job { submitter: Some(Arc::new(kind.into())), ..plain.clone() });
        let sent = |kind| PackedJobs::default().get(&from(kind), LEVEL).unwrap();
        assert_eq!(sent(ActorKind::AutoRevert), pack_job(&from(ActorKind::AutoRevert), LEVEL).unwrap());
        assert_eq!(sent(ActorKind::Token), pack_job(&Arc::new(plain.clone()), LEVEL).unwrap());
    }

    #[test]
    fn each_is_encoded_once_until_there_are_too_many() {
        let mut jobs = PackedJobs::default();
        let large = |id: &str| {
            let mut job = fixtures::job(id, JobType::Service, 1);
            job.payload = vec![7; MAX_BYTES * 2 / 5];
            Arc::new(job)
        };
        let first = large("first");
        let packed = jobs.get(&first, LEVEL).unwrap();
        assert_eq!(packed, pack_job(&first, LEVEL).unwrap());
        assert_eq!(jobs.get(&first, LEVEL).unwrap().as_ptr(), packed.as_ptr(), "the same bytes");
        for id in ["second", "third"] {
            jobs.get(&large(id), LEVEL).unwrap();
        }
        assert_eq!(jobs.known.len(), 1, "the third had no room beside the others");
        assert_ne!(jobs.get(&first, LEVEL).unwrap().as_ptr(), packed.as_ptr());
    }
}
