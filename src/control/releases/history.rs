//! Which release a project runs, which one came before it, and which ones are kept.
//!
//! Each release stores up to 256 KiB of Compose files, without secret values. The history ends when the jobs of a stopped project are
//! purged or collected. A rollback without a number restores the newest successful release from before the current files.

use std::sync::Arc;

use crate::Deployed;
use pannier_model::actor::Actor;
use pannier_model::project_release::{ProjectRelease, ReleaseCause, ReleasePhase, Role, ServiceChange, Versions};
use pannier_model::{Job, Text};

/// The number of newest releases that are kept. Those that a rollback would restore stay beyond that.
const KEPT_RELEASES: usize = 10;

impl Deployed {
    pub fn latest(&self) -> Option<&Arc<ProjectRelease>> {
        self.releases.last()
    }

    pub fn release(&self, number: u64) -> Option<&Arc<ProjectRelease>> {
        self.releases.iter().find(|release| release.number == number)
    }

    /// The latest release, or the one to which it has gone back.
    pub fn current(&self) -> Option<&Arc<ProjectRelease>> {
        let latest = self.latest()?;
        if latest.rollback.is_some() { self.release(latest.base.release?) } else { Some(latest) }
    }

    /// Whether the jobs are as the latest release has left them.
    pub fn is_released(&self) -> bool {
        self.latest().is_some_and(|latest| self.runs(latest, latest.last_jobs()))
    }

    /// The release that a rollback restores: the one before a last change by `compose env set`, or else one with earlier files.
    pub fn previous(&self) -> Option<&Arc<ProjectRelease>> {
        self.last_change_of_values().map(|(_, before)| before).or_else(|| self.with_earlier_files())
    }

    /// The release of `compose env set` if it is the last change, and the one before it if that has worked with the same files.
    pub(crate) fn last_change_of_values(&self) -> Option<(&Arc<ProjectRelease>, &Arc<ProjectRelease>)> {
        let base_of = |release: &ProjectRelease| self.release(release.base.release.filter(|number| *number < release.number)?);
        let mut last = self.latest().filter(|latest| latest.rollback.is_none() && self.is_released())?;
        while matches!(last.cause, ReleaseCause::Scale | ReleaseCause::Start) {
            last = base_of(last)?;
        }
        let before = base_of(last).filter(|before| before.origin == last.origin && self.has_served(before))?;
        matches!(last.cause, ReleaseCause::Values(_)).then_some((last, before))
    }

    /// The newest release that has worked with earlier files, unless a rollback has left these files.
    fn with_earlier_files(&self) -> Option<&Arc<ProjectRelease>> {
        self.newest_earlier(|release| self.is_proved(release)).or_else(|| self.newest_earlier(|_| true))
    }

    /// A superseded release has no verdict of its own. That of its successor counts, unless that has replaced the observed services.
    fn is_proved(&self, release: &ProjectRelease) -> bool {
        let Some(next) = self.release(release.number + 1).filter(|_| release.phase == ReleasePhase::Superseded) else { return true };
        let is_restored = self
            .releases
            .iter()
            .any(|later| later.base.release == Some(release.number) && later.rollback.as_ref().is_some_and(|own| own.failure.is_none()));
        let is_replaced = |service: &Text| matches!(next.changes.get(service), Some(ServiceChange::Replaced | ServiceChange::Removed));
        is_restored || !release.roles.iter().any(|(service, role)| *role >= Role::Repaired && is_replaced(service))
    }

    fn newest_earlier(&self, is_eligible: impl Fn(&ProjectRelease) -> bool) -> Option<&Arc<ProjectRelease>> {
        let current = self.current().filter(|_| self.is_released() && self.running().next().is_some());
        let mut newest_origin = u64::MAX;
        for release in self.releases.iter().rev().filter(|release| release.rollback.is_none()) {
            if release.origin > newest_origin {
                continue;
            }
            let has_current_files = current.is_some_and(|current| current.origin == release.origin);
            if self.has_served(release) && is_eligible(release) && !has_current_files && !self.runs(release, &release.jobs) {
                return Some(release);
            }
            newest_origin = release.origin;
        }
        None
    }

    fn has_served(&self, release: &ProjectRelease) -> bool {
        let is_parked = release.author.as_deref().is_some_and(Actor::has_parked_routes);
        // These releases judge no health, so they are only as good as their base.
        let only_starts = matches!(release.cause, ReleaseCause::Scale | ReleaseCause::Start);
        let base = release.base.release.filter(|number| only_starts && *number < release.number).and_then(|number| self.release(number));
        let undoes_it = |later: &Arc<ProjectRelease>| {
            later.number > release.number && later.rollback.is_some() && later.base.release.is_some_and(|base| base < release.number)
        };
        release.phase.has_worked() && !is_parked && !self.releases.iter().any(undoes_it) && base.is_none_or(|base| self.has_served(base))
    }

    /// The stored versions in one of a release's lists. `None` if a job was purged.
    pub fn jobs_in(&self, release: &ProjectRelease, versions: &Versions) -> Option<Vec<&Arc<Job>>> {
        versions.iter().map(|(id, number)| self.job(id)?.version(*number).filter(|job| release.has_version(versions, job))).collect()
    }

    fn runs(&self, release: &ProjectRelease, versions: &Versions) -> bool {
        // A removed job runs until the release has started.
        let has_no_others = release.phase.is_open() || self.running().count() == versions.len();
        has_no_others
            && self.jobs_in(release, versions).is_some()
            && versions.iter().all(|(id, number)| self.job(id).is_some_and(|job| job.continues(*number)))
    }

    /// The releases to delete when `next` is added.
    pub(crate) fn outdated_releases(&self, next: &ProjectRelease) -> Vec<Arc<ProjectRelease>> {
        let bases = next.fallback.iter().chain([&next.base]).filter_map(|base| base.release);
        let needed: Vec<u64> = bases.chain(self.with_earlier_files().map(|previous| previous.number)).collect();
        let old = self.releases.iter().rev().skip(KEPT_RELEASES - 1);
        old.filter(|release| !needed.contains(&release.number)).cloned().collect()
    }

    /// The latest release, if it has only started containers. The next release takes its place, so that starts do not fill the history.
    pub(crate) fn finished_start(&self) -> Option<&Arc<ProjectRelease>> {
        self.latest().filter(|latest| {
            latest.cause == ReleaseCause::Start && !latest.phase.is_open() && latest.rollback.is_none() && latest.jobs == latest.base.jobs
        })
    }
}
