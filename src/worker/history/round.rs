//! The samples that a node takes at one time.

use std::collections::BTreeMap;

use crate::{Key, Metric};

#[derive(Default)]
pub struct Round {
    pub(crate) samples: BTreeMap<Key, Sample>,
}

/// The values of one series.
#[derive(Default)]
pub struct Sample([Option<f32>; Metric::COUNT]);

impl Round {
    pub fn sample(&mut self, key: Key) -> &mut Sample {
        self.samples.entry(key).or_default()
    }
}

impl Sample {
    /// Adds the part of one instance. The peaks of processor and memory need no call. A latency must be multiplied by its requests.
    pub fn add(&mut self, metric: Metric, value: f32) {
        let sum = &mut self.0[metric as usize];
        *sum = Some(metric.combine(*sum, value));
    }

    pub(crate) fn get(&self, metric: Metric) -> Option<f32> {
        self.0[metric.sampled_as() as usize]
    }
}
