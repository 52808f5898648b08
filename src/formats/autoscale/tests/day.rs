//! A group with `target_cpu = 70` under a simulated load, second by second. Nodes measure the mean of every 10 s, new instances need
//! time to start, and some measurements get lost.

use serde_json::json;

use super::{at, policy};
use crate::{Group, Reading, Sample, Scaler};
use pannier_util::random::split_mix;

const TARGET: f64 = 70.0;
const START_TIME: u32 = 4;
/// From the decision until the measurements of a new instance count.
const WARM_UP: u32 = START_TIME + 20;

struct Dice(u64);

impl Dice {
    /// In 0..1.
    fn next(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        (split_mix(self.0) >> 11) as f64 / (1u64 << 53) as f64
    }
}

/// The changes as the second and the new count. `load` is the sum over all instances, in percent of one reservation.
fn simulate(seed: u64, seconds: u32, noise: f64, load: impl Fn(u32) -> f64) -> Vec<(u32, u32)> {
    let (policy, mut dice) = (policy(json!({"target_cpu": TARGET})), Dice(seed));
    let mut group = Group { count: (load(0) / TARGET).ceil() as u32, min: 1, max: 100, ..Group::default() };
    let (mut scaler, mut changes) = (Scaler::new(group.count, at(0)), Vec::new());
    // For each instance, the time of the decision that added it.
    let mut added: Vec<Option<u32>> = vec![None; group.count as usize];
    let (mut sum, mut measured) = (0.0, None);
    let phase = (dice.next() * 5.0) as u32;
    for second in 0..seconds {
        let older_than = |age: u32| added.iter().filter(|at| at.is_none_or(|at| at + age <= second)).count() as u32;
        sum += load(second) / f64::from(older_than(START_TIME));
        if second % 10 == 9 {
            measured = Some(std::mem::take(&mut sum) / 10.0 * (1.0 + noise * (2.0 * dice.next() - 1.0)));
        }
        if second % 5 != phase {
            continue;
        }
        let instances = older_than(WARM_UP) - u32::from(dice.next() < noise);
        let reading = measured.filter(|_| instances > 0).map(|value| Reading { value, instances, missing: group.count - instances });
        if let Some(change) = scaler.decide(&policy, group, &[reading.map_or(Sample::Pending, Sample::Value)], at(second)).change {
            (group.count, group.changed_at) = (change.count, Some(at(second)));
            added.resize(change.count as usize, Some(second));
            changes.push((second, change.count));
        }
    }
    changes
}

#[test]
fn a_step_in_load_gets_the_right_count_with_one_change_within_30_seconds() {
    let mut slowest = 0;
    for (seed, step) in (0..20).flat_map(|seed| (100..110).map(move |step| (seed, step))) {
        for after in [330.0, 400.0, 1_000.0, 5_000.0] {
            let changes = simulate(seed, 1_200, 0.0, |second| if (step..600).contains(&second) { after } else { 260.0 });
            let [(second, count), (_, last), ..] = changes[..] else { panic!("{changes:?}") };
            assert_eq!(count, (after / TARGET).ceil() as u32, "{seed} {step} {changes:?}");
            assert!(last < count && changes.last().unwrap().1 == 4, "{seed} {step} {changes:?}");
            slowest = slowest.max(second - step);
        }
    }
    println!("the slowest answer took {slowest} s");
    assert!(slowest < 30, "{slowest}");
}

#[test]
fn a_noisy_day_has_one_rise_and_one_fall() {
    let load = |second: u32| 1_100.0 - 900.0 * (f64::from(second) / 86_400.0 * std::f64::consts::TAU).cos();
    let mut most = 0;
    for seed in 0..10 {
        let changes = simulate(seed, 86_400, 0.05, load);
        let rises: Vec<bool> = changes.windows(2).map(|pair| pair[1].1 > pair[0].1).collect();
        assert_eq!(rises.windows(2).filter(|pair| pair[0] != pair[1]).count(), 1, "{seed} {changes:?}");
        for (second, count) in &changes {
            let share = load(*second) / f64::from(*count) / TARGET;
            assert!((0.7..1.1).contains(&share), "{seed} {second} {count} {share}");
        }
        most = most.max(changes.len());
    }
    println!("at most {most} changes in a day");
}

#[test]
fn a_steady_noisy_load_changes_the_count_at_most_once() {
    for (seed, load) in (0..).zip((70..1_400).step_by(35)) {
        let changes = simulate(seed, 20_000, 0.08, |_| f64::from(load));
        assert!(changes.len() <= 1, "{load} {changes:?}");
    }
}
