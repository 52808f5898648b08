//! Tells which features the cluster uses, so that the menu can fold away the pages of the others.

use crate::page_context::PageContext;
use pannier_auth::{Capability, Resource};
use pannier_model::source::Source;
use pannier_wire::types::namespace::Namespace;

/// What a page of the menu is about.
#[derive(Clone, Copy)]
pub enum Feature {
    /// Every cluster has it.
    Core,
    /// Few people need the page in their daily work.
    Rare,
    Projects,
    /// Work that belongs to no Compose project.
    Jobs,
    Sources,
    Routes,
    Volumes,
    Variables,
    Sites,
    /// The quorum and the packing are only of interest then.
    SeveralNodes,
    Namespaces,
}

impl Feature {
    /// Whether the state has an object of the feature. Every page asks this, so each search ends at the first object.
    pub fn is_used(self, context: &PageContext) -> bool {
        let visible = &context.state;
        // `VisibleState` describes all sources and routes at once, which takes too long.
        let whole = || context.site.store.load();
        match self {
            Self::Core => true,
            Self::Rare => false,
            // A cluster without any work offers the projects.
            Self::Projects => !Self::Jobs.is_used(context) || visible.jobs_for(Capability::ReadJob).any(|job| job.project().is_some()),
            Self::Jobs => {
                visible.jobs().any(|job| job.project().is_none() && job.one_off_of().is_none()) || visible.batches().next().is_some()
            }
            Self::Sources => {
                whole().objects::<Source>().any(|source| visible.allows(Capability::SourceRead, Resource::Namespace(&source.namespace)))
            }
            Self::Routes => whole().routed_jobs().any(|job| visible.job(&job.key).is_some()),
            Self::Volumes => visible.volumes().next().is_some() || visible.volume_copies().next().is_some(),
            Self::Variables => visible.variables("").next().is_some(),
            Self::SeveralNodes => whole().nodes().nth(1).is_some(),
            Self::Sites => visible.has_sites(),
            Self::Namespaces => visible.objects::<Namespace>().keys().any(|name| name != "default") || !visible.quotas().is_empty(),
        }
    }
}
