//! The terms of a node's score, by Nomad's names and formulas. A total is the mean of the terms that apply.

use pannier_model::scheduler_config::SchedulerAlgorithm;

/// Scores are compared as integers in this unit.
const UNIT: f64 = 1e9;

/// The least boost that counts as a term.
const LEAST_BOOST: f64 = 1.0 / UNIT;

pub const PACKING: &str = "binpack";
pub const ANTI_AFFINITY: &str = "job-anti-affinity";
pub const RESCHEDULE_PENALTY: &str = "node-reschedule-penalty";
pub const AFFINITY: &str = "node-affinity";
pub const DEVICES: &str = "devices";
pub const SPREAD: &str = "allocation-spread";

/// The names of all terms.
pub const TERMS: [&str; 6] = [PACKING, ANTI_AFFINITY, RESCHEDULE_PENALTY, AFFINITY, DEVICES, SPREAD];

/// The term of a node where the instance failed before.
pub const RESCHEDULED: f64 = -1.0;

/// A term's name and value, as placement metrics show it.
pub type ScoredTerm = (&'static str, f64);

/// A score or a sum of terms as an integer, rounded half away from zero. `f64::round` would be a call into the mathematics library.
pub fn fixed(score: f64) -> i64 {
    let scaled = score * UNIT;
    (scaled + 0.5f64.copysign(scaled)) as i64
}

/// The score that [`fixed`] turned into an integer.
pub fn readable(score: i64) -> f64 {
    score as f64 / UNIT
}

/// How well a node is filled once the request is taken, 0..=1, from the fractions of compute and memory that stay free:
/// Google's best-fit v3 as Nomad uses it, `(20 - (10^cpu + 10^memory)) / 18`, or its mirror image for `Spread`.
pub fn packing(algorithm: SchedulerAlgorithm, free_cpu: f64, free_memory: f64) -> f64 {
    let total = power_of_ten(free_cpu) + power_of_ten(free_memory);
    let fitness = match algorithm {
        SchedulerAlgorithm::Binpack => 20.0 - total,
        SchedulerAlgorithm::Spread => total - 2.0,
    };
    fitness.clamp(0.0, 18.0) / 18.0
}

/// The penalty for `collisions` instances of the group that are on the node already (at least one).
pub fn anti_affinity(collisions: u32, group_count: u32) -> f64 {
    -(f64::from(collisions) + 1.0) / f64::from(group_count.max(1))
}

/// The boost of a value that should have `wanted` instances and has `used`, with the new instance
/// counted too. `None`: it should have none. The last wanted instance has a boost just above zero: zero would not count as a term, and
/// anti-affinity alone would then place the instance elsewhere.
pub fn spread_target(wanted: Option<f64>, used: u32, weight_share: f64) -> f64 {
    match wanted {
        Some(wanted) if wanted > 0.0 => {
            let boost = (wanted - f64::from(used) - 1.0) / wanted * weight_share;
            if boost.abs() < LEAST_BOOST { LEAST_BOOST } else { boost }
        }
        _ => -1.0,
    }
}

/// The boost of a value that has `used` instances if every value should have the same number. `least` and `most` are taken
/// over the values that have any instances.
pub fn even_spread(least: u32, most: u32, used: u32) -> f64 {
    let (least, most, used) = (f64::from(least), f64::from(most), f64::from(used));
    if used != least {
        (least - used) / least
    } else if least == most {
        -1.0
    } else {
        (most - least) / least
    }
}

/// The energy (`10^cpu + 10^memory` of the fractions that stay free) that corresponds to this binpack score.
pub fn energy_of_packing(score: f64) -> f64 {
    20.0 - 18.0 * score
}

/// `10^x` from a table with linear interpolation, with a relative error below 3e-6. `powf` would take most of the time of a scan of the
/// fleet, and its result is not the same on every machine. This function only multiplies and adds.
pub fn power_of_ten(x: f64) -> f64 {
    if !(0.0..=1.0).contains(&x) {
        return power_of_ten_outside(x);
    }
    let position = x * STEPS as f64;
    let step = position as usize;
    let below = POWERS[step];
    below + (POWERS[step + 1] - below) * (position - step as f64)
}

/// For fractions outside of 0..=1: nodes that shrank below their use, and impossible input. Bounded so that no input takes long.
#[cold]
fn power_of_ten_outside(x: f64) -> f64 {
    let whole = x.clamp(-300.0, 300.0).floor();
    power_of_ten((x - whole).clamp(0.0, 1.0)) * 10f64.powi(whole as i32)
}

const STEPS: usize = 1024;

/// The powers of the 1024th root of ten.
static POWERS: [f64; STEPS + 2] = {
    let mut powers = [1.0; STEPS + 2];
    let mut step = 1;
    while step < powers.len() {
        powers[step] = powers[step - 1] * 1.002_251_148_292_913;
        step += 1;
    }
    powers
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packing_prefers_the_fuller_node_and_spread_the_emptier() {
        let full = packing(SchedulerAlgorithm::Binpack, 0.0, 0.0);
        let half = packing(SchedulerAlgorithm::Binpack, 0.5, 0.5);
        let empty = packing(SchedulerAlgorithm::Binpack, 1.0, 1.0);
        for x in [-2.5, -0.3, 0.0, 0.001, 0.77, 1.0, 1.5, 7.25] {
            assert!((power_of_ten(x) / 10f64.powf(x) - 1.0).abs() < 3e-6, "{x}");
        }
        assert!((full - 1.0).abs() < 1e-9 && (empty - 0.0).abs() < 1e-9);
        assert!((half - (20.0 - 2.0 * 10f64.powf(0.5)) / 18.0).abs() < 1e-6);
        let spread = packing(SchedulerAlgorithm::Spread, 0.25, 0.25);
        assert!((spread - (2.0 * 10f64.powf(0.25) - 2.0) / 18.0).abs() < 1e-6);
    }
}
