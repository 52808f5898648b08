//! When the services of a job on a node give a version up, and when they try it again.
//!
//! After the rollback of a release, the restored version tries a site's new value, at the latest in the next window. A failed value is
//! tried again after a user's restart or a release, or if the former one fails too.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Instance, Setting, Versions, entries, is_given_up, is_of_site, news, version_of};
use pannier_model::settings::VariableVersion;
use pannier_model::{AllocId, Text};
use pannier_rpc::node_data::{Data, Subject};
use pannier_rpc::restart_turn::SettingChange;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GivenUp {
    pub version: VariableVersion,
    pub fault: Fault,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Fault {
    #[error("group {0:?} has not become healthy with it")]
    Unhealthy(Text),
    #[error("a template of group {group:?} cannot be rendered with the new values; {}", describe_lack(.lacking))]
    Template {
        group: Text,
        task: Text,
        /// The newest versions of all that the task has read. The fault lasts until one of them changes.
        read: Vec<(Subject, Vec<VariableVersion>)>,
        /// No other variable was new.
        is_certain: bool,
        /// The names of the items that only the former value of the site's variable has.
        lacking: Vec<String>,
    },
}

fn describe_lack(names: &[String]) -> String {
    if names.is_empty() { "an item may be missing".to_owned() } else { format!("they lack {}", names.join(", ")) }
}

fn lost_items(older: &Data, newer: &Data) -> Vec<String> {
    let names = entries(older).iter().flat_map(|entry| entry.items.keys());
    names.filter(|name| entries(newer).iter().all(|entry| !entry.items.contains_key(*name))).cloned().collect()
}

impl GivenUp {
    /// Whether the servers learn of it. A shared variable halts the job's restart, so a suspicion is not enough.
    pub(super) fn is_reported(&self) -> bool {
        self.version.is_of_site() || !matches!(self.fault, Fault::Template { is_certain: false, .. })
    }

    fn is_in(&self, data: &Data) -> bool {
        is_given_up(std::slice::from_ref(self), data)
    }
}

fn versions_in(data: &Data) -> Vec<VariableVersion> {
    entries(data).iter().map(version_of).collect()
}

impl Versions {
    /// The instance has failed. With `auto_revert`, the job goes back from the versions that the instance has on trial.
    ///
    /// A site's value stays on trial if a release fails, unless it has failed before. Other variables may have come with the release,
    /// so it judges them until its rollback is on the node.
    pub fn fail(&mut self, id: AllocId, generation: u64) {
        let is_rolled_back = self.is_rolled_back(id);
        let Some(instance) = self.0.get_mut(&id).filter(|instance| instance.generation == generation) else { return };
        instance.note_failure();
        if is_rolled_back {
            return;
        }
        let failed_before = instance.failed_site_value.as_ref();
        let has_failed_before = |setting: &Setting| failed_before.is_some_and(|failed| versions_in(&setting.in_use).contains(failed));
        let is_excused = |setting: &Setting| instance.is_release_on_trial && is_of_site(&setting.subject) && !has_failed_before(setting);
        let on_trial = instance.settings().filter(|setting| !setting.is_proven && !is_excused(setting));
        let versions = on_trial.filter_map(|setting| Some(news(setting.worked.as_ref()?, &setting.in_use))).flatten().collect();
        let fault = Fault::Unhealthy(instance.group.clone());
        self.give_up(id, versions, &fault);
    }

    /// The instance has failed with the former versions, too, so the job returns to those that it has given up for this instance.
    /// Returns whether there were any.
    pub fn undo_revert(&mut self, id: AllocId, generation: u64) -> bool {
        let Some(instance) = self.0.get(&id).filter(|instance| instance.generation == generation) else { return false };
        let fault = Fault::Unhealthy(instance.group.clone());
        let is_kept = |failed: &GivenUp| instance.settings().filter_map(|setting| setting.failed.as_ref()).any(|data| failed.is_in(data));
        let undone: Vec<GivenUp> = instance.given_up.iter().filter(|failed| failed.fault == fault && is_kept(failed)).cloned().collect();
        self.pardon(id, &undone);
        for other in self.of_same_job(id) {
            other.switch(|setting| {
                let Some(failed) = setting.failed.take_if(|data| is_given_up(&undone, data)) else { return false };
                setting.worked = Some(std::mem::replace(&mut setting.in_use, failed));
                setting.is_proven = false;
                true
            });
        }
        !undone.is_empty()
    }

    /// A template of the task works with the versions in use, but not with the `newest` ones.
    pub fn refuse(&mut self, id: AllocId, task: &Text, newest: &[(Subject, Arc<Data>)]) {
        let Some(instance) = self.0.get(&id) else { return };
        let mut versions = Vec::new();
        let mut lacking = Vec::new();
        for (subject, data) in newest.iter().filter(|(_, data)| !is_given_up(&instance.given_up, data)) {
            let Some(in_use) = instance.in_use(task, subject) else { continue };
            versions.extend(news(&in_use, data));
            if is_of_site(subject) {
                lacking.extend(lost_items(&in_use, data));
            }
        }
        let read = newest.iter().map(|(subject, data)| (subject.clone(), versions_in(data))).collect();
        let fault = Fault::Template { group: instance.group.clone(), task: task.clone(), read, is_certain: versions.len() == 1, lacking };
        self.give_up(id, versions, &fault);
    }

    /// A task that is starting returns to [`super::View::FormerOfSite`], because its templates work only with that.
    pub fn refuse_site_value(&mut self, id: AllocId, task: &Text) {
        let Some(instance) = self.0.get_mut(&id) else { return };
        let mut settings = instance.tasks.get_mut(task).into_iter().flat_map(|task| &mut task.settings);
        let Some(setting) = settings.find(|setting| setting.is_site_value_on_trial()) else { return };
        let Some(worked) = setting.worked.take() else { return };
        let refused = (setting.subject.clone(), std::mem::replace(&mut setting.in_use, worked));
        setting.is_proven = true;
        instance.generation += 1;
        self.refuse(id, task, &[refused]);
    }

    /// Lets the task's next start take the newest versions of its variables, even those that the job has given up.
    pub fn retry(&mut self, id: AllocId, task: &Text) {
        let Some(instance) = self.0.get_mut(&id) else { return };
        instance.allow(task, SettingChange::Shared);
        let settings = instance.tasks.get(task).into_iter().flat_map(|task| &task.settings);
        let is_read = |failed: &&GivenUp| settings.clone().any(|setting| setting.reads(&failed.version));
        let retried: Vec<GivenUp> = instance.given_up.iter().filter(is_read).cloned().collect();
        self.pardon(id, &retried);
    }

    /// These versions no longer count as given up in the job of the instance.
    pub fn pardon(&mut self, id: AllocId, pardoned: &[GivenUp]) {
        for other in self.of_same_job(id) {
            other.given_up.retain(|failed| pardoned.iter().all(|given_up| given_up.version != failed.version));
        }
    }

    /// Whether the instance is of a release that has never worked here, and whose rollback the node has.
    fn is_rolled_back(&self, id: AllocId) -> bool {
        let Some(release) = self.0.get(&id).filter(|instance| instance.is_release_on_trial) else { return false };
        self.0.values().any(|other| other.job == release.job && other.job_index > release.job_index && other.terms.is_rollback)
    }

    fn give_up(&mut self, id: AllocId, versions: Vec<VariableVersion>, fault: &Fault) {
        if self.0.get(&id).is_none_or(|instance| !instance.terms.goes_back) {
            return;
        }
        for version in versions {
            let failed = GivenUp { version, fault: fault.clone() };
            self.of_same_job(id).for_each(|other| other.go_back(&failed));
        }
    }

    fn of_same_job(&mut self, id: AllocId) -> impl Iterator<Item = &mut Instance> {
        let job = self.0.get(&id).map(|instance| instance.job.clone());
        self.0.values_mut().filter(move |other| job.as_ref() == Some(&other.job))
    }
}

impl Instance {
    /// What was given up for a template of the task, if one of its variables has changed since.
    pub fn outdated_faults(&self, name: &Text, newest: &[(Subject, Arc<Data>)]) -> Vec<GivenUp> {
        let has_changed = |(subject, versions): &(Subject, Vec<VariableVersion>)| {
            newest.iter().any(|(other, data)| other == subject && versions_in(data) != *versions)
        };
        let is_outdated = |failed: &&GivenUp| match &failed.fault {
            Fault::Template { group, task, read, .. } => *group == self.group && task == name && read.iter().any(has_changed),
            Fault::Unhealthy(_) => false,
        };
        self.given_up.iter().filter(is_outdated).cloned().collect()
    }

    fn go_back(&mut self, failed: &GivenUp) {
        self.given_up.retain(|other| other.version.namespace != failed.version.namespace || other.version.path != failed.version.path);
        self.given_up.push(failed.clone());
        if failed.version.is_of_site() {
            self.failed_site_value = Some(failed.version.clone());
        }
        self.switch(|setting| {
            let is_affected = failed.is_in(&setting.in_use);
            let Some(worked) = setting.worked.take_if(|_| is_affected) else { return false };
            setting.failed = Some(std::mem::replace(&mut setting.in_use, worked));
            setting.is_proven = true;
            true
        });
    }

    /// `change` returns whether it has put another version into use. The task then has to restart.
    fn switch(&mut self, change: impl Fn(&mut Setting) -> bool) {
        let before = self.generation;
        for task in self.tasks.values_mut() {
            for setting in &mut task.settings {
                if change(setting) {
                    task.must_restart = true;
                    self.generation += 1;
                }
            }
        }
        if self.generation != before {
            self.tasks.values_mut().for_each(|task| task.starts = 0);
        }
    }
}
