//! What a server reads of the results of runs.

use std::path::PathBuf;

use super::garbage::{batch_job, removed, result_names};
use super::offline::until;
use super::*;
use pannier_model::run::RunSpec;
use pannier_model::run_result::{COPY_BUDGET, MAX_STREAM_BYTES, NodeResult, ResultPart, ResultParts, ResultRequest, WantedResult};

const STDOUT: &str = "alloc/logs/task.stdout.0";

/// Runs a job that writes these files into its allocation's directory.
async fn run(machine: &Machine, node: &NodeHandle, files: &[(&str, &[u8])]) -> Assignment {
    let run = testing::assignment_of(batch_job("run"));
    machine.servers.assign(std::slice::from_ref(&run));
    let task = machine.runtime.running("task").await;
    for (path, content) in files {
        std::fs::write(directory(node, &run).join(path), content).unwrap();
    }
    assert_eq!(read(node, &run, true).await, NodeResult::NotEnded);
    task.exit(0);
    machine.reported(&run, AllocClientStatus::Complete).await;
    run
}

fn directory(node: &NodeHandle, run: &Assignment) -> PathBuf {
    node.alloc_dir(run.allocation.id).unwrap()
}

async fn remove(machine: &Machine, node: &NodeHandle, run: &Assignment) {
    machine.servers.assign(&[]);
    removed(node, run).await;
}

fn wanted(run: &Assignment, wants_files: bool) -> WantedResult {
    WantedResult { allocation: run.allocation.id, task: "task".into(), wants_files }
}

async fn read(node: &NodeHandle, run: &Assignment, wants_files: bool) -> NodeResult {
    let request = ResultRequest { budget: COPY_BUDGET, wanted: vec![wanted(run, wants_files)] };
    node.results(request).await.unwrap().remove(0)
}

fn printed(stdout: &[u8]) -> ResultParts {
    let stdout = ResultPart::Included(stdout.to_vec());
    ResultParts { stdout, stderr: ResultPart::Included(Vec::new()), files: None, is_stdout_cut: false, is_stderr_cut: false }
}

#[tokio::test]
async fn a_result_is_the_same_after_its_removal_and_a_restart() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let run = run(&machine, &node, &[(STDOUT, b"42\n"), ("alloc/data/answer", b"42")]).await;
    assert_eq!(read(&node, &run, false).await, NodeResult::Found(printed(b"42\n")));
    let whole = read(&node, &run, true).await;
    assert!(matches!(whole, NodeResult::Found(ResultParts { files: Some(ResultPart::Included(_)), .. })), "{whole:?}");

    remove(&machine, &node, &run).await;
    node.shutdown(false).await;
    let node = machine.boot().await;
    assert_eq!(read(&node, &run, true).await, whole);
    node.shutdown(false).await;
}

fn image_run() -> Job {
    Job { run: Some(Arc::new(RunSpec::default())), ..batch_job("run-1-00000000000a") }
}

#[tokio::test]
async fn the_run_of_an_image_loses_its_files_only_when_it_starts_again() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let run = testing::assignment_of(image_run());
    machine.servers.assign(std::slice::from_ref(&run));
    machine.reported(&run, AllocClientStatus::Running).await;
    let files = directory(&node, &run).join("alloc/data");
    let outside = tempfile::tempdir().unwrap();
    std::fs::write(outside.path().join("file"), "x").unwrap();
    std::os::unix::fs::symlink(outside.path(), files.join("link")).unwrap();
    std::fs::write(files.join("first"), "x").unwrap();

    node.crash().await;
    let node = machine.boot().await;
    assert!(files.join("first").exists(), "an adopted task keeps its files");

    node.crash().await;
    machine.reboot();
    let node = machine.boot().await;
    let task = machine.runtime.running("task").await;
    assert_eq!(std::fs::read_dir(&files).unwrap().count(), 0);
    assert_eq!(files.metadata().unwrap().mode() & 0o777, 0o777);
    assert!(outside.path().join("file").exists());
    std::fs::write(files.join("second"), "x").unwrap();
    task.exit(0);
    machine.reported(&run, AllocClientStatus::Complete).await;

    node.crash().await;
    machine.reboot();
    let node = machine.boot().await;
    assert_eq!(result_names(&node, &run).await, Some(vec!["second".to_owned()]));
    node.shutdown(false).await;
}

#[tokio::test]
async fn a_job_file_keeps_its_files_when_a_task_starts_again() {
    let mut with_second_task = image_run();
    with_second_task.groups[0].tasks.push(testing::task("other"));
    for job in [batch_job("run"), with_second_task] {
        let machine = Machine::new();
        let node = machine.boot().await;
        let run = testing::assignment_of(job);
        machine.servers.assign(std::slice::from_ref(&run));
        machine.servers.update(run.allocation.id, |update| update.task_states["task"].state == TaskRunState::Running).await;
        let checkpoint = directory(&node, &run).join("alloc/data/checkpoint");
        std::fs::write(&checkpoint, "x").unwrap();
        node.restart_task(run.allocation.id, Some("task".to_owned()), false).await.unwrap();
        until(|| machine.runtime.launched().iter().filter(|name| *name == "task").count() == 2).await;
        assert!(checkpoint.exists());
        node.shutdown(false).await;
    }
}

#[tokio::test]
async fn an_empty_directory_is_no_files_and_output_goes_with_the_logs() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let run = run(&machine, &node, &[(STDOUT, b"42\n")]).await;
    assert_eq!(read(&node, &run, true).await, NodeResult::Found(printed(b"42\n")));
    remove(&machine, &node, &run).await;
    node.all_logs().delete("default".to_owned(), "other".to_owned()).await.unwrap();
    assert_eq!(read(&node, &run, true).await, NodeResult::Found(printed(b"42\n")));

    node.all_logs().delete("default".to_owned(), "run".to_owned()).await.unwrap();
    assert_eq!(read(&node, &run, false).await, NodeResult::Gone);
    assert_eq!(result_names(&node, &run).await, Some(Vec::new()));
    node.shutdown(false).await;
}

#[tokio::test]
async fn a_response_has_the_results_and_parts_that_fit() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let long = vec![b'x'; MAX_STREAM_BYTES as usize + 1];
    let run = run(&machine, &node, &[(STDOUT, long.as_slice()), ("alloc/data/answer", b"42")]).await;
    let results = node.results(ResultRequest { budget: COPY_BUDGET, wanted: vec![wanted(&run, true); 9] }).await.unwrap();
    assert_eq!(results.len(), 8);
    let expected = ResultParts { files: Some(ResultPart::LeftOut { bytes: 2 }), is_stdout_cut: true, ..printed(&long[1..]) };
    assert!(results[0] == NodeResult::Found(expected));
    node.shutdown(false).await;
}

#[tokio::test]
async fn a_shortened_output_is_damaged_also_in_the_archive() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let run = run(&machine, &node, &[(STDOUT, b"42\n")]).await;
    std::fs::write(directory(&node, &run).join(STDOUT), "4").unwrap();
    assert!(matches!(read(&node, &run, false).await, NodeResult::Damaged(_)));
    remove(&machine, &node, &run).await;
    assert!(matches!(read(&node, &run, false).await, NodeResult::Damaged(_)));
    node.shutdown(false).await;
}

#[tokio::test]
async fn a_deleted_result_is_gone_wherever_it_was() {
    let machine = Machine::new();
    let node = machine.boot().await;
    for is_archived in [false, true] {
        let run = run(&machine, &node, &[(STDOUT, b"42\n"), ("alloc/data/answer", b"42")]).await;
        if is_archived {
            remove(&machine, &node, &run).await;
        }
        node.delete_results(vec![run.allocation.id]).await.unwrap();
        for _ in ["before the removal", "after it"] {
            assert_eq!(read(&node, &run, false).await, NodeResult::Gone);
            assert_eq!(result_names(&node, &run).await, None);
            remove(&machine, &node, &run).await;
        }
    }
    node.shutdown(false).await;
}
