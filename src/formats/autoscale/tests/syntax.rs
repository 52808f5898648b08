//! Reading policies, and their schedules.

use serde_json::{Value, json};

use super::{parsed, policy};
use crate::Severity::{Error, Unsupported, Warning};
use crate::{Aggregate, Resource, Source};
use pannier_util::clock::Timestamp;

fn with_check(check: Value) -> Value {
    let mut whole = json!({"query": "avg_cpu", "strategy": {"pass-through": {}}});
    whole.as_object_mut().unwrap().extend(check.as_object().unwrap().clone());
    json!({"check": {"c": whole}})
}

#[test]
fn blocks_are_lists_or_maps_and_have_the_defaults_of_their_form() {
    let long = policy(json!({"check": [{"c": [{"query": "max_memory", "strategy": [{"target-value": [{"target": "70"}]}]}]}]}));
    assert_eq!(long, policy(json!({"check": {"c": {"query": "max_memory", "strategy": {"target-value": {"target": 70}}}}})));
    assert_eq!(long.checks[0].source, Source::Usage { aggregate: Aggregate::Maximum, resource: Resource::Memory });
    let times = |policy: &crate::Policy| [policy.interval, policy.cooldown, policy.cooldown_up].map(|time| time.as_secs());
    assert_eq!((times(&long), times(&policy(json!({"target_cpu": 70})))), ([10, 300, 300], [5, 300, 0]));
}

#[test]
fn each_mistake_is_reported_at_its_place() {
    let threshold = |settings: Value| with_check(json!({"strategy": {"threshold": settings}}));
    let url = |query: &str, service: Option<&str>| with_check(json!({"source": "url", "query": query, "service": service}));
    for (value, severity, path) in [
        (json!({"target_cpu": 0}), Error, "target_cpu"),
        (json!({"target_cpu": "70%"}), Error, "target_cpu"),
        (json!({"target_cpu": 70, "cooldown": 30}), Error, "cooldown"),
        (json!({"target_cpu": 70, "on_check_error": "stop"}), Error, "on_check_error"),
        (json!({"target_cpu": 70, "coldown": "1m"}), Warning, "coldown"),
        (json!({"target_cpu": 70, "evaluation_interval": "1ms"}), Warning, "evaluation_interval"),
        (json!({"target_cpu": 70, "schedule": {"start": "0 9 * * *"}}), Error, "schedule"),
        (json!({"target_cpu": 70, "schedule": {"start": "0 25 * * *", "duration": "1h"}}), Error, "schedule.start"),
        (json!({"target_cpu": 70, "target": {"aws-asg": {}}}), Unsupported, "target"),
        (json!({"cooldown": "1m"}), Unsupported, "check"),
        (json!({"check": [{"query": "avg_cpu"}]}), Error, "check"),
        (with_check(json!({"query": "avg_disk"})), Error, "check[c].query"),
        (with_check(json!({"query": "percentage-allocated_cpu"})), Unsupported, "check[c].query"),
        (with_check(json!({"source": "datadog"})), Unsupported, "check[c].source"),
        (with_check(json!({"field": "a"})), Warning, "check[c].field"),
        (with_check(json!({"strategy": null})), Error, "check[c].strategy"),
        (with_check(json!({"strategy": {"cron": {}}})), Unsupported, "check[c].strategy"),
        (with_check(json!({"strategy": {"target-value": {}}})), Error, "check[c].strategy[target-value].target"),
        (with_check(json!({"strategy": {"fixed-value": {"value": -1}}})), Error, "check[c].strategy[fixed-value].value"),
        (threshold(json!({"delta": 1})), Error, "check[c].strategy[threshold].lower_bound"),
        (threshold(json!({"lower_bound": 1, "delta": 1, "value": 2})), Error, "check[c].strategy[threshold].delta"),
        (url("/length", None), Error, "check[c].query"),
        (url("@other.test/length", Some("queue")), Error, "check[c].query"),
        (url("http://user:password@queue.test/", None), Error, "check[c].query"),
    ] {
        let parsed = parsed(value.clone());
        let found: Vec<_> = parsed.findings.iter().map(|finding| (finding.severity, finding.path.as_str())).collect();
        assert_eq!((found, parsed.policy.is_some()), (vec![(severity, path)], severity == Warning), "{value}");
    }
}

#[test]
fn a_schedule_lasts_from_its_latest_start_to_the_next_end() {
    let office = json!({"start": "0 9 * * 1-5", "end": "0 17 * * *"});
    let night = json!({"start": "0 22 * * *", "duration": "8h", "time_zone": "Europe/Berlin"});
    // 2026-01-02 is a Friday.
    for (schedule, time, expected) in [
        (&office, "02T08:59:59.9", false),
        (&office, "02T09:00:00", true),
        (&office, "02T09:00:00.3", true),
        (&office, "02T16:59:59", true),
        (&office, "02T17:00:00", false),
        (&office, "03T12:00:00", false),
        (&night, "02T20:59:00", false),
        (&night, "03T04:59:00", true),
        (&night, "03T05:00:00", false),
    ] {
        let now = Timestamp::from_rfc3339(&format!("2026-01-{time}Z")).unwrap();
        for policy in [policy(with_check(json!({"schedule": schedule}))), policy(json!({"target_cpu": 1, "schedule": schedule}))] {
            assert_eq!(policy.is_active(&policy.checks[0], now), expected, "{schedule} {time}");
        }
    }
}
