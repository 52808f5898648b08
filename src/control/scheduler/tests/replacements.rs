//! Instances that ended, failed, were lost or must move, and their replacements.

use std::time::Duration;

use super::*;
use pannier_model::policy::ReschedulePolicy;
use pannier_model::{AllocClientStatus, AllocDesiredStatus, AllocId, JobType, NodeId, NodeStatus};

#[test]
fn allocations_of_a_lost_node_move() {
    let mut state = FakeState::new(2);
    let registered = state.register(job("j", 2));
    run(&mut state, &registered);
    state.edit_node(1, |node| node.status = NodeStatus::Down);
    let plan = run(&mut state, &registered);
    assert_eq!(plan.stops.len(), 1);
    assert_eq!(plan.stops[0].client_status, Some(AllocClientStatus::Lost));
    assert_eq!(placed(&plan), 1);
    assert_eq!(plan.placements[0].runs[0].previous, Some(plan.stops[0].alloc));
    assert!(state.live(&registered.key).iter().all(|allocation| allocation.node_id == NodeId(2)));
    assert!(run(&mut state, &registered).stops.is_empty());
}

#[test]
fn drained_allocations_migrate_when_they_are_told() {
    let mut state = FakeState::new(2);
    let registered = state.register(job("j", 1));
    run(&mut state, &registered);
    let old = first(&state, &registered);
    state.edit_node(old.node_id.0, |node| node.eligibility = pannier_model::Eligibility::Ineligible);
    assert!(run(&mut state, &registered).stops.is_empty());
    state.edit(old.id, |allocation| allocation.desired_transition.migrate = true);
    let plan = run(&mut state, &registered);
    assert_eq!((plan.stops.len(), placed(&plan)), (1, 1));
    assert_ne!(first(&state, &registered).node_id, old.node_id);
    assert_eq!(first(&state, &registered).index, old.index);
}

#[test]
fn failed_allocations_wait_and_then_go_elsewhere() {
    let mut state = FakeState::new(2);
    let registered = state.register(job("j", 1));
    run(&mut state, &registered);
    let failed = first(&state, &registered);
    state.edit(failed.id, |allocation| {
        allocation.client_status = AllocClientStatus::Failed;
        allocation.modify_time = NOW;
    });
    let plan = run(&mut state, &registered);
    assert_eq!(placed(&plan), 0);
    let follow_up = plan.evaluations.iter().find(|evaluation| evaluation.trigger == EvalTrigger::AllocFailure).unwrap().clone();
    assert_eq!(follow_up.wait_until, Some(NOW + Duration::from_secs(30)));
    assert_eq!(plan.in_place[0].follow_up_eval, Some(follow_up.id));
    assert!(run(&mut state, &registered).in_place.is_empty(), "one follow-up is enough");

    let later = NOW + Duration::from_secs(30);
    let plan = plan_of(&state, &[Arc::new(follow_up)], later);
    state.apply(&plan);
    assert_eq!(placed(&plan), 1);
    let replacement = first(&state, &registered);
    assert_ne!(replacement.node_id, failed.node_id);
    assert_eq!((replacement.history.previous, replacement.index), (Some(failed.id), 0));
    assert_eq!(replacement.history.reschedules.len(), 1);
    assert_eq!(state.allocations[&failed.id].desired_status, AllocDesiredStatus::Stop);
}

#[test]
fn failures_close_together_share_a_follow_up() {
    let mut state = FakeState::new(1);
    let registered = state.register(job("j", 3));
    run(&mut state, &registered);
    let ids: Vec<AllocId> = state.allocations.keys().copied().collect();
    for (id, seconds) in ids.iter().zip([0, 4, 9]) {
        state.edit(*id, |allocation| {
            allocation.client_status = AllocClientStatus::Failed;
            allocation.modify_time = NOW + Duration::from_secs(seconds);
        });
    }
    let plan = run(&mut state, &registered);
    let follow_ups: Vec<_> = plan.evaluations.iter().filter(|evaluation| evaluation.wait_until.is_some()).collect();
    assert_eq!((plan.in_place.len(), follow_ups.len()), (3, 2));

    // The first follow-up also handles the second failure, although that is due four seconds later.
    let plan = plan_of(&state, &[Arc::new(follow_ups[0].clone())], NOW + Duration::from_secs(30));
    assert_eq!(placed(&plan), 2);
}

/// Two instances, one of which has failed and has no attempts left.
fn with_one_given_up() -> (FakeState, Arc<Job>, AllocId) {
    let mut state = FakeState::new(2);
    let mut wanted = job("j", 2);
    wanted.groups[0].reschedule = ReschedulePolicy { unlimited: false, attempts: 0, ..ReschedulePolicy::default_for(JobType::Service) };
    let registered = state.register(wanted);
    run(&mut state, &registered);
    let failed = first(&state, &registered).id;
    state.edit(failed, |row| row.client_status = AllocClientStatus::Failed);
    assert_eq!(placed(&run(&mut state, &registered)), 0);
    (state, registered, failed)
}

#[test]
fn used_up_attempts_leave_a_hole() {
    let (mut state, registered, failed) = with_one_given_up();
    state.edit(failed, |allocation| allocation.desired_transition.force_reschedule = true);
    assert_eq!(placed(&run(&mut state, &registered)), 1);
}

#[test]
fn finished_batch_work_is_not_done_again_until_it_changes() {
    let mut state = FakeState::new(2);
    let registered = state.register(Job { job_type: JobType::Batch, ..job("j", 2) });
    run(&mut state, &registered);
    let done = first(&state, &registered);
    state.edit(done.id, |allocation| allocation.client_status = AllocClientStatus::Complete);
    assert_eq!(placed(&run(&mut state, &registered)), 0);

    let mut larger = (*registered).clone();
    larger.groups[0].count = 3;
    let larger = state.register(larger);
    assert_eq!(placed(&run(&mut state, &larger)), 1, "a larger count adds what is missing");

    let changed = state.register(with_env(&larger, "2"));
    let plan = run(&mut state, &changed);
    assert_eq!((placed(&plan), plan.stops.len()), (3, 2));

    for id in state.live(&changed.key).iter().map(|allocation| allocation.id).collect::<Vec<_>>() {
        state.edit(id, |allocation| allocation.client_status = AllocClientStatus::Complete);
    }
    state.register(Job { stop: true, ..(*changed).clone() });
    let restarted = state.register((*changed).clone());
    assert_eq!(placed(&run(&mut state, &restarted)), 3, "stopped and started: once more");
}

#[test]
fn what_was_done_before_counts_as_long_as_it_is_the_newest_word() {
    let batch = |count: u32| Job { job_type: JobType::Batch, ..job("j", count) };
    let finish = |state: &mut FakeState, key: &pannier_model::JobKey| {
        for row in state.live(key) {
            state.edit(row.id, |row| row.client_status = AllocClientStatus::Complete);
        }
    };
    // The count grows and shrinks again. The specification equals an older one, but the job was not stopped.
    let mut state = FakeState::new(2);
    for (count, expected) in [(2, 2), (3, 1), (2, 0), (3, 0)] {
        let registered = state.register(batch(count));
        assert_eq!(placed(&run(&mut state, &registered)), expected, "{count}");
        finish(&mut state, &registered.key);
    }
    // Stopped, and started with another count.
    state.register(Job { stop: true, ..batch(3) });
    let restarted = state.register(batch(1));
    assert_eq!(placed(&run(&mut state, &restarted)), 1);
    // While this instance runs, work from before the stop does not count, whatever else changes.
    let larger = state.register(batch(2));
    let plan = run(&mut state, &larger);
    assert_eq!((placed(&plan), plan.stops.len()), (1, 0));
    // Changed and changed back: the work done in between belongs to another specification.
    let mut state = FakeState::new(2);
    let first = state.register(batch(1));
    run(&mut state, &first);
    finish(&mut state, &first.key);
    let changed = state.register(with_env(&first, "2"));
    assert_eq!(placed(&run(&mut state, &changed)), 1);
    let back = state.register(batch(2));
    let plan = run(&mut state, &back);
    assert_eq!((placed(&plan), plan.stops.len()), (2, 1));
}

#[test]
fn a_job_that_is_started_again_starts_what_had_given_up() {
    let (mut state, registered, _) = with_one_given_up();
    let stopped = state.register(Job { stop: true, ..Job::clone(&registered) });
    run(&mut state, &stopped);
    let started = state.register(Job::clone(&registered));
    assert_eq!(placed(&run(&mut state, &started)), 2);
}

#[test]
fn a_replacement_takes_a_name_that_the_group_still_has() {
    let mut state = FakeState::new(2);
    let registered = state.register(Job { job_type: JobType::Batch, ..job("j", 3) });
    run(&mut state, &registered);
    for row in state.live(&registered.key).iter().filter(|row| row.index < 2) {
        state.edit(row.id, |row| row.client_status = AllocClientStatus::Complete);
    }
    let mut smaller = with_env(&registered, "2");
    smaller.groups[0].count = 1;
    let smaller = state.register(smaller);
    run(&mut state, &smaller);
    let row = first(&state, &smaller);
    assert_eq!((row.index, &row.job), (0, &smaller.reference()));
    state.edit(row.id, |row| row.client_status = AllocClientStatus::Complete);
    assert_eq!(placed(&run(&mut state, &smaller)), 0, "its work is done");
}

#[test]
fn a_disconnected_node_is_waited_for() {
    let mut state = FakeState::new(2);
    let mut wanted = job("j", 1);
    wanted.groups[0].disconnect.lost_after = Some(Duration::from_secs(600));
    let registered = state.register(wanted);
    run(&mut state, &registered);
    let original = first(&state, &registered);
    state.edit_node(original.node_id.0, |node| node.status = NodeStatus::Disconnected);
    let plan = plan_for(&mut state, &registered);
    state.apply(&plan);
    assert_eq!(plan.in_place[0].client_status, Some(AllocClientStatus::Unknown));
    assert_eq!(placed(&plan), 1);
    assert!(plan.evaluations.iter().any(|e| e.trigger == EvalTrigger::MaxDisconnectTimeout));
    let again = plan_for(&mut state, &registered);
    assert!(again.in_place.is_empty() && again.placements.is_empty() && again.stops.is_empty());

    // The node comes back: the original continues, the replacement ends.
    state.edit_node(original.node_id.0, |node| node.status = NodeStatus::Ready);
    state.settle_clients();
    let plan = run(&mut state, &registered);
    assert_eq!((plan.stops.len(), placed(&plan)), (1, 0));
    assert_eq!(first(&state, &registered).id, original.id);

    // The original is rescheduled like any other instance if it fails.
    state.edit(original.id, |row| (row.client_status, row.modify_time) = (AllocClientStatus::Failed, Timestamp(0)));
    assert_eq!(placed(&run(&mut state, &registered)), 1);
}

#[test]
fn an_unknown_allocation_whose_follow_up_is_gone_is_waited_for_again() {
    let lost_after = Duration::from_secs(600);
    for job_type in [JobType::Service, JobType::System] {
        let mut state = FakeState::new(1);
        let mut wanted = Job { job_type, ..job("j", 1) };
        wanted.groups[0].disconnect.lost_after = Some(lost_after);
        let registered = state.register(wanted);
        run(&mut state, &registered);
        let original = first(&state, &registered);
        state.edit_node(original.node_id.0, |node| node.status = NodeStatus::Disconnected);
        let plan = plan_for(&mut state, &registered);
        state.apply(&plan);
        assert_eq!(plan.in_place[0].client_status, Some(AllocClientStatus::Unknown), "{job_type:?}");
        let follow_up = plan.in_place[0].follow_up_eval.unwrap();
        Arc::make_mut(state.evaluations.get_mut(&follow_up).unwrap()).status = EvalStatus::Canceled;

        let later = NOW + Duration::from_secs(60);
        let evaluation = state.evaluation(&registered);
        let plan = plan_of(&state, &[evaluation], later);
        state.apply(&plan);
        let second = plan.in_place[0].follow_up_eval.unwrap();
        assert_ne!(second, follow_up, "{job_type:?}");
        let evaluation = state.evaluation(&registered);
        assert!(plan_of(&state, &[evaluation], later).in_place.is_empty(), "{job_type:?}: marked once");

        // The second mark grants no more time: the time runs from the first mark.
        let due = Arc::clone(&state.evaluations[&second]);
        assert_eq!(due.wait_until, Some(NOW + lost_after));
        let plan = plan_of(&state, &[due], NOW + lost_after);
        assert_eq!(plan.stops[0].client_status, Some(AllocClientStatus::Lost), "{job_type:?}");
    }
}

#[test]
fn work_done_under_a_dropped_name_does_not_stand_for_others() {
    let mut state = FakeState::new(2);
    let registered = state.register(Job { job_type: JobType::Batch, ..job("j", 3) });
    run(&mut state, &registered);
    let last = state.live(&registered.key).into_iter().find(|allocation| allocation.index == 2).unwrap();
    state.edit(last.id, |allocation| allocation.client_status = AllocClientStatus::Complete);
    let smaller = state.register(Job { job_type: JobType::Batch, ..job("j", 2) });
    let plan = run(&mut state, &smaller);
    assert_eq!((plan.stops.len(), state.live(&smaller.key).len()), (0, 2));
}

#[test]
fn sticky_disks_pull_a_replacement_to_its_old_node() {
    for (sticky, expected) in [(true, 1), (false, 2)] {
        let mut state = FakeState::new(2);
        let mut wanted = job("j", 1);
        wanted.groups[0].ephemeral_disk.sticky = sticky;
        wanted.groups[0].tasks[0].resources.memory = pannier_model::MebiBytes(3000);
        let registered = state.register(wanted);
        run(&mut state, &registered);
        assert_eq!(first(&state, &registered).node_id, NodeId(1));
        // Another job makes the second node the better one to pack.
        let mut other = job("other", 1);
        other.groups[0].tasks[0].resources.memory = pannier_model::MebiBytes(5000);
        other.constraints.push(crate::testing::constraint("${node.unique.name}", "=", "node-2"));
        let other = state.register(other);
        run(&mut state, &other);
        let changed = state.register(with_env(&registered, "2"));
        run(&mut state, &changed);
        assert_eq!(first(&state, &changed).node_id, NodeId(expected), "sticky: {sticky}");
    }
}
