//! The merged rules of all policies of a token, and what they allow.

use std::collections::{BTreeMap, BTreeSet};

use super::Policy;
use super::rules::{Grant, Kind, MergedRule, Rule, RuleSet};
use crate::authorize::{Resource, level_of_access};
use crate::capability::{Area, Capability};
use pannier_model::acl::built_in_policy;
use pannier_model::security::Access;
use pannier_model::{JobKey, Text};

/// What a set of policies allows. The default allows what every holder of a token may do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    sets: [RuleSet; Kind::COUNT],
    /// The jobs to which the rules for their Compose project apply, each with the name of that project.
    project_jobs: BTreeMap<JobKey, Text>,
    /// Those among them that exist for one command.
    command_jobs: BTreeSet<JobKey>,
}

/// A decision with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    pub is_allowed: bool,
    /// The rule that decides, such as `namespace "shop-*"`. `None` if no rule applies.
    pub rule: Option<String>,
    /// Whether that rule says `deny`.
    pub denies: bool,
    /// The policies whose rules with these labels make the decision.
    pub policies: Vec<Text>,
}

/// Whether something is allowed, and the rule that says so.
#[derive(Clone, Copy)]
struct Decision<'a>(bool, Option<&'a MergedRule>);

impl<'a> Decision<'a> {
    const NO: Self = Self(false, None);

    fn by(rule: Option<&'a MergedRule>, capability: Capability) -> Self {
        Self(rule.is_some_and(|merged| merged.rule.grant.allows(capability)), rule)
    }

    /// Allowed if one of the rules allows it.
    fn by_any(mut rules: impl Iterator<Item = &'a MergedRule>, allows: impl Fn(Grant) -> bool) -> Self {
        let found = rules.find(|merged| allows(merged.rule.grant));
        Self(found.is_some(), found)
    }

    fn denies(self) -> bool {
        self.1.is_some_and(|merged| merged.rule.grant.denies)
    }

    /// Asks `other` unless this allows or says `deny`.
    fn or(self, other: impl FnOnce() -> Self) -> Self {
        if self.0 || self.denies() {
            return self;
        }
        let other = other();
        if other.1.is_some() { other } else { self }
    }
}

impl Rights {
    /// The rights of the policies with these names. `rules_of` gives the text of a stored policy; unknown names are ignored. If a text is
    /// invalid, nothing is granted, because it could contain a `deny`.
    pub fn of_policies<'a>(names: impl IntoIterator<Item = &'a Text>, rules_of: impl Fn(&str) -> Option<Text>) -> Self {
        let (mut rights, mut built_in) = (Self::default(), Vec::new());
        for name in names {
            if let Some(access) = built_in_policy(name) {
                built_in.push((name, access));
            } else if let Some(text) = rules_of(name).filter(|text| !text.is_empty()) {
                let Ok(policy) = Policy::parse(&text, name) else { return Self::default() };
                rights.add(name, &policy);
            }
        }
        for (name, access) in built_in {
            rights.add_built_in(name, access);
        }
        rights
    }

    /// The policies that have contributed a rule.
    pub fn policy_names(&self) -> BTreeSet<&Text> {
        self.sets.iter().flat_map(RuleSet::all).flat_map(|merged| &merged.sources).map(|(name, _)| name).collect()
    }

    /// Adds the rules of a policy. Rules with the same labels add up.
    pub fn add(&mut self, name: &Text, policy: &Policy) {
        for rule in &policy.rules {
            self.sets[rule.kind as usize].add(name, rule);
        }
    }

    /// Adds a built-in policy as rules with the label `*`, for a token that also has other policies. It also adds to the rules that are
    /// there already, so a closer label takes nothing away unless it says `deny`.
    pub fn add_built_in(&mut self, name: &Text, access: Access) {
        for (area, kind, label, inner) in [
            (Area::Job, Kind::Namespace, "*", ""),
            (Area::Variable, Kind::Variable, "*", "*"),
            (Area::NodePool, Kind::NodePool, "*", ""),
            (Area::HostVolume, Kind::HostVolume, "*", ""),
            (Area::Node, Kind::Node, "", ""),
            (Area::Agent, Kind::Agent, "", ""),
            (Area::Operator, Kind::Operator, "", ""),
            (Area::Quota, Kind::Quota, "", ""),
        ] {
            let is_granted = |capability: &Capability| capability.area() == area && capability.level() <= level_of_access(access);
            let grant = Grant { capabilities: Capability::ALL.iter().copied().filter(is_granted).collect(), denies: false };
            let set = &mut self.sets[kind as usize];
            let mut labels: BTreeSet<_> = set.all().map(|merged| (merged.rule.label.clone(), merged.rule.inner.clone())).collect();
            labels.insert((label.to_owned(), inner.to_owned()));
            for (label, inner) in labels {
                set.add(name, &Rule { kind, label, inner, grant });
            }
        }
    }

    /// The jobs that have a rule without a pattern.
    pub fn named_jobs(&self) -> impl Iterator<Item = JobKey> {
        self.set(Kind::Job).exact().iter().map(|merged| JobKey::new(merged.rule.label.as_str(), merged.rule.inner.as_str()))
    }

    /// Applies the rules for a project and its variables to another of its jobs, unless a rule names that job.
    pub fn add_project_job(&mut self, job: JobKey, project: Text) {
        if self.named_jobs().all(|named| named != job) {
            self.project_jobs.insert(job, project);
        }
    }

    /// Like [`Self::add_project_job`], for the job of a `compose run`. Whoever may start it may also end it, and delete its variables.
    pub fn add_command_job(&mut self, job: JobKey, project: Text) {
        self.command_jobs.insert(job.clone());
        self.add_project_job(job, project);
    }

    pub fn allows(&self, capability: Capability, resource: Resource<'_>) -> bool {
        self.decide(capability, resource).0
    }

    pub fn explain(&self, capability: Capability, resource: Resource<'_>) -> Explanation {
        let decision = self.decide(capability, resource);
        let (Decision(is_allowed, rule), denies) = (decision, decision.denies());
        let sources = rule.map_or(&[][..], |merged| &merged.sources);
        let decisive = |grant: Grant| if denies { grant.denies } else { grant.allows(capability) };
        let has_decisive = sources.iter().any(|(_, grant)| decisive(*grant));
        let mut policies: Vec<Text> =
            sources.iter().filter(|(_, grant)| !has_decisive || decisive(*grant)).map(|(name, _)| name.clone()).collect();
        policies.dedup();
        Explanation { is_allowed, rule: rule.map(|merged| merged.rule.heading()), denies, policies }
    }

    fn set(&self, kind: Kind) -> &RuleSet {
        &self.sets[kind as usize]
    }

    fn decide(&self, capability: Capability, resource: Resource<'_>) -> Decision<'_> {
        let own = self.of_resource(capability, resource);
        if self.project_jobs.is_empty() {
            return own;
        }
        own.or(|| self.of_project(capability, resource).unwrap_or(Decision::NO))
    }

    /// The decision for the project of a job, or for the same variable of the project.
    fn of_project(&self, capability: Capability, resource: Resource<'_>) -> Option<Decision<'_>> {
        let project_of = |namespace: &str, id: &str| self.project_jobs.get(&JobKey::new(namespace, id));
        match resource {
            Resource::Job(key) | Resource::Allocation { job: Some(key), .. } => {
                let project = JobKey::new(key.namespace.clone(), project_of(&key.namespace, submitted_id(&key.id))?.clone());
                let ends_job = matches!(capability, Capability::DeregisterJob | Capability::PurgeJob | Capability::AllocLifecycle);
                let needed = if ends_job && self.command_jobs.contains(key) { Capability::AllocExec } else { capability };
                Some(self.of_resource(needed, Resource::Job(&project)))
            }
            Resource::Variable { namespace, path } => {
                let below = path.strip_prefix("nomad/jobs/")?;
                let (id, rest) = below.split_at(below.find('/').unwrap_or(below.len()));
                let path = format!("nomad/jobs/{}{rest}", project_of(namespace, id)?);
                let cleans_up = capability == Capability::VariablesDestroy && self.command_jobs.contains(&JobKey::new(namespace, id));
                let needed = if cleans_up { Capability::VariablesWrite } else { capability };
                Some(self.of_resource(needed, Resource::Variable { namespace, path: &path }))
            }
            _ => None,
        }
    }

    fn of_resource(&self, capability: Capability, resource: Resource<'_>) -> Decision<'_> {
        let unlabelled = |kind| Decision::by(self.set(kind).find("", ""), capability);
        match (capability.area(), resource) {
            (Area::Everybody, _) | (Area::Own, Resource::Any) => Decision(true, None),
            (Area::Job, _) => self.of_jobs(capability, resource),
            (Area::Variable, _) => self.of_variables(capability, resource),
            (Area::Namespace, Resource::Namespace(name) | Resource::AnyIn(name)) => self.of_any_in(name, Grant::allows_anything),
            // The list of namespaces is empty for a token without rights in one.
            (Area::Namespace, Resource::Any) => Decision(true, None),
            (Area::Namespace, _) => self.of_jobs(Capability::ListJobs, Resource::Cluster),
            (Area::NodePool, Resource::NodePool(name)) => Decision::by(self.set(Kind::NodePool).find(name, ""), capability),
            (Area::NodePool, _) => self.of_unnamed(Kind::NodePool, capability, resource),
            (Area::HostVolume, Resource::HostVolume(name)) => Decision::by(self.set(Kind::HostVolume).find(name, ""), capability),
            (Area::HostVolume, _) => self.of_unnamed(Kind::HostVolume, capability, resource),
            (Area::Node, _) => unlabelled(Kind::Node),
            (Area::Agent, _) => unlabelled(Kind::Agent),
            (Area::Operator, _) => unlabelled(Kind::Operator),
            (Area::Quota, _) => unlabelled(Kind::Quota),
            (Area::Own | Area::Management, _) => Decision::NO,
        }
    }

    fn of_jobs(&self, capability: Capability, resource: Resource<'_>) -> Decision<'_> {
        // Whoever may read a job may know that it exists.
        let allows = |grant: Grant| grant.allows(capability) || (capability == Capability::ListJobs && grant.allows(Capability::ReadJob));
        let (namespaces, jobs) = (self.set(Kind::Namespace), self.set(Kind::Job));
        let denied = |merged: &&MergedRule| merged.rule.grant.denies;
        match resource {
            Resource::Job(key) | Resource::Allocation { job: Some(key), .. } => {
                let decision = self.of_job(capability, key);
                if capability == Capability::ListJobs { decision.or(|| self.of_job(Capability::ReadJob, key)) } else { decision }
            }
            Resource::AnyIn(name) => self.of_any_in(name, allows),
            Resource::Any => Decision::by_any(namespaces.all().chain(jobs.all()), allows),
            // The allocations on a node are filtered by their jobs.
            Resource::Node(_) if self.allows(Capability::NodeRead, resource) => self.of_jobs(capability, Resource::Any),
            Resource::Node(_) => Decision::NO,
            Resource::Namespace(name) => match jobs.within(name).find(denied) {
                Some(exception) => Decision(false, Some(exception)),
                None => Decision::by(namespaces.find(name, ""), capability),
            },
            _ => match jobs.all().find(denied) {
                Some(exception) => Decision(false, Some(exception)),
                None => self.of_unnamed(Kind::Namespace, capability, Resource::Cluster),
            },
        }
    }

    /// The rule of a job adds to that of its namespace. `deny` in either overrides both.
    fn of_job(&self, capability: Capability, key: &JobKey) -> Decision<'_> {
        let of_namespace = Decision::by(self.set(Kind::Namespace).find(&key.namespace, ""), capability);
        let of_job = Decision::by(self.set(Kind::Job).find(&key.namespace, submitted_id(&key.id)), capability);
        if of_job.denies() { of_job } else { of_namespace.or(|| of_job) }
    }

    fn of_variables(&self, capability: Capability, resource: Resource<'_>) -> Decision<'_> {
        let allows = |grant: Grant| grant.allows(capability);
        match resource {
            Resource::Variable { namespace, path } => {
                let of_namespace = Decision(false, self.set(Kind::Namespace).find(namespace, "").filter(|merged| merged.rule.grant.denies));
                let paths = self.set(Kind::Variable);
                // A path with `*` needs one rule that covers all of it, and no rule within it that lacks the capability.
                let exception = path
                    .strip_suffix('*')
                    .and_then(|prefix| paths.within(namespace).find(|merged| merged.rule.overlaps(prefix) && !allows(merged.rule.grant)));
                of_namespace.or(|| Decision::by(exception.or_else(|| paths.find(namespace, path)), capability))
            }
            Resource::AnyIn(name) => self.of_any_in(name, allows),
            Resource::Any => Decision::by_any(self.set(Kind::Variable).all(), allows),
            _ => Decision::NO,
        }
    }

    /// Whether a rule for the namespace, or for a job or variable in it, allows something.
    fn of_any_in(&self, namespace: &str, allows: impl Fn(Grant) -> bool) -> Decision<'_> {
        let rule = self.set(Kind::Namespace).find(namespace, "");
        let inner = self.set(Kind::Job).within(namespace).chain(self.set(Kind::Variable).within(namespace));
        Decision(rule.is_some_and(|merged| allows(merged.rule.grant)), rule).or(|| Decision::by_any(inner, allows))
    }

    /// For any object of a kind, or else for all of them.
    fn of_unnamed(&self, kind: Kind, capability: Capability, resource: Resource<'_>) -> Decision<'_> {
        let set = self.set(kind);
        if matches!(resource, Resource::Any | Resource::AnyIn(_)) {
            return Decision::by_any(set.all(), |grant| grant.allows(capability));
        }
        let exception = set.all().find(|merged| !merged.rule.grant.allows(capability));
        Decision::by(exception.or_else(|| set.all().find(|merged| merged.rule.label == "*")), capability)
    }
}

/// The id of the parent, for the id of a launched run. Rights for a job cover its runs, also after they were collected.
fn submitted_id(id: &str) -> &str {
    let is_run = |rest: &str| rest.starts_with("/dispatch-") || rest.starts_with("/periodic-");
    id.match_indices('/').find(|(position, _)| is_run(&id[*position..])).map_or(id, |(position, _)| &id[..position])
}
