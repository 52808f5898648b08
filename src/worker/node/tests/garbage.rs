//! What a node keeps of ended allocations, and for how long.

use super::*;
use pannier_model::JobType;

pub(super) fn batch_job(id: &str) -> Job {
    Job { job_type: JobType::Batch, ..testing::service_job(id) }
}

/// Runs a job to its end beside the allocations in `assigned`, and adds its completed row there.
async fn run(machine: &Machine, assigned: &mut Vec<Assignment>, job: Job) -> Assignment {
    let mut fresh = testing::assignment_of(job);
    Arc::make_mut(&mut fresh.allocation).create_index = 1;
    machine.servers.assign(&[assigned.as_slice(), std::slice::from_ref(&fresh)].concat());
    machine.runtime.running("task").await.exit(0);
    machine.reported(&fresh, AllocClientStatus::Complete).await;
    let mut completed = fresh.clone();
    Arc::make_mut(&mut completed.allocation).client_status = AllocClientStatus::Complete;
    assigned.push(completed);
    fresh
}

pub(super) async fn until(is_reached: impl Fn() -> bool) {
    let reached = async {
        while !is_reached() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, reached).await.unwrap();
}

pub(super) async fn removed(node: &NodeHandle, assignment: &Assignment) {
    until(|| node.allocation(assignment.allocation.id).is_none()).await;
}

#[tokio::test]
async fn removals_wait_for_a_busy_disk_without_runners() {
    let machine = Machine::new();
    let node = machine.boot_with(GarbageOptions { max_ended: 1, parallel_removals: 1, ..GarbageOptions::default() }).await;
    let shared = node.all_logs().shared;
    let runners = node.all_logs().runners;
    let busy_disk = shared.removal_permits.acquire().await.unwrap();
    let mut assigned = Vec::new();
    for name in ["a", "b", "c", "d"] {
        run(&machine, &mut assigned, batch_job(name)).await;
    }
    until(|| runners.early_removals() > 0 && runners.all().len() == 1).await;
    assert_eq!(runners.early_removals(), 1);
    assert_eq!(runners.ids().len(), 4);

    drop(busy_disk);
    until(|| runners.ids().len() == 1).await;
    assert!(runners.contains(assigned[3].allocation.id));
    node.shutdown(false).await;
}

#[tokio::test]
async fn an_allocation_stays_if_a_successor_claims_it_after_it_was_chosen() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let runners = node.all_logs().runners;
    run(&machine, &mut Vec::new(), batch_job("a")).await;
    until(|| runners.oldest_removable(0).is_some()).await;
    let chosen = runners.oldest_removable(0).unwrap();

    let removal = runners.remove_when_confirmed(chosen);
    runners.keep_for_successor(chosen);
    assert!(removal.await.is_none());
    assert_eq!(runners.early_removals(), 0);
    node.shutdown(false).await;
}

#[tokio::test]
async fn collected_allocations_stay_ended_and_their_runners_are_freed() {
    let machine = Machine::new();
    let node = machine.boot_with(GarbageOptions { parallel_removals: 1, ..GarbageOptions::default() }).await;
    let shared = node.all_logs().shared;
    let runners = node.all_logs().runners;
    let busy_disk = shared.removal_permits.acquire().await.unwrap();
    let mut assigned = Vec::new();
    for name in ["a", "b", "c"] {
        run(&machine, &mut assigned, batch_job(name)).await;
    }
    until(|| runners.all().is_empty()).await;
    machine.servers.assign(&[]);
    until(|| runners.all().len() == 3).await;
    assert!(runners.all().iter().all(|(_, runner)| runner.view().over), "they take up no resources");

    drop(busy_disk);
    until(|| runners.ids().is_empty()).await;
    assert_eq!(runners.work_count(), 1, "the last runner has freed the others");
    node.shutdown(false).await;
}

#[tokio::test]
async fn the_oldest_are_removed_unless_their_disk_is_sticky() {
    let machine = Machine::new();
    let node = machine.boot_with(GarbageOptions { max_ended: 1, ..GarbageOptions::default() }).await;
    let mut assigned = Vec::new();
    let mut job = batch_job("sticky");
    job.groups[0].ephemeral_disk.sticky = true;
    let sticky = run(&machine, &mut assigned, job).await;
    let old = run(&machine, &mut assigned, batch_job("old")).await;
    let directory = node.alloc_dir(old.allocation.id).unwrap();
    let new = run(&machine, &mut assigned, batch_job("new")).await;
    removed(&node, &old).await;
    assert!(!directory.exists());
    for kept in [&sticky, &new] {
        let id = kept.allocation.id;
        assert!(node.alloc_dir(id).unwrap().is_dir());
        assert_eq!(node.allocation(id).unwrap().client_status, AllocClientStatus::Complete);
        assert!(matches!(node.restart_task(id, None, false).await, Err(NodeError::NothingRuns(_))));
    }
    node.shutdown(false).await;
}

#[tokio::test]
async fn an_allocation_stays_if_only_its_successor_is_sticky() {
    let machine = Machine::new();
    let node = machine.boot_with(GarbageOptions { max_ended: 1, ..GarbageOptions::default() }).await;
    let mut assigned = Vec::new();
    let predecessor = run(&machine, &mut assigned, batch_job("db")).await;
    let mut job = testing::service_job("db");
    job.groups[0].ephemeral_disk.sticky = true;
    job.groups[0].tasks[0].name = "db".into();
    let mut successor = testing::assignment_of(job);
    Arc::make_mut(&mut successor.allocation).history.previous = Some(predecessor.allocation.id);
    assigned.push(successor.clone());
    machine.servers.assign(&assigned);
    machine.reported(&successor, AllocClientStatus::Running).await;

    let old = run(&machine, &mut assigned, batch_job("old")).await;
    run(&machine, &mut assigned, batch_job("new")).await;
    removed(&node, &old).await;
    assert!(node.allocation(predecessor.allocation.id).is_some());
    node.shutdown(true).await;
}

#[tokio::test]
async fn a_stale_server_does_not_start_a_removed_allocation_again() {
    let machine = Machine::new();
    let options = GarbageOptions { max_disk_usage: Some(0.0), interval: Duration::from_millis(10), ..GarbageOptions::default() };
    let node = machine.boot_with(options).await;
    let mut assigned = Vec::new();
    let done = run(&machine, &mut assigned, batch_job("done")).await;
    removed(&node, &done).await;

    let mut job = testing::service_job("web");
    job.groups[0].tasks[0].name = "web".into();
    let web = testing::assignment_of(job);
    assigned.push(web.clone());
    machine.servers.assign_after_stale(&[done, web.clone()], &assigned);
    machine.reported(&web, AllocClientStatus::Running).await;
    assert_eq!(machine.runtime.launched(), ["task", "web"]);
    assert_eq!(node.allocations().len(), 1);
    node.shutdown(true).await;
}

#[tokio::test]
async fn servers_that_have_lost_the_end_get_it_again() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let done = run(&machine, &mut Vec::new(), batch_job("done")).await;
    let first = machine.servers.updates.send_replace(Default::default());
    machine.servers.assign(std::slice::from_ref(&done));
    assert_eq!(machine.reported(&done, AllocClientStatus::Complete).await.task_states, first[&done.allocation.id].task_states);
    assert_eq!(machine.runtime.launched().len(), 1);
    node.shutdown(false).await;
}

/// The names in the tar archive of a result, or `None` if the node does not have it.
pub(super) async fn result_names(node: &NodeHandle, assignment: &Assignment) -> Option<Vec<String>> {
    let export = node.result(assignment.allocation.id).await.unwrap()?;
    export.outcome.await.unwrap().unwrap();
    let mut archive = tar::Archive::new(export.archive);
    let paths = archive.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().into_owned());
    Some(paths.filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())).collect())
}

#[tokio::test]
async fn result_files_outlast_their_allocation() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let mut assigned = Vec::new();
    let written = run(&machine, &mut assigned, batch_job("written")).await;
    let empty = run(&machine, &mut assigned, batch_job("empty")).await;
    let linked = run(&machine, &mut assigned, batch_job("linked")).await;
    let data = |assignment: &Assignment| node.alloc_dir(assignment.allocation.id).unwrap().join("alloc/data");
    std::fs::write(data(&written).join("answer"), "42").unwrap();
    std::fs::remove_dir(data(&linked)).unwrap();
    std::os::unix::fs::symlink(data(&written), data(&linked)).unwrap();
    assert_eq!(result_names(&node, &written).await.unwrap(), ["answer"]);
    assert_eq!(result_names(&node, &linked).await, None);

    machine.servers.assign(&[]);
    for assignment in &assigned {
        removed(&node, assignment).await;
    }
    assert_eq!(result_names(&node, &written).await.unwrap(), ["answer"]);
    assert_eq!(result_names(&node, &empty).await, Some(Vec::new()));
    assert_eq!(result_names(&node, &linked).await, None);
    assert_eq!(node.files(written.allocation.id).unwrap().stat("alloc/data/answer".as_ref()).unwrap().size, 2);
    node.shutdown(false).await;
}

#[tokio::test]
async fn a_result_that_has_lost_its_only_file_does_not_pass_for_an_empty_one() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let run = testing::assignment_of(batch_job("run"));
    let id = run.allocation.id;
    machine.servers.assign(std::slice::from_ref(&run));
    let task = machine.runtime.running("task").await;
    let answer = node.alloc_dir(id).unwrap().join("alloc/data/answer");
    std::fs::write(&answer, "42").unwrap();
    task.exit(0);
    machine.reported(&run, AllocClientStatus::Complete).await;

    std::fs::remove_file(answer).unwrap();
    assert!(matches!(node.result(id).await, Err(NodeError::DamagedResult(_))));
    machine.servers.assign(&[]);
    removed(&node, &run).await;
    assert!(matches!(node.result(id).await, Err(NodeError::DamagedResult(_))));
    node.shutdown(false).await;
}

#[tokio::test]
async fn a_run_fails_if_its_result_cannot_be_synced() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let run = testing::assignment_of(batch_job("run"));
    machine.servers.assign(std::slice::from_ref(&run));
    let task = machine.runtime.running("task").await;
    // A link to itself cannot be opened.
    let directory = node.alloc_dir(run.allocation.id).unwrap();
    std::fs::rename(&directory, machine.dir.path().join("moved")).unwrap();
    std::os::unix::fs::symlink(&directory, &directory).unwrap();
    task.exit(0);
    let update = machine.reported(&run, AllocClientStatus::Failed).await;
    assert!(update.task_states["task"].events.iter().any(|event| event.message.contains("Cannot write the logs and result files")));
    node.shutdown(false).await;
}

#[tokio::test]
async fn a_full_disk_loses_one_allocation_at_a_time() {
    let machine = Machine::new();
    let interval = Duration::from_millis(1);
    let options = GarbageOptions { max_disk_usage: Some(0.0), interval, parallel_removals: 1, ..GarbageOptions::default() };
    let node = machine.boot_with(options).await;
    let shared = node.all_logs().shared;
    let runners = node.all_logs().runners;
    let busy_disk = shared.removal_permits.acquire().await.unwrap();
    let mut assigned = Vec::new();
    for name in ["a", "b", "c"] {
        run(&machine, &mut assigned, batch_job(name)).await;
    }
    until(|| runners.early_removals() > 0 && runners.all().len() == 1).await;
    assert_eq!(runners.early_removals(), 1);

    drop(busy_disk);
    until(|| runners.ids().is_empty()).await;
    node.shutdown(false).await;
}

#[tokio::test]
async fn a_cached_input_stays_for_an_hour_unless_the_disk_is_too_full() {
    for (max_disk_usage, minutes, is_kept) in [(None, 55, true), (None, 65, false), (Some(0.0), 5, false)] {
        let machine = Machine::new();
        let node = machine.boot_with(GarbageOptions { max_disk_usage, ..GarbageOptions::default() }).await;
        let shared = node.all_logs().shared;
        let runners = node.all_logs().runners;
        node.shutdown(false).await;
        let id = pannier_util::file_id::FileId([1; 32]);
        shared.inputs.adopt(id, |path| std::fs::write(path, "input")).await.unwrap();
        let path = shared.inputs.path(id);

        tokio::time::pause();
        let collector = Box::pin(crate::allocations::garbage::run(shared, runners));
        tokio::time::timeout(Duration::from_mins(minutes), collector).await.unwrap_err();
        tokio::time::resume();
        assert_eq!(path.exists(), is_kept, "{max_disk_usage:?} {minutes}");
    }
}
