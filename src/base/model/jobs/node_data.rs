//! The data that tasks keep outside their allocation: volumes, and the directories of the node that containers mount.

use crate::container::REMOTE_FILE_SYSTEMS;
use crate::{ConfigValue, Job, Task, TaskGroup};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source<'a> {
    Volume(&'a str),
    Mount(&'a str),
}

impl Task {
    /// The names of the writable volumes in its `config` of which each node has its own.
    pub fn node_local_volumes(&self) -> impl Iterator<Item = &str> {
        let has_driver_options = |mount: &&crate::ConfigValue| {
            let mut drivers = mount.blocks("volume_options").iter().flat_map(|options| options.blocks("driver_config"));
            drivers.any(|driver| !driver.blocks("options").is_empty())
        };
        let mounts = self.config.blocks("mount").iter().chain(self.config.blocks("mounts"));
        let volumes = mounts.filter(|mount| matches!(mount.text("type"), "" | "volume") && !mount.is_true("readonly"));
        let long = volumes.filter(move |mount| !has_driver_options(mount)).map(|mount| mount.text("source"));
        // Without a driver, the source in the short form is a path.
        let listed = if self.config.text("volume_driver").is_empty() { &[] } else { self.config.blocks("volumes") };
        let short = listed.iter().filter_map(|volume| {
            let mut parts = volume.as_str()?.split(':');
            let source = parts.next()?;
            let is_read_only = parts.nth(1).is_some_and(|options| options.split(',').any(|option| option == "ro"));
            (!is_read_only && !source.contains('/')).then_some(source)
        });
        long.chain(short).filter(|name| !name.is_empty())
    }

    /// The source of each mount of a container from outside its allocation, and whether the task may write to it.
    pub fn node_mounts(&self) -> Vec<(&str, bool)> {
        let is_own = |source: &str| {
            let first = source.trim_start_matches("./").split(['/', ':']).next().unwrap_or_default();
            ["local", "secrets", "tmp", "..", "alloc"].contains(&first)
        };
        let items = |key: &str| self.config.blocks(key);
        let is_data = |mount: &ConfigValue| match mount.text("type") {
            "tmpfs" => false,
            "bind" => !is_own(mount.text("source")),
            _ => true,
        };
        let volumes = items("volumes").iter().filter_map(ConfigValue::as_str).filter(|volume| !is_own(volume));
        let volumes =
            volumes.map(|text| (text.split(':').next().unwrap_or(text), text.split([':', ',']).skip(2).all(|option| option != "ro")));
        let mounts = items("mount").iter().chain(items("mounts")).filter(|mount| is_data(mount));
        volumes.chain(mounts.map(|mount| (mount.text("source"), !mount.is_true("readonly")))).collect()
    }
}

impl TaskGroup {
    /// Whether this group uses data that the group `removed` of an earlier version writes, and has not shared it in that version. They may
    /// be one database under two names, so they must not run together.
    pub fn takes_data_of(&self, earlier: &Job, removed: &str) -> bool {
        let Some(removed) = earlier.group(removed) else { return false };
        let mut taken = removed.data().filter(|(source, writes)| *writes && self.uses_data(*source));
        taken.any(|(source, _)| !earlier.group(&self.name).is_some_and(|before| before.uses_data(source)))
    }

    /// The names of the volumes and shares, and the paths of the node, to which it may write.
    pub fn written_data(&self) -> impl Iterator<Item = &str> {
        self.data().filter(|(_, writes)| *writes).map(|(Source::Volume(name) | Source::Mount(name), _)| name)
    }

    fn uses_data(&self, source: Source<'_>) -> bool {
        self.data().any(|(own, _)| own == source)
    }

    /// Each source, and whether the group may write to it.
    fn data(&self) -> impl Iterator<Item = (Source<'_>, bool)> {
        let volumes = self.volumes.values().map(|request| (Source::Volume(&request.source), request.writes()));
        let mounts = self.tasks.iter().flat_map(Task::node_mounts);
        volumes.chain(mounts.map(|(source, writes)| (Source::Mount(source.trim_end_matches('/')), writes)))
    }
}

impl Task {
    /// Whether the container may write to a share of NFS or CIFS, which its replacement on another node would mount, too.
    pub fn writes_remote_volume(&self) -> bool {
        let mounts = self.config.blocks("mount").iter().chain(self.config.blocks("mounts")).filter(|mount| !mount.is_true("readonly"));
        let drivers = mounts.flat_map(|mount| mount.blocks("volume_options")).flat_map(|options| options.blocks("driver_config"));
        drivers.flat_map(|driver| driver.blocks("options")).any(|options| {
            REMOTE_FILE_SYSTEMS.contains(&options.text("type")) && options.text("o").split(',').all(|flag| flag.trim() != "ro")
        })
    }
}
