//! Decides how many instances a group needs for its requests: a state machine that is fed with the load and the time.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

use pannier_model::Scaling;
use pannier_model::on_requests::OnRequests;
use pannier_util::go_duration;

/// The count follows the average load of this time. It does not shrink for as long after it has grown.
pub const WINDOW: Duration = Duration::from_secs(60);

/// The average of this time decides if it is at least twice what the instances should have.
const BURST_WINDOW: Duration = Duration::from_secs(6);

/// A request is reported up to a second after it came. So `idle` is surely over only after this additional time.
const REPORT_DELAY: Duration = Duration::from_millis(1_500);

/// What all ingresses report about a group.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    pub in_flight: u32,
    /// Whether a request has come since the last decision.
    pub has_new_requests: bool,
    /// An ingress that has had requests for the group is silent. Its proxy may still pass some on.
    pub is_incomplete: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    Woken,
    /// The average number of requests in flight.
    Load(u64),
    Idle(Duration),
}

/// The recent load of one group.
pub struct Demand {
    origin: Instant,
    /// The highest load of each second after `origin` that had any, the oldest first.
    samples: VecDeque<(u64, u32)>,
    busy_at: Instant,
    shrinks_from: Instant,
    sleeps_from: Instant,
}

impl Demand {
    /// The group stays awake at least until `sleeps_from`.
    pub fn new(now: Instant, sleeps_from: Instant) -> Self {
        Self { origin: now, samples: VecDeque::new(), busy_at: now, shrinks_from: now + WINDOW, sleeps_from }
    }

    /// Starts the times again after which the group shrinks or is idle.
    pub fn hold(&mut self, now: Instant) {
        (self.busy_at, self.shrinks_from) = (now, now + WINDOW);
    }

    /// The new count, if it is another one than `count`.
    pub fn decide(&mut self, scaling: &Scaling, block: OnRequests, count: u32, load: Load, now: Instant) -> Option<(u32, Reason)> {
        self.record(load, now);
        if load.is_incomplete {
            self.hold(now);
        }
        if now.duration_since(self.busy_at) >= block.idle.saturating_add(REPORT_DELAY) {
            self.samples.clear();
            return (count > scaling.min && now >= self.sleeps_from).then_some((scaling.min, Reason::Idle(block.idle)));
        }
        if count == 0 && load.in_flight == 0 {
            return None;
        }
        let concurrency = u64::from(block.concurrency.max(1));
        let burst = Some(self.average(BURST_WINDOW, now)).filter(|burst| *burst / 2 >= u64::from(count) * concurrency);
        let average = self.average(WINDOW, now).max(burst.unwrap_or(0));
        let wanted = u32::try_from(average.div_ceil(concurrency)).unwrap_or(u32::MAX).min(scaling.max).max(scaling.min).max(1);
        if wanted > count {
            self.shrinks_from = now + WINDOW;
        }
        let reason = if count == 0 { Reason::Woken } else { Reason::Load(average) };
        (wanted > count || (wanted < count && now >= self.shrinks_from)).then_some((wanted, reason))
    }

    fn record(&mut self, load: Load, now: Instant) {
        let second = now.duration_since(self.origin).as_secs();
        if load.in_flight > 0 || load.has_new_requests {
            self.busy_at = now;
        }
        match self.samples.back_mut() {
            Some((last, highest)) if *last == second => *highest = load.in_flight.max(*highest),
            _ if load.in_flight > 0 => self.samples.push_back((second, load.in_flight)),
            _ => {}
        }
        while self.samples.front().is_some_and(|(oldest, _)| oldest + WINDOW.as_secs() <= second) {
            self.samples.pop_front();
        }
    }

    /// Rounded up.
    fn average(&self, window: Duration, now: Instant) -> u64 {
        let (second, length) = (now.duration_since(self.origin).as_secs(), window.as_secs());
        let recent = self.samples.iter().filter(|(at, _)| at + length > second);
        recent.map(|(_, load)| u64::from(*load)).sum::<u64>().div_ceil(length)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Woken => f.write_str("a request waits"),
            Self::Load(average) => write!(f, "requests in flight, on average: {average}"),
            Self::Idle(time) => write!(f, "no request for {}", go_duration::format(*time)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::ConfigValue;

    /// Each change as the second and the new count, for a group with `max = 10` and `concurrency = 20`.
    fn changes(min: u32, idle: u64, mut count: u32, sleeps_from: u64, load_at: impl Fn(u64) -> Load) -> Vec<(u64, u32)> {
        let scaling = Scaling { min, max: 10, enabled: true, policy: ConfigValue::Null, on_requests: None };
        let (block, start) = (OnRequests { concurrency: 20, idle: Duration::from_secs(idle) }, Instant::now());
        let mut demand = Demand::new(start, start + Duration::from_secs(sleeps_from));
        let step = |second| {
            count = demand.decide(&scaling, block, count, load_at(second), start + Duration::from_secs(second))?.0;
            Some((second, count))
        };
        (0..1_000).filter_map(step).collect()
    }

    fn during(seconds: std::ops::Range<u64>, in_flight: u32) -> impl Fn(u64) -> Load {
        move |second| Load { in_flight: if seconds.contains(&second) { in_flight } else { 0 }, ..Load::default() }
    }

    #[test]
    fn a_waiting_request_wakes_a_group_and_idleness_returns_it_to_its_minimum() {
        assert_eq!(changes(0, 300, 1, 0, during(400..401, 1)), [(302, 0), (400, 1), (702, 0)]);
        assert_eq!(changes(2, 10, 5, 0, during(0..0, 0)), [(12, 2)]);
    }

    #[test]
    fn short_requests_keep_a_group_awake_and_a_late_report_of_them_wakes_nothing() {
        let short = |second| Load { has_new_requests: second < 500, ..Load::default() };
        assert_eq!((changes(0, 10, 1, 0, short), changes(0, 10, 0, 0, short)), (vec![(511, 0)], vec![]));
    }

    #[test]
    fn an_incomplete_load_keeps_the_count() {
        let silent = |second| Load { is_incomplete: second < 500, ..Load::default() };
        assert_eq!((changes(0, 100, 4, 0, silent), changes(0, 100, 0, 0, silent)), (vec![(559, 1), (601, 0)], vec![]));
    }

    #[test]
    fn a_moderate_load_counts_over_a_minute() {
        assert_eq!(changes(1, 300, 1, 0, during(0..200, 30)), [(40, 2), (219, 1)]);
    }

    #[test]
    fn a_burst_counts_at_once_up_to_the_maximum_and_its_instances_stay_for_a_minute() {
        assert_eq!(changes(0, 300, 1, 0, during(100..101, 600)), [(100, 5), (160, 1), (402, 0)]);
        assert_eq!(changes(0, 5, 0, 0, during(100..101, 100_000)), [(100, 10), (107, 0)]);
    }

    #[test]
    fn a_new_leader_shrinks_nothing_for_one_window() {
        assert_eq!(changes(0, 1, 4, 60, during(0..0, 0)), [(60, 0)]);
        assert_eq!(changes(0, 300, 4, 60, during(0..1_000, 30)), [(60, 2)]);
    }
}
