//! A runtime and drivers whose tasks are controlled by the test.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use tokio::sync::watch;

use crate::Runtime;
use pannier_model::{ConfigValue, DriverInfo};
use pannier_runtime::driver::{
    ConfigProblem, ExitRecord, FileView, Recovered, SignalError, StartError, TaskContext, TaskDriver, TaskHandle, TaskNetwork, TaskStats,
};
use pannier_runtime::launch::{LaunchKind, LaunchPlan, LogPlan, MockPlan};

/// A task that runs until a test ends it. It lives in [`FakeRuntime`], not in the node, as a real task lives in its shim.
pub struct FakeTask {
    exit: watch::Sender<Option<ExitRecord>>,
    pub signals: Mutex<Vec<String>>,
    pub released: watch::Sender<bool>,
}

impl FakeTask {
    pub fn exit(&self, code: i32) {
        self.exit.send_if_modified(|exit| {
            let first = exit.is_none();
            if first {
                *exit = Some(ExitRecord { exit_code: code, ..ExitRecord::default() });
            }
            first
        });
    }

    pub fn is_running(&self) -> bool {
        self.exit.borrow().is_none()
    }
}

impl TaskHandle for FakeTask {
    fn pid(&self) -> Option<u32> {
        None
    }

    fn wait(&self) -> BoxFuture<'_, ExitRecord> {
        let mut exit = self.exit.subscribe();
        async move { exit.wait_for(Option::is_some).await.unwrap().clone().unwrap() }.boxed()
    }

    fn signal(&self, signal: &str) -> BoxFuture<'_, Result<(), SignalError>> {
        self.signals.lock().unwrap().push(signal.to_owned());
        async { Ok(()) }.boxed()
    }

    fn stop<'a>(&'a self, signal: &'a str, _grace: Duration) -> BoxFuture<'a, Result<(), SignalError>> {
        self.signals.lock().unwrap().push(signal.to_owned());
        self.exit(143);
        async { Ok(()) }.boxed()
    }

    fn stats(&self) -> BoxFuture<'_, Option<TaskStats>> {
        async { Some(TaskStats { pids: 1, ..TaskStats::default() }) }.boxed()
    }

    fn release(&self) -> BoxFuture<'_, ()> {
        self.released.send_replace(true);
        async {}.boxed()
    }
}

/// Keeps its tasks when the node ends, as shims do.
#[derive(Default)]
pub struct FakeRuntime {
    pub tasks: Mutex<BTreeMap<PathBuf, Arc<FakeTask>>>,
    /// Task names of all launches, in order.
    pub launches: watch::Sender<Vec<String>>,
    pub start_errors: Mutex<Vec<StartError>>,
    /// Makes launches hang forever: `Some(true)` after starting the task, `Some(false)` before.
    pub hang: watch::Sender<Option<bool>>,
    /// Whether a launch hangs.
    pub hanging: watch::Sender<bool>,
    pub swept: Mutex<Vec<BTreeSet<PathBuf>>>,
}

impl FakeRuntime {
    /// The newest running task of that name, once there is one.
    pub async fn running(&self, name: &str) -> Arc<FakeTask> {
        let mut launches = self.launches.subscribe();
        loop {
            if let Some(task) = self.find(name) {
                return task;
            }
            launches.changed().await.unwrap();
        }
    }

    pub fn find(&self, name: &str) -> Option<Arc<FakeTask>> {
        let tasks = self.tasks.lock().unwrap();
        tasks.iter().find(|(path, task)| path.ends_with(name) && task.is_running()).map(|(_, task)| Arc::clone(task))
    }

    pub fn launched(&self) -> Vec<String> {
        self.launches.borrow().clone()
    }

    /// Forgets all tasks, as a reboot does.
    pub fn reboot(&self) {
        self.tasks.lock().unwrap().clear();
    }

    pub fn run_dirs(&self) -> Vec<PathBuf> {
        self.tasks.lock().unwrap().keys().filter_map(|path| path.parent()).map(Path::to_owned).collect()
    }
}

impl Runtime for FakeRuntime {
    fn driver(&self, name: &str) -> Option<Arc<dyn TaskDriver>> {
        assert_ne!(name, "bug", "a defect anywhere below the runner");
        (name == "fake").then(|| Arc::new(FakeDriver) as Arc<dyn TaskDriver>)
    }

    fn drivers(&self) -> Vec<Arc<dyn TaskDriver>> {
        vec![Arc::new(FakeDriver)]
    }

    fn launch<'a>(&'a self, plan: &'a LaunchPlan) -> BoxFuture<'a, Result<Arc<dyn TaskHandle>, StartError>> {
        async move {
            if let Some(error) = self.start_errors.lock().unwrap().pop() {
                return Err(error);
            }
            let hang = *self.hang.borrow();
            if hang == Some(false) {
                self.hanging.send_replace(true);
                std::future::pending::<()>().await;
            }
            let task =
                Arc::new(FakeTask { exit: watch::Sender::new(None), signals: Mutex::default(), released: watch::Sender::new(false) });
            let key = plan.run_dir.join(&plan.logs.task);
            let before = self.tasks.lock().unwrap().insert(key, Arc::clone(&task));
            assert!(before.is_none(), "a run directory is used once");
            self.launches.send_modify(|launches| launches.push(plan.logs.task.clone()));
            if hang == Some(true) {
                self.hanging.send_replace(true);
                std::future::pending::<()>().await;
            }
            Ok(task as Arc<dyn TaskHandle>)
        }
        .boxed()
    }

    fn recover<'a>(&'a self, run_dir: &'a Path) -> BoxFuture<'a, Recovered> {
        async move {
            let tasks = self.tasks.lock().unwrap();
            let Some((_, task)) = tasks.iter().find(|(path, _)| path.parent() == Some(run_dir)) else {
                return Recovered::Gone;
            };
            let exit = task.exit.borrow().clone();
            let handle: Arc<dyn TaskHandle> = Arc::clone(task) as Arc<dyn TaskHandle>;
            match exit {
                Some(exit) => Recovered::Exited(exit, handle),
                None => Recovered::Running(handle),
            }
        }
        .boxed()
    }

    fn sweep<'a>(&'a self, _root: &'a Path, known: &'a BTreeSet<PathBuf>) -> BoxFuture<'a, ()> {
        self.swept.lock().unwrap().push(known.clone());
        async {}.boxed()
    }
}

pub struct FakeDriver;

/// A driver whose tasks use the given network.
pub struct NetworkDriver(pub TaskNetwork);

impl TaskDriver for NetworkDriver {
    fn name(&self) -> &'static str {
        "network"
    }

    fn fingerprint(&self) -> DriverInfo {
        FakeDriver.fingerprint()
    }

    fn check_config(&self, _: &ConfigValue) -> Vec<ConfigProblem> {
        Vec::new()
    }

    fn network(&self, config: &ConfigValue) -> Result<TaskNetwork, ConfigProblem> {
        Ok(config.get("network_of").and_then(ConfigValue::as_str).map_or_else(|| self.0.clone(), |task| TaskNetwork::Task(task.to_owned())))
    }

    fn prepare<'a>(&'a self, context: &'a TaskContext) -> BoxFuture<'a, Result<LaunchPlan, StartError>> {
        FakeDriver.prepare(context)
    }
}

impl TaskDriver for FakeDriver {
    fn name(&self) -> &'static str {
        "fake"
    }

    fn fingerprint(&self) -> DriverInfo {
        DriverInfo { detected: true, healthy: true, description: "Healthy".into(), attributes: BTreeMap::new() }
    }

    fn check_config(&self, config: &ConfigValue) -> Vec<ConfigProblem> {
        let bad = config.get("bad").map(|_| ConfigProblem { path: "config.bad".to_owned(), problem: "unknown key".to_owned() });
        bad.into_iter().collect()
    }

    fn file_view(&self) -> FileView {
        FileView::Simulated
    }

    fn prepare<'a>(&'a self, context: &'a TaskContext) -> BoxFuture<'a, Result<LaunchPlan, StartError>> {
        async move {
            Ok(LaunchPlan {
                leases: Vec::new(),
                results: None,
                version: 1,
                driver: "fake".to_owned(),
                kind: LaunchKind::Mock(MockPlan::default()),
                run_dir: context.run_dir.clone(),
                logs: LogPlan {
                    dir: context.logs_dir.clone(),
                    task: context.task.clone(),
                    max_files: 1,
                    max_file_size: 1,
                    disabled: false,
                },
                cgroup: None,
            })
        }
        .boxed()
    }
}
