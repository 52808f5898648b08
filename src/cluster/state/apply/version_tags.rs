//! Names of versions of jobs. A version with a name is kept.

use std::sync::Arc;

use super::Transaction;
use crate::Rejection;
use pannier_model::version_tag::VersionTag;
use pannier_model::{Job, JobKey, Text};

impl Transaction<'_> {
    pub(super) fn tag_version(&mut self, key: &JobKey, version: u64, tag: &VersionTag) -> Result<(), Rejection> {
        let current = self.state.jobs.get(key).cloned().ok_or(Rejection::JobNotFound)?;
        let row = self.state.job_versions(key).into_iter().find(|job| job.version == version).ok_or(Rejection::VersionNotFound)?;
        if self.state.tagged_version(key, &tag.name).is_some_and(|other| other.version != version) {
            return Err(Rejection::VersionTagExists(tag.name.clone()));
        }
        self.state.version_tags.insert((key.clone(), row.job_modify_index), Arc::new(tag.clone()));
        self.show_versions_changed(&current);
        Ok(())
    }

    pub(super) fn untag_version(&mut self, key: &JobKey, name: &Text) -> Result<(), Rejection> {
        let current = self.state.jobs.get(key).cloned().ok_or(Rejection::JobNotFound)?;
        let tagged = self.state.tagged_version(key, name).ok_or(Rejection::VersionNotFound)?;
        self.state.version_tags.remove(&(key.clone(), tagged.job_modify_index));
        self.forget_old_specifications(key);
        self.show_versions_changed(&current);
        Ok(())
    }

    /// Watchers of the job's versions watch the newest row.
    fn show_versions_changed(&mut self, current: &Job) {
        self.put_job_row(Arc::new(Job { modify_index: self.index, ..Job::clone(current) }), false);
    }
}
