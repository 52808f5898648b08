//! Decides which backups stay.
//!
//! A backup with a future date stays until that date, and does not count. One that was made while the clock was ahead later uses up one
//! daily, weekly, monthly and yearly slot.

use std::collections::HashSet;

use jiff::Timestamp;
use jiff::tz::Offset;
use serde::{Deserialize, Serialize};

/// Keeps the `last` backups, and the newest one of each of so many hours, days and so on that have a backup. Periods are in UTC, and
/// weeks begin on Monday. If all numbers are 0, everything stays.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub last: u32,
    pub hourly: u32,
    pub daily: u32,
    pub weekly: u32,
    pub monthly: u32,
    pub yearly: u32,
}

impl Retention {
    /// The names of the rules, in the order of [`Self::counts`].
    pub const NAMES: [&str; 6] = ["keep_last", "keep_hourly", "keep_daily", "keep_weekly", "keep_monthly", "keep_yearly"];

    pub fn counts(self) -> [u32; 6] {
        [self.last, self.hourly, self.daily, self.weekly, self.monthly, self.yearly]
    }

    /// The higher number of each rule. Rules count independently, so it keeps what the rules of either retention keep.
    pub fn union(self, other: Self) -> Self {
        self.combine(other, u32::max)
    }

    /// Only the rules whose number is higher than in `other`.
    pub fn above(self, other: Self) -> Self {
        self.combine(other, |own, other| if own > other { own } else { 0 })
    }

    fn combine(self, other: Self, choose: fn(u32, u32) -> u32) -> Self {
        let [last, hourly, daily, weekly, monthly, yearly] = std::array::from_fn(|rule| choose(self.counts()[rule], other.counts()[rule]));
        Self { last, hourly, daily, weekly, monthly, yearly }
    }

    /// Whether each backup stays. `times` is in the order of the backups. Every rule keeps the newest backup.
    ///
    /// Backups from the future stay and do not count: after an error of the clock, they would displace all new ones.
    pub fn keeps(&self, times: &[Timestamp], now: Timestamp) -> Vec<bool> {
        let mut remaining = self.counts();
        let mut counted = HashSet::new();
        let mut keeps: Vec<bool> = times.iter().map(|time| *time > now || *self == Self::default()).collect();
        for (position, time) in times.iter().enumerate().rev().filter(|(_, time)| **time <= now) {
            let date = Offset::UTC.to_datetime(*time);
            let (hour, year) = (time.as_second().div_euclid(3600), i64::from(date.year()));
            let day = hour.div_euclid(24);
            // Day 0 is a Thursday.
            let periods = [position as i64, hour, day, (day + 3).div_euclid(7), year * 12 + i64::from(date.month()), year];
            for (rule, period) in periods.into_iter().enumerate() {
                if remaining[rule] > 0 && counted.insert((rule, period)) {
                    remaining[rule] -= 1;
                    keeps[position] = true;
                }
            }
        }
        keeps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_keeps_the_newest_backup_of_its_periods() {
        let times =
            ["2024-06-01T00:00", "2025-12-28T23:00", "2025-12-29T01:00", "2026-01-01T08:00", "2026-01-01T09:10", "2026-01-01T09:20"];
        let times: Vec<Timestamp> = times.iter().map(|time| format!("{time}Z").parse().unwrap()).collect();
        let none = Retention::default();
        for (retention, now, expected) in [
            (none, 5, "xxxxxx"),
            (Retention { last: 2, ..none }, 5, "----xx"),
            (Retention { hourly: 2, ..none }, 5, "---x-x"),
            (Retention { daily: 3, ..none }, 5, "-xx--x"),
            (Retention { weekly: 2, ..none }, 5, "-x---x"),
            (Retention { monthly: 2, ..none }, 5, "--x--x"),
            (Retention { last: 2, yearly: 9, ..none }, 5, "x-x-xx"),
            (Retention { last: 1, ..none }, 3, "---xxx"),
        ] {
            let kept: String = retention.keeps(&times, times[now]).into_iter().map(|keeps| if keeps { 'x' } else { '-' }).collect();
            assert_eq!(kept, expected, "{retention:?}");
        }
    }

    #[test]
    fn two_retentions_are_compared_rule_by_rule() {
        let none = Retention::default();
        let (own, other) = (Retention { last: 3, daily: 7, weekly: 1, ..none }, Retention { last: 3, daily: 2, weekly: 4, ..none });
        assert_eq!(own.union(other), Retention { weekly: 4, ..own });
        assert_eq!(own.above(other), Retention { daily: 7, ..none });
    }
}
