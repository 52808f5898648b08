//! Why instances are placed where they are, or not at all. Users read this when a job does not start.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use super::GroupRequest;
use super::demand::{Exclusion, PlacementPlan};
use super::shortage::{self, Free};
use crate::feasibility::{UnmetRequirement, count_filtered};
use crate::packing::{Fleet, NodeOrd, Obstacle, Packer, TERMS};
use pannier_model::fit::Dimension;
use pannier_model::plan::{NodeScore, PlacementMetrics};
use pannier_model::{Node, Operand, Text};

/// How many of the best nodes are shown.
pub const SHOWN_SCORES: usize = 5;

/// The part of the metrics that does not change while a group is placed.
pub struct Counts {
    filtered: PlacementMetrics,
    distinct_names: Vec<Text>,
    /// Nodes left out by a condition that cannot be checked per class.
    left_out: Vec<(NodeOrd, Exclusion)>,
}

impl Counts {
    pub fn new(fleet: &Fleet, request: &GroupRequest<'_>, plan: &PlacementPlan) -> Self {
        let mut filtered = request.profile.counts().clone();
        for (ord, rejection) in &plan.filtered {
            count_filtered(&mut filtered, fleet.node(*ord), &rejection.text(), 1);
        }
        Self { filtered, distinct_names: plan.distinct_names.clone(), left_out: plan.filtered.clone() }
    }

    /// Metrics for the instances that are placed now and that failed before on `penalised`.
    pub fn success(&self, packer: &Packer<'_>, penalised: &[NodeOrd]) -> Arc<PlacementMetrics> {
        let scored = |(ord, terms, total): (NodeOrd, Vec<(&'static str, f64)>, f64)| NodeScore {
            node: packer.fleet().node(ord).id,
            terms: terms.into_iter().map(|(name, value)| (text(name), value)).collect(),
            total,
        };
        Arc::new(PlacementMetrics {
            scores: packer.best(SHOWN_SCORES, penalised).into_iter().map(scored).collect(),
            ..self.filtered.clone()
        })
    }

    /// Metrics for the `queued` instances that have no place, with the current obstacles.
    pub fn failure(&self, packer: &Packer<'_>, request: &GroupRequest<'_>, queued: u32) -> PlacementMetrics {
        let mut metrics = self.filtered.clone();
        let mut largest: BTreeMap<Dimension, Free> = BTreeMap::new();
        for (ord, obstacle) in packer.obstacles() {
            let node = packer.fleet().node(ord);
            match obstacle {
                Obstacle::DistinctHosts => count_filtered(&mut metrics, node, &Operand::DistinctHosts.name().into(), 1),
                Obstacle::DistinctProperty(axis) => count_filtered(&mut metrics, node, &self.distinct_names[axis], 1),
                Obstacle::NoDynamicPort => exhaust(&mut metrics, node, UnmetRequirement::NoDynamicPort.to_string().into()),
                Obstacle::Reserved => exhaust(&mut metrics, node, UnmetRequirement::UnreservedRoom.to_string().into()),
                Obstacle::Exhausted(dimension) => {
                    exhaust(&mut metrics, node, UnmetRequirement::exhausted(node, dimension).to_string().into());
                    if let Some(free) = Free::short(packer, ord).find(|free| free.dimension == dimension) {
                        let most = largest.entry(dimension).or_insert(free);
                        *most = free.max(*most);
                    }
                }
            }
        }
        metrics.largest_free = largest.into_iter().map(|(dimension, free)| (dimension.to_string().into(), free.text().into())).collect();
        (metrics.missing, metrics.changes) = shortage::analyse(packer, request, &self.left_out, &self.distinct_names, queued);
        metrics.coalesced_failures = queued.saturating_sub(1);
        metrics
    }
}

/// Every row contains the names of the score terms, so all rows share one text per name.
fn text(name: &'static str) -> Text {
    static KNOWN: LazyLock<[Text; TERMS.len()]> = LazyLock::new(|| TERMS.map(Text::from));
    KNOWN.iter().find(|known| ***known == *name).map_or_else(|| name.into(), Text::clone)
}

fn exhaust(metrics: &mut PlacementMetrics, node: &Node, dimension: Text) {
    metrics.nodes_exhausted += 1;
    *metrics.dimension_exhausted.entry(dimension).or_default() += 1;
    if !node.class.is_empty() {
        *metrics.class_exhausted.entry(node.class.clone()).or_default() += 1;
    }
}
