//! The history of one node.
//!
//! All series move on together: each tier has one open slot, and every ring of that tier ends right before it. A mean counts a round in
//! which its series had no sample as zero. So the means of several nodes can be added, also for an instance that has moved between them.
//!
//! A single allocation has only CPU and memory, for an hour. Runs count as the job that launched them. The peaks of several tasks or nodes
//! are added, so their sum may be higher than any real moment.

use std::collections::BTreeMap;

use crate::metric::Aggregate;
use crate::ring::Ring;
use crate::{Key, Merger, Metric, Query, Response, Round, Sample, Source, TIERS, Window};

/// Limit of the series of groups and tasks without samples, and the same limit for allocations. The oldest ones are dropped first.
const MAX_ENDED: usize = 500;

#[derive(Debug)]
pub struct Store {
    /// The numbers of the open slots, counted from the Unix epoch.
    pub(crate) slots: [i64; TIERS.len()],
    /// The number of rounds in each slot.
    pub(crate) rounds: Track,
    pub(crate) series: BTreeMap<Key, StoredSeries>,
}

#[derive(Debug, Default)]
pub(crate) struct StoredSeries {
    /// The time of its last sample.
    pub sampled_at: i64,
    pub tracks: Vec<Track>,
}

/// One metric of a series.
#[derive(Debug)]
pub(crate) struct Track {
    pub metric: Metric,
    /// The sum or the highest of the samples in each open slot. NaN: there is none.
    pub open: [f32; TIERS.len()],
    pub rings: [Ring; TIERS.len()],
}

impl Default for Store {
    fn default() -> Self {
        // Rounds are added up as restarts are.
        Self { slots: [0; TIERS.len()], rounds: Track::new(Metric::Restarts), series: BTreeMap::new() }
    }
}

impl Store {
    /// Adds the samples that were taken at `now`, a Unix time in seconds.
    pub fn record(&mut self, now: i64, round: Round) {
        for (position, tier) in TIERS.iter().enumerate() {
            self.advance(position, now.div_euclid(tier.seconds.into()));
        }
        self.rounds.add(1.0);
        for (key, sample) in round.samples {
            let source = key.source();
            self.series.entry(key).or_default().add(now, source, &sample);
        }
        self.drop_ended(now, Source::Groups);
        self.drop_ended(now, Source::Allocations);
    }

    /// Opens `slot`. If the clock was set back, the values keep their order and get earlier times.
    fn advance(&mut self, tier: usize, slot: i64) {
        let passed = slot.saturating_sub(std::mem::replace(&mut self.slots[tier], slot));
        let rounds = self.rounds.open[tier];
        for _ in 0..passed.min(i64::from(TIERS[tier].slots) + 1) {
            self.rounds.close(tier, rounds);
            for (_, series) in self.series.iter_mut().filter(|(key, _)| tier <= last_tier(key.source())) {
                series.tracks.iter_mut().filter(|track| tier >= track.metric.first_tier()).for_each(|track| track.close(tier, rounds));
            }
        }
    }

    fn drop_ended(&mut self, now: i64, source: Source) {
        let of_source = self.series.iter().filter(|(key, _)| key.source() == source);
        let mut ends: Vec<i64> = of_source.map(|(_, series)| series.sampled_at).filter(|at| *at != now).collect();
        if ends.is_empty() {
            return;
        }
        ends.sort_unstable();
        let expired = now.saturating_sub(TIERS[last_tier(source)].span().into());
        let oldest_surplus = ends.len().checked_sub(MAX_ENDED + 1).map(|position| ends[position]);
        let dropped_until = oldest_surplus.map_or(expired, |at| at.max(expired));
        self.series.retain(|key, series| key.source() != source || series.sampled_at == now || series.sampled_at > dropped_until);
    }

    /// The part of this node. `None` if the window is malformed.
    pub fn query(&self, query: &Query) -> Option<Response> {
        if !query.window.is_valid() {
            return None;
        }
        let tier = query.window.tier().min(last_tier(query.source));
        let rounds = self.rounds.values(tier, 1.0);
        let mut merger = Merger::new(query);
        for (key, series) in self.series.iter().filter(|(key, _)| query.selects(key)) {
            let mut metrics = Vec::new();
            for metric in Metric::all().filter(|metric| query.needs(*metric)) {
                let kept_as = if tier < metric.first_tier() { metric.sampled_as() } else { metric };
                if let Some(track) = series.tracks.iter().find(|track| track.metric == kept_as && tier >= kept_as.first_tier()) {
                    let values = track.values(tier, self.rounds.open[tier]);
                    metrics.push((metric, self.points(query.window, tier, metric.aggregate(), &values, &rounds)));
                }
            }
            merger.add(key, "", metrics);
        }
        Some(merger.into_part())
    }

    /// Combines the slots of each step. `values` and `rounds` end with the open slot.
    fn points(&self, window: Window, tier: usize, aggregate: Aggregate, values: &[f32], rounds: &[f32]) -> Vec<Option<f32>> {
        let point_of = |age: i64| window.point_at(self.slots[tier].saturating_sub(age).saturating_mul(TIERS[tier].seconds.into()));
        let mut points: Vec<Option<f32>> = vec![None; window.points as usize];
        let mut weights = vec![0.0; points.len()];
        let mut values = values.iter().rev().copied();
        let newest = values.clone().next().filter(|value| !value.is_nan());
        for (age, rounds) in (0..).zip(rounds.iter().rev().copied()) {
            let value = values.next().filter(|value| !value.is_nan());
            let Some(point) = point_of(age).filter(|_| rounds > 0.0) else { continue };
            weights[point] += rounds;
            let Some(value) = value else { continue };
            let before = points[point].unwrap_or(0.0);
            points[point] = Some(match aggregate {
                Aggregate::Mean => before + value * rounds,
                Aggregate::Highest => before.max(value),
                Aggregate::Total => before + value,
            });
        }
        if aggregate == Aggregate::Mean {
            points.iter_mut().zip(&weights).for_each(|(point, weight)| *point = point.map(|sum| sum / *weight));
        }
        // The last step may have begun before this node's next sample. Without a value, the sum of all nodes would drop for a moment.
        if let Some(next) = point_of(-1).filter(|next| point_of(0) != Some(*next)) {
            points[next] = newest.map(|value| if aggregate == Aggregate::Total { 0.0 } else { value });
        }
        points
    }
}

/// The coarsest tier that such series have.
fn last_tier(source: Source) -> usize {
    if source == Source::Allocations { 0 } else { TIERS.len() - 1 }
}

impl StoredSeries {
    fn add(&mut self, now: i64, source: Source, sample: &Sample) {
        self.sampled_at = now;
        for metric in Metric::all().filter(|metric| metric.first_tier() <= last_tier(source)) {
            let Some(value) = sample.get(metric) else { continue };
            let position = self.tracks.iter().position(|track| track.metric == metric).unwrap_or(self.tracks.len());
            if position == self.tracks.len() {
                self.tracks.reserve_exact(1);
                self.tracks.push(Track::new(metric));
            }
            self.tracks[position].add(value);
        }
    }
}

impl Track {
    pub fn new(metric: Metric) -> Self {
        Self { metric, open: [f32::NAN; TIERS.len()], rings: Default::default() }
    }

    fn add(&mut self, value: f32) {
        let is_peak = self.metric.aggregate() == Aggregate::Highest;
        for open in &mut self.open {
            *open = if is_peak || open.is_nan() { open.max(value) } else { *open + value };
        }
    }

    /// The value of the open slot, which has had this many rounds.
    fn current(&self, tier: usize, rounds: f32) -> f32 {
        if self.metric.aggregate() == Aggregate::Mean { self.open[tier] / rounds } else { self.open[tier] }
    }

    fn close(&mut self, tier: usize, rounds: f32) {
        let value = self.current(tier, rounds);
        self.rings[tier].push(value, TIERS[tier].slots);
        self.open[tier] = f32::NAN;
    }

    /// Oldest first, and the open slot last.
    fn values(&self, tier: usize, rounds: f32) -> Vec<f32> {
        let mut values = self.rings[tier].values();
        values.push(self.current(tier, rounds));
        values
    }
}
