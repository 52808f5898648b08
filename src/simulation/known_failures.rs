//! The promises that the product is known to break.
//!
//! Each entry recognises one cause, for which it may read the product's own records. `scenarios/known/NAME.json` shows the failure. When
//! that scenario no longer fails, its test does: remove the entry, and move the file to `scenarios/fixed`.

use std::sync::Arc;

use crate::promises::Breach::{self, *};
use crate::promises::Violation;
use crate::promises::confirmed::is_automatic;
use crate::promises::recovers::{failed_good_deployment, was_disturbed};
use crate::scenario::job_file::release_of;
use crate::scenario::{App, Behaviour, Feature, JobAct, Kind};
use crate::world::{World, machine_of};
use pannier_model::{AllocClientStatus, Allocation, Job};

pub struct KnownFailure {
    pub name: &'static str,
    breaches: &'static [Breach],
    applies: fn(&Evidence<'_>) -> bool,
}

const fn known(name: &'static str, breaches: &'static [Breach], applies: fn(&Evidence<'_>) -> bool) -> KnownFailure {
    KnownFailure { name, breaches, applies }
}

pub const ALL: &[KnownFailure] = &[
    known("system-job-gives-up", &[TooFewInstances], system_job_gives_up),
    known("site-keeps-bad-release", &[TooFewInstances], site_keeps_bad_release),
    known("failed-deployment-stays", &[TooFewInstances, TooManyInstances, MixedReleases], failed_deployment_stays),
];

/// All that was true of an application at the time of a violation.
struct Evidence<'a> {
    world: &'a World,
    number: usize,
    app: &'a App,
    job: &'a Job,
}

/// The name of the known failure that has caused this violation.
pub fn explain(world: &World, violation: &Violation) -> Option<&'static str> {
    let number = violation.app?;
    let evidence = Evidence { world, number, app: world.app(number), job: world.job(number)? };
    ALL.iter().find(|known| known.breaches.contains(&violation.breach) && (known.applies)(&evidence)).map(|known| known.name)
}

impl Evidence<'_> {
    fn allocations(&self) -> impl Iterator<Item = &Arc<Allocation>> {
        self.world.state.allocations_of_job(&self.job.key)
    }

    fn behaviour(&self, row: &Allocation) -> Option<Behaviour> {
        Some(self.world.releases[release_of(self.world.state.specification(&row.job)?)].behaviour)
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

/// An instance of a system job that has used up its restarts is never tried again.
fn system_job_gives_up(found: &Evidence<'_>) -> bool {
    found.failed_sites().is_some_and(|sites| sites.iter().any(|row| found.behaviour(row) == Some(Behaviour::Good)))
}

/// A node on which a release has failed does not return to its last healthy version, if the release as a whole succeeds.
fn site_keeps_bad_release(found: &Evidence<'_>) -> bool {
    found.failed_sites().is_some_and(|sites| sites.iter().any(|row| found.behaviour(row) == Some(Behaviour::CrashesOnLastMachine)))
}

/// A failed deployment that is neither reverted nor a revert, such as one for a late node, does not go on when its cause has ended.
fn failed_deployment_stays(found: &Evidence<'_>) -> bool {
    let Evidence { world, number, app, job, .. } = *found;
    let Some(failed) = failed_good_deployment(world, number, job).filter(|_| !app.has(Feature::Project)) else { return false };
    let has_had_fault = app.has(Feature::AutoRevert) && was_disturbed(world, failed);
    !is_automatic(job) && (has_had_fault || world.has_ordered(number, &[JobAct::MistypeSecret]))
}
