//! Turns the `numa` blocks of a group's tasks into a demand on the location of an instance's cores.

use std::ops::Range;

use crate::feasibility::DeviceRequirement;
use crate::packing::{CoreBlock, CoreDemand};
use pannier_model::{NumaAffinity, TaskGroup, Text};

/// Cores that tasks want on one NUMA node, as a range of the instance's cores.
struct CoreRequest<'a> {
    range: Range<usize>,
    affinity: NumaAffinity,
    tasks: Vec<&'a Text>,
}

/// `devices` are the device requirements of the group's tasks, in order. Tasks that use the same cores one after the other share a wish.
pub fn demand(group: &TaskGroup, devices: &[DeviceRequirement]) -> CoreDemand {
    let mut requests: Vec<CoreRequest<'_>> = Vec::new();
    let mut ranges: Vec<_> = group.core_ranges().filter(|(_, range)| !range.is_empty()).collect();
    ranges.retain(|(task, _)| task.resources.numa.affinity != NumaAffinity::None);
    ranges.sort_by_key(|(_, range)| (range.start, range.end));
    for (task, range) in ranges {
        let affinity = task.resources.numa.affinity;
        match requests.last_mut() {
            Some(last) if range.start < last.range.end => {
                last.range.end = last.range.end.max(range.end);
                last.affinity = last.affinity.max(affinity);
                last.tasks.push(&task.name);
            }
            _ => requests.push(CoreRequest { range, affinity, tasks: vec![&task.name] }),
        }
    }
    if requests.is_empty() {
        return CoreDemand::default();
    }
    let mut demand = CoreDemand { blocks: Vec::new(), near: vec![None; devices.len()] };
    let mut end = 0;
    for request in &requests {
        push(&mut demand, end..request.range.start, NumaAffinity::None);
        for (need, device) in devices.iter().enumerate() {
            let is_listed = |task: &pannier_model::Task| task.resources.numa.devices.contains(&device.name);
            if request.tasks.contains(&&device.task) && group.task(&device.task).is_some_and(is_listed) {
                demand.near[need] = Some(demand.blocks.len());
            }
        }
        push(&mut demand, request.range.clone(), request.affinity);
        end = request.range.end;
    }
    push(&mut demand, end..group.requested().cores.into(), NumaAffinity::None);
    demand
}

fn push(demand: &mut CoreDemand, range: Range<usize>, affinity: NumaAffinity) {
    if let Ok(count) = u16::try_from(range.len())
        && count > 0
    {
        demand.blocks.push(CoreBlock { count, affinity });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::{JobType, Lifecycle, LifecycleHook, NumaRequest, fixtures};

    #[test]
    fn tasks_that_run_together_have_cores_of_their_own() {
        use NumaAffinity::{None as No, Prefer, Require};
        let hook = |hook, sidecar| Some(Lifecycle { hook, sidecar });
        let (main, side) = (None, hook(LifecycleHook::Prestart, true));
        let (before, after) = (hook(LifecycleHook::Prestart, false), hook(LifecycleHook::Poststop, false));
        // Each case: the tasks (lifecycle, cores, affinity), the core range of each task, and the expected blocks.
        type Case<'a> = (&'a [(&'a Option<Lifecycle>, u16, NumaAffinity)], &'a [(usize, usize)], &'a [(u16, NumaAffinity)]);
        let cases: [Case<'_>; 7] = [
            (&[(&main, 2, No)], &[(0, 2)], &[]),
            (&[(&main, 2, Require)], &[(0, 2)], &[(2, Require)]),
            (&[(&main, 0, Require)], &[(0, 0)], &[]),
            (&[(&main, 2, No), (&main, 3, Prefer)], &[(0, 2), (2, 5)], &[(2, No), (3, Prefer)]),
            (&[(&main, 2, Require), (&side, 1, No)], &[(1, 3), (0, 1)], &[(1, No), (2, Require)]),
            (&[(&before, 4, Require), (&main, 2, Prefer), (&main, 3, Prefer)], &[(0, 4), (0, 2), (2, 5)], &[(5, Require)]),
            (&[(&main, 1, Require), (&main, 1, Require), (&after, 1, No)], &[(0, 1), (1, 2), (0, 1)], &[(1, Require), (1, Require)]),
        ];
        for (tasks, ranges, blocks) in cases {
            let mut group = fixtures::group("g", JobType::Service, 1);
            group.tasks = (0..)
                .zip(tasks)
                .map(|(at, (lifecycle, cores, affinity))| {
                    let mut task = fixtures::task(&format!("task-{at}"));
                    task.lifecycle.clone_from(lifecycle);
                    task.resources.cores = *cores;
                    task.resources.numa = NumaRequest { affinity: *affinity, devices: Vec::new() };
                    task
                })
                .collect();
            assert_eq!(group.core_ranges().map(|(_, range)| (range.start, range.end)).collect::<Vec<_>>(), ranges, "{tasks:?}");
            let found = demand(&group, &[]).blocks;
            assert_eq!(found.iter().map(|block| (block.count, block.affinity)).collect::<Vec<_>>(), blocks, "{tasks:?}");
        }
    }
}
