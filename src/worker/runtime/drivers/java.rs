//! `java`: runs a Java program with the host's Java, isolated like `exec`.

use std::fs;
use std::path::Path;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use super::config;
use super::isolated::{self, IsolationOptions};
use crate::driver::{ConfigProblem, FileView, StartError, TaskContext, TaskDriver};
use crate::launch::LaunchPlan;
use pannier_model::{ConfigValue, DriverInfo};
use pannier_util::system_program;

const NO_JAVA: &str = "there is no java in the agent's $PATH";

/// The driver with the operator's settings.
pub struct JavaDriver {
    options: IsolationOptions,
}

impl JavaDriver {
    pub fn new(options: IsolationOptions) -> Self {
        Self { options }
    }
}

impl TaskDriver for JavaDriver {
    fn name(&self) -> &'static str {
        "java"
    }

    fn fingerprint(&self) -> DriverInfo {
        let mut info = isolated::fingerprint("driver.java");
        if !info.healthy {
            return info;
        }
        match system_program::in_path("java") {
            Some(java) => info.attributes.extend(version(&java).map(|version| ("driver.java.version".into(), version.into()))),
            None => {
                info = DriverInfo { detected: false, healthy: false, description: NO_JAVA.into(), attributes: Default::default() };
            }
        }
        info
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
            let java = system_program::in_path("java").ok_or_else(|| StartError::Permanent(NO_JAVA.to_owned()))?;
            isolated::plan(self.name(), &self.options, context, command_line(&java, &context.config))
        }
        .boxed()
    }
}

fn command_line(java: &Path, config: &ConfigValue) -> Vec<String> {
    let text = |key| Some(config::text(config, key)).filter(|value| !value.is_empty());
    let mut argv = vec![java.display().to_string()];
    argv.extend(config::text_list(config, "jvm_options"));
    argv.extend(text("class_path").into_iter().flat_map(|path| ["-cp".to_owned(), path]));
    argv.extend(text("jar_path").into_iter().flat_map(|path| ["-jar".to_owned(), path]));
    argv.extend(text("class"));
    argv.extend(config::text_list(config, "args"));
    argv
}

/// Reads the version from the file `release` of the Java installation. Running `java -version` would delay the agent's start by a tenth of
/// a second.
fn version(java: &Path) -> Option<String> {
    let real = fs::canonicalize(java).ok()?;
    let release = real.ancestors().skip(2).take(2).find_map(|dir| fs::read_to_string(dir.join("release")).ok())?;
    release.lines().find_map(|line| line.strip_prefix("JAVA_VERSION=")).map(|version| version.trim_matches('"').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_has_options_class_path_program_and_arguments_in_this_order() {
        let text = |text: &str| ConfigValue::String(text.to_owned());
        let config = ConfigValue::Map(
            [
                ("class".to_owned(), text("org.example.Main")),
                ("class_path".to_owned(), text("/local/lib")),
                ("jvm_options".to_owned(), ConfigValue::List(vec![text("-Xmx64m")])),
                ("args".to_owned(), ConfigValue::List(vec![text("-v")])),
            ]
            .into(),
        );
        let argv = command_line(Path::new("/usr/bin/java"), &config);
        assert_eq!(argv, ["/usr/bin/java", "-Xmx64m", "-cp", "/local/lib", "org.example.Main", "-v"]);
        let jar = ConfigValue::Map([("jar_path".to_owned(), text("/local/a.jar"))].into());
        assert_eq!(command_line(Path::new("java"), &jar), ["java", "-jar", "/local/a.jar"]);
        let driver = JavaDriver::new(IsolationOptions::default());
        assert_eq!(driver.check_config(&ConfigValue::Null)[0].problem, "the java driver needs `jar_path` or `class`");
        assert!(driver.check_config(&config).is_empty());
    }

    #[test]
    fn the_version_is_that_of_the_installation() {
        let dir = tempfile::tempdir().unwrap();
        let java = dir.path().join("bin/java");
        fs::create_dir(dir.path().join("bin")).unwrap();
        fs::write(&java, "").unwrap();
        assert_eq!(version(&java), None);
        fs::write(dir.path().join("release"), "IMPLEMENTOR=\"Debian\"\nJAVA_VERSION=\"17.0.15\"\n").unwrap();
        assert_eq!(version(&java).as_deref(), Some("17.0.15"));
    }
}
