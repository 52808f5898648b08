//! Keeps one copy of each text that occurs often. Reports of nodes and rows of snapshots have a copy of their own for every row. With
//! this table a million rows with the same few words share them.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use pannier_model::Text;
use pannier_model::copy_on_write::CopyOnWrite;
use pannier_model::evaluation::FailedGroups;

/// The table is cleared when it has more texts than this. The limit is needed because nodes decide how many different texts there are.
const MAX_TEXTS: usize = 4_096;

/// Longer texts rarely occur twice.
const MAX_LENGTH: usize = 96;

/// The same limit for maps of counts.
const MAX_COUNTS: usize = 256;

/// The same limit for failed placements, which are compared one by one.
const MAX_FAILURES: usize = 32;

type Counts = BTreeMap<Text, u32>;

/// Determines only which equal texts share memory, so it is not part of the state's value.
#[derive(Clone, Default)]
pub(crate) struct TextInterner {
    known: OrdSet<Text>,
    empty: Option<Text>,
    counts: OrdMap<Counts, CopyOnWrite<Counts>>,
    failures: Arc<Vec<FailedGroups>>,
}

impl PartialEq for TextInterner {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl TextInterner {
    pub(crate) fn empty(&mut self) -> Text {
        Text::clone(self.empty.get_or_insert_with(|| "".into()))
    }

    /// The shared copy of `text`.
    pub(crate) fn share(&mut self, text: &Text) -> Text {
        if text.is_empty() {
            return self.empty();
        }
        if text.len() > MAX_LENGTH {
            return Text::clone(text);
        }
        if let Some(known) = self.known.get(text) {
            return Text::clone(known);
        }
        if self.known.len() >= MAX_TEXTS {
            self.known.clear();
        }
        self.known.insert(Text::clone(text));
        Text::clone(text)
    }

    /// The shared copy of counts by name, such as nodes by datacenter.
    pub(crate) fn share_counts(&mut self, counts: &CopyOnWrite<Counts>) -> CopyOnWrite<Counts> {
        if let Some(known) = self.counts.get(&**counts) {
            return known.clone();
        }
        if self.counts.len() >= MAX_COUNTS {
            self.counts.clear();
        }
        self.counts.insert(Counts::clone(counts), counts.clone());
        counts.clone()
    }

    /// The shared copy of the reasons for a failed placement. All runs that wait for a full node have the same ones.
    pub(crate) fn share_failures(&mut self, failures: &FailedGroups) -> FailedGroups {
        if failures.is_empty() {
            return failures.clone();
        }
        if let Some(known) = self.failures.iter().find(|known| *known == failures) {
            return known.clone();
        }
        let known = Arc::make_mut(&mut self.failures);
        if known.len() >= MAX_FAILURES {
            known.clear();
        }
        known.push(failures.clone());
        failures.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_texts_are_one_and_their_number_is_bounded() {
        let mut texts = TextInterner::default();
        let copies = [texts.share(&"Tasks are running".into()), texts.share(&"Tasks are running".into())];
        assert!(Arc::ptr_eq(&copies[0], &copies[1]));
        assert!(Arc::ptr_eq(&texts.share(&"".into()), &texts.empty()));
        for number in 0..10_000 {
            texts.share(&format!("text {number}").into());
        }
        assert!(texts.known.len() <= MAX_TEXTS);
        texts.share(&"x".repeat(MAX_LENGTH + 1).into());
        assert!(!texts.known.contains("x".repeat(MAX_LENGTH + 1).as_str()));
    }
}
