//! A scaling policy as JSON, and the same bytes as the response of a source.

use pannier::jobspec::json::passthrough::to_config;
use pannier::util::clock::Timestamp;
use pannier_autoscale::{Group, Reading, Sample, Scaler, parse, response};

pub fn run(bytes: &[u8]) {
    for number in [response::of_url(bytes, None), response::of_url(bytes, Some("a.0")), response::of_prometheus(bytes)] {
        assert!(number.ok().is_none_or(f64::is_finite));
    }
    let Some(policy) = serde_json::from_slice(bytes).ok().and_then(|value| parse(&to_config(value)).policy) else { return };
    let now = Timestamp(1_800_000_000_000_000_000);
    let (group, mut scaler) = (Group { count: 3, min: 1, max: 9, ..Group::default() }, Scaler::new(3, now));
    for value in [0.0, -1.0, 70.0, f64::MAX] {
        let reading = Sample::Value(Reading { value, instances: 2, missing: 1 });
        let sample = |check| if policy.is_active(check, now) { reading.clone() } else { Sample::Inactive };
        let samples: Vec<Sample> = policy.checks.iter().map(sample).collect();
        assert!(scaler.decide(&policy, group, &samples, now).change.is_none_or(|change| (1..=9).contains(&change.count)));
    }
}
