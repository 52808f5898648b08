//! The versions of the variables that the instances at a site use, and the rules by which these change.
//!
//! ```text
//!   newest --a turn, a correction or a user's restart--> in use --healthy--> proven
//!                                                        in use --fails, with `auto_revert`--> given up; the former one is in use again
//!   given up --a user's restart, a release, or a failure of the former one--> tried again
//! ```
//!
//! The failure of a new version of the job says nothing about a site's value, unless that has failed before. The version that the node
//! restores judges the value.
//!
//! The types contain secrets, so they do not implement `Debug`.

mod reverts;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::reverts::GivenUp;
use pannier_model::project::MAX_FAILURES;
use pannier_model::settings::{SettingsStatus, VariableVersion};
use pannier_model::{AllocId, Allocation, JobKey, Text, site};
use pannier_rpc::node_data::{Data, Subject, VariableEntry};
use pannier_rpc::restart_turn::SettingChange;

/// Which version of each variable a reader gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum View {
    InUse,
    /// What a start gets after a turn for this change.
    After(SettingChange),
    /// The versions in use, but the former one of a site's variable that is on trial.
    FormerOfSite,
}

impl View {
    /// The newest versions that were not given up.
    pub const NEWEST: Self = Self::After(SettingChange::Shared);
}

#[derive(Clone, Default, PartialEq, Eq)]
pub struct Versions(pub(super) BTreeMap<AllocId, Instance>);

/// What the job says about an instance.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The job has `auto_revert`.
    pub goes_back: bool,
    /// Its node starts it by a schedule, so it gets no turns.
    pub is_scheduled: bool,
    /// This version of the job undoes one that has failed.
    pub is_rollback: bool,
    /// It is the rollback of a Compose project, which also restores the variables. Other values of those belong to other releases.
    #[serde(default)]
    pub restores_variables: bool,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    job: JobKey,
    group: Text,
    job_index: u64,
    create_index: u64,
    terms: Terms,
    /// Whether it can run only on this node. A stopped allocation no longer says so.
    pub is_tied: bool,
    /// A release has brought its version of the job, and is undone if the instance does not become healthy.
    #[serde(default)]
    pub is_release_on_trial: bool,
    /// Counts the changes of the versions in use. A verdict applies to one generation.
    pub generation: u64,
    tasks: BTreeMap<Text, TaskVersions>,
    /// At most one for each variable.
    given_up: Vec<GivenUp>,
    /// The version of the site's variable that was given up last, even if it is tried again.
    #[serde(default)]
    failed_site_value: Option<VariableVersion>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct TaskVersions {
    settings: Vec<Setting>,
    /// What its next start may take.
    allowed: Option<SettingChange>,
    /// Its starts since it was last healthy, up to [`MAX_FAILURES`].
    starts: u32,
    /// The node has changed a version since its start.
    must_restart: bool,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Setting {
    subject: Subject,
    in_use: Arc<Data>,
    is_proven: bool,
    /// The last version before `in_use` that has worked. It outlasts the proof, because another service of the job may still fail.
    worked: Option<Arc<Data>>,
    /// The version from which it has gone back to `in_use`.
    failed: Option<Arc<Data>>,
}

impl Setting {
    fn is_site_value_on_trial(&self) -> bool {
        is_of_site(&self.subject) && !self.is_proven && self.worked.is_some()
    }

    /// Whether the version is one of this setting's variables. A site that uses the defaults of its tasks has no variable in use.
    fn reads(&self, version: &VariableVersion) -> bool {
        has_variable(&self.in_use, version) || (is_of_site(&self.subject) && version.is_of_site())
    }
}

fn entries(data: &Data) -> &[VariableEntry] {
    if let Data::Variables(entries) = data { entries } else { &[] }
}

fn version_of(entry: &VariableEntry) -> VariableVersion {
    VariableVersion { namespace: entry.namespace.clone(), path: entry.path.clone(), modify_index: entry.modify_index }
}

fn has_variable(data: &Data, version: &VariableVersion) -> bool {
    entries(data).iter().any(|entry| entry.namespace == version.namespace && entry.path == version.path)
}

fn is_given_up(given_up: &[GivenUp], data: &Data) -> bool {
    entries(data).iter().map(version_of).any(|version| given_up.iter().any(|failed| failed.version == version))
}

/// Whether the servers still supply all variables of `older`.
fn is_still_readable(older: &Data, newest: &Data) -> bool {
    matches!(newest, Data::Variables(_)) && entries(older).iter().all(|entry| has_variable(newest, &version_of(entry)))
}

/// The versions that `newer` has and `older` lacks.
fn news(older: &Data, newer: &Data) -> Vec<VariableVersion> {
    entries(newer).iter().filter(|entry| !entries(older).contains(entry)).map(version_of).collect()
}

fn is_of_site(subject: &Subject) -> bool {
    matches!(subject, Subject::Variable { path, .. } if **path == *site::OWN_VARIABLE)
}

impl Versions {
    /// Begins or updates the record of an allocation. A new one continues that of its predecessor.
    pub fn register(&mut self, allocation: &Allocation, terms: Terms) {
        let job_index = allocation.job.modify_index;
        if let Some(known) = self.0.get_mut(&allocation.id) {
            (known.job_index, known.terms) = (job_index, terms);
            return;
        }
        let mut new = Instance {
            job: allocation.job.key.clone(),
            group: allocation.group.clone(),
            job_index,
            create_index: allocation.create_index,
            terms,
            is_tied: allocation.is_marked_tied(),
            is_release_on_trial: false,
            generation: 0,
            tasks: BTreeMap::new(),
            given_up: Vec::new(),
            failed_site_value: None,
        };
        let mut is_release = false;
        let mut pardoned = Vec::new();
        let earlier = self.0.values().filter(|other| other.is_of_same_group(&new));
        if let Some(predecessor) = earlier.max_by_key(|other| (other.job_index == job_index, other.create_index)) {
            new.tasks.clone_from(&predecessor.tasks);
            new.given_up.clone_from(&predecessor.given_up);
            new.failed_site_value.clone_from(&predecessor.failed_site_value);
            if predecessor.job_index == job_index {
                new.is_release_on_trial = predecessor.is_release_on_trial;
            } else {
                is_release = predecessor.job_index < job_index && !terms.is_rollback;
                new.is_release_on_trial = is_release;
                new.begin_job_version(is_release);
                if terms.is_rollback && predecessor.is_release_on_trial {
                    // The release may have been at fault, and not the value. A site's value is only given up if it has failed before.
                    pardoned.extend(predecessor.given_up.iter().filter(|failed| !failed.version.is_of_site()).cloned());
                }
            }
        }
        let retried: Vec<Text> = if is_release { new.tasks.keys().cloned().collect() } else { Vec::new() };
        self.0.insert(allocation.id, new);
        self.pardon(allocation.id, &pardoned);
        for task in &retried {
            self.retry(allocation.id, task);
        }
    }

    /// Counts a start of the task. `None`: it keeps the versions in use.
    ///
    /// A scheduled run gets the versions that the job's other services use, and the newest ones of all other variables.
    pub fn begin_start(&mut self, id: AllocId, task: &Text) -> Option<Opening> {
        let instance = self.0.get(&id)?;
        if !instance.terms.is_scheduled {
            return self.0.get_mut(&id)?.begin_start(task);
        }
        let mut services: Vec<&Instance> = self.0.values().filter(|other| other.job == instance.job && !other.terms.is_scheduled).collect();
        services.sort_by_key(|service| std::cmp::Reverse(service.create_index));
        let of_services = |own: &Setting| {
            let used = services.iter().flat_map(|service| service.settings()).find(|setting| setting.subject == own.subject)?;
            Some(Setting { is_proven: true, worked: None, failed: None, ..used.clone() })
        };
        let settings = instance.settings().filter_map(of_services).collect();
        self.0.get_mut(&id)?.tasks.insert(task.clone(), TaskVersions { settings, ..TaskVersions::default() });
        None
    }

    /// Removes the records of ended allocations that have a successor. Returns whether there were any.
    pub fn remove_replaced(&mut self, live: &BTreeSet<AllocId>) -> bool {
        let has_successor = |old: &Instance| self.0.values().any(|new| new.is_of_same_group(old) && new.create_index > old.create_index);
        let replaced: Vec<AllocId> =
            self.0.iter().filter(|(id, old)| !live.contains(*id) && has_successor(old)).map(|(id, _)| *id).collect();
        self.0.retain(|id, _| !replaced.contains(id));
        !replaced.is_empty()
    }
}

impl Instance {
    fn is_of_same_group(&self, other: &Self) -> bool {
        self.job == other.job && self.group == other.group
    }

    fn settings(&self) -> impl Iterator<Item = &Setting> {
        self.tasks.values().flat_map(|task| &task.settings)
    }

    /// A new version of the job takes the newest versions, and can go back to those that have worked.
    fn begin_job_version(&mut self, is_release: bool) {
        for task in self.tasks.values_mut() {
            let mut settings = std::mem::take(&mut task.settings);
            settings.retain(|setting| !self.terms.restores_variables || is_of_site(&setting.subject));
            for setting in settings.iter_mut().filter(|setting| setting.is_proven) {
                if is_release {
                    setting.worked = None;
                }
                // A rollback may not work with a value that came with the release.
                setting.is_proven = setting.worked.is_none();
            }
            *task = TaskVersions { settings, allowed: Some(SettingChange::Shared), ..TaskVersions::default() };
        }
    }

    pub fn in_use(&self, task: &str, subject: &Subject) -> Option<Arc<Data>> {
        let setting = self.tasks.get(task)?.settings.iter().find(|setting| setting.subject == *subject)?;
        Some(Arc::clone(&setting.in_use))
    }

    fn former_of_site(&self, task: &str, subject: &Subject) -> Option<Arc<Data>> {
        let setting = self.tasks.get(task)?.settings.iter().find(|setting| setting.subject == *subject)?;
        if setting.is_site_value_on_trial() { setting.worked.clone() } else { None }
    }

    /// The version that a task gets if the servers have `newest`.
    pub fn choose(&self, task: &str, subject: &Subject, newest: &Arc<Data>, view: View) -> Arc<Data> {
        let is_allowed = match view {
            View::InUse => false,
            View::FormerOfSite => {
                return self.former_of_site(task, subject).unwrap_or_else(|| self.choose(task, subject, newest, View::InUse));
            }
            View::After(SettingChange::OwnSite) => is_of_site(subject),
            View::After(SettingChange::Shared | SettingChange::Correction) => true,
        };
        let stays = !is_allowed || is_given_up(&self.given_up, newest);
        let in_use = self.in_use(task, subject).filter(|in_use| stays && is_still_readable(in_use, newest));
        in_use.unwrap_or_else(|| Arc::clone(newest))
    }

    /// Erases the values of variables that the servers have deleted or denied.
    pub fn erase_unreadable(&mut self, task: &str, subject: &Subject, newest: &Data) {
        let Some(task) = self.tasks.get_mut(task) else { return };
        task.settings.retain(|setting| setting.subject != *subject || is_still_readable(&setting.in_use, newest));
        for setting in task.settings.iter_mut().filter(|setting| setting.subject == *subject) {
            setting.worked.take_if(|worked| !is_still_readable(worked, newest));
            setting.failed.take_if(|failed| !is_still_readable(failed, newest));
        }
    }

    /// Puts the version into use that [`Self::choose`] returns.
    pub fn take(&mut self, task: &Text, subject: &Subject, newest: &Arc<Data>, view: View) {
        self.erase_unreadable(task, subject, newest);
        let chosen = self.choose(task, subject, newest, view);
        if !matches!(*chosen, Data::Variables(_)) || self.in_use(task, subject).as_ref() == Some(&chosen) {
            return;
        }
        self.generation += 1;
        self.given_up.retain(|failed| !has_variable(&chosen, &failed.version) || is_given_up(std::slice::from_ref(failed), &chosen));
        let task = self.tasks.entry(task.clone()).or_default();
        let Some(setting) = task.settings.iter_mut().find(|setting| setting.subject == *subject) else {
            task.settings.push(Setting { subject: subject.clone(), in_use: chosen, is_proven: false, worked: None, failed: None });
            return;
        };
        task.starts = 1;
        let former = std::mem::replace(&mut setting.in_use, chosen);
        setting.failed = None;
        if std::mem::take(&mut setting.is_proven) {
            // A correction replaces a value with which the task fails.
            setting.worked = (view != View::After(SettingChange::Correction)).then_some(former);
        }
    }

    /// Lets the task's next start take newer versions.
    pub fn allow(&mut self, task: &Text, change: SettingChange) {
        self.tasks.entry(task.clone()).or_default().allowed = Some(change);
    }

    fn begin_start(&mut self, task: &Text) -> Option<Opening> {
        let task = self.tasks.entry(task.clone()).or_default();
        let is_failing = task.starts >= MAX_FAILURES || task.settings.iter().any(|setting| !setting.is_proven);
        task.starts = MAX_FAILURES.min(task.starts + 1);
        task.must_restart = false;
        let subjects: BTreeSet<Subject> = task.settings.iter().map(|setting| setting.subject.clone()).collect();
        let allowed = task.allowed.take();
        (!subjects.is_empty() && (is_failing || allowed.is_some())).then_some(Opening { subjects, allowed })
    }

    /// Whether the instance has not been healthy since it started.
    pub fn awaits_verdict(&self) -> bool {
        self.is_unproven() || self.tasks.values().any(|task| task.starts > 0)
    }

    pub fn is_unproven(&self) -> bool {
        self.settings().any(|setting| !setting.is_proven)
    }

    /// Whether the instance does not work with the versions in use.
    pub fn is_failing(&self) -> bool {
        self.tasks.values().any(|task| task.starts >= MAX_FAILURES)
    }

    pub fn note_failure(&mut self) {
        self.tasks.values_mut().for_each(|task| task.starts = MAX_FAILURES);
    }

    /// The instance has been healthy.
    pub fn prove(&mut self, generation: u64) {
        self.is_release_on_trial = false;
        if self.generation != generation {
            return;
        }
        for task in self.tasks.values_mut() {
            task.starts = 0;
            task.settings.iter_mut().for_each(|setting| setting.is_proven = true);
        }
    }

    /// The tasks that have started with a version which the node has changed since.
    pub fn tasks_to_restart(&self) -> Vec<Text> {
        self.tasks.iter().filter(|(_, task)| task.must_restart).map(|(name, _)| name.clone()).collect()
    }

    /// The task no longer runs with such a version.
    pub fn note_ended(&mut self, task: &Text) {
        self.tasks.entry(task.clone()).or_default().must_restart = false;
    }

    /// The failed versions in whose place this instance uses another one.
    pub fn given_up(&self) -> impl Iterator<Item = &GivenUp> {
        self.given_up.iter().filter(|failed| {
            let avoids = |setting: &Setting| !is_given_up(std::slice::from_ref(*failed), &setting.in_use);
            self.settings().any(|setting| setting.reads(&failed.version) && avoids(setting))
        })
    }

    pub fn status(&self) -> SettingsStatus {
        let unproven: Vec<&Setting> = self.settings().filter(|setting| !setting.is_proven).collect();
        SettingsStatus {
            given_up: self.given_up().filter(|failed| failed.is_reported()).map(|failed| failed.version.clone()).collect(),
            tries_site_variable: !unproven.is_empty() && unproven.iter().all(|setting| setting.is_site_value_on_trial()),
        }
    }
}

/// A start that may take newer versions.
pub struct Opening {
    pub subjects: BTreeSet<Subject>,
    /// `None`: the task does not work, and may take a correction if the servers agree.
    pub allowed: Option<SettingChange>,
}

#[cfg(test)]
mod tests;
