//! Checks whether a history of concurrent operations on a register is linearizable: whether a single copy of the register could have given
//! the same answers by executing the operations one by one. Uses the algorithm of Wing and Gong with Lowe's cache of visited
//! configurations, like Porcupine.
//!
//! The register holds a tag, and every write has a unique tag. An operation takes effect at one moment between its call and its return. An
//! operation with an unknown result takes effect at any moment after its call, or never.

use std::collections::{HashMap, HashSet};

/// The value of the register. `None`: nothing has been written yet.
pub type Value = Option<u64>;

/// An operation with the times of its call and its return on a common clock. `returned` is `None` if the return is unknown.
#[derive(Clone, Debug)]
pub struct Operation {
    pub call: u64,
    pub returned: Option<u64>,
    pub kind: Kind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    Read(Value),
    /// The register held `expected`, and `tag` was written.
    Swapped {
        expected: Value,
        tag: u64,
    },
    /// Nothing was written, since the register did not hold `expected`.
    Conflict {
        expected: Value,
    },
    /// It is unknown whether `tag` was written.
    Unknown {
        expected: Value,
        tag: u64,
    },
}

impl Kind {
    /// The value that the register must hold before the operation, if only one is possible.
    fn needs(&self) -> Option<Value> {
        match self {
            Self::Read(value) | Self::Swapped { expected: value, .. } => Some(*value),
            Self::Conflict { .. } | Self::Unknown { .. } => None,
        }
    }

    /// The register's value after the operation. `None`: the operation's result is impossible with the value `held`.
    fn step(&self, held: Value) -> Option<Value> {
        match self {
            Self::Read(found) => (*found == held).then_some(held),
            Self::Swapped { expected, tag } => (*expected == held).then_some(Some(*tag)),
            Self::Conflict { expected } => (*expected != held).then_some(held),
            // If the register did not hold the expected value, nothing changed. This case is the same as an operation that never took
            // effect.
            Self::Unknown { expected, tag } => (*expected == held).then_some(Some(*tag)),
        }
    }
}

/// Whether the history is linearizable.
pub fn is_linearizable(history: &[Operation]) -> bool {
    let mut operations = history.to_vec();
    operations.sort_by_key(|operation| operation.call);
    let mut needing: HashMap<Value, Vec<usize>> = HashMap::new();
    for (at, operation) in operations.iter().enumerate() {
        if let Some(value) = operation.kind.needs() {
            needing.entry(value).or_default().push(at);
        }
    }
    Search { done: vec![0; operations.len().div_ceil(64)], seen: HashSet::new(), needing, operations }.run()
}

struct Search {
    /// Ordered by the time of the call.
    operations: Vec<Operation>,
    /// A bit for each operation that has taken effect.
    done: Vec<u64>,
    /// The operations that need a certain value, by that value.
    needing: HashMap<Value, Vec<usize>>,
    /// Visited configurations: the operations that have taken effect, and the register's value.
    seen: HashSet<(Vec<u64>, Value)>,
}

impl Search {
    fn run(mut self) -> bool {
        // The operations that have taken effect, in order, each with the register's value before it.
        let mut path: Vec<(usize, Value)> = Vec::new();
        let mut held = None;
        let mut from = 0;
        loop {
            if self.is_complete() {
                return true;
            }
            match self.next(held, from) {
                Some((chosen, after)) => {
                    path.push((chosen, held));
                    held = after;
                    from = 0;
                }
                None => {
                    let Some((last, before)) = path.pop() else { return false };
                    self.done[last / 64] &= !(1 << (last % 64));
                    held = before;
                    from = last + 1;
                }
            }
        }
    }

    /// Operations with an unknown result may remain without effect.
    fn is_complete(&self) -> bool {
        (0..self.operations.len()).all(|at| self.is_done(at) || matches!(self.operations[at].kind, Kind::Unknown { .. }))
    }

    fn is_done(&self, at: usize) -> bool {
        self.done[at / 64] & (1 << (at % 64)) != 0
    }

    /// The next operation from `from` on that can take effect now and results in a new configuration. Marks it as done.
    fn next(&mut self, held: Value, from: usize) -> Option<(usize, Value)> {
        // An operation that was called after a pending one has returned must take effect later than that one.
        let pending = (0..self.operations.len()).filter(|at| !self.is_done(*at));
        let limit = pending.filter_map(|at| self.operations[at].returned).min().unwrap_or(u64::MAX);
        for at in from..self.operations.len() {
            let operation = &self.operations[at];
            if operation.call > limit {
                break;
            }
            if self.is_done(at) {
                continue;
            }
            if let Some(after) = operation.kind.step(held) {
                // A value never returns after it was replaced. So all operations that need the current value must take effect before it
                // changes.
                let misses = |other: &usize| *other != at && !self.is_done(*other);
                if after != held && self.needing.get(&held).is_some_and(|others| others.iter().any(misses)) {
                    continue;
                }
                self.done[at / 64] |= 1 << (at % 64);
                if self.seen.insert((self.done.clone(), after)) {
                    return Some((at, after));
                }
                self.done[at / 64] &= !(1 << (at % 64));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(call: u64, returned: u64, kind: Kind) -> Operation {
        Operation { call, returned: Some(returned), kind }
    }

    fn write(call: u64, returned: u64, expected: Value, tag: u64) -> Operation {
        operation(call, returned, Kind::Swapped { expected, tag })
    }

    fn read(call: u64, returned: u64, found: Value) -> Operation {
        operation(call, returned, Kind::Read(found))
    }

    #[test]
    fn one_after_the_other_is_fine_and_a_stale_read_is_not() {
        let history = [write(0, 1, None, 1), read(2, 3, Some(1)), write(4, 5, Some(1), 2), read(6, 7, Some(2))];
        assert!(is_linearizable(&history));
        let stale = [write(0, 1, None, 1), write(2, 3, Some(1), 2), read(4, 5, Some(1))];
        assert!(!is_linearizable(&stale));
        let lost = [write(0, 1, None, 1), read(2, 3, None)];
        assert!(!is_linearizable(&lost), "an acknowledged write is not there");
    }

    #[test]
    fn what_overlaps_may_have_happened_in_any_order() {
        // The read may see a write that has not returned yet.
        assert!(is_linearizable(&[write(0, 9, None, 1), read(1, 2, Some(1)), read(3, 4, Some(1))]));
        // A later read must not miss a value that an earlier one has seen.
        assert!(!is_linearizable(&[write(0, 9, None, 1), read(1, 2, Some(1)), read(3, 4, None)]));
        // Two writes that expect an empty register cannot both succeed.
        assert!(!is_linearizable(&[write(0, 5, None, 1), write(1, 6, None, 2)]));
        let conflict = operation(1, 6, Kind::Conflict { expected: None });
        assert!(is_linearizable(&[write(0, 5, None, 1), conflict.clone()]));
        assert!(!is_linearizable(&[conflict]), "there was nothing it could have conflicted with");
    }

    #[test]
    fn an_unknown_outcome_may_come_true_late_or_never_but_not_twice() {
        let unknown = Operation { call: 2, returned: None, kind: Kind::Unknown { expected: Some(1), tag: 2 } };
        let first = write(0, 1, None, 1);
        assert!(is_linearizable(&[first.clone(), unknown.clone(), read(5, 6, Some(1))]));
        assert!(is_linearizable(&[first.clone(), unknown.clone(), read(5, 6, Some(1)), read(7, 8, Some(2))]));
        assert!(!is_linearizable(&[first.clone(), unknown.clone(), read(5, 6, Some(2)), read(7, 8, Some(1))]), "it went away again");
        let early = [read(0, 1, Some(2)), first, unknown];
        assert!(!is_linearizable(&early), "before it was called");
    }

    #[test]
    fn long_histories_are_judged_in_good_time() {
        // Six operations at a time, each of which overlaps with the next group.
        let mut history = Vec::new();
        for tag in 1..400 {
            let expected = (tag > 1).then_some(tag - 1);
            history.push(write(tag * 10, tag * 10 + 5, expected, tag));
            for reader in 0..5 {
                history.push(read(tag * 10 + reader, tag * 10 + 55, Some(tag)));
            }
        }
        assert!(is_linearizable(&history));
        history.push(read(4_060, 4_061, Some(7)));
        assert!(!is_linearizable(&history));
    }
}
