//! Reads a `policy` block.

use std::cell::RefCell;
use std::time::Duration;

use crate::block::{Block, Finding, Severity};
use crate::policy::{Aggregate, Check, Policy, Resource, Source};
use crate::schedule::Schedule;
use crate::strategy::{Action, Strategy};
use pannier_model::ConfigValue;
use pannier_util::suggest::did_you_mean;

/// The defaults of nomad-autoscaler.
const INTERVAL: Duration = Duration::from_secs(10);
const COOLDOWN: Duration = Duration::from_secs(300);
const WINDOW: Duration = Duration::from_secs(60);
const TOLERANCE: f64 = 0.01;
const TRIGGER: i64 = 5;

/// The short form has the tolerance of Kubernetes, and answers a step in load within 30 s.
const SHORT_TOLERANCE: f64 = 0.1;
const SHORT_INTERVAL: Duration = Duration::from_secs(5);

/// These limit the requests that one policy causes.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_CHECKS: usize = 16;
const MAX_QUERY: usize = 8192;

const SOURCES: [&str; 3] = ["nomad-apm", "prometheus", "url"];
const STRATEGIES: [&str; 4] = ["target-value", "pass-through", "fixed-value", "threshold"];

#[derive(Clone, Debug)]
pub struct Parsed {
    /// `None` if the leader cannot run it. The findings then say why.
    pub policy: Option<Policy>,
    pub findings: Vec<Finding>,
}

pub fn parse(value: &ConfigValue) -> Parsed {
    let findings = RefCell::new(Vec::new());
    let policy = policy(&Block::new(value, &findings));
    let mut findings = findings.into_inner();
    findings.dedup();
    Parsed { policy: findings.iter().all(|finding| finding.severity == Severity::Warning).then_some(policy), findings }
}

fn policy(block: &Block<'_>) -> Policy {
    block.knows(&[
        "cooldown",
        "cooldown_on_scale_up",
        "evaluation_interval",
        "on_check_error",
        "schedule",
        "check",
        "target",
        "target_cpu",
        "target_memory",
        "target_requests",
    ]);
    if block.has("target") {
        unsupported(block, "target", "only the group itself can be scaled", None);
    }
    let must_work = must_work(block, "on_check_error").unwrap_or(false);
    let average = |resource| Source::Usage { aggregate: Aggregate::Average, resource };
    let mut checks = Vec::new();
    for (key, source) in [
        ("target_cpu", average(Resource::CpuAllocated)),
        ("target_memory", average(Resource::MemoryAllocated)),
        ("target_requests", Source::Requests),
    ] {
        let target = block.positive(key);
        if key != "target_requests" && target.is_some_and(|target| target > 0.0 && target < 1.0) {
            block.note(Severity::Warning, key, "is less than 1 %".to_owned(), Some("it is a percentage: write 70 for 70 %".to_owned()));
        }
        let strategy = target.map(|target| Strategy::Target { target, tolerance: SHORT_TOLERANCE });
        checks.extend(strategy.map(|strategy| plain_check(key.trim_start_matches("target_"), source, strategy, must_work)));
    }
    let is_short = !checks.is_empty();
    let blocks = block.labelled("check");
    if blocks.len() > MAX_CHECKS {
        unsupported(block, "check", &format!("there are more than {MAX_CHECKS}"), None);
    } else if !is_short && !block.has("check") && !["target_cpu", "target_memory", "target_requests"].iter().any(|key| block.has(key)) {
        unsupported(block, "check", "there is none", Some("add a `check` block, or `target_cpu = 70`".to_owned()));
    }
    checks.extend(blocks.iter().take(MAX_CHECKS).filter_map(|(name, block)| check(name, block, must_work)));
    let interval = block.duration("evaluation_interval").unwrap_or(if is_short { SHORT_INTERVAL } else { INTERVAL });
    if interval < MIN_INTERVAL {
        block.note(Severity::Warning, "evaluation_interval", "counts as 1s, which is the least".to_owned(), None);
    }
    let cooldown = block.duration("cooldown").unwrap_or(COOLDOWN);
    let cooldown_up = block.duration("cooldown_on_scale_up").unwrap_or(if is_short { Duration::ZERO } else { cooldown });
    Policy { interval: interval.max(MIN_INTERVAL), cooldown, cooldown_up, checks, schedule: Schedule::read(block) }
}

fn plain_check(name: &str, source: Source, strategy: Strategy, must_work: bool) -> Check {
    let (name, group) = (name.to_owned(), String::new());
    Check { name, source, group, strategy, max_up: u32::MAX, max_down: u32::MAX, window: WINDOW, must_work, schedule: None }
}

fn unsupported(block: &Block<'_>, key: &str, problem: &str, help: Option<String>) {
    block.note(Severity::Unsupported, key, format!("{problem}, so only an outside autoscaler can run this policy"), help);
}

fn must_work(block: &Block<'_>, key: &str) -> Option<bool> {
    let word = block.text(key)?;
    if !["ignore", "fail"].contains(&word) {
        block.refuse(key, "must be \"ignore\" or \"fail\"");
    }
    Some(word == "fail")
}

fn check(name: &str, block: &Block<'_>, policy_must_work: bool) -> Option<Check> {
    let window = "query_window";
    block.knows(&["source", "query", window, "query_window_offset", "group", "on_error", "strategy", "schedule", "service", "field"]);
    let strategies = block.labelled("strategy");
    let [(kind, settings)] = &strategies[..] else {
        block.refuse("strategy", "a check needs exactly one, such as `strategy \"target-value\" { target = 70 }`");
        return None;
    };
    let strategy = strategy(kind, settings, block);
    let source = if *kind == "fixed-value" { Some(Source::None) } else { source(block) };
    // -1 means no limit.
    let limit = |key| settings.whole(key, -1).and_then(|limit| u32::try_from(limit).ok()).unwrap_or(u32::MAX);
    Some(Check {
        group: block.text("group").unwrap_or_default().to_owned(),
        max_up: limit("max_scale_up"),
        max_down: limit("max_scale_down"),
        window: if block.text(window) == Some("instant") { Duration::ZERO } else { block.duration(window).unwrap_or(WINDOW) },
        schedule: Schedule::read(block),
        ..plain_check(name, source?, strategy?, must_work(block, "on_error").unwrap_or(policy_must_work))
    })
}

fn strategy(kind: &str, block: &Block<'_>, check: &Block<'_>) -> Option<Strategy> {
    let knows = |own: &[&str]| block.knows(&[own, &["max_scale_up", "max_scale_down"]].concat());
    let require = |key: &str| {
        if !block.has(key) {
            block.refuse(key, "is required");
        }
    };
    let count = |key: &str| block.whole(key, 0).map(|count| u32::try_from(count).unwrap_or(u32::MAX));
    match kind {
        "target-value" => {
            knows(&["target", "threshold"]);
            require("target");
            let tolerance = block.number("threshold").unwrap_or(TOLERANCE);
            if tolerance < 0.0 {
                block.refuse("threshold", "must be 0 or more");
            }
            Some(Strategy::Target { target: block.positive("target")?, tolerance })
        }
        "pass-through" => {
            knows(&[]);
            Some(Strategy::PassThrough)
        }
        "fixed-value" => {
            knows(&["value"]);
            require("value");
            count("value").map(Strategy::Fixed)
        }
        "threshold" => {
            knows(&["lower_bound", "upper_bound", "delta", "percentage", "value", "within_bounds_trigger"]);
            let lower = block.number("lower_bound").unwrap_or(f64::NEG_INFINITY);
            let upper = block.number("upper_bound").unwrap_or(f64::INFINITY);
            if !block.has("lower_bound") && !block.has("upper_bound") {
                block.refuse("lower_bound", "this or `upper_bound` is required");
            } else if lower >= upper {
                block.refuse("lower_bound", "must be less than `upper_bound`");
            }
            if ["delta", "percentage", "value"].iter().filter(|key| block.has(key)).count() != 1 {
                block.refuse("delta", "exactly one of `delta`, `percentage` and `value` is required");
            }
            let trigger = usize::try_from(block.whole("within_bounds_trigger", 1).unwrap_or(TRIGGER)).unwrap_or(1);
            let delta = block.whole("delta", i32::MIN).map(Action::Delta);
            let action = delta.or(block.number("percentage").map(Action::Percentage)).or(count("value").map(Action::Value))?;
            Some(Strategy::Threshold { lower, upper, action, trigger })
        }
        other => {
            let problem = format!("{other:?} is not one of {}", STRATEGIES.join(", "));
            unsupported(check, "strategy", &problem, did_you_mean(other, STRATEGIES));
            None
        }
    }
}

fn source(block: &Block<'_>) -> Option<Source> {
    let name = block.text("source").unwrap_or(SOURCES[0]);
    if !SOURCES.contains(&name) {
        unsupported(block, "source", &format!("{name:?} is not one of {}", SOURCES.join(", ")), did_you_mean(name, SOURCES));
        return None;
    }
    for (key, is_used) in [("service", name != "nomad-apm"), ("field", name == "url"), ("query_window_offset", name == "prometheus")] {
        if block.has(key) && !is_used {
            block.note(Severity::Warning, key, format!("has no effect with the source {name:?}"), None);
        }
    }
    let Some(query) = block.text("query").filter(|query| query.len() <= MAX_QUERY) else {
        block.refuse("query", &format!("is required, with at most {MAX_QUERY} bytes"));
        return None;
    };
    let service = block.text("service").map(str::to_owned);
    match name {
        "prometheus" => {
            let offset = block.duration("query_window_offset").unwrap_or_default();
            Some(Source::Prometheus { service, query: query.to_owned(), offset })
        }
        "url" => {
            let is_url = query.starts_with("http://") || query.starts_with("https://");
            if service.is_some() && !query.starts_with('/') {
                block.refuse("query", "must be a path such as \"/queue/length\", because the check has a `service`");
            } else if service.is_none() && !is_url {
                block.refuse("query", "must begin with http:// or https://; for a path, add `service = \"NAME\"` to the check");
            } else if url::Url::parse(query).map_or(is_url && query.contains('@'), |url| url.authority().contains('@')) {
                block.refuse("query", "must not have a password: it belongs into `scaling_allowed_urls` of the servers");
            }
            Some(Source::Url { service, address: query.to_owned(), field: block.text("field").map(str::to_owned) })
        }
        _ => built_in(block, query),
    }
}

fn built_in(block: &Block<'_>, query: &str) -> Option<Source> {
    if query == "avg_requests" {
        return Some(Source::Requests);
    }
    if query.contains('/') || query.starts_with("percentage-allocated_") || query.starts_with("node_") {
        unsupported(block, "query", "it is not about the group itself", None);
        return None;
    }
    let (aggregate, resource) = query.split_once('_').unwrap_or_default();
    let aggregate = match aggregate {
        "avg" => Some(Aggregate::Average),
        "min" => Some(Aggregate::Minimum),
        "max" => Some(Aggregate::Maximum),
        "sum" => Some(Aggregate::Sum),
        _ => None,
    };
    let resource = match resource {
        "cpu" => Some(Resource::Cpu),
        "memory" => Some(Resource::Memory),
        "cpu-allocated" => Some(Resource::CpuAllocated),
        "memory-allocated" => Some(Resource::MemoryAllocated),
        _ => None,
    };
    if aggregate.is_none() || resource.is_none() {
        let help =
            "write avg, min, max or sum, and then _cpu, _memory, _cpu-allocated or _memory-allocated; or avg_requests; or set `source`";
        block.note(Severity::Error, "query", format!("{query:?} is not a built-in metric"), Some(help.to_owned()));
    }
    Some(Source::Usage { aggregate: aggregate?, resource: resource? })
}
