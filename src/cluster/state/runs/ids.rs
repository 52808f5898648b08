//! The ids of the runs of a batch. The ids of one request count upwards, so a run is left out if it follows from the entry before it.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use pannier_model::Text;

/// An estimate of memory.
pub(super) const BYTES_PER_ID: usize = 128;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct StartedRun {
    pub id: Text,
    pub create_index: u64,
}

/// The newest attempt at each position.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct RunIds(pub(super) OrdMap<u32, StartedRun>);

impl RunIds {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The batch must have this position.
    pub fn get(&self, position: u32) -> Option<StartedRun> {
        run_at(&self.0, position)
    }

    /// Replaces the run at one of the `total` positions, or adds the next position.
    pub fn set(&mut self, position: u32, run: StartedRun, total: u32) {
        let next = position + 1;
        if next < total
            && let Some(following) = self.get(next)
        {
            self.0.insert(next, following);
        }
        self.0.remove(&position);
        if self.get(position).as_ref() != Some(&run) {
            self.0.insert(position, run);
        }
    }

    pub fn bytes(&self) -> usize {
        self.0.len() * BYTES_PER_ID
    }
}

/// The run at `position`, counted from the last entry up to there.
pub(super) fn run_at(entries: &OrdMap<u32, StartedRun>, position: u32) -> Option<StartedRun> {
    let (start, run) = entries.range(..=position).next_back()?;
    if *start == position {
        return Some(run.clone());
    }
    let (stem, digits) = run.id.rsplit_once('-')?;
    let number = u64::from_str_radix(digits, 16).ok()?.checked_add(u64::from(position - start))?;
    let width = digits.len();
    Some(StartedRun { id: format!("{stem}-{number:0width$x}").into(), create_index: run.create_index })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_replaces_only_its_positions() {
        let run = |create_index: u64, number: u32| StartedRun { id: format!("run-{create_index}-{number:012x}").into(), create_index };
        let mut ids = RunIds::default();
        for position in 0..20 {
            ids.set(position, run(1, position), position);
        }
        assert_eq!(ids.0.len(), 1);
        for position in 5..10 {
            ids.set(position, run(2, position - 5), 20);
        }
        assert_eq!(ids.0.len(), 3);
        for position in 0..20 {
            let expected = if (5..10).contains(&position) { run(2, position - 5) } else { run(1, position) };
            assert!(ids.get(position) == Some(expected), "{position}");
        }
    }
}
