//! The series of one response, and which of them a caller may see.

use pannier_auth::{Capability, Loopback, Principal, Resource, authorize};
use pannier_model::JobKey;
use pannier_util::metrics::{Distribution, MetricKey, Registry};

pub struct Series {
    pub gauges: Vec<(MetricKey, f64)>,
    pub counters: Vec<(MetricKey, u64)>,
    pub timings: Vec<(MetricKey, Distribution)>,
}

impl Series {
    pub fn of(registry: &Registry) -> Self {
        Self { gauges: registry.gauges(), counters: registry.counters(), timings: registry.timings() }
    }

    /// Removes the series whose labels name an object that `principal` may not list.
    pub fn keep_visible_to(&mut self, principal: &Principal) {
        // As in Nomad, monitoring on the agent's machine gets all metrics without a token.
        if matches!(principal, Principal::Loopback(Loopback::Monitoring)) {
            return;
        }
        self.gauges.retain(|(key, _)| is_visible(key, principal));
        self.counters.retain(|(key, _)| is_visible(key, principal));
        self.timings.retain(|(key, _)| is_visible(key, principal));
    }
}

/// An object that the labels do not identify needs the right for the whole cluster.
fn is_visible(key: &MetricKey, principal: &Principal) -> bool {
    let label = |wanted: &str| key.labels.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str());
    let may = |capability, resource: Option<Resource<'_>>| authorize(principal, capability, resource.unwrap_or(Resource::Cluster));
    let job = label("namespace").zip(label("job")).map(|(namespace, id)| JobKey::new(namespace, id));
    key.labels.iter().all(|(name, value)| match name.as_str() {
        "job" => may(Capability::ListJobs, job.as_ref().map(Resource::Job)),
        "alloc_id" => may(Capability::ListJobs, value.parse().ok().map(|id| Resource::Allocation { id, job: job.as_ref() })),
        // Whoever may list a job sees the name of its namespace.
        "namespace" if job.is_none() => may(Capability::NamespaceList, Some(Resource::Namespace(value))),
        "source" => may(Capability::SourceRead, label("namespace").map(Resource::Namespace)),
        "node_id" => may(Capability::NodeList, value.parse().ok().map(Resource::Node)),
        _ => true,
    })
}
