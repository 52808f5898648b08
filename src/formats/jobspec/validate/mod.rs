//! Validates a job. Checks all rules and reports all violations at once, each with the path of the invalid part.

mod advice;
mod backup;
mod cluster_network;
pub mod containers;
mod follow_image;
mod group;
mod guest_disks;
pub(super) mod ingress;
mod node_schedule;
mod on_requests;
mod passthrough;
mod policy;
mod same_node;
mod scaling_policy;
pub(super) mod shares;
mod sizes;
mod staging;
mod task;
mod template_access;
mod unsupported;
mod volumes;
mod workflow;

use std::cell::Cell;
use std::collections::BTreeSet;

use pannier_config::diagnostic::Severity;
use pannier_model::claim::SHARE_KEY;
use pannier_model::version::{Dialect, VersionRequirements};
use pannier_model::{Affinity, ConfigValue, Constraint, Job, JobType, Operand, Spread, neighbours};
use pannier_util::cron::{self, Cron};
use pannier_util::go_regex;

/// A violated rule, or a warning for the author.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub severity: Severity,
    /// A path such as `job.group[web].task[server].driver`.
    pub path: String,
    pub message: String,
    pub help: Option<String>,
}

impl Problem {
    pub fn error(path: impl Into<String>, message: impl Into<String>) -> Self {
        Self { severity: Severity::Error, path: path.into(), message: message.into(), help: None }
    }

    pub fn warning(path: impl Into<String>, message: impl Into<String>) -> Self {
        Self { severity: Severity::Warning, path: path.into(), message: message.into(), help: None }
    }

    #[must_use]
    pub fn with_help(mut self, help: Option<String>) -> Self {
        self.help = help;
        self
    }

    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.path, self.message)
    }
}

/// The highest priority.
pub const MAX_PRIORITY: u8 = 100;

/// The maximum number of regular expressions in a job. Even a short one can take milliseconds to check.
pub const MAX_REGULAR_EXPRESSIONS: usize = 100;
/// The maximum nesting of plain values. The API's responses add levels around them, and JSON readers usually fail at 128.
pub const MAX_NESTING: usize = 64;

/// Returns all errors and warnings for a job. A job without errors can be registered.
pub fn validate(job: &Job) -> Vec<Problem> {
    let mut problems = Vec::new();
    let expressions = Cell::new(0);
    let mut rules = Rules { job, path: "job".to_owned(), problems: &mut problems, expressions: &expressions };
    sizes::names(&mut rules);
    // Every further message would repeat the long name.
    if !rules.problems.is_empty() {
        return problems;
    }
    sizes::environments(&mut rules);
    identity(&mut rules);
    for error in job.shares().filter_map(Result::err) {
        rules.refuse(&format!("meta.{SHARE_KEY}"), error.to_string());
    }
    // The jobs of a project are checked together, when its file is converted.
    if job.project().is_none() && job.one_off_of().is_none() {
        let warnings = shares::share_warnings(&[job]);
        rules.problems.extend(warnings.into_iter().map(|message| Problem::warning(format!("job.meta.{SHARE_KEY}"), message)));
    }
    for (index, datacenter) in job.datacenters.iter().enumerate() {
        rules.reject_if(datacenter.is_empty(), "datacenters", || format!("entry {index} is empty"));
    }
    rules.reject_if(job.datacenters.is_empty(), "datacenters", || "there must be at least one".to_owned());
    constraints(&mut rules, &job.constraints, true);
    affinities(&mut rules, &job.affinities);
    spreads(&mut rules, &job.spreads);
    templates(&mut rules);
    // Only the groups' policies count. Nomad exports the job's own with zeros.
    if let Some(update) = job.update.as_ref().filter(|update| job.groups.iter().any(|group| group.update.as_ref() == Some(update))) {
        policy::update(&mut rules.inside("update"), update);
    }
    passthrough::job(&mut rules, job);
    plain_values(&mut rules, &job.other);
    groups(&mut rules);
    workflow::check(&mut rules);
    ingress::check(&mut rules);
    unsupported::warn(&mut rules);
    advice::warn(&mut rules);
    containers::check(&mut rules);
    same_node::check(&mut rules);
    staging::check(&mut rules);
    problems
}

fn identity(rules: &mut Rules<'_>) {
    let job = rules.job;
    let id = &job.key.id;
    rules.reject_if(id.is_empty(), "id", || "must not be empty".to_owned());
    rules.reject_if(id.contains([' ', '\0']), "id", || format!("{id:?} must not hold spaces or NUL"));
    rules.reject_if(job.name.contains('\0'), "name", || "must not hold NUL".to_owned());
    rules.reject_if(job.key.namespace.is_empty(), "namespace", || "must not be empty".to_owned());
    rules.reject_if(job.node_pool.is_empty(), "node_pool", || "must not be empty".to_owned());
    rules.reject_if(!(1..=MAX_PRIORITY).contains(&job.priority), "priority", || format!("{} is not in 1..={MAX_PRIORITY}", job.priority));
}

/// Checks periodic and parameterized jobs.
fn templates(rules: &mut Rules<'_>) {
    let job = rules.job;
    if let Some(periodic) = &job.periodic {
        rules.reject_if(!job.job_type.is_batch(), "periodic", || {
            format!("a {} job cannot be periodic, only batch and sysbatch", job.job_type.name())
        });
        rules.reject_if(periodic.specs.is_empty(), "periodic.cron", || "is required".to_owned());
        for (index, spec) in periodic.specs.iter().enumerate() {
            let name = if index == 0 { "periodic.cron" } else { "periodic.crons" };
            if let Err(problem) = Cron::parse(spec) {
                rules.refuse(name, problem.to_string());
            }
        }
        if let Err(problem) = cron::zone(&periodic.time_zone) {
            rules.refuse("periodic.time_zone", problem.to_string());
        }
    }
    if let Some(parameterized) = &job.parameterized {
        rules.reject_if(!job.job_type.is_batch(), "parameterized", || {
            format!("a {} job cannot be parameterized, only batch and sysbatch", job.job_type.name())
        });
        let known = ["optional", "required", "forbidden"];
        rules.reject_if(!known.contains(&&*parameterized.payload), "parameterized.payload", || {
            format!("{:?} is not one of {}", parameterized.payload, known.join(", "))
        });
        for key in parameterized.meta_required.iter().filter(|key| parameterized.meta_optional.contains(key)) {
            rules.refuse("parameterized.meta_optional", format!("{key:?} is required too"));
        }
    }
}

fn groups(rules: &mut Rules<'_>) {
    let job = rules.job;
    rules.reject_if(job.groups.is_empty(), "group", || "there must be at least one group".to_owned());
    let mut names = BTreeSet::new();
    for spec in &job.groups {
        rules.reject_if(!names.insert(&spec.name), "group", || format!("there are two groups named {:?}", spec.name));
        group::check(&mut rules.inside(&format!("group[{}]", spec.name)), spec);
    }
}

/// The job to validate, and the path of the current part.
pub struct Rules<'a> {
    job: &'a Job,
    path: String,
    problems: &'a mut Vec<Problem>,
    /// The number of regular expressions so far.
    expressions: &'a Cell<usize>,
}

impl Rules<'_> {
    fn inside(&mut self, part: &str) -> Rules<'_> {
        Rules { job: self.job, path: format!("{}.{part}", self.path), problems: self.problems, expressions: self.expressions }
    }

    fn refuse(&mut self, name: &str, message: String) {
        self.problems.push(Problem::error(format!("{}.{name}", self.path), message));
    }

    fn refuse_with_help(&mut self, name: &str, message: String, help: Option<String>) {
        self.problems.push(Problem::error(format!("{}.{name}", self.path), message).with_help(help));
    }

    fn reject_if(&mut self, broken: bool, name: &str, message: impl FnOnce() -> String) {
        if broken {
            self.refuse(name, message());
        }
    }

    fn warn_if(&mut self, odd: bool, name: &str, message: impl FnOnce() -> String) {
        if odd {
            self.problems.push(Problem::warning(format!("{}.{name}", self.path), message()));
        }
    }

    /// Adds problems with paths relative to the current part.
    fn take(&mut self, problems: Vec<Problem>) {
        let path = &self.path;
        self.problems.extend(problems.into_iter().map(|problem| Problem { path: format!("{path}.{}", problem.path), ..problem }));
    }

    fn regular_expression(&mut self, name: &str, text: &str) {
        let met = self.expressions.get() + 1;
        self.expressions.set(met);
        if met > MAX_REGULAR_EXPRESSIONS {
            // Reported once. Further expressions are not checked.
            self.reject_if(met == MAX_REGULAR_EXPRESSIONS + 1, name, || {
                format!("the job has more than {MAX_REGULAR_EXPRESSIONS} regular expressions")
            });
        // Without the limit on their number, compiling the expressions of one job could take gigabytes.
        } else if let Err(error) = go_regex::compile(text) {
            self.refuse(name, format!("bad regular expression: {error}"));
        }
    }

    fn runs_everywhere(&self) -> bool {
        self.job.job_type == JobType::System
    }
}

/// Checks values that are stored unchanged.
fn plain_values<'a, K: AsRef<str> + 'a>(rules: &mut Rules<'_>, values: impl IntoIterator<Item = (&'a K, &'a ConfigValue)>) {
    for (name, value) in values {
        rules.reject_if(value.depth() > MAX_NESTING, name.as_ref(), || format!("is nested deeper than {MAX_NESTING} levels"));
    }
}

/// `whole_groups`: whether constraints on all instances of a group are allowed here.
fn constraints(rules: &mut Rules<'_>, constraints: &[Constraint], whole_groups: bool) {
    for (index, constraint) in constraints.iter().enumerate() {
        let mut here = rules.inside(&format!("constraint[{index}]"));
        let distinct = matches!(constraint.operand, Operand::DistinctHosts | Operand::DistinctProperty);
        here.reject_if(distinct && !whole_groups, "operator", || format!("`{}` is for jobs and groups", constraint.operand.name()));
        comparison(&mut here, &constraint.left, constraint.operand, &constraint.right);
        nearby(&mut here, &constraint.left, constraint.operand, &constraint.right, true);
        if constraint.operand == Operand::DistinctProperty && !constraint.right.is_empty() {
            let is_count = constraint.right.parse::<u64>().is_ok_and(|count| count > 0);
            here.reject_if(!is_count, "value", || format!("{:?} is not a count of 1 or more", constraint.right));
        }
    }
}

fn comparison(here: &mut Rules<'_>, left: &str, operand: Operand, right: &str) {
    let needs_left = operand != Operand::DistinctHosts;
    let needs_right = !matches!(operand, Operand::DistinctHosts | Operand::DistinctProperty | Operand::IsSet | Operand::IsNotSet);
    here.reject_if(needs_left && left.is_empty(), "attribute", || "is required".to_owned());
    here.reject_if(needs_right && right.is_empty(), "value", || format!("`{}` needs one", operand.name()));
    if operand == Operand::Regexp {
        here.regular_expression("value", right);
    }
    let dialect = match operand {
        Operand::Version => Dialect::Lenient,
        Operand::Semver => Dialect::Semver,
        _ => return,
    };
    let is_interpolated = right.contains("${");
    here.reject_if(!right.is_empty() && !is_interpolated && VersionRequirements::parse(right, dialect).is_none(), "value", || {
        format!("{right:?} is no list of versions such as \">= 1.2, < 2.0\"")
    });
}

/// Checks conditions on other jobs nearby (`${job.<id>}`). Their value is a number of instances.
fn nearby(here: &mut Rules<'_>, left: &str, operand: Operand, right: &str, required: bool) {
    here.reject_if(neighbours::parse(right).is_some(), "value", || "a reference to a job belongs into `attribute`".to_owned());
    let reference = match neighbours::parse(left) {
        None => return,
        Some(Err(problem)) => return here.refuse("attribute", problem),
        Some(Ok(reference)) => reference,
    };
    let everywhere = here.runs_everywhere();
    here.reject_if(everywhere, "attribute", || "a system job runs on every node, whoever else is there".to_owned());
    use Operand::{Equal, Greater, GreaterOrEqual, IsNotSet, IsSet, Less, LessOrEqual, NotEqual};
    let is_presence = matches!(operand, IsSet | IsNotSet);
    let is_number = matches!(operand, Equal | NotEqual | Less | LessOrEqual | Greater | GreaterOrEqual);
    here.reject_if(!is_presence && !is_number, "operator", || {
        format!("`{}` does not compare a number of instances: use is_set, is_not_set, =, !=, <, <=, > or >=", operand.name())
    });
    here.reject_if(is_number && right.trim().parse::<u32>().is_err(), "value", || format!("{right:?} is not a number of instances"));
    if reference.job == here.job.key.id {
        let keeps_apart = matches!(operand, IsNotSet | Less | LessOrEqual);
        here.reject_if(!required || !keeps_apart, "attribute", || {
            "the job itself can only be kept apart, by is_not_set, < or <= in a constraint; to level it out, use `spread`".to_owned()
        });
        here.reject_if(operand == Less && right.trim() == "0", "value", || "no instance would have a place".to_owned());
    }
}

fn affinities(rules: &mut Rules<'_>, affinities: &[Affinity]) {
    let everywhere = rules.runs_everywhere();
    rules
        .reject_if(everywhere && !affinities.is_empty(), "affinity", || "a system job runs on every node and has no affinities".to_owned());
    for (index, affinity) in affinities.iter().enumerate() {
        let mut here = rules.inside(&format!("affinity[{index}]"));
        let distinct = matches!(affinity.operand, Operand::DistinctHosts | Operand::DistinctProperty);
        here.reject_if(distinct, "operator", || format!("`{}` is not for affinities", affinity.operand.name()));
        here.reject_if(!(-100..=100).contains(&affinity.weight) || affinity.weight == 0, "weight", || {
            format!("{} is not in -100..=100, or is 0", affinity.weight)
        });
        comparison(&mut here, &affinity.left, affinity.operand, &affinity.right);
        nearby(&mut here, &affinity.left, affinity.operand, &affinity.right, false);
    }
}

fn spreads(rules: &mut Rules<'_>, spreads: &[Spread]) {
    let everywhere = rules.runs_everywhere();
    rules.reject_if(everywhere && !spreads.is_empty(), "spread", || "a system job runs on every node and has no spreads".to_owned());
    let mut attributes = BTreeSet::new();
    for (index, spread) in spreads.iter().enumerate() {
        let mut here = rules.inside(&format!("spread[{index}]"));
        here.reject_if(spread.attribute.is_empty(), "attribute", || "is required".to_owned());
        here.reject_if(!attributes.insert(&spread.attribute), "attribute", || format!("{:?} is spread over already", spread.attribute));
        here.reject_if(!(1..=100).contains(&spread.weight), "weight", || format!("{} is not in 1..=100", spread.weight));
        let sum: u32 = spread.targets.iter().map(|target| u32::from(target.percent)).sum();
        here.reject_if(sum > 100, "target", || format!("the percents sum up to {sum}, more than 100"));
        let mut values = BTreeSet::new();
        for target in &spread.targets {
            here.reject_if(!values.insert(&target.value), "target", || format!("{:?} is there twice", target.value));
        }
    }
}
