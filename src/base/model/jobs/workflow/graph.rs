//! The dependencies between steps.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Job, Text};

/// The dependencies of one job's groups. Groups are named by their position in the job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StepGraph {
    positions: BTreeMap<Text, usize>,
    dependents: Vec<Vec<usize>>,
    external: Vec<usize>,
}

impl StepGraph {
    pub fn of(job: &Job) -> Self {
        let positions = job.groups.iter().enumerate().map(|(position, group)| (group.name.clone(), position)).collect();
        let mut graph = Self { positions, dependents: vec![Vec::new(); job.groups.len()], external: Vec::new() };
        for (position, group) in job.groups.iter().enumerate() {
            for dependency in &group.depends_on {
                if dependency.job.is_some() {
                    graph.external.push(position);
                } else if let Some(awaited) = graph.position(&dependency.group) {
                    graph.dependents[awaited].push(position);
                }
            }
        }
        graph
    }

    pub fn position(&self, group: &str) -> Option<usize> {
        self.positions.get(group).copied()
    }

    /// The groups that depend directly on this one.
    pub fn dependents(&self, position: usize) -> &[usize] {
        self.dependents.get(position).map_or(&[], Vec::as_slice)
    }

    /// The groups that depend on other jobs.
    pub fn external(&self) -> &[usize] {
        &self.external
    }
}

/// The path of a cycle that the groups of `job` lead to, such as `a -> b -> other.c -> a`. `other` gives the other jobs of its namespace.
pub fn find_cycle<'a>(job: &'a Job, other: &dyn Fn(&Text) -> Option<&'a Job>) -> Option<String> {
    let mut graphs: BTreeMap<&Text, StepGraph> = BTreeMap::new();
    let mut finished: BTreeSet<(&Text, usize)> = BTreeSet::new();
    let mut entered = BTreeSet::new();
    for first in 0..job.groups.len() {
        // Each group on the path, with the number of its dependencies that were followed. A chain may be too long for recursion.
        let mut path = vec![(job, first, 0)];
        entered.insert((&job.key.id, first));
        while let Some((owner, position, followed)) = path.pop() {
            let Some(dependency) = owner.groups[position].depends_on.get(followed) else {
                finished.insert((&owner.key.id, position));
                continue;
            };
            path.push((owner, position, followed + 1));
            let id = dependency.job.as_ref().unwrap_or(&owner.key.id);
            let Some(target) = (if *id == job.key.id { Some(job) } else { other(id) }) else { continue };
            let Some(next) = graphs.entry(id).or_insert_with(|| StepGraph::of(target)).position(&dependency.group) else { continue };
            if entered.insert((id, next)) {
                path.push((target, next, 0));
            } else if !finished.contains(&(id, next)) {
                let cycle = path.into_iter().skip_while(|(owner, position, _)| (&owner.key.id, *position) != (id, next));
                let names = cycle.chain([(target, next, 0)]).map(|(owner, position, _)| {
                    let name = &owner.groups[position].name;
                    if owner.key == job.key { name.to_string() } else { format!("{}.{name}", owner.key.id) }
                });
                return Some(names.collect::<Vec<_>>().join(" -> "));
            }
        }
    }
    None
}
