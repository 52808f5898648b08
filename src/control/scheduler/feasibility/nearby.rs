//! Conditions on the instances of another job near a node.

use std::collections::HashMap;

use super::check::{Check, is_unique};
use crate::neighbours::Neighbours;
use crate::packing::{Fleet, NodeOrd};
use pannier_model::attributes::resolve;
use pannier_model::{Affinity, Constraint, Job, JobKey, Operand, Text, neighbours};

/// A constraint or affinity whose left side refers to a job, compiled.
#[derive(Debug)]
pub struct NearbyCheck {
    pub job: JobKey,
    /// Nodes with the same value of this fact are near each other.
    pub around: Text,
    check: Check,
    operand: Operand,
}

impl NearbyCheck {
    /// Returns `None` if the constraint refers to no job.
    pub fn of(job: &Job, constraint: &Constraint) -> Option<Self> {
        let reference = neighbours::parse(&constraint.left)?.ok()?;
        let key = JobKey { namespace: job.key.namespace.clone(), id: reference.job };
        Some(Self { job: key, around: reference.around, check: Check::from(constraint), operand: constraint.operand })
    }

    pub fn of_affinity(job: &Job, affinity: &Affinity) -> Option<Self> {
        Self::of(job, &Constraint { left: affinity.left.clone(), operand: affinity.operand, right: affinity.right.clone() })
    }

    pub fn text(&self) -> &Text {
        self.check.text()
    }

    /// Whether a node with `count` instances near it meets the condition.
    pub fn holds_with(&self, count: u32) -> bool {
        let is_asked_for_presence = matches!(self.operand, Operand::IsSet | Operand::IsNotSet);
        let count = (count > 0 || !is_asked_for_presence).then(|| count.to_string());
        let (_, right) = self.check.sides();
        self.check.judge(count.as_deref(), Some(right))
    }

    /// How many instances of the job itself may be near each other, if the condition is such a limit.
    pub fn limit_of_own(&self) -> Option<u32> {
        let (_, right) = self.check.sides();
        match self.operand {
            Operand::IsNotSet => Some(1),
            Operand::Less => right.trim().parse().ok(),
            Operand::LessOrEqual => right.trim().parse::<u32>().ok()?.checked_add(1),
            _ => None,
        }
    }
}

/// A condition on another job nearby, with that job's instances counted.
pub struct Nearby<'a> {
    check: &'a NearbyCheck,
    /// Number of instances by value of the fact `around`.
    counts: HashMap<String, u32>,
    /// Number of instances by node class, if the fact is the same on all nodes of a class.
    by_class: HashMap<u32, u32>,
    /// Whether the condition holds, by number of instances.
    verdicts: HashMap<u32, bool>,
}

impl<'a> Nearby<'a> {
    pub fn count(check: &'a NearbyCheck, fleet: &Fleet, neighbours: &Neighbours) -> Self {
        let mut counts = HashMap::new();
        for (node, count) in neighbours.of(&check.job) {
            if let Some(value) = fleet.ord(node).and_then(|ord| resolve(fleet.node(ord), &check.around)) {
                *counts.entry(value.into_owned()).or_default() += count;
            }
        }
        Self { check, counts, by_class: HashMap::new(), verdicts: HashMap::new() }
    }

    pub fn text(&self) -> &Text {
        self.check.text()
    }

    pub fn holds_on(&mut self, fleet: &Fleet, ord: NodeOrd) -> bool {
        let (counts, around) = (&self.counts, &self.check.around);
        // A node without the fact has no instances near it.
        let count_of = || resolve(fleet.node(ord), around).and_then(|value| counts.get(&*value).copied()).unwrap_or_default();
        let count = if counts.is_empty() {
            0
        } else if is_unique(around) {
            count_of()
        } else {
            *self.by_class.entry(fleet.class(ord)).or_insert_with(count_of)
        };
        *self.verdicts.entry(count).or_insert_with(|| self.check.holds_with(count))
    }
}
