//! Warns about the `volume` blocks of a submitted job.

use std::collections::BTreeSet;

use pannier_jobspec::privileges::backups_of;
use pannier_model::Job;
use pannier_model::backup_policy::BackupTarget;
use pannier_model::group::VolumeRequest;
use pannier_state::State;

pub(crate) fn job_warnings(state: &State, job: &Job) -> BTreeSet<String> {
    let namespace = &job.key.namespace;
    let exists = |request: &VolumeRequest| state.volumes_for(namespace, request).next().is_some();
    let mut warnings = BTreeSet::new();
    for group in &job.groups {
        let current = state.job(&job.key).and_then(|current| current.groups.iter().find(|other| other.name == group.name));
        for (label, request) in &group.volumes {
            if let Some(old) = current.and_then(|current| current.volumes.get(label))
                && old.source != request.source
                && request.create
                && !exists(request)
                // `renames` reports the volumes that the cluster manages.
                && !(old.writes() && exists(old))
            {
                warnings.insert(format!("volume {label:?}: creates the empty volume {}; {} is no longer used", request.source, old.source));
            }
            if let Some(policy) = &request.backup
                && matches!(policy.target, BackupTarget::S3(_))
                && state.variable(namespace, &policy.variable).is_none()
            {
                warnings.insert(format!(
                    "volume {label:?}: backups fail until the variable {:?} has `access_key_id` and `secret_access_key`: \
                     see `pannier var put`",
                    policy.variable
                ));
            }
        }
    }
    for group in state.job(&job.key).into_iter().flat_map(|current| &current.groups) {
        for old in group.volumes.values().filter(|old| old.backup.is_some() && backups_of(job, old).next().is_none()) {
            warnings.insert(format!("the job no longer backs up the volume {}: its `backup` block was removed", old.source));
        }
    }
    warnings
}
