//! Rules for the `policy` of a group's `scaling` block.

use super::{Problem, Rules};
use crate::json::scaling::KEYS;
use pannier_autoscale::{Severity, Source};
use pannier_model::{JobType, Scaling, TaskGroup};

pub fn check(rules: &mut Rules<'_>, group: &TaskGroup, scaling: &Scaling) {
    if !scaling.has_policy() {
        return;
    }
    let parsed = pannier_autoscale::parse(&scaling.policy);
    // Earlier releases accept any policy, and an outside autoscaler may understand it. Only the short form is ours alone.
    let is_short = KEYS.iter().any(|key| scaling.policy.get(key).is_some());
    let problem = |finding: pannier_autoscale::Finding| {
        let path = format!("policy.{}", finding.path);
        let problem = match finding.severity {
            Severity::Error if scaling.enabled && is_short => Problem::error(path, finding.message),
            Severity::Error => Problem::warning(path, format!("{} (the leader does not run this policy)", finding.message)),
            Severity::Unsupported | Severity::Warning => Problem::warning(path, finding.message),
        };
        problem.with_help(finding.help)
    };
    rules.take(parsed.findings.into_iter().map(problem).collect());
    let Some(policy) = parsed.policy.filter(|_| scaling.enabled) else { return };
    rules.warn_if(rules.job.job_type != JobType::Service || group.run_once, "policy", || {
        "the leader runs only the policies of groups that run as a service".to_owned()
    });
    rules.warn_if(scaling.min == 0 && scaling.on_requests.is_none() && !policy.can_wake(), "min", || {
        "the policy measures instances, so it neither starts the first one nor stops the last one: set `min = 1`, or add `on_requests`"
            .to_owned()
    });
    let counts_requests = policy.checks.iter().any(|check| check.source == Source::Requests);
    rules.warn_if(counts_requests && group.ingresses().next().is_none(), "policy", || {
        "counts the requests of the ingress, but no service of this group has an `ingress` block".to_owned()
    });
}
