//! Runs the `pre_start` steps of a new container. Each is a temporary container with the task's mounts, network, limits and log files.
//!
//! The journal does not know a step's run directory. So the next agent kills a step that still runs, and begins with the first one again.

use std::collections::BTreeMap;

use tokio::sync::oneshot;

use super::event::FailureKind;
use super::launch::{LaunchFailure, LaunchRequest};
use pannier_isolation::plan::MountKind;
use pannier_model::pushed_image::REGISTRY;
use pannier_model::{ConfigValue, Task};
use pannier_runtime::driver::{EventSink, OWN_STOP_SIGNAL, TaskContext};
use pannier_runtime::launch::{LaunchKind, LaunchPlan};
use pannier_util::builtin::Builtin;
use pannier_util::errors::OrLog as _;
use pannier_util::random::random_u128;

/// The keys of the task's `config` that a step has, too. Its mounts come from the task's plan.
const INHERITED: &str = "cpus cpuset_cpus hostname image_pull_timeout memory_hard_limit network_mode pids_limit pull_policy security_opt \
    task_directories ulimit work_dir";

/// Further keys for a step that runs the task's image.
const OF_IMAGE: &str = "auth auth_soft_fail group_add image load";

#[derive(PartialEq, Eq)]
pub(super) enum Readiness {
    Ready,
    Cancelled,
}

/// Runs the steps in their order, unless the task has run before. `context` and `plan` are those of the task.
pub(super) async fn run(
    request: &LaunchRequest,
    context: &TaskContext,
    plan: &mut LaunchPlan,
    cancel: &mut oneshot::Receiver<()>,
) -> Result<Readiness, LaunchFailure> {
    let is_first_instance = request.assignment.allocation.index == 0;
    let mut steps: Vec<(usize, &ConfigValue)> = context.config.blocks("pre_start").iter().enumerate().collect();
    steps.retain(|(_, step)| is_first_instance || step.is_true("per_replica"));
    let Some((_, first)) = steps.first() else { return Ok(Readiness::Ready) };
    if request.ran_before {
        if context.config.is_true("keep_rootfs") {
            end_filling(plan);
        }
        return Ok(Readiness::Ready);
    }
    let task = request.task()?;
    if !first.text("image").is_empty() {
        fill_volumes(request, context, plan).await?;
    }
    for (position, step) in steps {
        let label = format!("step {} of `pre_start`", position + 1);
        request.events.send(format!("Running {label}"));
        match Box::pin(run_step(request, task, context, plan, step, cancel)).await {
            Ok(Readiness::Ready) => end_filling(plan),
            Ok(Readiness::Cancelled) => return Ok(Readiness::Cancelled),
            Err(failure) => return Err(LaunchFailure { problem: format!("{label}: {}", failure.problem), ..failure }),
        }
    }
    Ok(Readiness::Ready)
}

async fn run_step(
    request: &LaunchRequest,
    task: &Task,
    context: &TaskContext,
    plan: &LaunchPlan,
    step: &ConfigValue,
    cancel: &mut oneshot::Receiver<()>,
) -> Result<Readiness, LaunchFailure> {
    let step_plan = tokio::select! {
        biased;
        _ = &mut *cancel => return Ok(Readiness::Cancelled),
        prepared = Box::pin(prepare(request, context, plan, step)) => prepared?,
    };
    let handle = request.shared.runtime.launch(&step_plan).await?;
    let exit = tokio::select! {
        _ = &mut *cancel => None,
        exit = handle.wait() => Some(exit),
    };
    if exit.is_none() {
        handle.stop(OWN_STOP_SIGNAL, task.kill_timeout.min(request.shared.config.max_kill_timeout)).await.or_log();
    }
    handle.release().await;
    let ending = match exit {
        None => return Ok(Readiness::Cancelled),
        Some(exit) if exit.is_success() => return Ok(Readiness::Ready),
        Some(exit) if exit.oom_killed => "ran out of memory".to_owned(),
        Some(exit) if exit.signal != 0 => format!("was ended by signal {}", exit.signal),
        Some(exit) => format!("ended with exit code {}", exit.exit_code),
    };
    Err(LaunchFailure::permanent(FailureKind::Driver, format!("it {ending}; the container's logs have its output")))
}

/// Fills new volumes from the task's image, before a step with another image sees them. The start of any container does that.
async fn fill_volumes(request: &LaunchRequest, context: &TaskContext, plan: &mut LaunchPlan) -> Result<(), LaunchFailure> {
    // An OCI runtime has no built-in commands.
    if matches!(&plan.kind, LaunchKind::Process(process) if process.oci_runtime.is_some()) {
        return Ok(());
    }
    let idle = Builtin::Wait { command: Vec::new() }.to_command();
    let command = ConfigValue::List(idle.iter().cloned().map(ConfigValue::String).collect());
    let step = ConfigValue::Map(BTreeMap::from([("command".to_owned(), command)]));
    let mut idle_plan = Box::pin(prepare(request, context, plan, &step)).await?;
    if let LaunchKind::Process(process) = &mut idle_plan.kind {
        // The image's entrypoint must not run.
        process.argv = idle;
    }
    let handle = request.shared.runtime.launch(&idle_plan).await?;
    handle.stop("SIGKILL", std::time::Duration::ZERO).await.or_log();
    handle.release().await;
    end_filling(plan);
    Ok(())
}

/// Keeps the owner that a step has given to a volume. A volume that is still empty would get the image's owner again.
fn end_filling(plan: &mut LaunchPlan) {
    let LaunchKind::Process(process) = &mut plan.kind else { return };
    for mount in process.isolation.iter_mut().flat_map(|isolation| &mut isolation.mounts) {
        if let MountKind::Plain { copy, .. } = &mut mount.kind {
            *copy = false;
        }
    }
}

async fn prepare(
    request: &LaunchRequest,
    context: &TaskContext,
    plan: &LaunchPlan,
    step: &ConfigValue,
) -> Result<LaunchPlan, LaunchFailure> {
    let invalid = |problem: &str| LaunchFailure::permanent(FailureKind::Validation, problem);
    let driver = request.shared.runtime.driver(&plan.driver).ok_or_else(|| invalid("only containers can have steps"))?;
    if has_pushed_image(step) {
        return Err(invalid("its `image` must come from a registry; without `image`, it runs that of the task"));
    }
    let has_own_image = !step.text("image").is_empty();
    let mut own = context.clone();
    own.config = step_config(&context.config, step);
    own.run_dir = context.run_dir.with_file_name(format!("{:016x}", random_u128() as u64));
    // The driver's notes about volumes would be wrong, because the mounts are replaced below.
    own.events = EventSink::default();
    own.sandbox.volumes.clear();
    own.sandbox.writable_volumes.clear();
    own.refreshes_tag = false;
    own.inherited_digest = if has_own_image { None } else { driver.image_digest(&context.run_dir) };
    if has_own_image || !step.text("user").is_empty() {
        step.text("user").clone_into(&mut own.user);
    }
    for (name, value) in step.texts("env").filter_map(|pair| pair.split_once('=')) {
        own.env.insert(name.to_owned(), value.to_owned());
    }
    let mut step_plan = driver.prepare(&own).await.map_err(|error| request.preparation_failure(error))?;
    step_plan.leases.clone_from(&plan.leases);
    step_plan.logs.clone_from(&plan.logs);
    if let (LaunchKind::Process(of_step), LaunchKind::Process(of_task)) = (&mut step_plan.kind, &plan.kind)
        && let (Some(isolation), Some(task_isolation)) = (&mut of_step.isolation, &of_task.isolation)
    {
        isolation.mounts.clone_from(&task_isolation.mounts);
        isolation.owned.clone_from(&task_isolation.owned);
    }
    Ok(step_plan)
}

/// The contexts for downloading the steps' images before the task's predecessor stops.
pub(super) fn with_own_image(context: &TaskContext) -> Vec<TaskContext> {
    let steps = context.config.blocks("pre_start").iter().filter(|step| !step.text("image").is_empty() && !has_pushed_image(step));
    let of_step = |step: &ConfigValue| TaskContext {
        config: step_config(&context.config, step),
        inherited_digest: None,
        refreshes_tag: false,
        has_lasting_volumes: false,
        ..context.clone()
    };
    steps.map(of_step).collect()
}

/// The servers check who owns a pushed image only for the task itself.
fn has_pushed_image(step: &ConfigValue) -> bool {
    step.text("image").to_ascii_lowercase().contains(REGISTRY)
}

fn step_config(task: &ConfigValue, step: &ConfigValue) -> ConfigValue {
    let further = if step.text("image").is_empty() { OF_IMAGE } else { "force_pull" };
    let mut config = BTreeMap::new();
    for key in INHERITED.split_whitespace().chain(further.split_whitespace()) {
        if let Some(value) = task.get(key) {
            config.insert(key.to_owned(), value.clone());
        }
    }
    for key in ["image", "work_dir"] {
        if !step.text(key).is_empty() {
            config.insert(key.to_owned(), ConfigValue::String(step.text(key).to_owned()));
        }
    }
    config.insert("args".to_owned(), ConfigValue::List(step.blocks("command").to_vec()));
    ConfigValue::Map(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> ConfigValue {
        ConfigValue::Map(pairs.iter().map(|(key, value)| ((*key).to_owned(), ConfigValue::String((*value).to_owned()))).collect())
    }

    #[test]
    fn credentials_do_not_go_to_the_registry_of_another_image() {
        let task = map(&[("image", "app"), ("auth", "secret")]);
        assert_eq!(step_config(&task, &map(&[])).text("auth"), "secret");
        let other = step_config(&task, &map(&[("image", "tools")]));
        assert_eq!(other.text("image"), "tools");
        assert_eq!(other.get("auth"), None);
    }
}
