//! Ranks the branches that compete for the previews of a source. The host is asked about each commit only once.
//!
//! The unmerged branches with the newest commits come first. A branch that is only behind the default branch counts as merged, and gets no
//! new preview.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Repository;
use pannier_gitops::git::{GitError, Head};
use pannier_util::clock::Timestamp;

/// A branch that was merged before this many commits of the default branch counts as unmerged. Its age then ranks it last.
const HISTORY_DEPTH: u32 = 5000;

/// Limits the length of a command line.
const BRANCHES_PER_FETCH: usize = 200;

/// An unmerged branch keeps its preview against commits that are less than this much newer. Otherwise active branches would take turns.
const IDLE_TIME: Duration = Duration::from_secs(7 * 24 * 3600);

/// Ordered from the weakest claim to a preview to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// The default branch has its last commit, and later ones.
    Merged,
    /// It is at the commit of the default branch, as a new branch is.
    Unchanged,
    /// Its last commit could not be fetched.
    Unknown,
    ChangedAt(Timestamp),
}

impl Rank {
    /// Whether a preview gives its place to a branch of the rank `other`. Its data is deleted, so a tie or a doubt keeps it.
    pub(super) fn yields_to(self, other: Self, was_pushed: bool) -> bool {
        match (self, other) {
            (Self::Merged | Self::Unchanged, _) => self < other,
            (Self::ChangedAt(own), Self::ChangedAt(newer)) => was_pushed && newer > own && newer.since(own) >= IDLE_TIME,
            _ => false,
        }
    }
}

#[derive(Default)]
pub(super) struct BranchRanker {
    /// The commits of the branches at this leader's first poll.
    first_seen: Option<BTreeMap<String, String>>,
    default_commit: Option<String>,
    /// The ancestors of that commit.
    merged: BTreeSet<String>,
    /// The last commits of the other branches.
    unmerged: BTreeMap<String, Rank>,
}

impl BranchRanker {
    /// The branches that have changed since the first call. An upgrade or a new leader alone changes none.
    pub(super) fn pushed(&mut self, branches: &BTreeMap<String, String>) -> BTreeSet<String> {
        let first = self.first_seen.get_or_insert_with(|| branches.clone());
        branches.iter().filter(|(name, commit)| first.get(*name) != Some(*commit)).map(|(name, _)| name.clone()).collect()
    }

    /// Returns the rank of each branch. `branches` has their commits.
    pub(super) async fn rank(
        &mut self,
        remote: &dyn Repository,
        default: Option<&Head>,
        branches: &BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, Rank>, GitError> {
        if let Some(head) = default
            && self.default_commit.as_ref() != Some(&head.commit)
        {
            self.merged = times_within_limits(remote, std::slice::from_ref(head), HISTORY_DEPTH).await?.into_keys().collect();
            self.default_commit = Some(head.commit.clone());
        }
        let current: BTreeSet<&String> = branches.values().collect();
        self.unmerged.retain(|commit, _| current.contains(commit));
        let mut missing = Vec::new();
        for (name, commit) in branches {
            if self.cached(commit).is_none() {
                missing.push(Head { name: format!("refs/heads/{name}"), commit: commit.clone() });
            }
        }
        for heads in missing.chunks(BRANCHES_PER_FETCH) {
            let times = times_within_limits(remote, heads, 1).await?;
            for head in heads {
                // The committer's clock can be wrong.
                let rank = times.get(&head.commit).map_or(Rank::Unknown, |time| Rank::ChangedAt(Timestamp::now().min(*time)));
                self.unmerged.insert(head.commit.clone(), rank);
            }
        }
        Ok(branches.iter().map(|(name, commit)| (name.clone(), self.cached(commit).unwrap_or(Rank::Unknown))).collect())
    }

    fn cached(&self, commit: &str) -> Option<Rank> {
        if self.default_commit.as_deref() == Some(commit) {
            Some(Rank::Unchanged)
        } else if self.merged.contains(commit) {
            Some(Rank::Merged)
        } else {
            self.unmerged.get(commit).copied()
        }
    }
}

/// Fetches the times of commits. A transfer above the limits gives none, so that a large repository still gets previews.
async fn times_within_limits(remote: &dyn Repository, heads: &[Head], depth: u32) -> Result<BTreeMap<String, Timestamp>, GitError> {
    match remote.commit_times(heads, depth).await {
        Err(error @ (GitError::TooLarge { .. } | GitError::TimedOut { .. })) => {
            tracing::warn!(url = remote.url(), %error, "old or merged branches may get previews, because their history is unknown");
            Ok(BTreeMap::new())
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unmerged_preview_yields_only_to_a_much_later_push() {
        let day = |number: i64| Rank::ChangedAt(Timestamp(number * 86_400_000_000_000));
        assert!(day(1).yields_to(day(8), true));
        assert!(!day(1).yields_to(day(7), true));
        assert!(!day(1).yields_to(day(100), false));
        assert!(!Rank::Unknown.yields_to(day(100), true));
        assert!(Rank::Merged.yields_to(day(1), false));
    }
}
