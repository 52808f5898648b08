//! The versions that sites run. What all sites have in common is computed once.

use std::collections::BTreeMap;

use crate::VisibleState;
use pannier_model::node_revert::NodeRevert;
use pannier_model::{Job, JobKey, JobRef, NodeId};
use pannier_state::problems::explanation::command_for;
use pannier_wire::types::site::{SiteHealth, SiteProblem, SiteRelease};

#[derive(Default)]
pub(super) struct Releases {
    versions: BTreeMap<JobRef, SiteRelease>,
    reverts: BTreeMap<JobKey, BTreeMap<NodeId, NodeRevert>>,
}

impl Releases {
    /// `job` is the newest version.
    pub fn describe(&mut self, view: &VisibleState, job: &Job, version: &JobRef) -> SiteRelease {
        let described = self.versions.entry(version.clone()).or_insert_with(|| {
            let name = view.content_name(&job.key, version.version);
            let own = view.unfiltered().specification(version);
            SiteRelease {
                namespace: job.key.namespace.to_string(),
                job_id: job.key.id.to_string(),
                project: job.project().unwrap_or_default().to_owned(),
                job_version: version.version,
                release: name.release(),
                version_name: name.short(),
                behind: *version != job.reference() && !own.is_some_and(|own| runs_alike(own, job)),
                ..SiteRelease::default()
            }
        });
        described.clone()
    }

    /// The problem of a node that has gone back from the newest version of the job.
    pub fn revert(&mut self, view: &VisibleState, job: &Job, node: NodeId) -> Option<SiteProblem> {
        let reverts = self.reverts.entry(job.key.clone()).or_insert_with(|| view.unfiltered().reverted_nodes(job));
        let revert = reverts.get(&node)?;
        let failed = view.version_name(&job.key, revert.failed.version);
        let restored = view.content_name(&job.key, revert.restored.version);
        let cause = view.unfiltered().revert_cause(node, revert).map(|cause| format!(": {cause}")).unwrap_or_default();
        let name = job.project().unwrap_or(&job.key.id);
        let message = format!("{failed} of {name} has failed, and the node rolled back to {restored}{cause}");
        Some(SiteProblem { health: SiteHealth::Warning, message, command: command_for("retry", job) })
    }
}

fn runs_alike(own: &Job, newest: &Job) -> bool {
    own.groups.len() == newest.groups.len() && newest.groups.iter().all(|group| own.runs_group_like(newest, &group.name))
}
