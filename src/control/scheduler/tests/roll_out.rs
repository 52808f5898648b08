//! Updates of jobs: which instances are replaced, and in which steps.

use std::collections::BTreeSet;
use std::time::Duration;

use super::*;
use crate::dry_run;
use crate::testing::node;
use pannier_model::policy::{ReschedulePolicy, UpdateStrategy};
use pannier_model::{AllocClientStatus, JobType, NodeId, NodeStatus};

fn with_max_parallel(mut job: Job, max_parallel: u32) -> Job {
    job.groups[0].update = Some(UpdateStrategy { max_parallel, ..UpdateStrategy::default() });
    job
}

fn live_versions(state: &FakeState, job: &Job) -> Vec<u64> {
    let mut versions: Vec<u64> = state.live(&job.key).iter().map(|allocation| allocation.job.version).collect();
    versions.sort_unstable();
    versions
}

#[test]
fn scaling_down_takes_the_highest_names() {
    let mut state = FakeState::new(3);
    let registered = state.register(job("j", 6));
    run(&mut state, &registered);
    let smaller = state.register(job("j", 4));
    let plan = run(&mut state, &smaller);
    assert_eq!((plan.stops.len(), plan.in_place.len(), placed(&plan)), (2, 4, 0));
    let indexes: BTreeSet<u32> = state.live(&smaller.key).iter().map(|allocation| allocation.index).collect();
    assert_eq!(indexes, BTreeSet::from([0, 1, 2, 3]));
    let larger = state.register(job("j", 5));
    let plan = run(&mut state, &larger);
    assert_eq!((placed(&plan), plan.placements[0].runs[0].first_index), (1, 4));
}

#[test]
fn harmless_changes_update_in_place_and_others_replace() {
    let mut state = FakeState::new(3);
    let registered = state.register(job("j", 3));
    run(&mut state, &registered);
    let mut gentle = (*registered).clone();
    gentle.groups[0].tasks[0].kill_timeout = Duration::from_secs(60);
    let gentle = state.register(gentle);
    let plan = run(&mut state, &gentle);
    assert_eq!((plan.in_place.len(), plan.stops.len(), placed(&plan)), (3, 0, 0));
    assert_eq!(live_versions(&state, &gentle), [1, 1, 1]);

    let changed = state.register(with_env(&gentle, "2"));
    let plan = run(&mut state, &changed);
    assert_eq!((plan.in_place.len(), plan.stops.len(), placed(&plan)), (0, 3, 3), "no strategy: all at once");
    assert!(plan.placements.iter().flat_map(|p| &p.runs).all(|run| run.count == 1 && run.previous.is_some()));
    assert_eq!(live_versions(&state, &changed), [2, 2, 2]);
}

#[test]
fn a_constraint_that_the_node_no_longer_meets_replaces() {
    let mut state = FakeState::new(2);
    let registered = state.register(job("j", 1));
    run(&mut state, &registered);
    let old = first(&state, &registered).node_id;
    let mut picky = (*registered).clone();
    picky.constraints.push(crate::testing::constraint("${node.unique.id}", "!=", &old.to_string()));
    let picky = state.register(picky);
    run(&mut state, &picky);
    assert_ne!(first(&state, &picky).node_id, old);
}

#[test]
fn a_rolling_update_never_replaces_more_than_max_parallel() {
    let mut state = FakeState::new(3);
    let registered = state.register(with_max_parallel(job("j", 5), 2));
    run(&mut state, &registered);
    let changed = state.register(with_env(&registered, "2"));
    let plan = plan_for(&mut state, &changed);
    assert_eq!((plan.stops.len(), placed(&plan)), (2, 2));
    assert!(plan.evaluations[0].status_description.contains("3 allocations wait"));
    state.apply(&plan);

    let early = plan_for(&mut state, &changed);
    assert_eq!((early.stops.len(), placed(&early)), (0, 0), "the first two do not run yet");

    state.settle_clients();
    assert_eq!(placed(&run(&mut state, &changed)), 2);
    assert_eq!(placed(&run(&mut state, &changed)), 1);
    assert_eq!(live_versions(&state, &changed), [1; 5]);
}

#[test]
fn a_failing_version_stops_its_own_roll_out() {
    let mut state = FakeState::new(3);
    let registered = state.register(with_max_parallel(job("j", 3), 1));
    run(&mut state, &registered);
    let bad = state.register(with_env(&registered, "bad"));
    run(&mut state, &bad);
    let newest = state.live(&bad.key).into_iter().find(|allocation| allocation.job.version == 1).unwrap();
    state.edit(newest.id, |allocation| {
        allocation.client_status = AllocClientStatus::Failed;
        allocation.modify_time = NOW;
    });
    let plan = run(&mut state, &bad);
    assert_eq!(plan.stops.len(), 0);
    assert_eq!(live_versions(&state, &bad), [0, 0]);
}

#[test]
fn a_roll_out_goes_on_to_failed_old_instances() {
    let mut state = FakeState::new(3);
    let mut wanted = with_max_parallel(job("j", 2), 1);
    wanted.groups[0].reschedule = ReschedulePolicy { unlimited: false, attempts: 0, ..wanted.groups[0].reschedule.clone() };
    let registered = state.register(wanted);
    run(&mut state, &registered);
    let changed = state.register(with_env(&registered, "2"));
    run(&mut state, &changed);
    let old = state.live(&changed.key).into_iter().find(|allocation| allocation.job.version == 0).unwrap();
    state.edit(old.id, |allocation| {
        allocation.client_status = AllocClientStatus::Failed;
        allocation.modify_time = NOW;
    });
    assert_eq!(placed(&run(&mut state, &changed)), 1);
    assert_eq!(live_versions(&state, &changed), [1, 1]);
}

#[test]
fn on_a_full_cluster_the_old_frees_capacity_for_the_new() {
    let mut state = FakeState::new(1);
    let registered = state.register(with_max_parallel(job("j", 8), 1));
    run(&mut state, &registered);
    let changed = state.register(with_env(&registered, "2"));
    let plan = plan_for(&mut state, &changed);
    assert_eq!((plan.stops.len(), placed(&plan)), (1, 0));
    state.apply(&plan);
    assert!(plan_for(&mut state, &changed).stops.is_empty(), "one at a time, also while it ends");
    state.settle_clients();
    let waiting = blocked(&state);
    let plan = plan_of(&state, &waiting, NOW);
    assert_eq!(placed(&plan), 1);
    assert!(plan.stops.is_empty(), "its replacement has yet to run");
}

#[test]
fn an_update_goes_on_where_one_place_was_missing_all_along() {
    let mut state = FakeState::new(1);
    let registered = state.register(with_max_parallel(job("j", 9), 1));
    run(&mut state, &registered);
    let changed = state.register(with_env(&registered, "2"));
    for _ in 0..20 {
        run(&mut state, &changed);
    }
    assert_eq!(live_versions(&state, &changed), [1; 8]);
}

#[test]
fn an_update_whose_capacity_another_job_took_stops_no_more() {
    let mut state = FakeState::new(1);
    let registered = state.register(with_max_parallel(job("j", 8), 1));
    run(&mut state, &registered);
    let changed = state.register(with_env(&registered, "2"));
    run(&mut state, &changed);
    let other = state.register(Job { priority: 90, ..job("other", 1) });
    assert_eq!(placed(&run(&mut state, &other)), 1);
    for _ in 0..5 {
        run(&mut state, &changed);
    }
    assert_eq!(state.live(&changed.key).len(), 7);
}

#[test]
fn an_update_that_fits_nowhere_leaves_the_old_running() {
    let mut state = FakeState::new(1);
    let registered = state.register(job("j", 2));
    run(&mut state, &registered);
    let mut huge = (*registered).clone();
    huge.groups[0].tasks[0].resources.memory = pannier_model::MebiBytes(1_000_000);
    let huge = state.register(huge);
    let plan = run(&mut state, &huge);
    assert!(plan.stops.is_empty());
    assert_eq!(blocked(&state)[0].queued["web"], 2);
}

#[test]
fn removed_groups_go() {
    let mut state = FakeState::new(2);
    let mut two = job("j", 1);
    two.groups.push(crate::testing::group("side", 2));
    let two = state.register(two);
    run(&mut state, &two);
    let one = state.register(job("j", 1));
    let plan = run(&mut state, &one);
    assert_eq!((plan.stops.len(), plan.in_place.len()), (2, 1));
}

#[test]
fn a_renamed_group_serves_until_the_deployment_ends_unless_it_is_in_the_way() {
    let stops_of_rename = |static_port: Option<u16>, has_volume: bool, memory_percent: [u64; 2]| {
        let mut state = FakeState::new(1);
        state.edit_node(1, |node| testing::offer(node, "data", false));
        let version = |name: &str, percent: u64| {
            let mut job = with_max_parallel(job("j", 1), 1);
            let group = &mut job.groups[0];
            (group.name, group.networks) = (name.into(), vec![testing::port("http", static_port)]);
            group.volumes.extend(has_volume.then(|| ("data".into(), testing::volume("data"))));
            group.tasks[0].resources.memory.0 = node(1).resources.memory.0 * percent / 100;
            job
        };
        let old = state.register(version("web", memory_percent[0]));
        run(&mut state, &old);
        let new = state.register(version("app", memory_percent[1]));
        [(); 2].map(|()| run(&mut state, &new).stops.len())
    };
    assert_eq!(stops_of_rename(None, false, [10, 10]), [0, 1]);
    assert_eq!(stops_of_rename(Some(80), false, [10, 10]), [1, 0]);
    assert_eq!(stops_of_rename(None, true, [10, 10]), [1, 0]);
    assert_eq!(stops_of_rename(None, false, [60, 60]), [1, 0]);
    assert_eq!(stops_of_rename(None, false, [60, 600]), [0, 0], "its room would not help");
}

#[test]
fn a_lost_instance_of_a_renamed_group_keeps_its_version_until_the_promotion() {
    let mut state = FakeState::new(5);
    let version = |name: &str| {
        let mut job = job("j", 3);
        let group = &mut job.groups[0];
        group.name = name.into();
        group.networks = vec![testing::port("http", Some(80))];
        group.update = Some(UpdateStrategy { max_parallel: 1, canary: 1, ..UpdateStrategy::default() });
        job
    };
    let old = state.register(version("web"));
    run(&mut state, &old);
    let lost = state.live(&old.key).remove(0);
    let new = state.register(version("app"));
    run(&mut state, &new);
    state.edit_node(lost.node_id.0, |node| node.status = NodeStatus::Down);
    run(&mut state, &new);
    let replacement = state.live(&new.key).into_iter().find(|allocation| allocation.history.previous == Some(lost.id)).unwrap();
    assert_eq!((&*replacement.group, replacement.job.version), ("web", 0));
}

#[test]
fn a_failed_instance_of_a_removed_group_no_longer_counts() {
    let mut state = FakeState::new(2);
    let old = state.register(job("j", 1));
    run(&mut state, &old);
    let failed = state.live(&old.key)[0].id;
    state.edit(failed, |allocation| allocation.client_status = AllocClientStatus::Failed);
    let mut renamed = job("j", 1);
    renamed.groups[0].name = "app".into();
    let new = state.register(renamed);
    let plan = run(&mut state, &new);
    assert_eq!(plan.stops.iter().map(|stop| stop.alloc).collect::<Vec<_>>(), [failed]);
}

#[test]
fn a_lower_count_waits_for_the_version_that_comes_with_it() {
    let mut state = FakeState::new(3);
    let registered = state.register(with_max_parallel(job("j", 3), 1));
    run(&mut state, &registered);
    let mut smaller = with_env(&registered, "2");
    smaller.groups[0].count = 1;
    assert_eq!(dry_run(&state, &smaller, NOW).groups["web"].stop, 2);
    let smaller = state.register(smaller);
    run(&mut state, &smaller);
    assert_eq!(live_versions(&state, &smaller), [0, 0, 1]);
    run(&mut state, &smaller);
    assert_eq!(live_versions(&state, &smaller), [1]);
}

#[test]
fn a_lower_count_of_its_own_applies_at_once_during_a_deployment() {
    let mut state = FakeState::new(3);
    let registered = state.register(with_max_parallel(job("j", 3), 1));
    run(&mut state, &registered);
    let mut changed = with_env(&registered, "2");
    let deployed = state.register(changed.clone());
    run(&mut state, &deployed);
    changed.groups[0].count = 1;
    let smaller = state.register(changed);
    run(&mut state, &smaller);
    assert_eq!(state.live(&smaller.key).len(), 1);
}

#[test]
fn a_lower_count_applies_at_once_if_the_new_version_needs_the_room() {
    let mut state = FakeState::new(1);
    let registered = state.register(with_max_parallel(job("j", 8), 1));
    run(&mut state, &registered);
    let mut larger = with_env(&registered, "2");
    larger.groups[0].count = 1;
    larger.groups[0].tasks[0].resources.memory.0 = node(1).resources.memory.0 * 99 / 100;
    let larger = state.register(larger);
    for _ in 0..3 {
        run(&mut state, &larger);
    }
    assert_eq!(live_versions(&state, &larger), [1]);
}

#[test]
fn system_jobs_run_once_on_every_node_that_fits() {
    let mut state = FakeState::new(3);
    state.edit_node(3, |node| drop(node.meta.insert("edge".into(), "yes".into())));
    let mut wanted = Job { job_type: JobType::System, ..job("j", 1) };
    wanted.constraints.push(crate::testing::constraint("${meta.edge}", "is_not_set", ""));
    let registered = state.register(wanted);
    assert_eq!(placed(&run(&mut state, &registered)), 2);
    assert!(blocked(&state).is_empty(), "a node that may not have it is not waited for");
    state.set_node(node(4));
    let plan = run(&mut state, &registered);
    assert_eq!((placed(&plan), plan.placements[0].runs[0].node), (1, NodeId(4)));
    state.edit_node(1, |node| drop(node.meta.insert("edge".into(), "yes".into())));
    state.edit_node(2, |node| node.status = NodeStatus::Down);
    let plan = run(&mut state, &registered);
    assert_eq!((plan.stops.len(), plan.in_place.len(), placed(&plan)), (1, 1, 0), "the instance on the silent node is only marked");
    let changed = state.register(with_env(&registered, "2"));
    let plan = run(&mut state, &changed);
    assert_eq!((plan.stops.len(), placed(&plan), plan.placements[0].runs[0].node), (1, 1, NodeId(4)));
}

#[test]
fn a_node_that_takes_no_work_does_not_hold_up_the_update_of_a_system_job() {
    for closed in [1, 2] {
        let mut state = FakeState::new(2);
        let registered = state.register(Job { job_type: JobType::System, ..job("j", 1) });
        run(&mut state, &registered);
        state.edit_node(closed, |node| node.eligibility = pannier_model::Eligibility::Ineligible);
        let changed = state.register(with_max_parallel(with_env(&registered, "2"), 1));
        run(&mut state, &changed);
        assert_eq!(live_versions(&state, &changed), [0, 1]);
        assert!(blocked(&state).is_empty());
    }
}

#[test]
fn a_dry_run_tells_and_changes_nothing() {
    let mut state = FakeState::new(1);
    let registered = state.register(job("j", 3));
    run(&mut state, &registered);
    let unchanged = dry_run(&state, &registered, NOW);
    assert_eq!(unchanged.groups["web"].ignore, 3);
    let mut changed = with_env(&registered, "2");
    changed.groups[0].count = 20;
    let outcome = dry_run(&state, &changed, NOW);
    let web = outcome.groups["web"];
    assert_eq!((web.destructive, web.place, web.stop, web.ignore), (3, 17, 0, 0));
    assert!(outcome.failed.contains_key("web"));
    let fresh = dry_run(&state, &job("new", 2), NOW);
    assert_eq!(fresh.groups["web"].place, 2);
}
