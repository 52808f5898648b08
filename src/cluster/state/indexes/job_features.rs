//! An index of the jobs by the features that controllers look for, so that their rounds do not read every waiting run.

use std::sync::Arc;

use imbl::OrdSet;

use crate::{State, visits};
use pannier_model::{Job, JobKey, JobType};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobFeature {
    /// The type `service`, `system` or `sysbatch`.
    NonBatchType,
    /// A service, or an alias in a network.
    NetworkName,
    FollowedImage,
    Volume,
    VolumeBackup,
    VolumeStandby,
}

impl JobFeature {
    const ALL: [Self; 6] =
        [Self::NonBatchType, Self::NetworkName, Self::FollowedImage, Self::Volume, Self::VolumeBackup, Self::VolumeStandby];

    fn is_in(self, job: &Job) -> bool {
        let mut volumes = job.groups.iter().flat_map(|group| group.volumes.values());
        match self {
            Self::NonBatchType => job.job_type != JobType::Batch,
            Self::NetworkName => job.groups.iter().any(|group| group.all_services().next().is_some() || group.aliases().next().is_some()),
            Self::FollowedImage => !job.image_tags.is_empty(),
            Self::Volume => volumes.next().is_some(),
            Self::VolumeBackup => volumes.any(|request| request.backup.is_some()),
            Self::VolumeStandby => volumes.any(|request| request.standby.is_some()),
        }
    }
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct JobsByFeature(OrdSet<(JobFeature, JobKey)>);

impl JobsByFeature {
    /// To be called when a job was inserted, replaced or removed.
    pub(crate) fn index(&mut self, before: Option<&Job>, after: Option<&Job>) {
        for feature in JobFeature::ALL {
            match (before.filter(|job| feature.is_in(job)), after.filter(|job| feature.is_in(job))) {
                (None, Some(job)) => {
                    self.0.insert((feature, job.key.clone()));
                }
                (Some(job), None) => {
                    self.0.remove(&(feature, job.key.clone()));
                }
                (None, None) | (Some(_), Some(_)) => {}
            }
        }
    }
}

impl State {
    /// The jobs whose newest version has the feature, by namespace and id. Stopped jobs, parents and runs are included.
    pub fn jobs_with(&self, feature: JobFeature) -> impl Iterator<Item = &Arc<Job>> {
        self.jobs_with_from(feature, JobKey::new("", ""))
    }

    /// Like [`Self::jobs_with`], in one namespace.
    pub fn jobs_in_namespace_with(&self, namespace: &str, feature: JobFeature) -> Vec<&Arc<Job>> {
        self.jobs_with_from(feature, JobKey::new(namespace, "")).take_while(|job| *job.key.namespace == *namespace).collect()
    }

    fn jobs_with_from(&self, feature: JobFeature, first: JobKey) -> impl Iterator<Item = &Arc<Job>> {
        let entries = self.jobs_by_feature.0.range((feature, first)..).take_while(move |(other, _)| *other == feature);
        entries.inspect(visits::note).filter_map(|(_, key)| self.jobs.get(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;
    use pannier_model::fixtures;
    use pannier_util::clock::Timestamp;

    #[test]
    fn waiting_runs_are_not_among_the_jobs_of_any_feature() {
        let mut state = State::default();
        state.add_to_sweep("batch-1", 0..50, None, Timestamp(1));
        for feature in JobFeature::ALL {
            assert_eq!(state.jobs_with(feature).count(), 0, "{feature:?}");
        }
    }

    #[test]
    fn the_index_follows_versions_and_purges() {
        let mut state = State::default();
        let at = Timestamp(1);
        let key = state.register(fixtures::served_job("default", "web", None), at).key.clone();
        assert_eq!(state.jobs_in_namespace_with("default", JobFeature::NetworkName).len(), 1);
        assert_eq!(state.jobs_in_namespace_with("another", JobFeature::NetworkName).len(), 0);

        state.register(fixtures::job("web", JobType::Service, 1), at);
        assert_eq!(state.jobs_with(JobFeature::NetworkName).count(), 0);
        assert_eq!(state.jobs_with(JobFeature::NonBatchType).count(), 1);

        state.must(Command::DeregisterJob { key, purge: true, evaluation: None, no_shutdown_delay: false, at, submitter: None });
        assert!(state.jobs_by_feature.0.is_empty());
    }
}
