//! Assigns nodes to the stages of a release.
//!
//! Without a stage that takes the remaining nodes, these form a final stage called `rest`.

use std::collections::BTreeSet;

use crate::feasibility::Check;
use pannier_model::Node;
use pannier_model::fleet::Stage;

/// A node belongs to the first stage that selects it. Percentages take whole sites from the other nodes, in an order that depends only on
/// the names of the sites. So a node stays in its stage across releases.
pub struct StageMap {
    selectors: Vec<Selector>,
    /// The stages with a percentage, each with the highest rank that it takes.
    shares: Vec<(usize, u64)>,
    remainder: usize,
}

struct Selector {
    stage: usize,
    sites: BTreeSet<String>,
    checks: Vec<Check>,
}

impl StageMap {
    /// `stages` are those of [`pannier_model::fleet::Staging::all_stages`]. Percentages refer to the sites of `nodes`.
    pub fn new<'a>(stages: &[Stage], nodes: impl Iterator<Item = &'a Node>) -> Self {
        let selector = |(stage, row): (usize, &Stage)| Selector {
            stage,
            sites: row.sites.iter().map(ToString::to_string).collect(),
            checks: row.constraints.iter().map(Check::from).collect(),
        };
        let mut map = Self {
            selectors: stages.iter().enumerate().filter(|(_, stage)| stage.selects_nodes()).map(selector).collect(),
            shares: Vec::new(),
            remainder: stages.iter().position(Stage::takes_remainder).unwrap_or(stages.len().saturating_sub(1)),
        };
        let (mut all, mut free) = (BTreeSet::new(), BTreeSet::new());
        for node in nodes {
            all.insert(rank(node));
            if map.selecting(node).next().is_none() {
                free.insert(rank(node));
            }
        }
        let mut free = free.into_iter();
        for (position, percent) in stages.iter().enumerate().filter_map(|(position, stage)| Some((position, stage.percent?))) {
            let sites = (all.len() * usize::from(percent)).div_ceil(100);
            map.shares.extend(free.by_ref().take(sites).last().map(|highest| (position, highest)));
        }
        map
    }

    pub fn stage_of(&self, node: &Node) -> usize {
        let share = || self.shares.iter().find(|(_, highest)| rank(node) <= *highest).map(|(stage, _)| *stage);
        self.selecting(node).next().or_else(share).unwrap_or(self.remainder)
    }

    /// The stages whose sites and constraints match the node.
    pub fn selecting<'a>(&'a self, node: &'a Node) -> impl Iterator<Item = usize> + 'a {
        let is_at_site = |row: &Selector| row.sites.is_empty() || row.sites.contains(node.site_or_name());
        self.selectors.iter().filter(move |row| is_at_site(row) && row.checks.iter().all(|check| check.holds_on(node))).map(|row| row.stage)
    }
}

/// FNV-1a of the site, mixed so that similar names get distant ranks. A change of this function moves nodes to other stages.
fn rank(node: &Node) -> u64 {
    let hash =
        node.site_or_name().bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3));
    (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
