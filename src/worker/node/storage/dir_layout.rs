//! Decides which directories an allocation gets. Containers cannot see all of them, and each new container copies all mounts of the node.

use std::path::Path;

use pannier_model::{ConfigValue, Job, Task, TaskGroup};

/// Each layout includes the earlier ones. It applies to a whole group, because a task can reach the directories of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Layout {
    /// `alloc/logs`, and an empty directory for each task.
    Logs,
    /// Each task's `secrets`.
    Secrets,
    /// What containers mount by default: `alloc/data`, `alloc/tmp` and each task's `local`.
    Mounted,
    /// Each task's `tmp`.
    Complete,
}

impl Layout {
    pub fn of(job: &Job, group: &TaskGroup) -> Self {
        let passes_data_on = job.job_type.is_batch() || group.ephemeral_disk.sticky;
        let least = if passes_data_on { Self::Mounted } else { Self::Logs };
        group.tasks.iter().map(Self::of_task).fold(least, Self::max)
    }

    /// A container needs no `tmp` unless it gets files from the node. With `task_directories = false`, it can also do without `local`,
    /// `secrets`, `alloc/data` and `alloc/tmp`.
    fn of_task(task: &Task) -> Self {
        let is_container = matches!(&*task.driver, "docker" | "podman");
        if !is_container || gets_files(task) || mount_sources(&task.config).any(may_be_in_allocation) {
            Self::Complete
        } else if !matches!(task.config.get("task_directories"), Some(ConfigValue::Bool(false))) {
            Self::Mounted
        } else if task.secret_blocks().is_empty() {
            Self::Logs
        } else {
            Self::Secrets
        }
    }
}

/// Destinations are not examined: a variable or a link may lead to `secrets`, which must then be in memory.
fn gets_files(task: &Task) -> bool {
    let has_tokens = task.vault().is_some() || task.identities().iter().any(|block| block.env || block.file);
    has_tokens || !task.templates.is_empty() || !task.artifacts.is_empty() || task.dispatch_payload_file.is_some()
}

fn mount_sources(config: &ConfigValue) -> impl Iterator<Item = &str> {
    let volumes = config.blocks("volumes").iter().filter_map(ConfigValue::as_str);
    let volumes = volumes.filter_map(|volume| volume.split(':').next());
    let mounts = config.blocks("mount").iter().chain(config.blocks("mounts"));
    let binds = mounts.filter(|mount| !matches!(mount.text("type"), "volume" | "tmpfs"));
    let synced = config.blocks("volume_setting").iter().flat_map(|setting| setting.texts("sync_from"));
    volumes.chain(binds.map(|mount| mount.text("source"))).chain(synced)
}

fn may_be_in_allocation(source: &str) -> bool {
    let path = Path::new(source);
    path.is_relative() || source.contains("${") || ["/alloc", "/local", "/secrets"].iter().any(|own| path.starts_with(own))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::{JobType, fixtures};

    fn map<const N: usize>(pairs: [(&str, ConfigValue); N]) -> ConfigValue {
        ConfigValue::Map(pairs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
    }

    fn text(value: &str) -> ConfigValue {
        ConfigValue::String(value.to_owned())
    }

    fn container(key: &str, item: ConfigValue) -> Task {
        let config = map([("task_directories", ConfigValue::Bool(false)), (key, ConfigValue::List(vec![item]))]);
        Task { driver: "docker".into(), config, ..fixtures::task("web") }
    }

    #[test]
    fn a_mount_from_the_allocation_needs_all_directories() {
        for source in [".", "tmp", "../db/secrets", "/secrets/api.sock", "//alloc", "/${NOMAD_META_path}", "/srv"] {
            let expected = if source == "/srv" { Layout::Logs } else { Layout::Complete };
            assert_eq!(Layout::of_task(&container("volumes", text(&format!("{source}:/x")))), expected, "{source}");
            let bind = map([("type", text("bind")), ("source", text(source))]);
            assert_eq!(Layout::of_task(&container("mount", bind)), expected, "{source}");
        }
    }

    #[test]
    fn whatever_writes_a_secret_gets_the_directory() {
        let identity = map([("File", ConfigValue::Bool(true))]);
        for (name, block) in [("Secrets", ConfigValue::List(vec![map([])])), ("Vault", map([])), ("Identity", identity)] {
            let mut task = container("args", text("x"));
            task.other.insert(name.into(), block);
            assert!(Layout::of_task(&task) >= Layout::Secrets, "{name}");
        }
    }

    #[test]
    fn results_and_other_tasks_count() {
        for (job_type, alone) in [(JobType::Service, Layout::Logs), (JobType::Batch, Layout::Mounted)] {
            let mut job = fixtures::job("shop", job_type, 1);
            job.groups[0].tasks = vec![container("args", text("x"))];
            assert_eq!(Layout::of(&job, &job.groups[0]), alone);
            job.groups[0].tasks.push(fixtures::task("process"));
            assert_eq!(Layout::of(&job, &job.groups[0]), Layout::Complete);
        }
    }
}
