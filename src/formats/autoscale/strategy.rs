//! Turns the value of one check into a count.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::time::Duration;

use crate::policy::{Aggregate, Check, Source};

/// Without it, a result such as 3.0000000001 would be rounded up to 4.
const ROUNDING_ERROR: f64 = 1e-9;

/// A threshold counts at most this many values.
const MAX_POINTS: usize = 600;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Strategy {
    /// `tolerance` is a fraction of the target.
    Target {
        target: f64,
        tolerance: f64,
    },
    PassThrough,
    Fixed(u32),
    /// Acts when `trigger` values are in `lower..upper`.
    Threshold {
        lower: f64,
        upper: f64,
        action: Action,
        trigger: usize,
    },
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Action {
    Delta(i64),
    Percentage(f64),
    Value(u32),
}

/// The value of a check.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Reading {
    pub value: f64,
    /// The instances that the value is about.
    pub instances: u32,
    /// Further instances, which have a node but no measurement.
    pub missing: u32,
}

/// For a threshold: whether each recent value was within its bounds, the oldest first.
pub(crate) type Points = VecDeque<bool>;

/// The conversion saturates, and gives 0 for a negative number.
fn rounded_up(count: f64) -> u32 {
    (count - ROUNDING_ERROR).ceil() as u32
}

impl Check {
    /// The count that this check asks for. `interval` is the time between two calls.
    pub(crate) fn wanted(&self, reading: Reading, count: u32, points: &mut Points, interval: Duration) -> u32 {
        // Instances without a measurement count as idle. They also prevent a decrease, see below.
        let is_diluted = reading.missing > 0 && matches!(self.source, Source::Usage { aggregate: Aggregate::Average, .. });
        let measured = f64::from(reading.instances);
        let value = if is_diluted { reading.value * measured / (measured + f64::from(reading.missing)) } else { reading.value };
        let wanted = match self.strategy {
            Strategy::Fixed(fixed) => fixed,
            Strategy::PassThrough => rounded_up(value),
            Strategy::Target { target, tolerance } => self.wanted_for_target(target, tolerance, reading, count),
            Strategy::Threshold { lower, upper, action, trigger } => {
                // Each evaluation adds one value. If the window holds fewer than `trigger`, all values of a full window must be within the
                // bounds.
                let kept = ((self.window.as_secs_f64() / interval.as_secs_f64()) as usize).clamp(1, MAX_POINTS);
                points.push_back((lower..upper).contains(&value));
                points.drain(..points.len().saturating_sub(kept));
                let is_met = points.back() == Some(&true) && points.iter().filter(|is_within| **is_within).count() >= trigger.min(kept);
                if is_met { action.applied_to(count) } else { count }
            }
        };
        let is_blind = reading.missing > 0 && !matches!(self.strategy, Strategy::Target { .. });
        // A group without instances has no measurements that could bring it back.
        let least = if is_blind { count } else { u32::from(self.source.needs_instances()).min(count) };
        wanted.clamp(count.saturating_sub(self.max_down), count.saturating_add(self.max_up)).max(least)
    }

    /// The result follows from the instances that run, so it does not grow with the count while instances start or lack a node.
    fn wanted_for_target(&self, target: f64, tolerance: f64, reading: Reading, count: u32) -> u32 {
        if reading.instances == 0 {
            return if count == 0 || reading.value <= 0.0 { rounded_up(reading.value / target) } else { count };
        }
        let (measured, missing) = (f64::from(reading.instances), f64::from(reading.missing));
        // Instances without a measurement count as idle for an increase, and as fully used for a decrease.
        let full = if self.source.is_share_of_reservation() { target.max(100.0) } else { target };
        let least = measured * reading.value / target;
        let most = least + missing * full / target;
        if least > (measured + missing) * (1.0 + tolerance) {
            rounded_up(least).max(count)
        } else if most < (measured + missing) * (1.0 - tolerance) {
            rounded_up(most).min(count)
        } else {
            count
        }
    }

    /// The numbers that the result follows from, for people.
    pub(crate) fn describe(&self, reading: Reading) -> String {
        let shown = |value: f64| format!("{}{}", rounded(value), self.source.unit());
        let mut text = format!("{} is {}", self.name, shown(reading.value));
        if self.source.needs_instances() || matches!(self.strategy, Strategy::Target { .. }) {
            let _ = write!(text, " with {} instance{}", reading.instances, if reading.instances == 1 { "" } else { "s" });
        }
        if reading.missing > 0 {
            let _ = write!(text, " ({} more without data)", reading.missing);
        }
        match self.strategy {
            Strategy::Fixed(value) => format!("{} asks for {value}", self.name),
            Strategy::PassThrough => text,
            Strategy::Target { target, .. } => format!("{text}, the target is {}", shown(target)),
            Strategy::Threshold { lower, upper, .. } if lower.is_infinite() => format!("{text}, the bound is below {}", shown(upper)),
            Strategy::Threshold { lower, upper, .. } if upper.is_infinite() => format!("{text}, the bound is {} or more", shown(lower)),
            Strategy::Threshold { lower, upper, .. } => format!("{text}, the bounds are {} to {}", shown(lower), shown(upper)),
        }
    }
}

/// Keeps about three digits of small numbers, and none after the point of large ones.
pub(crate) fn rounded(value: f64) -> f64 {
    let factor = match value.abs() {
        ..1.0 => 1000.0,
        1.0..100.0 => 10.0,
        _ => 1.0,
    };
    (value * factor).round() / factor
}

impl Action {
    fn applied_to(self, count: u32) -> u32 {
        match self {
            Self::Value(value) => value,
            Self::Delta(delta) => rounded_up(f64::from(count) + delta as f64),
            Self::Percentage(percent) => {
                // The change is rounded away from zero, so that a small group changes, too.
                let change = rounded_up(f64::from(count.max(1)) * percent.abs() / 100.0);
                if percent < 0.0 { count.saturating_sub(change) } else { count.saturating_add(change) }
            }
        }
    }
}
