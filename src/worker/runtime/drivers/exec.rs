//! `exec`: runs a process with a read-only view of the host's files.

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use super::config;
use super::isolated::{self, IsolationOptions};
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
        let mut problems = config::check(self.name(), config);
        problems.extend(isolated::check(config));
        problems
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
