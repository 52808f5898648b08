//! The block `schedule`: the times at which a policy or a check has an effect.

use std::time::Duration;

use crate::block::Block;
use pannier_util::clock::Timestamp;
use pannier_util::cron::{self, Cron};

/// A period that began earlier than this is not found.
const LONGEST_PERIOD: Duration = Duration::from_secs(366 * 24 * 3600);

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Schedule {
    start: Cron,
    end: End,
    time_zone: String,
}

#[derive(Clone, Debug, PartialEq)]
enum End {
    At(Box<Cron>),
    After(Duration),
}

impl Schedule {
    pub fn read(owner: &Block<'_>) -> Option<Self> {
        let block = owner.inner("schedule")?;
        block.knows(&["start", "end", "duration", "time_zone"]);
        if block.text("start").is_none() || block.text("end").is_some() == block.has("duration") {
            owner.refuse("schedule", "needs `start`, and either `end` or `duration`");
        }
        let time_zone = block.text("time_zone").unwrap_or("UTC");
        if let Err(error) = cron::zone(time_zone) {
            block.refuse("time_zone", &error.to_string());
        }
        let read = |key: &str| Cron::parse(block.text(key)?).map_err(|error| block.refuse(key, &error.to_string())).ok();
        let (start, end, duration) = (read("start"), read("end"), block.duration("duration"));
        if duration.is_some_and(|duration| duration.is_zero()) {
            block.refuse("duration", "must be more than 0");
        }
        let end = end.map(|end| End::At(Box::new(end))).or(duration.map(End::After))?;
        Some(Self { start: start?, end, time_zone: time_zone.to_owned() })
    }

    /// The start belongs to a period, and the end does not.
    pub fn includes(&self, now: Timestamp) -> bool {
        let Ok(zone) = cron::zone(&self.time_zone) else { return false };
        let start_after = |time: Timestamp| self.start.next_after(time, &zone).filter(|start| *start <= now);
        let end = match &self.end {
            End::After(duration) => return start_after(now - (*duration).min(LONGEST_PERIOD)).is_some(),
            End::At(end) => end,
        };
        // Cron only looks ahead, so the latest start is found by bisection.
        let Some(mut latest) = start_after(now - LONGEST_PERIOD) else { return false };
        let mut none_after = now;
        while none_after.since(latest) >= Duration::from_secs(1) {
            let middle = latest + none_after.since(latest) / 2;
            match start_after(middle) {
                Some(start) => latest = start,
                None => none_after = middle,
            }
        }
        end.next_after(start_after(latest).unwrap_or(latest), &zone).is_none_or(|end| end > now)
    }
}
