//! Durations that are often given in days.

use std::time::Duration;

use pannier_util::go_duration;

/// Parses what [`go_duration::parse`] does, and whole days such as `7d`.
pub fn parse(text: &str) -> Option<Duration> {
    let days = || text.strip_suffix('d')?.parse::<u32>().ok().map(|days| Duration::from_secs(u64::from(days) * 86_400));
    go_duration::parse(text).ok().or_else(days)
}
