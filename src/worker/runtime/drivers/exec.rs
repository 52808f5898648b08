//! `exec`: runs a process with a read-only view of the host's files.

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use super::isolated::{self, IsolationOptions};
use super::raw_exec::RawExecDriver;
use super::{DriversConfig, config};
use crate::driver::{ConfigProblem, FileView, StartError, TaskContext, TaskDriver};
use crate::launch::LaunchPlan;
use pannier_model::{ConfigValue, DriverInfo};

/// The driver with the operator's settings.
pub struct ExecDriver {
    options: IsolationOptions,
}

impl ExecDriver {
    pub fn new(options: IsolationOptions) -> Self {
        Self { options }
    }
}

impl TaskDriver for ExecDriver {
    fn name(&self) -> &'static str {
        "exec"
    }

    fn fingerprint(&self) -> DriverInfo {
        isolated::fingerprint("driver.exec")
    }

    fn check_config(&self, config: &ConfigValue) -> Vec<ConfigProblem> {
        check_config(config)
    }

    fn host_user<'a>(&self, named: &'a str) -> &'a str {
        isolated::user(named)
    }

    fn file_view(&self) -> FileView {
        FileView::OwnRoot
    }

    fn prepare<'a>(&'a self, context: &'a TaskContext) -> BoxFuture<'a, Result<LaunchPlan, StartError>> {
        async move {
            let mut argv = vec![isolated::find_command(&config::text(&context.config, "command"), context)];
            argv.extend(config::text_list(&context.config, "args"));
            isolated::plan(self.name(), &self.options, context, argv)
        }
        .boxed()
    }
}

/// `exec` on a dev agent without root, so that the examples run there.
pub struct UnisolatedExecDriver(RawExecDriver);

impl UnisolatedExecDriver {
    pub fn new(config: &DriversConfig) -> Self {
        Self(RawExecDriver::new(config))
    }
}

impl TaskDriver for UnisolatedExecDriver {
    fn name(&self) -> &'static str {
        "exec"
    }

    fn fingerprint(&self) -> DriverInfo {
        let description = "Healthy, but this dev agent does not isolate tasks: that needs root".into();
        DriverInfo { detected: true, healthy: true, description, attributes: [("driver.exec".into(), "1".into())].into() }
    }

    fn check_config(&self, config: &ConfigValue) -> Vec<ConfigProblem> {
        check_config(config)
    }

    fn prepare<'a>(&'a self, context: &'a TaskContext) -> BoxFuture<'a, Result<LaunchPlan, StartError>> {
        self.0.prepare(context)
    }
}

fn check_config(config: &ConfigValue) -> Vec<ConfigProblem> {
    let mut problems = config::check("exec", config);
    problems.extend(isolated::check(config));
    problems
}
