//! The promises that the product is known to break.
//!
//! Each entry recognises one cause, for which it may read the product's own records. `scenarios/known/NAME.json` shows the failure. When
//! that scenario no longer fails, its test does: remove the entry, and move the file to `scenarios/fixed`.

use std::sync::Arc;
use std::time::Duration;

use crate::os::START_TIME;
use crate::promises::Breach::{self, *};
use crate::promises::Violation;
use crate::promises::confirmed::is_automatic;
use crate::scenario::job_file::release_of;
use crate::scenario::{App, Behaviour, Fault, Feature, JobAct, Kind};
use crate::tasks::Role;
use crate::world::{World, machine_of};
use pannier_model::{AllocClientStatus, Allocation, DeploymentStatus, Job, StopReason};

/// A fault counts as a cause for this long after its end.
const RECENT: Duration = Duration::from_secs(120);

pub struct KnownFailure {
    pub name: &'static str,
    breaches: &'static [Breach],
    applies: fn(&Evidence<'_>) -> bool,
}

const fn known(name: &'static str, breaches: &'static [Breach], applies: fn(&Evidence<'_>) -> bool) -> KnownFailure {
    KnownFailure { name, breaches, applies }
}

pub const ALL: &[KnownFailure] = &[
    known("revert-awaits-promotion", &[TooFewInstances, Unsettled], revert_awaits_promotion),
    known("reboot-skips-prestart", &[StartedUnprepared], reboot_skips_prestart),
    known("template-restarts-go-on", &[TooManyStopped], template_restarts_go_on),
    known("rename-stops-all", &[TooManyStopped], rename_stops_all),
    known("hold-misses-renamed-group", &[HeldNodeChanged], hold_misses_renamed_group),
    known("hold-misses-placements", &[HeldNodeChanged], hold_misses_placements),
    known("spread-counts-old-instances", &[NotSpread], spread_counts_old_instances),
    known("system-job-gives-up", &[TooFewInstances], system_job_gives_up),
    known("site-keeps-bad-release", &[TooFewInstances], site_keeps_bad_release),
    known("switch-without-image", &[TooFewInstances], switch_without_image),
    known("drain-discards-standby", &[TooFewInstances], drain_discards_standby),
    known("lease-needs-agent", &[LossWithoutCause], lease_needs_agent),
    known("loss-ends-at-last-contact", &[LossUnderstated], loss_ends_at_last_contact),
    known("budget-omits-broken-instances", &[TooManyStopped], budget_omits_broken_instances),
    known("failed-deployment-stays", &[TooFewInstances, TooManyInstances, MixedReleases], failed_deployment_stays),
];

/// A violation, with all that was true at its time.
struct Evidence<'a> {
    world: &'a World,
    violation: &'a Violation,
    number: usize,
    app: &'a App,
    job: &'a Job,
}

/// The name of the known failure that has caused this violation.
pub fn explain(world: &World, violation: &Violation) -> Option<&'static str> {
    let number = violation.app?;
    let evidence = Evidence { world, violation, number, app: world.app(number), job: world.job(number)? };
    ALL.iter().find(|known| known.breaches.contains(&violation.breach) && (known.applies)(&evidence)).map(|known| known.name)
}

impl Evidence<'_> {
    fn allocation(&self) -> Option<&Arc<Allocation>> {
        self.world.state.allocation(self.violation.allocation?)
    }

    fn allocations(&self) -> impl Iterator<Item = &Arc<Allocation>> {
        self.world.state.allocations_of_job(&self.job.key)
    }

    fn behaviour(&self, row: &Allocation) -> Option<Behaviour> {
        Some(self.world.releases[release_of(self.world.state.specification(&row.job)?)].behaviour)
    }

    fn machine_has_had(&self, faults: &[Fault]) -> bool {
        let recent = self.world.episodes_within(RECENT);
        recent.filter_map(|episode| episode.fault_of(self.violation.machine?)).any(|fault| faults.contains(&fault))
    }

    fn volume_machine(&self) -> Option<usize> {
        self.world.volume(self.number, 0).map(|volume| machine_of(volume.node))
    }

    /// For a system job: the failed allocation of each machine without a working instance. `None` if such a machine has none.
    fn failed_sites(&self) -> Option<Vec<&Arc<Allocation>>> {
        let idle = self.world.living_machines().filter(|machine| self.world.working(self.number).all(|task| task.machine != *machine));
        let failed_on = |machine| {
            self.allocations().find(|row| {
                machine_of(row.node_id) == machine
                    && row.client_status == AllocClientStatus::Failed
                    && !row.is_server_terminal()
                    && row.history.next.is_none()
            })
        };
        if self.app.kind == Kind::System { idle.map(failed_on).collect() } else { None }
    }
}

/// `auto_revert` starts a canary of the stable version, and waits for a person.
fn revert_awaits_promotion(found: &Evidence<'_>) -> bool {
    let deployment = found.world.deployment(found.number).filter(|row| row.status == DeploymentStatus::Running);
    is_automatic(found.job)
        && deployment.is_some_and(|row| row.groups.values().any(|group| group.awaits_promotion() && !group.auto_promote))
}

/// A prestart task that has succeeded does not run again after a reboot.
fn reboot_skips_prestart(found: &Evidence<'_>) -> bool {
    found
        .world
        .tasks
        .iter()
        .any(|task| Some(task.allocation) == found.violation.allocation && task.role == Role::Prepare && task.has_succeeded())
}

/// The restarts for a changed template neither halt at a failure, nor share the budget of an update or a drain.
fn template_restarts_go_on(found: &Evidence<'_>) -> bool {
    let has_changed = found.world.has_ordered(found.number, &[JobAct::MistypeSecret, JobAct::ChangeSecret]);
    has_changed && found.allocation().is_some_and(|row| !row.is_server_terminal())
}

/// The instances of a removed group stop together, unless they have a service that the new group can take over beside them.
fn rename_stops_all(found: &Evidence<'_>) -> bool {
    let has_overlap = found.app.has(Feature::Check) && !found.app.has(Feature::Volume) && !found.app.has(Feature::SharedVolume);
    !has_overlap && found.allocation().is_some_and(|row| found.job.group(&row.group).is_none())
}

/// A held node loses a removed group, and gets a new one.
fn hold_misses_renamed_group(found: &Evidence<'_>) -> bool {
    let Some(row) = found.allocation() else { return false };
    let is_new_group =
        row.history.previous.is_none() && found.allocations().any(|other| other.node_id == row.node_id && other.group != row.group);
    found.world.has_ordered(found.number, &[JobAct::Rename]) && (is_new_group || found.job.group(&row.group).is_none())
}

/// A hold only postpones the update of an instance on its own node. Other placements get the newest version, and promoted canaries
/// displace the instance.
fn hold_misses_placements(found: &Evidence<'_>) -> bool {
    let Some(row) = found.allocation() else { return false };
    let is_updated = |old: &Arc<Allocation>| old.node_id == row.node_id && StopReason::of(old) == Some(StopReason::Updated);
    !is_updated(row) && !row.history.previous.and_then(|id| found.world.state.allocation(id)).is_some_and(is_updated)
}

/// Canaries are spread against the instances that they will replace.
fn spread_counts_old_instances(found: &Evidence<'_>) -> bool {
    found.app.has(Feature::BlueGreen) || found.app.has(Feature::Canary)
}

/// An instance of a system job that has used up its restarts is never tried again.
fn system_job_gives_up(found: &Evidence<'_>) -> bool {
    found.failed_sites().is_some_and(|sites| sites.iter().any(|row| found.behaviour(row) == Some(Behaviour::Good)))
}

/// A node on which a release has failed does not return to its last healthy version, if the release as a whole succeeds.
fn site_keeps_bad_release(found: &Evidence<'_>) -> bool {
    found.failed_sites().is_some_and(|sites| sites.iter().any(|row| found.behaviour(row) == Some(Behaviour::CrashesOnLastMachine)))
}

/// A volume is switched to a node that cannot get the image, and does not return.
fn switch_without_image(found: &Evidence<'_>) -> bool {
    found.volume_machine().is_some_and(|machine| !found.world.can_have_images(machine, found.number))
}

/// The complete copy of a drained standby is given up before its successor has one.
fn drain_discards_standby(found: &Evidence<'_>) -> bool {
    let Some(death) = found.world.death().filter(|death| Some(death.machine) == found.volume_machine()) else { return false };
    found.world.episodes.iter().any(|episode| episode.act.is_drain() && episode.machine != death.machine)
}

/// Without its agent, a working machine gets no lease and sends no copies.
fn lease_needs_agent(found: &Evidence<'_>) -> bool {
    found.machine_has_had(&[Fault::StoppedAgent, Fault::KilledAgent, Fault::Stall])
}

/// The stated loss ends at the last contact, but the tasks write until their lease ends.
fn loss_ends_at_last_contact(found: &Evidence<'_>) -> bool {
    let recent = found.world.episodes_within(RECENT).filter(|episode| episode.act.is_fault());
    // The contact ends together with the writes if there is only one fault, which cuts the power.
    let faults: Vec<_> = recent.map(|episode| episode.fault_of(found.violation.machine?)).collect();
    !matches!(faults[..], [Some(fault)] if fault.cuts_power())
}

/// An update counts only the unhealthy instances of its own deployment, a drain only its own moves, and a promotion none. An instance that
/// another version or a template has taken away is not counted.
fn budget_omits_broken_instances(found: &Evidence<'_>) -> bool {
    let Some(reason) = found.allocation().and_then(|row| StopReason::of(row)) else { return false };
    let is_uncounted = |row: &Allocation| match reason {
        StopReason::Updated => {
            row.job != found.job.reference()
                || row.health() == Some(true)
                || row.history.previous.is_some_and(|id| {
                    found.world.state.allocation(id).is_some_and(|old| StopReason::of(old) == Some(StopReason::Migrating))
                })
        }
        StopReason::Migrating | StopReason::Duplicate => true,
        _ => false,
    };
    let is_broken = |row: &Allocation| found.world.working(found.number).all(|task| task.allocation != row.id);
    let is_other =
        |row: &Allocation| row.history.previous != found.violation.allocation && row.client_status != AllocClientStatus::Complete;
    found.allocations().any(|row| !row.is_server_terminal() && is_other(row) && is_broken(row) && is_uncounted(row))
}

/// A deployment of a good release that a passing cause has failed never goes on, and its failed instances are not replaced.
fn failed_deployment_stays(found: &Evidence<'_>) -> bool {
    let Some(failed) = found.world.deployment(found.number).filter(|row| row.status == DeploymentStatus::Failed) else { return false };
    let mut meanwhile = found.world.episodes_since(failed.create_time.since(START_TIME).saturating_sub(RECENT));
    let had_cause = meanwhile.any(|episode| episode.act.is_fault() || episode.act.is_drain())
        || found.world.has_ordered(found.number, &[JobAct::MistypeSecret]);
    had_cause && found.world.releases[release_of(found.job)].behaviour == Behaviour::Good
}
