//! What the commands and the web interface say about sources.

use super::diff::JobDiff;
use super::source::{Source, SourceFailure, SourceJob};

pub fn short_commit(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}

impl Source {
    /// The settings with their names. Those that are not set have an empty value.
    pub fn facts(&self) -> [(&'static str, String); 13] {
        let settings = &self.settings;
        let follows = match (settings.branch.as_str(), settings.tag.as_str()) {
            _ if !settings.previews.is_empty() => {
                format!("at most {} of the branches {}", settings.max_previews.unwrap_or_default(), settings.previews)
            }
            ("", "") => "the default branch".to_owned(),
            ("", tag) => format!("tag {tag}"),
            (branch, _) => format!("branch {branch}"),
        };
        let owner = self.owner.as_ref().filter(|owner| owner.kind != "anonymous");
        let either = |is_set: bool, set: &str, unset: &str| (if is_set { set } else { unset }).to_owned();
        [
            ("Repository", settings.url.clone()),
            ("Follows", follows),
            ("Preview of", self.preview_of.clone()),
            ("Host", either(settings.preview_domain.is_empty(), &self.preview_host, &format!("BRANCH.{}", settings.preview_domain))),
            ("Path", settings.path.clone()),
            ("Variable files", settings.var_files.join(", ")),
            ("Namespace", settings.namespace.clone()),
            ("Interval", settings.interval.clone()),
            ("Credentials", settings.credentials.clone()),
            ("Signatures", either(settings.allowed_signers.is_empty(), "", "required")),
            ("Drift", either(settings.correct_drift, "corrected", "only shown")),
            ("Pruning", either(settings.prune, "on", "off")),
            ("Rights of", owner.map_or_else(|| "a caller without a token".to_owned(), ToString::to_string)),
        ]
    }

    /// Names the jobs that were rolled back, with the commits that they run. Empty if there are none.
    pub fn running_instead(&self) -> String {
        let rolled_back = self.jobs.iter().filter(|job| !job.running_commit.is_empty());
        rolled_back.map(|job| format!("{} for {}", short_commit(&job.running_commit), job.id)).collect::<Vec<_>>().join(", ")
    }

    /// What happens to its jobs when it is deleted.
    pub fn effect_of_deletion(&self) -> &'static str {
        match (self.settings.previews.is_empty(), self.preview_of.is_empty()) {
            (false, _) => "Its previews are removed with their data.",
            (_, false) => "The preview is removed with its data. It starts anew if its branch still exists.",
            _ => "Its jobs keep running.",
        }
    }
}

impl SourceFailure {
    pub fn heading(&self) -> String {
        match (short_commit(&self.commit), self.stage.as_str()) {
            ("", _) => "The sync fails".to_owned(),
            (commit, "apply") => format!("Commit {commit} is not applied completely"),
            (commit, _) => format!("Commit {commit} is not applied"),
        }
    }
}

impl SourceJob {
    /// The short form of the commit that runs.
    pub fn shown_commit(&self) -> &str {
        short_commit(if self.running_commit.is_empty() { &self.commit } else { &self.running_commit })
    }

    /// What has happened to a job that differs from its file, and the way out.
    pub fn advice(&self, source: &Source) -> Option<String> {
        let (prunes, source) = (source.settings.prune, &source.name);
        let (cause, other_way) = match self.status.as_str() {
            "drifted" => ("It was changed outside of the repository.", "Commit the change"),
            "missing" => ("It was purged.", "Remove its file"),
            "reverted" => ("It runs an earlier version, and waits until its file changes.", "Commit a correction"),
            "orphaned" if !prunes => {
                return Some(format!("Its file was removed. Stop the job, or turn pruning on: pannier source update {source} -prune"));
            }
            _ => return None,
        };
        Some(format!("{cause} {other_way}, or apply the file: pannier source sync -force {source}"))
    }

    /// What would change if the job's file were applied.
    pub fn changes(&self) -> Option<JobDiff> {
        pannier_config::reading::read(self.diff.as_ref()?).ok()
    }
}
