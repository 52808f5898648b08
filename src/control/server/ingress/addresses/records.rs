//! Keeps the A and AAAA records of the hosts in one zone equal to the addresses of the ingress nodes that work.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::info;

use super::health::Serving;
use crate::Server;
use crate::controller::changed;
use crate::ingress::site_table::Share;
use pannier_model::acl::{ANONYMOUS_POLICY, AclPolicy};
use pannier_model::actor::ActorKind;
use pannier_model::ingress::PUBLIC_LISTENER;
use pannier_model::ingress_address::{ADDRESSES_KEY, CreatedHosts, DnsZone, FloatingAddress, ZoneHost, is_public};
use pannier_model::source::Source;
use pannier_model::{Job, Text, namespace};
use pannier_state::State;
use pannier_state::objects::Write;
use pannier_util::backoff::doubled;
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;
use pannier_zones::{Host, MIN_CHECK_PAUSE, Published, Takeover, Zone, ZoneError, hidden_neighbours, parse_name};

/// How often the state is compared with what was published.
const INTERVAL: Duration = Duration::from_secs(1);

/// How often the credentials are tested. It is also the longest time for which the records of a host are not read.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);

/// A test delays changes of records, and a new leader may have to remove the old one from them.
const FIRST_TEST_DELAY: Duration = Duration::from_secs(20);

/// The longest pause after a failure. It is also the one for a host that is not the cluster's.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The records of a host outlive its route by this time. Resolvers remember a missing name, which would prolong a short stop.
const KEPT_FOR: Duration = Duration::from_secs(7 * 24 * 3600);

/// When something is tried again.
#[derive(Clone, Copy)]
struct Due {
    at: Instant,
    failures: u32,
}

impl Due {
    fn after(last: Option<Self>, has_failed: bool) -> Self {
        let failures = last.map_or(0, |last| last.failures);
        match has_failed {
            true => Self { at: Instant::now() + doubled(INTERVAL, RETRY_INTERVAL, failures), failures: failures.saturating_add(1) },
            false => Self { at: Instant::now() + CHECK_INTERVAL, failures: 0 },
        }
    }
}

struct Keeper {
    server: Arc<Server>,
    /// The row as this task has last changed it. Its write may have failed.
    row: DnsZone,
    /// See [`CreatedHosts`].
    created: BTreeSet<Text>,
    opened: Option<Zone>,
    test: Option<Due>,
    no_test_before: Instant,
    /// What each host was last meant to get.
    attempts: BTreeMap<Text, (Vec<IpAddr>, Due)>,
    next_check: Instant,
    /// The provider has asked for this pause.
    pause: Duration,
}

/// Runs until it is cancelled.
pub(super) async fn keep(server: Arc<Server>, name: Text, mut serving: watch::Receiver<Serving>) {
    let mut keeper: Option<Keeper> = None;
    loop {
        let state = server.store().load();
        if let Some(stored) = state.object::<DnsZone>(&name) {
            // The operator's changes always come with newly sealed credentials.
            let is_changed = keeper.take_if(|keeper| keeper.row.credentials != stored.credentials).is_some();
            let no_test_before = Instant::now() + if is_changed { Duration::ZERO } else { FIRST_TEST_DELAY };
            let keeper = keeper.get_or_insert_with(|| Keeper::new(&server, stored, no_test_before));
            let nodes = serving.borrow_and_update().clone();
            Box::pin(keeper.work(&state, &nodes)).await;
            keeper.row.modify_index = stored.modify_index;
            if keeper.row != **stored {
                server.propose(Write::put(keeper.row.clone()).if_index(Some(stored.modify_index)).into()).await.or_log();
            }
            Box::pin(keeper.store_created(&state)).await;
            sleep(std::mem::take(&mut keeper.pause).min(CHECK_INTERVAL)).await;
        }
        drop(state);
        let _ = tokio::time::timeout(INTERVAL, changed(&mut serving)).await;
    }
}

/// The hosts of the public listener that belong to the zone.
fn used_hosts(server: &Server, state: &State, zone: &DnsZone) -> BTreeSet<Text> {
    let blocks = state.routed_jobs().flat_map(|job| job.ingresses()).map(|routed| routed.ingress);
    let hosts = blocks.filter(|block| *block.listener == *PUBLIC_LISTENER).flat_map(|block| &block.hosts).chain(&server.config.api_hosts);
    let is_own = |host: &&Text| state.zone_of(host).is_some_and(|own| own.name == zone.name) && !zone.exceptions.contains(host);
    hosts.filter(is_own).filter(|host| parse_name(pannier_acme::names::base(host)).is_some()).cloned().collect()
}

/// For each family the floating addresses, or else those of the nodes.
fn wanted_addresses(state: &State, zone: &DnsZone, serving: &Serving) -> Result<(Vec<IpAddr>, Option<String>), String> {
    let floating = state.objects::<FloatingAddress>().filter(|row| row.was_held && !row.is_paused);
    let floating: Vec<IpAddr> = floating.map(|row| row.ip).filter(|ip| zone.publishes_private || is_public(*ip)).collect();
    let of_nodes = node_addresses(state, zone, serving);
    if floating.is_empty() {
        return of_nodes;
    }
    let mut others = of_nodes.map(|(addresses, _)| addresses).unwrap_or_default();
    others.retain(|ip| floating.iter().all(|own| own.is_ipv4() != ip.is_ipv4()));
    Ok(([floating, others].concat(), None))
}

/// The addresses, with the reason why a node is left out. The error says why there are none: an empty set is never published.
fn node_addresses(state: &State, zone: &DnsZone, serving: &Serving) -> Result<(Vec<IpAddr>, Option<String>), String> {
    let (mut fit, mut others, mut invalid, mut without) = (BTreeSet::new(), BTreeSet::new(), None, None);
    // A site's box serves only the routes of its site, and all hosts of a zone get the same addresses.
    let has_all_routes = |node| Share::of(state, node) == Share::Everything;
    let has_only_boxes = !state.nodes().any(|node| node.has_ingress() && has_all_routes(node.id));
    let candidates = serving.iter().filter(|(id, _)| has_only_boxes || has_all_routes(**id));
    for (node, is_fit) in candidates.filter_map(|(id, is_fit)| Some((state.node(*id)?, *is_fit))) {
        match node.record_addresses(zone.publishes_private) {
            Ok(addresses) if addresses.is_empty() && !node.meta.contains_key(ADDRESSES_KEY) => {
                without = Some(format!(
                    "the node {} has no public address: set its meta `{ADDRESSES_KEY}`, to nothing if it needs none",
                    node.name
                ));
            }
            Ok(addresses) => if is_fit { &mut fit } else { &mut others }.extend(addresses),
            Err(text) => {
                invalid = Some(format!("the meta `{ADDRESSES_KEY}` of the node {} has {text:?}, which is no IP address", node.name));
            }
        }
    }
    match [fit, others].into_iter().find(|addresses| !addresses.is_empty()) {
        Some(addresses) => Ok((addresses.into_iter().collect(), invalid.or(without))),
        None if invalid.is_some() => Err(invalid.unwrap_or_default()),
        None if serving.is_empty() => Err("no node with the ingress works".to_owned()),
        None => Err(format!(
            "no node has a public address. Behind NAT, run `pannier node meta apply {ADDRESSES_KEY}=ADDRESS` for each node; for an internal \
             zone, add it again with -private -replace"
        )),
    }
}

/// The addresses that show that a record is meant for the ingress. A record for another node serves something else.
fn own_addresses(server: &Server, state: &State, zone: &DnsZone) -> BTreeSet<IpAddr> {
    let nodes = state.nodes().filter(|node| node.has_ingress() && server.allows_ingress(node));
    let of_nodes = nodes.flat_map(|node| node.own_addresses().chain(node.record_addresses(true).unwrap_or_default()));
    let published = zone.hosts.values().flat_map(|host| host.addresses.iter().copied());
    of_nodes.chain(state.objects::<FloatingAddress>().map(|row| row.ip)).chain(published).collect()
}

/// The hosts whose records may be repointed: those that the cluster manages already, and those of the API and the operator's jobs.
fn movable_hosts(server: &Server, state: &State, zone: &DnsZone) -> BTreeSet<Text> {
    let managed = zone.hosts.iter().filter(|(_, host)| !host.addresses.is_empty()).map(|(name, _)| name);
    let jobs = state.routed_jobs().filter(|job| is_of_operator(state, job));
    let blocks = jobs.flat_map(|job| job.ingresses()).map(|routed| routed.ingress);
    let of_jobs = blocks.filter(|block| *block.listener == *PUBLIC_LISTENER).flat_map(|block| &block.hosts);
    managed.chain(of_jobs).chain(&server.config.api_hosts).cloned().collect()
}

/// Whether the last version that somebody has submitted came from the operator.
fn is_of_operator(state: &State, job: &Job) -> bool {
    for version in state.job_versions(&job.key) {
        let Some(actor) = &version.submitter else { return *job.key.namespace == *namespace::DEFAULT };
        let has_all_rights = || actor.accessor.is_none_or(|id| state.tokens().any(|token| token.id == id && token.is_management));
        match actor.kind {
            ActorKind::AutoRevert | ActorKind::Schedule | ActorKind::FollowImage | ActorKind::Restore => {}
            ActorKind::OperatorToken | ActorKind::Local | ActorKind::Root => return true,
            ActorKind::UnknownToken | ActorKind::Workload | ActorKind::Node => return false,
            ActorKind::Anonymous => return state.named::<AclPolicy>(ANONYMOUS_POLICY).is_none(),
            ActorKind::Token => return has_all_rights(),
            ActorKind::Source => {
                // Whoever names a branch chooses the host of its preview.
                let is_preview = state.object::<Source>(&actor.name).is_some_and(|source| source.settings.preview.is_some());
                return !is_preview && has_all_rights();
            }
        }
    }
    !state.has_limited_submitters()
}

fn created_hosts(state: &State, zone: &Text) -> BTreeSet<Text> {
    state.object::<CreatedHosts>(zone).map(|row| row.names.iter().cloned().collect()).unwrap_or_default()
}

fn has_expired(host: &ZoneHost, now: Timestamp) -> bool {
    host.unused_since.is_some_and(|since| now.since(since) >= KEPT_FOR)
}

/// Forgets the expired hosts that the cluster has only taken over, so that their records stay.
fn release_hosts(hosts: &mut BTreeMap<Text, ZoneHost>, created: &mut BTreeSet<Text>, now: Timestamp) {
    created.retain(|name| hosts.get(name).is_some_and(|host| !host.addresses.is_empty()));
    hosts.retain(|name, host| created.contains(name) || !has_expired(host, now));
}

impl Keeper {
    fn new(server: &Arc<Server>, row: &DnsZone, no_test_before: Instant) -> Self {
        Self {
            no_test_before,
            server: Arc::clone(server),
            row: row.clone(),
            created: created_hosts(&server.store().load(), &row.name),
            opened: None,
            test: None,
            attempts: BTreeMap::new(),
            next_check: Instant::now() + MIN_CHECK_PAUSE,
            pause: Duration::ZERO,
        }
    }

    async fn work(&mut self, state: &State, serving: &Serving) {
        let is_test_due = self.test.is_none_or(|due| due.at <= Instant::now());
        if self.opened.is_none() && is_test_due {
            let opened = self.server.open_zone(&self.row).await.map(|zone| self.opened = Some(zone));
            if opened.is_err() {
                self.note_test(opened);
            }
        }
        self.list_hosts(state);
        self.schedule_check(state);
        // After a failover, the records come first.
        self.publish(state, serving).await;
        if let Some(zone) = self.opened.as_ref().filter(|_| is_test_due && self.pause.is_zero() && self.no_test_before <= Instant::now()) {
            let mut tested = zone.test().await;
            if tested.is_ok() {
                tested = Box::pin(zone.remove_abandoned_challenges()).await;
            }
            self.note_test(tested);
        }
    }

    /// Makes the hosts due that were read longest ago, because somebody may have changed or deleted their records.
    fn schedule_check(&mut self, state: &State) {
        let Some(zone) = &self.opened else { return };
        let now = Instant::now();
        if now < self.next_check {
            return;
        }
        self.next_check = now + zone.check_pause(state.objects::<DnsZone>().count());
        let mut settled: Vec<&mut Due> = self.attempts.values_mut().map(|(_, due)| due).filter(|due| due.failures == 0).collect();
        settled.sort_by_key(|due| due.at);
        for due in settled.into_iter().take(zone.hosts_per_check()) {
            due.at = now;
        }
    }

    async fn store_created(&self, state: &State) {
        let zone = &self.row.name;
        if self.created != created_hosts(state, zone) {
            let row = CreatedHosts { zone: zone.clone(), names: self.created.iter().cloned().collect(), create_index: 0, modify_index: 0 };
            self.server.propose(Write::put(row).into()).await.or_log();
        }
    }

    fn note_test(&mut self, result: Result<(), ZoneError>) {
        if let Err(ZoneError::Limited(pause)) = result {
            self.pause = pause;
        }
        self.test = Some(Due::after(self.test, result.is_err()));
        self.row.failure = result.err().map(|error| error.to_string().into());
    }

    fn list_hosts(&mut self, state: &State) {
        let used = used_hosts(&self.server, state, &self.row);
        let DnsZone { hosts, exceptions, name: zone, .. } = &mut self.row;
        let is_own = |name: &Text| !exceptions.contains(name) && state.zone_of(name).is_some_and(|own| own.name == *zone);
        hosts.retain(|name, host| used.contains(name) || (!host.addresses.is_empty() && is_own(name)));
        for name in &used {
            hosts.entry(name.clone()).or_default();
        }
        for (name, host) in hosts.iter_mut() {
            host.unused_since = (!used.contains(name)).then(|| host.unused_since.unwrap_or_else(Timestamp::now));
        }
        self.attempts.retain(|name, _| hosts.contains_key(name));
    }

    async fn publish(&mut self, state: &State, serving: &Serving) {
        let Some(zone) = &self.opened else { return };
        let wanted = match wanted_addresses(state, &self.row, serving) {
            Ok((wanted, left_out)) => {
                self.row.warning = left_out.map(Text::from);
                wanted
            }
            Err(problem) => {
                self.attempts.clear();
                return self.row.hosts.values_mut().for_each(|host| host.problem = Some(problem.as_str().into()));
            }
        };
        let (now, deletion_time) = (Instant::now(), self.server.deletion_time());
        release_hosts(&mut self.row.hosts, &mut self.created, deletion_time);
        let addresses_of = |host: &ZoneHost| if has_expired(host, deletion_time) { Vec::new() } else { wanted.clone() };
        let is_due =
            |name: &Text, host: &ZoneHost| self.attempts.get(name).is_none_or(|(last, due)| *last != addresses_of(host) || due.at <= now);
        if !self.row.hosts.iter().any(|(name, host)| is_due(name, host)) {
            return;
        }
        let own = own_addresses(&self.server, state, &self.row);
        let movable = movable_hosts(&self.server, state, &self.row);
        let has_deletion = self.row.hosts.values().any(|host| has_expired(host, deletion_time));
        let mut hosts = Vec::new();
        let mut others = Vec::new();
        for (name, host) in &self.row.hosts {
            let takeover = if movable.contains(name) { Takeover::Always } else { Takeover::Never };
            let planned = Host { name: name.to_string(), addresses: addresses_of(host), takeover };
            // Failing hosts are tried together, so that they share one reading of the zone.
            if has_deletion || host.problem.is_some() || is_due(name, host) {
                hosts.push(planned);
            } else {
                others.push(planned);
            }
        }
        let results = Box::pin(zone.publish_and_repair(hosts, others, &own, self.row.ttl)).await;
        self.server.note_record_checks(&results);
        for (Host { name, addresses, takeover }, result) in results {
            let name = Text::from(name);
            let due =
                Due::after(self.attempts.get(&name).map(|(_, due)| *due), !matches!(result, Ok(Published::Done | Published::Created)));
            // An alias seldom changes.
            let due = if matches!(result, Ok(Published::Alias(_))) { Due::after(None, false) } else { due };
            record(self.row.hosts.entry(name.clone()).or_default(), &name, &addresses, takeover, &result);
            if result == Ok(Published::Created) {
                self.created.insert(name.clone());
            }
            self.attempts.insert(name, (addresses, due));
            if let Err(ZoneError::Limited(pause)) = result {
                self.pause = pause;
            }
        }
    }
}

fn record(host: &mut ZoneHost, name: &str, addresses: &[IpAddr], takeover: Takeover, result: &Result<Published, ZoneError>) {
    let unknown = ZoneHost { unused_since: host.unused_since, ..ZoneHost::default() };
    *host = match result {
        Ok(Published::Done | Published::Created) => {
            if host.addresses != addresses {
                info!(host = name, ?addresses, "the records of a host were changed");
            }
            ZoneHost { addresses: addresses.to_vec(), ..unknown }
        }
        Ok(Published::Alias(target)) => ZoneHost { alias: Some(target.as_str().into()), ..unknown },
        Ok(Published::Foreign(value)) => {
            let handover = if takeover == Takeover::Always { "point it to one node with the ingress" } else { "delete it" };
            let advice = format!("{handover}, or add the zone again with -except {name} -replace");
            ZoneHost {
                problem: Some(format!("it points to {value}, which is not this cluster's ingress, so it is left alone: {advice}").into()),
                ..unknown
            }
        }
        Ok(Published::NotHandedOver(value)) => {
            let advice =
                format!("delete it, deploy a change of the job as the operator, or add the zone again with -except {name} -replace");
            let problem = format!("it points to {value} by a record that pannier did not make, so it is left alone: {advice}");
            ZoneHost { problem: Some(problem.into()), ..unknown }
        }
        Ok(Published::Delegated(node)) => {
            let advice = format!("add that zone, or add this one again with -except {name} -replace");
            ZoneHost { problem: Some(format!("{node} is delegated to another zone: {advice}").into()), ..unknown }
        }
        Ok(Published::WouldHide(wildcard)) => {
            let advice = format!("{}, or add the zone again with -except {name} -replace", copy_advice(name, wildcard, takeover));
            ZoneHost {
                problem: Some(format!("a record for it would hide the MX or TXT records of {wildcard}: {advice}").into()),
                ..unknown
            }
        }
        // With addresses, the host would count as managed in the next attempt.
        Err(error) if takeover == Takeover::Never => ZoneHost { problem: Some(error.to_string().into()), ..unknown },
        // A part of the change may be in place.
        Err(error) => {
            let addresses = host.addresses.iter().chain(addresses).copied().collect::<BTreeSet<_>>().into_iter().collect();
            ZoneHost { addresses, problem: Some(error.to_string().into()), ..unknown }
        }
    };
}

fn copy_advice(name: &str, wildcard: &str, takeover: Takeover) -> String {
    let neighbours = hidden_neighbours(name, wildcard).join(", ");
    let advice = format!("copy all records of that wildcard, addresses too, to {neighbours}");
    match takeover {
        Takeover::Always => format!("{advice} and {name}"),
        // With addresses from a person, the host would be left alone.
        Takeover::Never => format!("{advice}, and all but the addresses to {name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_names_each_copy() {
        let advice = copy_advice("a.b.test", "*.test", Takeover::Always);
        assert!(advice.ends_with("addresses too, to b.test, *.b.test, *.a.b.test and a.b.test"), "{advice}");
        let advice = copy_advice("a.test", "*.test", Takeover::Never);
        assert!(advice.ends_with("addresses too, to *.a.test, and all but the addresses to a.test"), "{advice}");
    }

    #[test]
    fn only_created_records_are_left_to_expire() {
        let unused = ZoneHost { addresses: vec![[192, 0, 2, 1].into()], unused_since: Some(Timestamp(0)), ..ZoneHost::default() };
        let mut hosts = BTreeMap::from(["mail", "shop"].map(|name| (Text::from(name), unused.clone())));
        let mut created = BTreeSet::from(["gone", "shop"].map(Text::from));
        release_hosts(&mut hosts, &mut created, Timestamp(1));
        assert_eq!((hosts.len(), created.len()), (2, 1));
        release_hosts(&mut hosts, &mut created, Timestamp(i64::MAX));
        assert!(hosts.keys().eq(&created));
    }
}
