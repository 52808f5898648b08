//! The table of sites, as a function of the state. It visits each node, allocation and volume once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::releases::Releases;
use super::{backups, health, site_of_volume, volumes};
use crate::VisibleState;
use pannier_auth::{Capability, Resource};
use pannier_model::node::DISK_PROBLEM;
use pannier_model::site::{self, Site};
use pannier_model::volume::Volume;
use pannier_model::{Allocation, Job, JobKey, JobRef, Node, NodeId, NodeStatus};
use pannier_rpc::restart_turn::{GIVEN_UP_DETAIL, REASON_DETAIL};
use pannier_scheduler::is_instance;
use pannier_state::RevertedSetting;
use pannier_state::problems::explanation::status_command;
use pannier_util::clock::Timestamp;
use pannier_util::shell::{namespace_flag, quoted};
use pannier_wire::types::fleet::Transfer;
use pannier_wire::types::site::{BoxState, SiteBox, SiteHealth, SiteProblem, SiteSetting, SiteStatus};

/// What only the leader knows about a node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Contact {
    /// The time since its last heartbeat.
    pub silence: Option<Duration>,
    pub transfer: Option<Transfer>,
}

impl Contact {
    /// Heartbeats are not stored, so a new leader does not know the last one.
    fn heard_at(self, now: Timestamp) -> Option<Timestamp> {
        self.silence.map(|silence| now - silence)
    }

    /// A time after which the node has certainly had no contact. It may be much later than the last one.
    fn away_since(self, node: &Node, now: Timestamp) -> Option<Timestamp> {
        let changed_while_away = (node.status != NodeStatus::Ready).then_some(node.status_updated_at);
        self.heard_at(now).or(changed_while_away)
    }
}

#[derive(Default)]
struct Members<'a> {
    nodes: Vec<&'a Node>,
    volumes: Vec<&'a Volume>,
}

/// What the nodes of one site add to its row.
#[derive(Default)]
struct Findings<'a> {
    /// Of the instances. `None` if there is none.
    health: Option<SiteHealth>,
    problems: Vec<SiteProblem>,
    /// Each job with the oldest of its versions at the site.
    oldest: BTreeMap<&'a JobKey, (&'a Job, &'a JobRef)>,
}

struct Describer<'a> {
    view: &'a VisibleState,
    contact: &'a dyn Fn(NodeId) -> Contact,
    now: Timestamp,
    releases: Releases,
    /// The names of the sites that have variables.
    with_settings: BTreeSet<String>,
}

impl VisibleState {
    pub fn has_sites(&self) -> bool {
        self.stored_sites().next().is_some() || self.nodes().any(|node| node.site().is_some())
    }

    /// The worst first.
    pub fn sites(&self, contact: &dyn Fn(NodeId) -> Contact, now: Timestamp) -> Vec<SiteStatus> {
        let mut describer =
            Describer { view: self, contact, now, releases: Releases::default(), with_settings: self.sites_with_settings() };
        let mut sites: Vec<SiteStatus> = self.members_of_sites().iter().map(|(name, members)| describer.site(name, members)).collect();
        // The sort is stable, so equal sites stay in the order of their names.
        sites.sort_by_key(|site| (site.health, std::cmp::Reverse(site.problems.len())));
        sites
    }

    /// One site, with its volumes and settings.
    pub fn site(&self, name: &str, contact: &dyn Fn(NodeId) -> Contact, now: Timestamp) -> Option<SiteStatus> {
        let members = self.members_of_sites().remove(name)?;
        let mut status = Describer { view: self, contact, now, releases: Releases::default(), with_settings: self.sites_with_settings() }
            .site(name, &members);
        status.volumes = members.volumes.iter().map(|volume| backups::describe(self.unfiltered(), volume)).collect();
        status.volumes.sort_by(|one, other| (&one.namespace, &one.name).cmp(&(&other.namespace, &other.name)));
        status.notes = members.volumes.iter().flat_map(|volume| volumes::left_copies(self.unfiltered(), volume)).collect();
        let prefix = site::variable_path(name, "");
        let offline = members.nodes.iter().filter(|node| health::is_offline(node) && !self.unfiltered().is_retired(node.id));
        let away_since = offline.filter_map(|node| contact(node.id).away_since(node, now)).min();
        for variable in self.variables(&prefix) {
            status.settings.push(SiteSetting {
                namespace: variable.key.namespace.to_string(),
                path: variable.key.path.to_string(),
                undelivered: away_since.is_some_and(|since| since < variable.modify_time),
            });
        }
        Some(status)
    }

    fn sites_with_settings(&self) -> BTreeSet<String> {
        let paths = self.variables(site::VARIABLES).filter_map(|variable| site::split_path(&variable.key.path));
        paths.map(|(name, _)| name.to_owned()).collect()
    }

    /// A site may have no node, so its name needs the right to list all nodes.
    fn stored_sites(&self) -> impl Iterator<Item = &str> {
        let may_list = self.allows(Capability::NodeList, Resource::Cluster);
        self.unfiltered().objects::<Site>().take_while(move |_| may_list).map(|row| &*row.name)
    }

    /// The labels of the nodes count too, because sites are only stored when all servers can do that.
    fn members_of_sites(&self) -> BTreeMap<&str, Members<'_>> {
        let mut sites: BTreeMap<&str, Members<'_>> = self.stored_sites().map(|name| (name, Members::default())).collect();
        for node in self.nodes() {
            let former_site = self.unfiltered().site_that_retired(node.id).map(|site| &*site.name);
            if let Some(name) = former_site.or_else(|| node.site()) {
                sites.entry(name).or_default().nodes.push(node);
            }
        }
        for volume in self.volumes().filter(|volume| !volume.is_deleted()) {
            if let Some(members) = site_of_volume(self.unfiltered(), volume).and_then(|name| sites.get_mut(name)) {
                members.volumes.push(volume);
            }
        }
        sites
    }
}

impl<'a> Describer<'a> {
    fn site(&mut self, name: &str, members: &Members<'_>) -> SiteStatus {
        let state = self.view.unfiltered();
        let mut findings = Findings::default();
        findings.problems.extend(self.replacement(name));
        let is_being_replaced = !findings.problems.is_empty();
        let is_connected = members.nodes.iter().any(|node| self.state_of(node) == BoxState::Ready);
        let mut boxes = Vec::new();
        let mut last_contact: Option<Timestamp> = None;
        for node in &members.nodes {
            let box_state = self.state_of(node);
            let contact = (self.contact)(node.id);
            let heard_at = contact.heard_at(self.now);
            if box_state != BoxState::Retired {
                last_contact = last_contact.max(heard_at);
                self.add_instances(node, box_state, &mut findings);
            }
            if !is_being_replaced || box_state != BoxState::WaitingForData {
                findings.problems.extend(problem_of_box(name, node, box_state, is_connected));
            }
            if !is_being_replaced {
                findings.problems.extend(self.missing_assignment(name, node, box_state));
            }
            boxes.push(SiteBox {
                node_id: node.id.to_string(),
                node_name: node.name.to_string(),
                state: box_state,
                last_contact: heard_at.map(Timestamp::rfc3339),
                transfer: contact.transfer,
                volume_transfer: volumes::transfer_to(state, node.id, &members.volumes),
            });
        }
        boxes.sort_by(|one, other| (one.state, &one.node_name).cmp(&(other.state, &other.node_name)));
        let Findings { health, mut problems, oldest } = findings;
        if !is_being_replaced && boxes.iter().all(|node| node.state == BoxState::Retired) {
            let command = format!("pannier site replace {}", quoted(name));
            problems.push(SiteProblem { health: SiteHealth::Unknown, message: "it has no node".to_owned(), command });
        }
        problems.extend(members.volumes.iter().filter_map(|volume| backups::problem(state, name, volume)));
        let is_closed = !is_connected && state.is_site_closed(name);
        if is_closed {
            problems = members.volumes.iter().filter_map(|volume| backups::problem_of_closed_site(state, name, volume)).collect();
        }
        problems.sort_by_key(|problem| problem.health);
        let of_instances = health.unwrap_or(if is_connected { SiteHealth::Idle } else { SiteHealth::Unknown });
        let worst = problems.first().map_or(of_instances, |problem| problem.health.min(of_instances));
        let (backup_state, last_backup) =
            members.volumes.iter().map(|volume| backups::last_backup(state, volume)).min().unwrap_or_default();
        let of_open_site = if is_connected { worst } else { worst.min(SiteHealth::Unknown) };
        SiteStatus {
            name: name.to_owned(),
            health: if is_closed { SiteHealth::Closed } else { of_open_site },
            problems,
            boxes,
            releases: oldest.into_values().map(|(job, version)| self.releases.describe(self.view, job, version)).collect(),
            last_contact: last_contact.map(Timestamp::rfc3339),
            backup_state,
            last_backup: last_backup.map(Timestamp::rfc3339),
            ..SiteStatus::default()
        }
    }

    fn state_of(&self, node: &Node) -> BoxState {
        let state = self.view.unfiltered();
        if state.is_retired(node.id) {
            BoxState::Retired
        } else if state.is_node_revoked(node.id) {
            BoxState::Revoked
        } else if health::is_offline(node) {
            BoxState::Offline
        } else if state.is_waiting_for_data(node.id) {
            BoxState::WaitingForData
        } else {
            BoxState::Ready
        }
    }

    /// Its tasks may still run with the values that they have, but they cannot start again.
    fn missing_assignment(&self, name: &str, node: &Node, box_state: BoxState) -> Option<SiteProblem> {
        let is_assigned = self.view.unfiltered().security().sites.nodes.contains_key(&node.id);
        if is_assigned || matches!(box_state, BoxState::Retired | BoxState::Revoked) || !self.with_settings.contains(name) {
            return None;
        }
        Some(SiteProblem {
            health: SiteHealth::Warning,
            message: format!("the node {} is not assigned to the site, so tasks that need the site's settings cannot start", node.name),
            command: format!("pannier node site -set {} {}", quoted(name), node.id.short()),
        })
    }

    fn replacement(&self, name: &str) -> Option<SiteProblem> {
        let replacement = self.view.unfiltered().site(name)?.replacement.as_ref()?;
        let message = match (&replacement.problem, replacement.new) {
            (Some(problem), _) => format!("the replacement of its node does not go on: {problem}"),
            (None, Some(_)) => "its node is being replaced".to_owned(),
            (None, None) => "its node is being replaced, and the new one has not joined yet".to_owned(),
        };
        Some(SiteProblem { health: SiteHealth::Warning, message, command: format!("pannier site replace {}", quoted(name)) })
    }

    fn add_instances(&mut self, node: &Node, box_state: BoxState, findings: &mut Findings<'a>) {
        let view = self.view;
        let state = view.unfiltered();
        let mut by_job: BTreeMap<&'a JobKey, Vec<&'a Allocation>> = BTreeMap::new();
        for row in view.allocations_on_node(node.id) {
            by_job.entry(&row.job.key).or_default().push(row);
        }
        for (key, rows) in by_job {
            let Some(job) = state.job(key).filter(|job| !job.stop && !job.job_type.is_batch()) else { continue };
            let job: &'a Job = job;
            findings.problems.extend(self.releases.revert(view, job, node.id));
            let instances: Vec<&'a Allocation> = rows.iter().copied().filter(|row| is_instance(job, row)).collect();
            let Some(version) = instances.iter().copied().map(|row| &row.job).min_by_key(|version| version.version) else { continue };
            let oldest = findings.oldest.entry(key).or_insert((job, version));
            if version.version < oldest.1.version {
                oldest.1 = version;
            }
            if matches!(box_state, BoxState::Offline | BoxState::Revoked) {
                continue;
            }
            let mut worst = SiteHealth::Healthy;
            for row in instances {
                let (health, problem) = health::of_instance(state, job, row, self.now);
                worst = worst.min(health);
                findings.problems.extend(problem);
            }
            findings.health = Some(findings.health.map_or(worst, |other| other.min(worst)));
            // A service may wait for one that is not healthy yet, and on a waiting box for its data.
            if worst == SiteHealth::Healthy
                && box_state == BoxState::Ready
                && let Some(own) = state.specification(version)
            {
                findings.problems.extend(missing_services(own, job, &rows));
            }
        }
        findings.problems.extend(self.reverted_settings(node.id));
    }

    fn reverted_settings(&self, node: NodeId) -> Vec<SiteProblem> {
        let mut problems = Vec::new();
        for setting in self.view.unfiltered().reverted_settings(node) {
            let namespace = &setting.job.namespace;
            if self.view.allows(Capability::VariablesList, Resource::Variable { namespace, path: &setting.path }) {
                let reason = self.reason_of_revert(node, &setting).map(|reason| format!(": {reason}")).unwrap_or_default();
                problems.push(SiteProblem {
                    health: SiteHealth::Warning,
                    message: format!(
                        "the newest value of {} has failed, and the node rolled back to the earlier one{reason}",
                        setting.path
                    ),
                    command: format!("pannier var get{} {}", namespace_flag(namespace), quoted(&setting.path)),
                });
            }
        }
        problems
    }

    /// Only the node's event has it, and later events may have displaced that.
    fn reason_of_revert(&self, node: NodeId, setting: &RevertedSetting) -> Option<&'a str> {
        let rows = self.view.allocations_on_node(node).filter(|row| row.job.key == setting.job && !row.is_terminal());
        let events = rows.flat_map(|row| row.task_states.values()).flat_map(|task| &task.events);
        let own = events.filter(|event| event.details.get(GIVEN_UP_DETAIL) == Some(&setting.path));
        own.max_by_key(|event| event.time)?.details.get(REASON_DETAIL).map(|reason| &**reason)
    }
}

/// A node runs all services of a project with `sites`. `own` is the version of `job` that it has, and `rows` are its allocations.
fn missing_services(own: &Job, job: &Job, rows: &[&Allocation]) -> Vec<SiteProblem> {
    if job.project().is_none() || job.staging.is_none() {
        return Vec::new();
    }
    let present = rows.iter().filter(|row| !row.is_server_terminal() || !row.is_client_terminal());
    let present: BTreeSet<&str> = present.map(|row| &*row.group).collect();
    let wanted = own.groups.iter().filter(|group| group.count > 0 && !group.run_once && job.group(&group.name).is_some());
    let missing = wanted.filter(|group| !present.contains(&*group.name));
    missing
        .map(|group| SiteProblem {
            health: SiteHealth::Warning,
            message: format!("{} has no container", health::subject(job, &group.name)),
            command: status_command(job),
        })
        .collect()
}

/// `is_connected`: whether any node of the site is ready.
fn problem_of_box(site: &str, node: &Node, state: BoxState, is_connected: bool) -> Option<SiteProblem> {
    let health = if is_connected { SiteHealth::Warning } else { SiteHealth::Unknown };
    let (message, command) = match state {
        BoxState::Retired => return None,
        BoxState::Ready => {
            let problem = node.attributes.get(DISK_PROBLEM)?;
            (format!("on the node {}, {problem}", node.name), format!("pannier node status {}", node.id.short()))
        }
        BoxState::Offline if node.is_awaited() => {
            let message = format!(
                "the node {} has not joined since the recovery; if it is lost, run `pannier site replace {}`",
                node.name,
                quoted(site)
            );
            (message, format!("pannier node status {}", node.id.short()))
        }
        BoxState::Offline => (format!("the node {} is offline", node.name), format!("pannier node status {}", node.id.short())),
        BoxState::Revoked => (format!("the node {} is revoked", node.name), format!("pannier site replace {}", quoted(site))),
        BoxState::WaitingForData => {
            (format!("the node {} waits for the site's data", node.name), format!("pannier site replace {}", quoted(site)))
        }
    };
    Some(SiteProblem { health, message, command })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use pannier_auth::Principal;
    use pannier_model::fleet::SITE_KEY;
    use pannier_model::security::{Identity, SecurityChange};
    use pannier_model::{AllocClientStatus, JobType, fixtures};
    use pannier_state::objects::Write;
    use pannier_state::{Command, State};

    const AT: Timestamp = Timestamp(1);

    /// The till of `shop-1` runs, that of `shop-2` has failed, and the node of `shop-3` is silent.
    fn shops() -> Arc<State> {
        let mut state = State::default();
        let job = state.register(fixtures::job("till", JobType::System, 1), AT);
        for (number, status) in [(1, AllocClientStatus::Running), (2, AllocClientStatus::Failed), (3, AllocClientStatus::Running)] {
            let mut node = fixtures::node(number);
            node.meta.insert(SITE_KEY.into(), format!("shop-{number}").into());
            state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: AT });
            state.execute(fixtures::placing(&job, NodeId(number), 0, 1, number * 100));
            let id = state.allocations_on_node(NodeId(number)).next().unwrap().id;
            state.report(id, status, AT);
        }
        state.must(Command::SetSuspectNodes { suspect: vec![NodeId(3)], recovered: Vec::new() });
        Arc::new(state)
    }

    #[test]
    fn the_worst_site_comes_first_and_an_offline_one_is_unknown() {
        let view = VisibleState::new(shops(), Principal::Root);
        let sites = view.sites(&|_| Contact::default(), AT + Duration::from_secs(3600));
        let healths: Vec<_> = sites.iter().map(|site| (site.name.as_str(), site.health)).collect();
        assert_eq!(healths, [("shop-2", SiteHealth::Failing), ("shop-3", SiteHealth::Unknown), ("shop-1", SiteHealth::Healthy)]);
        assert!(sites[0].problem_summary().starts_with("group web of till does not work"));
        assert_eq!((sites[2].release_summary().as_str(), sites[2].backup_state.name()), ("till v0", "none configured"));
    }

    #[test]
    fn only_a_heartbeat_is_a_contact() {
        let now = AT + Duration::from_secs(3600);
        let mut state = Arc::unwrap_or_clone(shops());
        let status = NodeStatus::Down;
        state.must(Command::SetNodeStatus {
            node: NodeId(3),
            status,
            description: "".into(),
            evaluations: Vec::new(),
            at: now,
            event: None,
        });
        let view = VisibleState::new(Arc::new(state), Principal::Root);
        let unheard = view.site("shop-3", &|_| Contact::default(), now).unwrap();
        assert_eq!(unheard.last_contact, None);
        assert_eq!(unheard.boxes[0].last_contact, None);

        let silence = Duration::from_secs(60);
        let heard = view.site("shop-3", &|_| Contact { silence: Some(silence), transfer: None }, now).unwrap();
        assert_eq!(heard.last_contact, Some((now - silence).rfc3339()));
    }

    #[test]
    fn a_revoked_box_needs_a_replacement_and_a_closed_site_comes_last() {
        let mut state = Arc::unwrap_or_clone(shops());
        state.must(Command::ChangeSecurity { change: SecurityChange::Revoke(Identity::client(NodeId(1))) });
        let mut closed = Site::new("shop-2".into(), AT);
        closed.retire(NodeId(2), AT);
        state.must(Command::WriteObjects { writes: vec![Write::put(closed).into()] });
        let sites = VisibleState::new(Arc::new(state), Principal::Root).sites(&|_| Contact::default(), AT);
        assert_eq!(sites[0].box_summary(), "1 revoked");
        assert_eq!(sites[0].problems[0].command, "pannier site replace shop-1");
        assert_eq!(sites[2].health, SiteHealth::Closed);
        assert!(sites[2].problems.is_empty());
    }

    #[test]
    fn a_caller_without_rights_sees_no_site() {
        let view = VisibleState::new(shops(), Principal::Anonymous);
        assert!(!view.has_sites() && view.site("shop-1", &|_| Contact::default(), AT).is_none());
    }
}
