//! Puts the verdicts of the instances on a node into words.

use pannier_model::verdict::{Failure, Verdict};
use pannier_model::{Allocation, Job, Node, NodeStatus};
use pannier_releases::{Check, ContainerState};
use pannier_state::State;
use pannier_util::clock::Timestamp;
use pannier_util::shell::{namespace_flag, quoted};
use pannier_wire::types::site::{SiteHealth, SiteProblem};

/// Whether the node's reports may be out of date.
pub fn is_offline(node: &Node) -> bool {
    node.status != NodeStatus::Ready || node.is_suspect
}

/// The health of an instance of `job` on a node that is not offline, and its problem if it has one.
pub fn of_instance(state: &State, job: &Job, row: &Allocation, now: Timestamp) -> (SiteHealth, Option<SiteProblem>) {
    let (health, predicate) = match state.health_of(row, now).verdict {
        Verdict::Healthy if row.task_states.values().any(|task| task.failed_run().is_some()) => {
            let message = format!(
                "{} has failed in its last scheduled run; `{}` repeats it",
                subject(job, &row.group),
                state.restart_command(job, row)
            );
            let problem = SiteProblem { health: SiteHealth::Warning, message, command: next_command(state, job, row) };
            return (SiteHealth::Warning, Some(problem));
        }
        Verdict::Healthy => return (SiteHealth::Healthy, None),
        // A node that has just returned has not reported on its instances yet.
        Verdict::Starting | Verdict::Failed(Failure::NodeUnreachable) => return (SiteHealth::Starting, None),
        // Its successor waits for its end.
        Verdict::Stopped if row.is_server_terminal() => return (SiteHealth::Starting, None),
        Verdict::Stopped => (SiteHealth::Stopped, "is stopped".to_owned()),
        Verdict::Failed(failure) => (SiteHealth::Failing, describe_failure(row, &failure)),
    };
    let message = format!("{} {predicate}", subject(job, &row.group));
    (health, Some(SiteProblem { health, message, command: next_command(state, job, row) }))
}

/// Continues a sentence about the service. The cause is the one that `compose ps` shows.
fn describe_failure(row: &Allocation, failure: &Failure) -> String {
    let task = match failure {
        Failure::CheckFails(_) => return "is unhealthy".to_owned(),
        Failure::Crashed(name) => row.task_states.get(name),
        _ => row.task_states.values().find(|task| task.failed),
    };
    let Some(task) = task else { return format!("does not work: {failure}") };
    match ContainerState::of(row.client_status, &row.client_description, task, Check::None) {
        ContainerState::CannotStart(cause) => format!("cannot start: {cause}"),
        ContainerState::Starting(cause) | ContainerState::Restarting(cause) | ContainerState::Failed(cause) if !cause.is_empty() => {
            if task.started_at.is_some() { format!("crashes: {cause}") } else { format!("cannot start: {cause}") }
        }
        _ if matches!(failure, Failure::Crashed(_)) => "crashes".to_owned(),
        _ => format!("does not work: {failure}"),
    }
}

/// Such as `service till of shop`.
pub(super) fn subject(job: &Job, group: &str) -> String {
    match job.project() {
        Some(project) => format!("service {group} of {project}"),
        None => format!("group {group} of {}", job.key.id),
    }
}

fn next_command(state: &State, job: &Job, row: &Allocation) -> String {
    let has_run = row.task_states.values().any(|task| task.started_at.is_some());
    let compose_verb = if has_run { "logs" } else { "ps" };
    let site = state.node(row.node_id).and_then(|node| node.site());
    let namespace = namespace_flag(&job.key.namespace);
    match job.project().zip(site) {
        Some((project, site)) => {
            format!("pannier compose -p {} {compose_verb}{namespace} --site {} {}", quoted(project), quoted(site), quoted(&row.group))
        }
        None => format!("pannier alloc status{namespace} {}", row.id.short()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::fleet::SITE_KEY;
    use pannier_model::project::PROJECT_KEY;
    use pannier_model::task_event::EventBody;
    use pannier_model::{JobType, NodeId, TaskEvent, TaskRunState, TaskState, event_kind, fixtures};
    use pannier_state::Command;

    const AT: Timestamp = Timestamp(1);

    /// The words and the command for a task that waits for its restart after an event of this kind.
    fn problem_after(kind: &str, started_at: Option<Timestamp>) -> (String, String) {
        let mut state = State::default();
        let mut node = fixtures::node(1);
        node.meta.insert(SITE_KEY.into(), "north".into());
        state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: AT });
        let mut job = fixtures::job("shop", JobType::System, 1);
        job.meta.insert(PROJECT_KEY.into(), "shop".into());
        let job = state.register(job, AT);
        state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 100));

        let body = EventBody { kind: kind.into(), message: "why".into(), details: Default::default(), fails_task: false };
        let events = vec![TaskEvent { time: AT, body: body.into() }];
        let task = TaskState {
            state: TaskRunState::Pending,
            failed: false,
            restarts: 1,
            last_restart: Some(AT),
            started_at,
            finished_at: None,
            events,
        };
        let mut row = Allocation::clone(state.allocations_on_node(NodeId(1)).next().unwrap());
        row.task_states = [("web".into(), task)].into_iter().collect();
        (describe_failure(&row, &Failure::Crashed("web".into())), next_command(&state, &job, &row))
    }

    #[test]
    fn a_task_that_has_never_run_has_a_cause_and_no_logs() {
        let (words, command) = problem_after("Driver Failure", None);
        assert_eq!(words, "cannot start: why");
        assert_eq!(command, "pannier compose -p shop ps --site north web");
    }

    #[test]
    fn a_task_that_crashes_has_a_cause_and_logs() {
        let (words, command) = problem_after(event_kind::TERMINATED, Some(AT));
        assert_eq!(words, "crashes: why");
        assert_eq!(command, "pannier compose -p shop logs --site north web");
    }
}
