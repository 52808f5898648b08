//! Reports what keeps a group from being placed, by node class, and which single change would help.
//!
//! A change is suggested only if it is enough by itself: a node that lacks two things supports neither suggestion.

use std::collections::{BTreeMap, BTreeSet};

use super::GroupRequest;
use super::demand::Exclusion;
use crate::feasibility::{NearbyCheck, UnmetRequirement, Verdict};
use crate::packing::{NodeOrd, Obstacle, Packer};
use pannier_model::device::DeviceUsage;
use pannier_model::fit::{self, Dimension};
use pannier_model::plan::Missing;
use pannier_model::{Node, NodeStatus, ResourceRequest, Text};

/// At most this many lines of each kind are kept.
const MAX_LINES: usize = 12;
pub const AMOUNTS: [Dimension; 4] = [Dimension::Cpu, Dimension::Cores, Dimension::Memory, Dimension::Disk];
/// At most this many node names are shown in one line.
const MAX_NAMES: usize = 3;

/// What the nodes lack, most widespread first, and what would help.
pub fn analyse(
    packer: &Packer<'_>,
    request: &GroupRequest<'_>,
    filtered: &[(NodeOrd, Exclusion)],
    distinct_names: &[Text],
    queued: u32,
) -> (Vec<Missing>, Vec<Text>) {
    let mut analysis = Analysis {
        packer,
        request,
        queued,
        lacks: BTreeMap::new(),
        only: BTreeMap::new(),
        closest: None,
        shrink: BTreeMap::new(),
        is_spread_out: false,
        driver_problems: BTreeMap::new(),
    };
    analysis.classes();
    for (ord, rejection) in filtered {
        let node = packer.fleet().node(*ord);
        let lacks = match rejection {
            Exclusion::ByNode(_) => request.unmet_by_node(packer.fleet(), *ord),
            Exclusion::ByNeighbours(lack) => vec![lack.clone()],
        };
        analysis.unmet(node, lacks, 1, u32::from(analysis.has_capacity(*ord)));
    }
    for (ord, obstacle) in packer.obstacles() {
        analysis.obstacle(ord, obstacle, distinct_names);
    }
    let changes = analysis.changes();
    (analysis.missing(), changes)
}

/// How many nodes lack something and, for an amount, the most that one of them has free.
#[derive(Default)]
struct Extent {
    nodes: u32,
    largest: Option<Free>,
}

/// How much of an amount is free on a node, and how much an instance would take there.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Free {
    pub dimension: Dimension,
    free: u64,
    asked: u64,
}

impl Free {
    /// One value for each amount that the node is short of.
    pub fn short<'a>(packer: &'a Packer<'_>, ord: NodeOrd) -> impl Iterator<Item = Self> + 'a {
        let free = fit::subtract(packer.fleet().available(ord), packer.fleet().usage(ord).requested);
        let requested = packer.request_on(ord);
        let of = move |dimension| Self { dimension, free: amount(free, dimension), asked: amount(requested, dimension) };
        AMOUNTS.into_iter().map(of).filter(|row| row.free < row.asked)
    }

    /// `largest free 3,120 MiB, asked 4,096 MiB`.
    pub fn text(self) -> String {
        let Self { dimension, free, asked } = self;
        format!("largest free {}, asked {}", quantity(dimension, free), quantity(dimension, asked))
    }
}

struct Analysis<'a> {
    packer: &'a Packer<'a>,
    request: &'a GroupRequest<'a>,
    queued: u32,
    /// By node class and missing requirement.
    lacks: BTreeMap<(Text, UnmetRequirement), Extent>,
    /// Number of nodes that lack nothing but this.
    only: BTreeMap<UnmetRequirement, u32>,
    /// The shortest list of two or more requirements that nodes with capacity lack, and how many nodes lack exactly these.
    closest: Option<(Vec<UnmetRequirement>, u32)>,
    /// By dimension: nodes that are short of nothing else, and the most that one of them has free.
    shrink: BTreeMap<Dimension, (u32, Free)>,
    /// Some nodes are refused for a `distinct_property` value that a copy of them would share.
    is_spread_out: bool,
    /// By driver: a node that lacks nothing else, and its own reason.
    driver_problems: BTreeMap<Text, (Text, Text)>,
}

impl Analysis<'_> {
    fn has_capacity(&self, ord: NodeOrd) -> bool {
        self.packer.fleet().has_capacity(ord, self.packer.request_on(ord))
    }

    fn note(&mut self, node: &Node, lack: UnmetRequirement, free: Option<Free>) {
        let extent = self.lacks.entry((node.class.clone(), lack)).or_default();
        extent.nodes += 1;
        extent.largest = extent.largest.max(free);
    }

    /// Records what the nodes of infeasible classes lack. All nodes of a class lack the same,
    /// unless some requirements are checked per node.
    fn classes(&mut self) {
        let profile = self.request.profile;
        let (fleet, requirements) = (self.packer.fleet(), &profile.requirements);
        let is_unfit = |class: u32| !matches!(profile.class_verdict(class), Verdict::OtherPool | Verdict::Feasible);
        if !self.request.asks_each_node() {
            let mut large: BTreeMap<u32, u32> = BTreeMap::new();
            for ord in fleet.placeable().filter(|ord| is_unfit(fleet.class(*ord)) && self.has_capacity(*ord)) {
                *large.entry(fleet.class(ord)).or_default() += 1;
            }
            for (class, node, nodes) in fleet.classes().placeable().filter(|(class, ..)| is_unfit(*class)) {
                self.unmet(node, requirements.unmet(node), nodes, large.get(&class).copied().unwrap_or_default());
            }
            return;
        }
        for ord in fleet.placeable().filter(|ord| is_unfit(fleet.class(*ord))) {
            let node = fleet.node(ord);
            let unmet = requirements.unmet(node).into_iter().chain(self.request.unmet_by_node(fleet, ord));
            self.unmet(node, unmet.collect(), 1, u32::from(self.has_capacity(ord)));
        }
    }

    /// Records that `nodes` nodes like this one lack all of `lacks`. `large` of them have capacity.
    fn unmet(&mut self, node: &Node, lacks: Vec<UnmetRequirement>, nodes: u32, large: u32) {
        for lack in &lacks {
            self.lacks.entry((node.class.clone(), lack.clone())).or_default().nodes += nodes;
        }
        if large == 0 {
            return;
        }
        if let [lack] = &lacks[..] {
            *self.only.entry(lack.clone()).or_default() += large;
            if let UnmetRequirement::Driver(driver) = lack
                && let Some(info) = node.drivers.get(driver)
            {
                self.driver_problems.entry(driver.clone()).or_insert_with(|| (node.name.clone(), info.description.clone()));
            }
            return;
        }
        match &mut self.closest {
            Some((fewest, nodes)) if *fewest == lacks => *nodes += large,
            Some((fewest, _)) if fewest.len() <= lacks.len() => {}
            closest => *closest = Some((lacks, large)),
        }
    }

    fn obstacle(&mut self, ord: NodeOrd, obstacle: Obstacle, distinct_names: &[Text]) {
        let node = self.packer.fleet().node(ord);
        let lack = match obstacle {
            Obstacle::Exhausted(dimension) => {
                let short: Vec<Free> = Free::short(self.packer, ord).collect();
                for free in &short {
                    self.note(node, UnmetRequirement::Exhausted(free.dimension), Some(*free));
                }
                if let [free] = short[..]
                    && self.would_do_for_less(ord, free.dimension)
                {
                    let (nodes, largest) = self.shrink.entry(free.dimension).or_insert((0, free));
                    *nodes += 1;
                    *largest = free.max(*largest);
                }
                if !short.is_empty() {
                    return;
                }
                UnmetRequirement::exhausted(node, dimension)
            }
            Obstacle::NoDynamicPort => UnmetRequirement::NoDynamicPort,
            Obstacle::Reserved => UnmetRequirement::UnreservedRoom,
            Obstacle::DistinctHosts => UnmetRequirement::DistinctHosts,
            Obstacle::DistinctProperty(axis) => {
                self.is_spread_out |= !distinct_names[axis].contains("unique.");
                UnmetRequirement::DistinctProperty(distinct_names[axis].clone())
            }
        };
        self.note(node, lack.clone(), None);
        *self.only.entry(lack).or_default() += 1;
    }

    /// Whether the node has the ports and devices for an instance that asks for less of one amount.
    fn would_do_for_less(&self, ord: NodeOrd, amount: Dimension) -> bool {
        let usage = self.packer.fleet().usage(ord);
        let other = self.packer.shortage_beyond_amounts(ord, usage);
        // `shortage_beyond_amounts` reports cores before it looks at devices, so devices are checked separately.
        other.is_none_or(|other| other == Obstacle::Exhausted(amount)) && self.packer.most_by_devices(ord, &usage.devices, 1) > 0
    }

    fn missing(self) -> Vec<Missing> {
        let mut lines: Vec<Missing> = self
            .lacks
            .into_iter()
            .map(|((class, lack), Extent { nodes, largest })| {
                let what = match largest {
                    Some(free) => format!("{}: {}", free.dimension, free.text()).into(),
                    None => lack.to_string().into(),
                };
                Missing { class, nodes, what }
            })
            .collect();
        lines.sort_by(|a, b| b.nodes.cmp(&a.nodes).then_with(|| (&a.class, &a.what).cmp(&(&b.class, &b.what))));
        lines.truncate(MAX_LINES);
        lines
    }

    fn changes(&self) -> Vec<Text> {
        let mut changes: Vec<String> = Vec::new();
        changes.extend(self.waiting_nodes());
        for (dimension, (nodes, Free { free, asked, .. })) in &self.shrink {
            // The compute of whole cores follows from the cores. The job did not ask for it.
            let is_asked_for = *dimension != Dimension::Cpu || self.request.group.requested().cores == 0;
            if *free > 0 && is_asked_for {
                let (most, asked) = (quantity(*dimension, *free), quantity(*dimension, *asked));
                changes.push(format!(
                    "ask for at most {most} of {dimension} instead of {asked} ({nodes} {} short of nothing else)",
                    are(*nodes)
                ));
            }
        }
        if self.would_similar_node_help() {
            changes.extend(self.more_nodes());
        }
        changes.extend(self.only.iter().filter_map(|(lack, nodes)| self.change_for(lack, *nodes)));
        if changes.is_empty() {
            changes.extend(self.combined_change().or_else(|| self.no_such_node()));
        }
        changes.truncate(MAX_LINES);
        changes.into_iter().map(Text::from).collect()
    }

    /// The change that would let the group run on the nodes that lack only this.
    fn change_for(&self, lack: &UnmetRequirement, nodes: u32) -> Option<String> {
        let would_do = nodes_would_do(nodes);
        Some(match lack {
            UnmetRequirement::Datacenter(name) => format!("add {name} to the job's datacenters: {would_do}"),
            UnmetRequirement::WritableVolume(name) => format!("ask for host volume {name} with read_only: {would_do}"),
            UnmetRequirement::HostVolume(name) if self.writes_to(name) => self.change_for_data(name, nodes),
            UnmetRequirement::Driver(driver) if let Some((node, reason)) = self.driver_problems.get(driver) => {
                let others = if nodes > 1 { format!(" and {} more", nodes - 1) } else { String::new() };
                format!("the driver {driver} on {node}{others}: {reason}")
            }
            UnmetRequirement::Driver(_)
            | UnmetRequirement::Device(_)
            | UnmetRequirement::HostVolume(_)
            | UnmetRequirement::HostNetwork(_) => {
                let wanted = self.queued.min(nodes);
                let verb = if nodes == 1 { "lacks" } else { "lack" };
                if self.is_for_each_node() {
                    format!("{lack} on the {} that {verb} nothing else", plural(nodes, "node"))
                } else {
                    format!("{wanted} more {} with {lack} ({nodes} {verb} nothing else)", plural(wanted, "node"))
                }
            }
            UnmetRequirement::ClusterNetwork => format!("fix what `pannier network status` says about the nodes: {would_do}"),
            UnmetRequirement::PortOfIngress(port) if self.is_of_compose() => {
                format!("remove {port} from `ports`, and let the ingress route to the service with `hosts` in `x-pannier`")
            }
            UnmetRequirement::PortOfIngress(port) => format!("leave out `static = {port}`, and give the service an `ingress` block"),
            UnmetRequirement::Exhausted(Dimension::Port(port)) if self.is_of_compose() => format!("publish another port than {port}"),
            UnmetRequirement::Exhausted(Dimension::Port(port)) => format!("leave out `static = {port}`: the node then chooses a free port"),
            UnmetRequirement::SuccessfulStarts => format!("remove the cause of the failed starts: {would_do}"),
            UnmetRequirement::UnreservedRoom => format!("a higher `priority` than the jobs ahead in the queue: {would_do}"),
            // `changes` suggests smaller amounts. No change of the job provides more ports or devices.
            UnmetRequirement::Exhausted(_) | UnmetRequirement::NoDynamicPort => return None,
            // `JobVolumes::explain` and `SameNode::explain` add this advice.
            UnmetRequirement::ManagedVolume(_)
            | UnmetRequirement::SameNode(_)
            | UnmetRequirement::SteadyHeartbeats
            | UnmetRequirement::FreeDisk
            | UnmetRequirement::EndOfHold => return None,
            UnmetRequirement::Nearby(text) => match self.required_neighbour(text) {
                Some(check) => {
                    let near = if nodes == 1 { "the node that lacks".to_owned() } else { format!("one of the {nodes} nodes that lack") };
                    format!("run {} near {near} nothing else", check.job.id)
                }
                None => format!("without the constraint `{text}`: {would_do}"),
            },
            UnmetRequirement::Constraint(_) | UnmetRequirement::DistinctProperty(_) | UnmetRequirement::DistinctHosts => {
                format!("without the constraint `{lack}`: {would_do}")
            }
        })
    }

    /// Such an instance belongs to its node, so a further node does not help it.
    fn is_for_each_node(&self) -> bool {
        matches!(self.request.job.job_type, pannier_model::JobType::System | pannier_model::JobType::SysBatch)
    }

    fn is_of_compose(&self) -> bool {
        self.request.job.project().or(self.request.job.one_off_of()).is_some()
    }

    fn writes_to(&self, volume: &str) -> bool {
        self.request.group.volumes.values().any(|request| request.writes() && request.names(volume))
    }

    /// A directory of the same name on another node does not have the data, so the advice must not just ask for such a node.
    fn change_for_data(&self, volume: &Text, nodes: u32) -> String {
        let fleet = self.packer.fleet();
        let holder = fleet
            .unplaceable()
            .into_iter()
            .chain(fleet.placeable())
            .map(|ord| fleet.node(ord))
            .find(|node| node.host_volumes.contains_key(volume));
        let others = format!("{nodes} {} nothing else", if nodes == 1 { "lacks" } else { "lack" });
        match holder {
            Some(node) => {
                format!("host volume {volume} on another node, which lacks the data on {} until you copy it ({others})", node.name)
            }
            None => format!("`create = true` for a new, empty volume {volume}, or a node with this host volume ({others})"),
        }
    }

    /// Nodes that are suitable but take no new allocations at the moment.
    fn waiting_nodes(&self) -> Vec<String> {
        let fleet = self.packer.fleet();
        let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for ord in fleet.unplaceable() {
            let node = fleet.node(ord);
            // A lost node comes back without its allocations, so its whole capacity counts.
            let is_there = node.status == NodeStatus::Ready;
            let has_capacity = if is_there { self.has_capacity(ord) } else { self.capacity(ord, 1) > 0 };
            if !self.request.allows(fleet, ord) || !has_capacity || self.request.view.is_retired(node.id) {
                continue;
            }
            let reason = match node.status {
                NodeStatus::Ready if node.drain.is_some() => "end the drain of",
                NodeStatus::Ready if node.is_outdated() => "upgrade pannier on",
                NodeStatus::Ready => "make eligible again",
                NodeStatus::Initializing | NodeStatus::Down | NodeStatus::Disconnected => "bring back",
            };
            by_reason.entry(reason).or_default().push(&node.name);
        }
        let line = |(reason, names): (&str, Vec<&str>)| {
            let shown = names[..names.len().min(MAX_NAMES)].join(", ");
            let more = names.len().saturating_sub(MAX_NAMES);
            if more > 0 { format!("{reason} {shown} or one of {more} more") } else { format!("{reason} {shown}") }
        };
        by_reason.into_iter().map(line).collect()
    }

    /// The condition with this text, if it requires instances of another job nearby.
    fn required_neighbour(&self, condition: &Text) -> Option<&NearbyCheck> {
        self.request.profile.requirements.nearby().iter().find(|check| check.text() == condition && !check.holds_with(0))
    }

    /// Whether a new node like the existing ones could take the group. It could not if the group needs another job nearby, if a copy
    /// would share a `distinct_property` value that is used up, if its volume is on another node, or if every node was refused for its
    /// own properties.
    fn would_similar_node_help(&self) -> bool {
        let is_refused = self.only.keys().any(|lack| *lack != UnmetRequirement::DistinctHosts);
        let needs_neighbour = self.request.profile.requirements.nearby().iter().any(|check| !check.holds_with(0));
        let has_data = self.request.volumes.is_some_and(|volumes| volumes.bound_volumes().next().is_some());
        !needs_neighbour
            && !self.is_for_each_node()
            && !has_data
            && self.request.same_node.is_none()
            && !self.is_spread_out
            && (self.packer.candidates() > 0 || !is_refused)
    }

    /// How many more nodes the group needs, of the kind that has the most capacity for it.
    fn more_nodes(&self) -> Option<String> {
        let fleet = self.packer.fleet();
        let asks_each_node = self.request.asks_each_node();
        let mut classes = BTreeSet::new();
        // One node of each class is enough, unless nodes are checked one by one.
        let kinds = fleet.placeable().filter(|ord| asks_each_node || classes.insert(fleet.class(*ord)));
        let feasible = kinds.filter(|ord| self.request.allows(fleet, *ord));
        let rated = feasible.map(|ord| (self.capacity(ord, self.queued), ord));
        let (capacity, ord) = rated.max_by_key(|(capacity, ord)| (*capacity, std::cmp::Reverse(*ord)))?;
        if capacity == 0 {
            let node = fleet.node(ord);
            return Some(format!("a larger node than {}: the largest of them is too small even when it is empty", node.name));
        }
        let wanted = self.queued.div_ceil(capacity);
        let node = fleet.node(ord);
        let class = if node.class.is_empty() { String::new() } else { format!(" of class {}", node.class) };
        Some(format!("{wanted} more {}{class} like {}", plural(wanted, "node"), node.name))
    }

    /// How many instances an empty node of this kind holds, up to `most`.
    fn capacity(&self, ord: NodeOrd, most: u32) -> u32 {
        let (available, requested) = (self.packer.fleet().available(ord), self.packer.request_on(ord));
        let fit = AMOUNTS
            .into_iter()
            .filter(|dimension| amount(requested, *dimension) > 0)
            .map(|d| amount(available, d) / amount(requested, d))
            .min();
        let most = if self.packer.is_alone_on_its_node() { most.min(1) } else { most };
        let fit = u32::try_from(fit.unwrap_or(u64::MAX)).unwrap_or(u32::MAX).min(most);
        self.packer.most_by_devices(ord, &DeviceUsage::default(), fit)
    }

    /// The suggestion for the case that every node lacks more than one thing.
    fn combined_change(&self) -> Option<String> {
        let (lacks, nodes) = self.closest.as_ref()?;
        let lacks: Vec<String> = lacks.iter().map(ToString::to_string).collect();
        let lack = if *nodes == 1 { "lacks" } else { "lack" };
        Some(format!("no single change, but `{}` together ({nodes} {} {lack} nothing else)", lacks.join("` and `"), plural(*nodes, "node")))
    }

    fn no_such_node(&self) -> Option<String> {
        let (pool, datacenters) = (&self.request.job.node_pool, self.request.profile.requirements.datacenters());
        let is_empty = self.packer.candidates() == 0 && self.lacks.is_empty();
        is_empty.then(|| format!("a node in pool {pool} and datacenter {}", datacenters.join(" or ")))
    }
}

pub fn amount(requested: ResourceRequest, dimension: Dimension) -> u64 {
    match dimension {
        Dimension::Cpu => requested.cpu.0,
        Dimension::Cores => requested.cores.into(),
        Dimension::Memory => requested.memory.0,
        Dimension::Disk => requested.disk.0,
        Dimension::Numa | Dimension::Port(_) | Dimension::Devices => 0,
    }
}

/// `3,120 MiB`.
pub fn quantity(dimension: Dimension, amount: u64) -> String {
    let unit = match dimension {
        Dimension::Cpu => " MHz",
        Dimension::Memory | Dimension::Disk => " MiB",
        Dimension::Cores | Dimension::Numa | Dimension::Port(_) | Dimension::Devices => "",
    };
    let digits = amount.to_string();
    let mut grouped = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped + unit
}

fn nodes_would_do(nodes: u32) -> String {
    format!("{nodes} more {} would do", plural(nodes, "node"))
}

fn are(nodes: u32) -> &'static str {
    if nodes == 1 { "node is" } else { "nodes are" }
}

fn plural(count: u32, noun: &str) -> String {
    if count == 1 { noun.to_owned() } else { format!("{noun}s") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_grouped_by_thousands() {
        assert_eq!(quantity(Dimension::Memory, 3120), "3,120 MiB");
        assert_eq!(quantity(Dimension::Cpu, 1_234_567), "1,234,567 MHz");
        assert_eq!(quantity(Dimension::Cores, 12), "12");
    }
}
