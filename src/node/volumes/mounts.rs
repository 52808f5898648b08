//! Resolves the volumes that a task mounts.

use std::path::PathBuf;

use super::interpolate::Interpolation;
use pannier_isolation::plan::{MountKind, MountPlan, Propagation};
use pannier_model::{Task, TaskGroup};

/// The mounts of a task, in the job's order. `index`: the index of the allocation, for volumes with `per_alloc`.
///
/// # Errors
/// This node cannot mount a volume; the text says which and why.
pub fn mounts(interpolation: &Interpolation<'_>, group: &TaskGroup, task: &Task, index: u32) -> Result<Vec<MountPlan>, String> {
    let mount = |mount: &pannier_model::task::VolumeMount| {
        let name = interpolation.text(&mount.volume);
        let request = group.volumes.get(&*name).ok_or_else(|| format!("the group has no volume {name:?}"))?;
        let destination = interpolation.text(&mount.destination);
        if destination.contains("${") {
            return Err(format!("the destination {destination:?} of volume {name:?} refers to a variable that the task does not have"));
        }
        // A volume of type `csi` is the node's host volume of that name: see the scheduler.
        let source = if request.per_alloc { format!("{}[{index}]", request.source) } else { request.source.to_string() };
        let Some(volume) = interpolation.node.host_volumes.get(&*source) else {
            return Err(format!("this node has no host volume {source:?}"));
        };
        let propagation = match &*interpolation.text(&mount.propagation_mode) {
            "host-to-task" => Propagation::Slave,
            "bidirectional" => Propagation::Shared,
            _ => Propagation::Private,
        };
        Ok(MountPlan {
            destination: destination.into(),
            kind: MountKind::Bind { source: PathBuf::from(&*volume.path), recursive: true, propagation },
            read_only: mount.read_only || request.read_only || volume.read_only,
        })
    };
    task.volume_mounts.iter().map(mount).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;
    use pannier_model::HostVolume;
    use pannier_model::group::VolumeRequest;
    use pannier_model::task::VolumeMount;

    fn mounts(node: &pannier_model::Node, group: &TaskGroup, task: &Task, index: u32) -> Result<Vec<MountPlan>, String> {
        super::mounts(&Interpolation { env: &Default::default(), node, region: "global" }, group, task, index)
    }

    #[test]
    fn a_mount_is_as_restricted_as_its_most_restricted_part() {
        let mut node = testing::node();
        node.host_volumes.insert("data".into(), HostVolume { path: "/srv/data".into(), read_only: false });
        let mut group = testing::service_job("shop").groups.remove(0);
        let request = VolumeRequest {
            name: "v".into(),
            kind: "host".into(),
            source: "data".into(),
            read_only: false,
            sticky: false,
            per_alloc: false,
            access_mode: "".into(),
            attachment_mode: "".into(),
        };
        group.volumes.insert("v".into(), request);
        let mount = |propagation: &str| VolumeMount {
            volume: "v".into(),
            destination: "/data".into(),
            read_only: false,
            propagation_mode: propagation.into(),
        };
        group.tasks[0].volume_mounts = vec![mount("private"), mount("host-to-task")];
        let found = mounts(&node, &group, &group.tasks[0], 0).unwrap();
        assert_eq!(found[0], MountPlan::bind("/srv/data", "/data", false));
        assert!(matches!(found[1].kind, MountKind::Bind { propagation: Propagation::Slave, .. }));

        node.host_volumes.get_mut("data").unwrap().read_only = true;
        assert!(mounts(&node, &group, &group.tasks[0], 0).unwrap().iter().all(|mount| mount.read_only));
        node.host_volumes.clear();
        assert!(mounts(&node, &group, &group.tasks[0], 0).unwrap_err().contains("no host volume \"data\""));
    }
}
