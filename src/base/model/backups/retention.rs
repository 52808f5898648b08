//! Keeps a change of retention from deleting backups that the user has not given up.
//!
//! The policy in a [`Backups`] row is the one in effect. Its numbers rise with those of the block, and fall only by a confirmation.
//!
//! That holds however a lower number arrives: by a job, a specification, a source, a revert or a restored snapshot. The count of backups
//! that it would delete covers the newest 200, and may include those of others, which are never deleted.

use std::fmt;
use std::sync::Arc;

use super::policy::{BackupPolicy, Retention};
use super::status::{Backups, MAX_LISTED};
use pannier_util::clock::Timestamp;

/// What a retention with a lower number would do to the existing backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionCut {
    pub current: Retention,
    pub wanted: Retention,
    /// How many backups the state lists.
    pub listed: usize,
    /// How many of them a backup would delete now because of the change.
    pub deleted: usize,
    /// How many others a lowered rule keeps. They can expire earlier.
    pub shortened: usize,
}

impl Backups {
    /// The policy that takes effect for a block without a confirmation. `created` is the time at which the volume was made.
    ///
    /// Every lower number waits, even if it deletes nothing yet: `keep_hourly = 24` keeps six monthly backups, but only for a day.
    pub fn guarded_policy(&self, block: Arc<BackupPolicy>, created: Timestamp) -> Arc<BackupPolicy> {
        match self.retention_to_keep(block.retention, created) {
            Some(current) => Arc::new(BackupPolicy { retention: current.union(block.retention), ..BackupPolicy::clone(&block) }),
            None => block,
        }
    }

    /// What `wanted` would delete. `None` if it needs no confirmation.
    pub fn retention_cut(&self, wanted: Retention, created: Timestamp, now: Timestamp) -> Option<RetentionCut> {
        let current = self.retention_to_keep(wanted, created)?;
        let convert = |time: Timestamp| jiff::Timestamp::from_nanosecond(time.0.into()).unwrap_or_default();
        // Backups from before the volume have another tag, so no retention applies to them.
        let mut times: Vec<_> = self.snapshots.iter().filter(|backup| backup.time >= created).map(|backup| convert(backup.time)).collect();
        let existing = times.len();
        // Only a new backup prunes, and the rules count it.
        times.push(convert(now));
        let kept_by_lowered = current.above(wanted).keeps(&times, convert(now));
        let kept_by_wanted = wanted.keeps(&times, convert(now));
        let affected = (0..existing).filter(|position| kept_by_lowered[*position]);
        let deleted = affected.clone().filter(|position| !kept_by_wanted[*position]).count();
        Some(RetentionCut { current, wanted, listed: self.snapshots.len(), deleted, shortened: affected.count() - deleted })
    }

    /// The retention in effect, if `wanted` lowers a number that backups may depend on.
    fn retention_to_keep(&self, wanted: Retention, created: Timestamp) -> Option<Retention> {
        let current = self.policy.as_ref()?.retention;
        let is_lowered = current.union(wanted) != wanted;
        (is_lowered && self.may_have_backups(created)).then_some(current)
    }

    /// An empty list proves nothing: a new target may be the old repository, and a run may have failed after it wrote its snapshot.
    fn may_have_backups(&self, created: Timestamp) -> bool {
        let has_run = self.run.is_some() || self.last_run.is_some() || !self.snapshots.is_empty();
        // A restore into a new volume leaves a default policy, and lists the backups of the earlier volume.
        let is_only_restored = !self.is_scheduled
            && self.last_run.as_ref().is_some_and(|last| last.is_restore)
            && !self.snapshots.is_empty()
            && self.snapshots.iter().all(|backup| backup.time < created);
        has_run && !is_only_restored
    }
}

impl fmt::Display for RetentionCut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lowered = Vec::new();
        for ((name, current), wanted) in Retention::NAMES.into_iter().zip(self.current.counts()).zip(self.wanted.counts()) {
            if wanted < current {
                lowered.push(format!("{name} from {current} to {wanted}"));
            }
        }
        write!(f, "lowering {} ", lowered.join(", "))?;
        if self.listed == 0 {
            return f.write_str("may delete backups at the target, which has not been read yet");
        }
        if self.listed < MAX_LISTED {
            write!(f, "would delete {} of {} backups now", self.deleted, self.listed)?;
        } else {
            write!(f, "would delete {} of the newest {} backups now, and possibly older ones", self.deleted, self.listed)?;
        }
        if self.shortened > 0 {
            write!(f, ", and up to {} more sooner than before", self.shortened)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup_policy::BackupTarget;
    use crate::volume_backup::{BackupSubject, EndedRun, SavedBackup};

    const HOURLY: Retention = Retention { last: 0, hourly: 24, daily: 0, weekly: 0, monthly: 0, yearly: 0 };

    fn day(number: i64) -> Timestamp {
        Timestamp(number * 24 * 3600 * 1_000_000_000)
    }

    /// A row with the default retention, and a backup on each of the days 1 to 5.
    fn saved() -> Backups {
        let mut row = Backups::new(BackupSubject::Cluster, "".into(), "".into(), day(0));
        row.schedule(Arc::new(BackupPolicy::new(BackupTarget::of("/a"))), day(0));
        row.snapshots =
            (1..=5).map(|number| SavedBackup { id: "0a".into(), time: day(number), files: 1, bytes: 1, added_bytes: 1 }).collect();
        row.last_run = Some(EndedRun { started_at: day(5), is_restore: false, snapshot: row.snapshots.last().cloned(), error: None });
        row
    }

    #[test]
    fn a_cut_counts_the_backups_that_go_now_and_those_that_go_sooner() {
        let row = saved();
        let defaults = row.policy.as_ref().unwrap().retention;
        let counts = |wanted| row.retention_cut(wanted, day(0), day(6)).map(|cut| (cut.deleted, cut.shortened));
        assert_eq!(counts(Retention { daily: 2, ..Retention::default() }), Some((4, 1)));
        assert_eq!(counts(HOURLY), Some((0, 5)));
        assert_eq!(counts(defaults), None);
        assert_eq!(counts(defaults.union(HOURLY)), None);
    }

    #[test]
    fn another_target_does_not_lower_the_retention() {
        let mut row = saved();
        let expected = row.policy.as_ref().unwrap().retention.union(HOURLY);
        for target in ["/b", "/b", "/a"] {
            let block = Arc::new(BackupPolicy { retention: HOURLY, ..BackupPolicy::new(BackupTarget::of(target)) });
            row.schedule(row.guarded_policy(block, day(0)), day(6));
            assert_eq!(row.policy.as_ref().unwrap().retention, expected);
        }
    }

    #[test]
    fn a_volume_without_backups_of_its_own_needs_no_confirmation() {
        let unused = Backups { snapshots: Vec::new(), last_run: None, ..saved() };
        assert_eq!(unused.retention_cut(HOURLY, day(0), day(7)), None);

        let mut restored = Backups { is_scheduled: false, ..saved() };
        restored.last_run.as_mut().unwrap().is_restore = true;
        assert_eq!(restored.retention_cut(HOURLY, day(6), day(7)), None);
        assert!(restored.retention_cut(HOURLY, day(0), day(7)).is_some());
        assert!(restored.retention_cut(HOURLY, day(5), day(7)).is_some());
    }

    #[test]
    fn the_question_names_the_lowered_rules_and_their_effect() {
        let (current, wanted) = (Retention { daily: 7, weekly: 4, ..HOURLY }, Retention { daily: 2, weekly: 5, ..HOURLY });
        let effect = |listed, shortened| {
            let text = RetentionCut { current, wanted, listed, deleted: 3, shortened }.to_string();
            text.strip_prefix("lowering keep_daily from 7 to 2 ").expect("only that rule is lowered").to_owned()
        };
        assert!(effect(0, 0).starts_with("may delete backups"));
        assert_eq!(effect(5, 0), "would delete 3 of 5 backups now");
        assert!(effect(5, 1).ends_with("up to 1 more sooner than before"));
        assert!(effect(MAX_LISTED, 0).ends_with("possibly older ones"));
    }
}
