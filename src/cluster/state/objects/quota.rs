//! The table of quotas.

use std::sync::Arc;

use super::Object;
use crate::{Rejection, State};
use pannier_model::Text;
use pannier_model::namespace::Namespace;
use pannier_model::quota::Quota;

impl Object for Quota {
    type Key = Text;

    const NOUN: &str = "quota specification";
    const SINCE: u32 = 6;

    fn key(&self) -> Text {
        self.name.clone()
    }

    /// Rejected while a namespace names the quota.
    fn check_delete(&self, state: &State) -> Result<(), Rejection> {
        let Some(namespace) = state.namespaces_of_quota(&self.name).next() else { return Ok(()) };
        let name = &self.name;
        let message =
            format!("quota {name:?} is used by namespace {namespace:?}; `pannier namespace apply -quota \"\" {namespace}` detaches it");
        Err(Rejection::ObjectCheckFailed(message.into()))
    }

    #[cfg(test)]
    fn sample() -> Self {
        use pannier_model::quota::{RegionLimit, TaskLimits};
        let total = TaskLimits { cpu: 1, cores: -1, memory: 3, memory_max: 4, devices: vec![("gpu".into(), 5)] };
        let node_pools = vec![("edge".into(), total.clone())];
        let limit = RegionLimit { region: "global".into(), total, variables: 6, host_volumes: 7, node_pools };
        Self { name: "team".into(), limit: Some(limit), ..Self::default() }
    }
}

impl State {
    pub fn has_quotas(&self) -> bool {
        self.objects::<Quota>().next().is_some()
    }

    pub fn quota_of(&self, namespace: &str) -> Option<&Arc<Quota>> {
        self.named(self.namespace(namespace)?.quota.as_ref()?)
    }

    pub fn namespaces_of_quota(&self, quota: &str) -> impl Iterator<Item = &Text> {
        self.objects::<Namespace>().filter(move |row| row.quota.as_deref() == Some(quota)).map(|row| &row.name)
    }
}
