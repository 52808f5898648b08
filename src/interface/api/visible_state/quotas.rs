//! Selects quotas. A principal sees all of them with `QuotaRead`, and else those of the namespaces that it may read.

use std::sync::Arc;

use super::VisibleState;
use crate::objects::ApiObject as _;
use pannier_auth::{Capability, Resource};
use pannier_model::quota::Quota;
use pannier_wire::convert::quota;
use pannier_wire::types::quota::{QuotaSpec, QuotaUsage};

impl VisibleState {
    fn reads_quota(&self, name: &str) -> bool {
        self.allows(Capability::QuotaRead, Resource::Cluster)
            || self.state.namespaces_of_quota(name).any(|namespace| self.allows(Capability::NamespaceRead, Resource::Namespace(namespace)))
    }

    fn stored_quota(&self, name: &str) -> Option<&Arc<Quota>> {
        self.state.named::<Quota>(name).filter(|_| self.reads_quota(name))
    }

    /// By name.
    pub fn quotas(&self) -> Vec<QuotaSpec> {
        self.state.objects::<Quota>().filter(|row| self.reads_quota(&row.name)).map(|row| QuotaSpec::from_stored(row)).collect()
    }

    pub fn quota(&self, name: &str) -> Option<QuotaSpec> {
        self.stored_quota(name).map(|row| QuotaSpec::from_stored(row))
    }

    /// The amounts are those of all namespaces of the quota, also of those that the principal may not see.
    pub fn quota_usage(&self, name: &str) -> Option<QuotaUsage> {
        let mut found = self.state.quota_state(self.stored_quota(name)?);
        found.namespaces.retain(|namespace| self.allows(Capability::NamespaceList, Resource::Namespace(namespace)));
        Some(quota::usage(&found))
    }
}
