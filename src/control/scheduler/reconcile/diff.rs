//! Decides whether a newer specification of a group needs new instances or can be applied to the running ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Context;
use crate::view::StateView;
use pannier_model::in_place::runs_alike;
use pannier_model::{Job, JobRef, TaskGroup, Text};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Difference {
    /// The allocation runs the newest specification.
    Same,
    /// No difference that requires a running instance to be replaced.
    InPlace,
    Destructive,
}

/// Compares the newest job with older specifications, each once per group.
pub struct Comparison<'a> {
    context: &'a Context<'a>,
    known: BTreeMap<(JobRef, Text), VersionComparison>,
}

#[derive(Clone, Copy)]
struct VersionComparison {
    difference: Difference,
    /// The job was stopped in between, and registered again.
    restarted: bool,
}

impl<'a> Comparison<'a> {
    pub fn new(context: &'a Context<'a>) -> Self {
        Self { context, known: BTreeMap::new() }
    }

    /// How the specification `old` of `group` differs from the newest.
    pub fn difference(&mut self, old: &JobRef, group: &TaskGroup) -> Difference {
        self.known(old, group).difference
    }

    /// The rank of an instance among those with its name. A held one keeps the name, although it is outdated.
    pub fn rank(&mut self, allocation: &pannier_model::Allocation, group: &TaskGroup) -> (bool, Difference) {
        let is_held = self.context.versions.holds(allocation.node_id) && !allocation.is_terminal();
        (!is_held, self.difference(&allocation.job, group))
    }

    /// Whether an instance that finished under `old` must run again: its work changed, or the job was stopped and started.
    pub fn must_run_again(&mut self, old: &JobRef, group: &TaskGroup) -> bool {
        let known = self.known(old, group);
        known.difference == Difference::Destructive || known.restarted
    }

    /// Whether the job was stopped, and started again, since `old`.
    pub fn was_restarted(&mut self, old: &JobRef, group: &TaskGroup) -> bool {
        self.known(old, group).restarted
    }

    fn known(&mut self, old: &JobRef, group: &TaskGroup) -> VersionComparison {
        if *old == self.context.reference {
            return VersionComparison { difference: Difference::Same, restarted: false };
        }
        let key = (old.clone(), group.name.clone());
        let context = self.context;
        *self.known.entry(key).or_insert_with(|| compare(context.view, context.job, old, group))
    }
}

/// [`Comparison::difference`] outside of a reconciliation.
pub fn difference(view: &dyn StateView, job: &Job, old: &JobRef, group: &TaskGroup) -> Difference {
    if *old == job.reference() { Difference::Same } else { compare(view, job, old, group).difference }
}

fn compare(view: &dyn StateView, job: &Job, old: &JobRef, group: &TaskGroup) -> VersionComparison {
    let destructive = VersionComparison { difference: Difference::Destructive, restarted: false };
    // `old` belongs to a purged job with the same name, or its specification is no longer stored.
    if old.modify_index < job.create_index {
        return destructive;
    }
    let Some(old_job) = view.job_spec(old) else {
        return destructive;
    };
    let Some(old_group) = old_job.group(&group.name) else {
        return destructive;
    };
    let is_pinned = group.tasks.iter().any(|task| job.pinned_digest(&group.name, task).is_some());
    if !runs_alike(&old_job, old_group, job, group) || (is_pinned && job.has_other_digests(&old_job, group)) {
        return destructive;
    }
    let between = |other: &Arc<Job>| (old.version + 1..job.version).contains(&other.version);
    let restarted = view.job_versions(&job.key).iter().any(|other| other.stop && between(other));
    VersionComparison { difference: Difference::InPlace, restarted }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::task::{Artifact, Template, VolumeMount};
    use pannier_model::{ConfigValue, JobType, Lifecycle, LifecycleHook, MebiBytes, fixtures};

    fn template() -> Template {
        Template {
            source: "".into(),
            destination: "local/a".into(),
            data: "a".into(),
            change_mode: "restart".into(),
            change_signal: "".into(),
            perms: "0644".into(),
            left_delimiter: "{{".into(),
            right_delimiter: "}}".into(),
            splay: Default::default(),
            env: false,
            once: false,
            error_on_missing_key: false,
        }
    }

    fn artifact() -> Artifact {
        let (options, headers) = Default::default();
        Artifact { source: "http://a/b".into(), destination: "local/".into(), mode: "any".into(), options, headers, insecure: false }
    }

    fn mount() -> VolumeMount {
        VolumeMount { volume: "data".into(), destination: "/data".into(), read_only: false, propagation_mode: "private".into() }
    }

    /// Each case changes a job with one group and one task, and says whether its instances are replaced for that.
    #[test]
    fn what_an_instance_is_replaced_for() {
        let kept = |name: &str| BTreeMap::from([(Text::from(name), ConfigValue::Bool(true))]);
        type Case<'a> = (&'a str, bool, &'a dyn Fn(&mut Job));
        let cases: [Case<'_>; 45] = [
            ("nothing", false, &|_| ()),
            ("a task more", true, &|job| job.groups[0].tasks.push(fixtures::task("side"))),
            ("a task's name", true, &|job| job.groups[0].tasks[0].name = "other".into()),
            ("driver", true, &|job| job.groups[0].tasks[0].driver = "raw_exec".into()),
            ("user", true, &|job| job.groups[0].tasks[0].user = "nobody".into()),
            ("config", true, &|job| job.groups[0].tasks[0].config = ConfigValue::Map([("run_for".into(), ConfigValue::Bool(true))].into())),
            ("an empty config", false, &|job| job.groups[0].tasks[0].config = ConfigValue::Null),
            ("env", true, &|job| drop(job.groups[0].tasks[0].env.insert("A".into(), "b".into()))),
            ("meta of the job", true, &|job| drop(job.meta.insert("a".into(), "b".into()))),
            ("meta of the group", true, &|job| drop(job.groups[0].meta.insert("a".into(), "b".into()))),
            ("meta of the task", true, &|job| drop(job.groups[0].tasks[0].meta.insert("a".into(), "b".into()))),
            ("memory", true, &|job| job.groups[0].tasks[0].resources.memory = MebiBytes(7)),
            ("cores", true, &|job| job.groups[0].tasks[0].resources.cores = 1),
            ("disk", true, &|job| job.groups[0].ephemeral_disk.size = MebiBytes(7)),
            ("a network", true, &|job| job.groups[0].networks.push(Default::default())),
            ("a volume", true, &|job| drop(job.groups[0].volumes.insert("v".into(), crate::testing::volume("data")))),
            ("leader", true, &|job| job.groups[0].tasks[0].leader = true),
            ("logs.disabled", true, &|job| job.groups[0].tasks[0].logs.disabled = true),
            ("render_templates", true, &|job| job.groups[0].restart.render_templates = true),
            ("render_templates of the task", true, &|job| {
                let policy = pannier_model::policy::RestartPolicy { render_templates: true, ..job.groups[0].restart.clone() };
                job.groups[0].tasks[0].restart = Some(policy);
            }),
            ("max_run_duration", true, &|job| job.groups[0].max_run_duration = Some(std::time::Duration::from_secs(9))),
            ("lifecycle", true, &|job| job.groups[0].tasks[0].lifecycle = Some(Lifecycle { hook: LifecycleHook::Prestart, sidecar: true })),
            ("a template", true, &|job| job.groups[0].tasks[0].templates.push(template())),
            ("an artifact", true, &|job| job.groups[0].tasks[0].artifacts.push(artifact())),
            ("a mount", true, &|job| job.groups[0].tasks[0].volume_mounts.push(mount())),
            ("the payload's file", true, &|job| job.groups[0].tasks[0].dispatch_payload_file = Some("input".into())),
            ("payload", true, &|job| job.payload = vec![1]),
            ("vault", true, &|job| job.groups[0].tasks[0].other = kept("Vault")),
            ("identities", true, &|job| job.groups[0].tasks[0].other = kept("Identities")),
            ("consul of the group", true, &|job| job.groups[0].other = kept("Consul")),
            ("a service's sidecar", true, &|job| job.groups[0].other = kept("Services[0].Connect")),
            ("a service's weights", false, &|job| job.groups[0].other = kept("Services[0].Weights")),
            ("a check's notes", false, &|job| job.groups[0].tasks[0].other = kept("Services[0].Checks[1].Notes")),
            ("actions", false, &|job| job.groups[0].tasks[0].other = kept("Actions")),
            ("scaling policies", false, &|job| job.groups[0].tasks[0].other = kept("ScalingPolicies")),
            ("count", false, &|job| job.groups[0].count = 9),
            ("priority", false, &|job| job.priority = 9),
            ("a constraint", false, &|job| job.constraints.push(crate::testing::constraint("${meta.a}", "is_set", ""))),
            ("restart", false, &|job| job.groups[0].restart.attempts = 9),
            ("reschedule", false, &|job| job.groups[0].reschedule.attempts = 9),
            ("kill_timeout", false, &|job| job.groups[0].tasks[0].kill_timeout = std::time::Duration::from_secs(9)),
            ("kill_signal", false, &|job| job.groups[0].tasks[0].kill_signal = "SIGHUP".into()),
            ("shutdown_delay", false, &|job| job.groups[0].shutdown_delay = std::time::Duration::from_secs(9)),
            ("log size", false, &|job| job.groups[0].tasks[0].logs.max_files = 3),
            ("update", false, &|job| job.groups[0].update = Some(Default::default())),
        ];
        let old = fixtures::job("j", JobType::Service, 1);
        for (name, is_replaced, change) in cases {
            let mut new = old.clone();
            change(&mut new);
            assert_eq!(!runs_alike(&old, &old.groups[0], &new, &new.groups[0]), is_replaced, "{name}");
        }
    }
}
