//! Runs whose node is disconnected, and the timers that they leave behind.

use std::time::Duration;

use super::*;
use pannier_model::run::RunStatus;
use pannier_model::{Allocation, NodeStatus};
use pannier_state::condition::JobHealth;

const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

impl Cluster {
    /// Two nodes, and a run that may be disconnected for a week.
    fn with_run(change: impl FnOnce(&mut pannier_model::TaskGroup)) -> (Self, Arc<Allocation>) {
        let mut cluster = Self::new(100);
        cluster.node(node(1, "a"));
        cluster.node(node(2, "a"));
        let mut run = job("report", 1, 10);
        run.groups[0].disconnect.lost_after = Some(WEEK);
        change(&mut run.groups[0]);
        cluster.register(run);
        cluster.settle();
        let row = Arc::clone(cluster.state.allocations().next().unwrap());
        cluster.report(&row, AllocClientStatus::Running);
        (cluster, row)
    }

    fn set_status_of_node(&mut self, row: &Allocation, status: NodeStatus) {
        self.seed += 1;
        let at = self.now();
        let evaluations =
            vec![Evaluation::pending(EvalId(self.seed), row.job.key.clone(), JobType::Batch, 50, EvalTrigger::NodeUpdate, at)];
        self.apply(0, Command::SetNodeStatus { node: row.node_id, status, description: "".into(), evaluations, at, event: None });
        self.settle();
    }

    /// `None` if the run has ended.
    fn status_of_run(&self, row: &Allocation) -> Option<RunStatus> {
        self.state.unfinished_status(self.state.job(&row.job.key).unwrap())
    }
}

#[test]
fn a_run_ends_with_its_task_after_a_disconnect() {
    use AllocClientStatus::{Complete, Running};
    for reports in [&[Running, Complete][..], &[Complete]] {
        let (mut cluster, row) = Cluster::with_run(|group| group.disconnect.replace = false);
        cluster.set_status_of_node(&row, NodeStatus::Disconnected);
        cluster.set_status_of_node(&row, NodeStatus::Ready);
        assert_eq!(cluster.state.open_evaluations().count(), 1, "the timer stays until the node reports");
        for status in reports {
            cluster.report(&row, *status);
            cluster.settle();
        }
        assert_eq!(cluster.status_of_run(&row), None, "{reports:?}");
    }
}

#[test]
fn a_new_leader_ends_a_run_that_an_obsolete_timer_has_kept_open() {
    let (mut cluster, row) = Cluster::with_run(|group| group.disconnect.replace = false);
    cluster.set_status_of_node(&row, NodeStatus::Disconnected);
    cluster.set_status_of_node(&row, NodeStatus::Ready);
    cluster.report(&row, AllocClientStatus::Complete);
    assert_eq!(cluster.status_of_run(&row), Some(RunStatus::Queued), "`apply` derives the same status as in 0.17");
    let job = cluster.state.job(&row.job.key).unwrap();
    assert_ne!(cluster.state.condition(job, cluster.now()).health, JobHealth::Complete, "the condition agrees with the record");
    cluster.pipeline = PlanPipeline::new(&cluster.state, Limits::default());
    cluster.settle();
    assert_eq!(cluster.status_of_run(&row), None);
}

#[test]
fn a_run_ends_when_a_replacement_has_done_its_work() {
    let (mut cluster, row) = Cluster::with_run(|_| ());
    cluster.set_status_of_node(&row, NodeStatus::Disconnected);
    let replacement = Arc::clone(cluster.state.allocations().find(|other| other.id != row.id).unwrap());
    cluster.report(&replacement, AllocClientStatus::Complete);
    cluster.settle();
    assert_eq!(cluster.status_of_run(&row), None);
    assert_eq!(cluster.state.allocations().count(), 2);
}

#[test]
fn a_cancelled_run_does_not_wait_for_its_disconnected_node() {
    let (mut cluster, row) = Cluster::with_run(|group| group.disconnect.replace = false);
    cluster.set_status_of_node(&row, NodeStatus::Disconnected);
    let stopped = Job { stop: true, ..Job::clone(cluster.state.job(&row.job.key).unwrap()) };
    cluster.register(stopped);
    cluster.settle();
    assert_eq!(cluster.status_of_run(&row), None);
}

#[test]
fn a_failure_during_a_disconnect_is_retried_without_waiting_for_lost_after() {
    let (mut cluster, row) = Cluster::with_run(|group| {
        group.count = 3;
        group.disconnect.replace = false;
        group.reschedule.delay = Duration::from_secs(60);
        group.constraints.push(Constraint {
            left: "${node.unique.id}".into(),
            operand: Operand::Equal,
            right: NodeId(1).to_string().into(),
        });
    });
    cluster.set_status_of_node(&row, NodeStatus::Disconnected);
    cluster.set_status_of_node(&row, NodeStatus::Ready);
    // The other instances still wait for the same timer.
    cluster.report(&row, AllocClientStatus::Failed);
    cluster.settle();
    let timer = cluster.state.allocation(row.id).unwrap().history.follow_up_eval.unwrap();
    assert_eq!(cluster.state.evaluation(timer).unwrap().trigger, EvalTrigger::AllocFailure);
}

#[test]
fn a_run_ends_when_a_new_version_takes_its_retry_away() {
    let (mut cluster, row) = Cluster::with_run(|group| group.reschedule.delay = Duration::from_secs(3600));
    cluster.report(&row, AllocClientStatus::Failed);
    cluster.settle();
    assert_eq!(cluster.status_of_run(&row), Some(RunStatus::Queued), "it waits for its retry");
    assert_eq!(cluster.state.allocations().count(), 1);
    let mut changed = Job::clone(cluster.state.job(&row.job.key).unwrap());
    changed.groups[0].reschedule.attempts = 0;
    cluster.register(changed);
    cluster.settle();
    assert_eq!(cluster.status_of_run(&row), None);
}

#[test]
fn a_disconnect_starts_a_second_copy_only_with_rescheduling() {
    for (attempts, copies) in [(0, 1), (1, 2)] {
        let (mut cluster, row) = Cluster::with_run(|group| group.reschedule.attempts = attempts);
        cluster.set_status_of_node(&row, NodeStatus::Disconnected);
        assert_eq!(cluster.state.allocations().count(), copies);
    }
}
