//! Hides the secrets in jobs and volumes from those who may not write them. Nodes get both in another way.

use std::borrow::Cow;

use pannier_auth::{Capability, Principal, Resource, authorize};
use pannier_model::Job;
use pannier_model::redaction::Redact as _;
use pannier_model::volume::Volume;

pub use pannier_model::redaction::REDACTED;

/// The job as `principal` may see it. It is borrowed if nothing is hidden.
pub fn visible<'a>(principal: &Principal, job: &'a Job) -> Cow<'a, Job> {
    if authorize(principal, Capability::RegisterJob, Resource::Job(&job.key)) { Cow::Borrowed(job) } else { job.redacted() }
}

/// The volume as `principal` may see it. It is borrowed if nothing is hidden.
pub fn visible_volume<'a>(principal: &Principal, volume: &'a Volume) -> Cow<'a, Volume> {
    let allows = |capability| authorize(principal, capability, Resource::Namespace(&volume.namespace));
    if allows(Capability::HostVolumeCreate) || allows(Capability::HostVolumeRegister) { Cow::Borrowed(volume) } else { volume.redacted() }
}

/// Whether the job was read with its passwords or files hidden. It could not run.
pub fn are_hidden(job: &Job) -> bool {
    job.is_redacted()
}
