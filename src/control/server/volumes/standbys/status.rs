//! What the state records of the leader's observations: the readiness of each standby, and what keeps a set from being protected.

use std::time::Duration;

use super::assignment::unsuitable;
use super::observed::FRESH_FOR;
use super::readiness::DOWNLOAD_VERDICT;
use super::set::Situation;
use super::{conversion, promotion, switch, takeover};
use pannier_model::node::NodeEventKind;
use pannier_model::standby::{BOOT_TIME, FailoverMode, Readiness, Standby, StandbyNode, SwitchPhase, UNPROTECTED_PRECISION, has_keeper};
use pannier_model::{NodeId, Text};
use pannier_state::problems::explanation::namespace_flag;
use pannier_util::go_duration;

/// A new leader or a new standby has had its first report after this time.
const FIRST_REPORT: Duration = FRESH_FOR.saturating_mul(2);

/// A first copy that takes no longer is no problem.
const FIRST_COPY: Duration = Duration::from_secs(25);

/// A problem is recorded for at least this long, because each change is a write. A mere change of its text waits longer.
const PROBLEM_KEPT: Duration = Duration::from_secs(10);
const TEXT_KEPT: Duration = Duration::from_secs(30);

const WITHOUT_REGISTRY: &str = "If no registry has an image, send it to the cluster with `pannier image push FILE`, and deploy again";

/// The set's value with the current observations. Its status was last changed `unchanged_for` ago.
pub(super) fn updated(situation: &Situation<'_>, shortage: Option<String>, unchanged_for: Duration) -> Standby {
    let Situation { set, now, .. } = *situation;
    let mut standby = set.standby.clone();
    standby.lacks_witness = standby_in_quorum(situation).is_some();
    standby.is_unleased = standby.needs_force() || stays_unleased(situation);
    if runs_unprotected(situation) && standby.unprotected_at.is_none_or(|at| now.waited_since(at) >= UNPROTECTED_PRECISION) {
        standby.unprotected_at = Some(now);
    }
    for own in &mut standby.nodes {
        own.readiness = readiness_of(situation, own);
    }
    standby.problem = problem(situation, &standby.nodes, shortage);
    let kept_for = if standby.problem.is_some() && standby.nodes == set.standby.nodes { TEXT_KEPT } else { PROBLEM_KEPT };
    if set.standby.problem.is_some() && unchanged_for < kept_for {
        standby.nodes.clone_from(&set.standby.nodes);
        standby.problem.clone_from(&set.standby.problem);
    }
    standby
}

/// The name of a standby that prevents an automatic failover, because the quorum needs it. A primary that went silent before that
/// still has a lease, so the removal of a dead server does not prevent its failover.
fn standby_in_quorum(situation: &Situation<'_>) -> Option<Text> {
    if !situation.set.standby.lacks_witness && situation.seen.silence >= FIRST_REPORT {
        return None;
    }
    let node = situation.set.standby_ids().find(|node| situation.prevents_automatic_failover(*node))?;
    Some(situation.name_of(node))
}

/// Whether the primary has yet to confirm that its lease is no longer waived.
fn stays_unleased(situation: &Situation<'_>) -> bool {
    let Situation { set, seen, .. } = *situation;
    let is_stored = set.volumes.iter().filter_map(|volume| volume.standby.as_ref()).all(|stored| !stored.waives_lease());
    let needs_lease = (is_stored && seen.is_followed) || situation.primary().is_some_and(|node| !has_keeper(node));
    set.standby.is_unleased && !needs_lease
}

/// Whether the primary runs while a standby does not hear from it.
fn runs_unprotected(situation: &Situation<'_>) -> bool {
    let seen = situation.seen;
    let in_contact = seen.standbys.values().filter(|standby| standby.copy.quiet_for < UNPROTECTED_PRECISION / 2).count();
    seen.is_alive() && seen.watched_for >= FIRST_REPORT && in_contact < situation.set.standby.nodes.len()
}

fn awaits_report(situation: &Situation<'_>, own: &StandbyNode) -> bool {
    let known_for = situation.seen.watched_for.min(situation.now.waited_since(own.assigned_at));
    known_for < FIRST_REPORT && !situation.seen.standbys.contains_key(&own.node)
}

fn readiness_of(situation: &Situation<'_>, own: &StandbyNode) -> Readiness {
    match own.readiness {
        _ if !awaits_report(situation, own) => situation.readiness(own.node),
        Readiness::Unknown if situation.now.waited_since(own.assigned_at) < FIRST_REPORT => Readiness::NoCopy,
        stored => stored,
    }
}

fn problem(situation: &Situation<'_>, nodes: &[StandbyNode], shortage: Option<String>) -> Option<Text> {
    let Situation { state, set, now, .. } = *situation;
    if let Some(problem) = unsuitable(state, &set.volumes).or_else(|| conversion::failure(state, &set.volumes)) {
        return Some(problem.into());
    }
    // A new leader has heard nothing yet.
    if nodes.iter().any(|own| awaits_report(situation, own) && now.waited_since(own.assigned_at) >= FIRST_REPORT) {
        return set.standby.problem.clone();
    }
    let causes: Vec<_> = [of_standbys(situation, nodes), of_primary(situation), of_switch(situation)].into_iter().flatten().collect();
    if !causes.is_empty() {
        return Some(causes.join("; ").into());
    }
    let drawback = of_blocked_leases(situation).or(shortage).or_else(|| of_blocked_copies(situation));
    let drawbacks: Vec<_> = drawback.into_iter().chain(of_quorum(situation, nodes)).collect();
    (!drawbacks.is_empty()).then(|| drawbacks.join("; ").into())
}

fn failover_command(situation: &Situation<'_>, flags: &str) -> String {
    let volume = situation.set.volumes[0];
    format!("pannier volume failover{flags}{} {}", namespace_flag(&volume.namespace), situation.state.volume_argument(volume))
}

fn of_quorum(situation: &Situation<'_>, nodes: &[StandbyNode]) -> Option<String> {
    let Some(standby) = standby_in_quorum(situation) else { return of_primary_in_quorum(situation, nodes) };
    let primary = situation.name_of(situation.set.primary());
    let effect = if situation.is_indispensable(situation.set.primary()) {
        format!("the failover is not automatic. Without {primary} there is no quorum to force it either; use three servers")
    } else {
        format!(
            "the failover is not automatic. If {primary} dies, run `{}`. It becomes automatic with three servers, or once a node that \
             is no server has replaced this standby",
            failover_command(situation, " -force")
        )
    };
    let mut parts = vec![format!("its standby {standby} is also needed for the quorum, so {effect}")];
    if situation.primary().is_some_and(|node| !has_keeper(node)) {
        parts.push(format!("until {primary} is upgraded, the volume's tasks also stop while {standby} is away"));
    }
    parts.extend(of_unready_standby(situation, nodes));
    Some(parts.join("; "))
}

fn of_primary_in_quorum(situation: &Situation<'_>, nodes: &[StandbyNode]) -> Option<String> {
    let primary = situation.set.primary();
    if nodes.is_empty() || !situation.prevents_automatic_failover(primary) {
        return None;
    }
    Some(format!(
        "it cannot fail over if {} dies, because the cluster has no leader without that server. Switch it to its standby with `{}`, or \
         use three servers",
        situation.name_of(primary),
        failover_command(situation, "")
    ))
}

fn of_standbys(situation: &Situation<'_>, nodes: &[StandbyNode]) -> Option<String> {
    let protecting = nodes.iter().filter(|own| own.readiness == Readiness::Ready && !has_doubtful_download(situation, nodes, own));
    if protecting.count() >= situation.set.standby.policy.copies as usize {
        return None;
    }
    of_unready_standby(situation, nodes).or_else(|| of_doubtful_download(situation, nodes))
}

/// Whether the standby's download is slow, or has failed on another standby. A registry that cannot be reached may cause no failure for
/// minutes. The readiness stays as it is, because a failover to this standby is still better than none.
fn has_doubtful_download(situation: &Situation<'_>, nodes: &[StandbyNode], own: &StandbyNode) -> bool {
    let is_slow = situation.seen.standbys.get(&own.node).is_some_and(|standby| standby.downloading_for >= DOWNLOAD_VERDICT);
    let has_failed_elsewhere = nodes.iter().any(|other| other.readiness == Readiness::LacksImages);
    (is_slow || has_failed_elsewhere) && situation.is_downloading(own.node)
}

fn of_doubtful_download(situation: &Situation<'_>, nodes: &[StandbyNode]) -> Option<String> {
    let own = nodes.iter().find(|own| has_doubtful_download(situation, nodes, own))?;
    Some(format!("its standby {} is still downloading the images of the jobs. {WITHOUT_REGISTRY}", situation.name_of(own.node)))
}

fn of_unready_standby(situation: &Situation<'_>, nodes: &[StandbyNode]) -> Option<String> {
    let is_new = |own: &StandbyNode| own.readiness == Readiness::NoCopy && situation.now.waited_since(own.assigned_at) < FIRST_COPY;
    let own = nodes.iter().find(|own| !is_new(own) && own.readiness.obstacle().is_some())?;
    let obstacle = situation.explain(own.node, own.readiness)?;
    if own.readiness == Readiness::LacksImages {
        return Some(format!("its standby {obstacle}. {WITHOUT_REGISTRY}"));
    }
    Some(format!("its standby {obstacle}"))
}

/// Why the volumes stay on a node that does not answer.
fn of_primary(situation: &Situation<'_>) -> Option<String> {
    let Situation { set, seen, .. } = *situation;
    if seen.is_asking || seen.agent_silence < set.standby.policy.failover_after {
        return None;
    }
    let name = situation.name_of(set.primary());
    let has_last_copy = seen.standbys.values().any(|standby| promotion::is_last_copy(situation, &standby.copy));
    if seen.is_alive() {
        Some(format!("the agent of {name} does not answer, but the volume stays there, because its machine still works; start the agent"))
    } else if set.standby.policy.failover == FailoverMode::Manual {
        Some("its node does not answer, and its failover is manual".to_owned())
    } else if set.standby.lacks_witness {
        Some(format!(
            "{name} does not answer, and may still run the tasks. The failover is not automatic, because a standby is needed for the \
             quorum. Make sure that {name} is off, and run `{}`",
            failover_command(situation, " -force")
        ))
    } else if set.standby.is_unleased {
        Some(format!("{name} does not answer, and has not heard that the failover is automatic now, so it still needs -force"))
    } else if takeover::awaits_boot(situation) && !has_last_copy {
        Some(format!(
            "{name} seems to reboot, and has newer data than its standby, so it gets {} to return",
            go_duration::format(BOOT_TIME)
        ))
    } else {
        None
    }
}

fn of_switch(situation: &Situation<'_>) -> Option<String> {
    if let Some(ended) = switch::final_for_drain(situation) {
        let outcome = ended.reason.as_ref().map_or_else(|| "was cancelled".to_owned(), |reason| format!("has failed: {reason}"));
        return Some(format!("the drain of its node waits for `pannier volume failover`, because the switch {outcome}"));
    }
    let starting = situation.set.standby.active_switch().filter(|switch| switch.phase == SwitchPhase::Starting)?;
    let reason = starting.reason.as_ref()?;
    Some(format!("{reason}; the volume moves back when {} is ready and eligible", situation.name_of(starting.from)))
}

fn of_blocked_leases(situation: &Situation<'_>) -> Option<String> {
    let Situation { set, seen, .. } = *situation;
    if !seen.is_asking || set.standby.waives_lease() {
        return None;
    }
    let name =
        situation.name_of(*seen.standbys.keys().find(|node| seen.unreachable.contains(node) && !has_just_returned(situation, **node))?);
    Some(format!("its node gets no UDP answers from {name}, so its tasks would stop without a leader; check the firewalls between them"))
}

/// The primary also counts the answers that it has missed while the standby was down, until the first new one arrives.
fn has_just_returned(situation: &Situation<'_>, standby: NodeId) -> bool {
    let Some(node) = situation.state.node(standby) else { return false };
    node.events.iter().any(|event| event.kind == NodeEventKind::Registered && situation.now.waited_since(event.at) < FIRST_REPORT)
}

fn of_blocked_copies(situation: &Situation<'_>) -> Option<String> {
    let Situation { set, seen, .. } = *situation;
    if !seen.is_asking {
        return None;
    }
    let (node, port) = seen.standbys.iter().find_map(|(node, standby)| Some((*node, standby.copy.blocked_port?)))?;
    let standby = situation.name_of(node);
    let primary = situation.name_of(set.primary());
    Some(format!(
        "its standby {standby} cannot reach TCP port {port} of {primary}, so its copies pass through the servers and would pause without \
         the agent; check the firewalls between them"
    ))
}
