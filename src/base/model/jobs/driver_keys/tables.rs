//! The keys of each driver.

use crate::driver_keys::Kind::{Blocks, Bool, Duration, Integer, Map, Options, Secret, Text, TextMap, TextOrTexts, Texts};
use crate::driver_keys::{Driver, Key, key};

pub static DRIVERS: [Driver; 8] = [
    Driver { name: "docker", keys: DOCKER, required: &[&["image"]] },
    Driver { name: "exec", keys: EXEC, required: &[&["command"]] },
    Driver { name: "java", keys: JAVA, required: &[&["jar_path", "class"]] },
    Driver { name: "mock_driver", keys: MOCK, required: &[] },
    // The same driver; jobs for Nomad's podman driver have other names for some keys.
    Driver { name: "podman", keys: PODMAN, required: &[&["image"]] },
    Driver { name: "qemu", keys: QEMU, required: &[&["image_path", "kernel", "boot_disk", "cdrom"]] },
    Driver { name: "raw_exec", keys: RAW_EXEC, required: &[&["command"]] },
    // An alias for `qemu`.
    Driver { name: "vm", keys: QEMU, required: &[&["image_path", "kernel", "boot_disk", "cdrom"]] },
];

const CPU_HARD_LIMIT: Key = key("cpu_hard_limit", Bool, "Limit the task to its share of CPU time even if the node is idle.");
const PIDS_LIMIT: Key = key("pids_limit", Integer, "Maximum number of processes and threads; by default 16,384.");
const SHM_SIZE: Key = key("shm_size", Integer, "Size of `/dev/shm` in bytes; by default 64 MiB.");
const ULIMIT: Key = key("ulimit", TextMap, "Limits by name, as a number or `soft:hard`, such as `nofile = \"2048:4096\"`.");

const RAW_EXEC: &[Key] = &[
    key("command", Text, "Program to run: a path on the node or below the task's directory."),
    key("args", Texts, "Arguments of the program."),
    key("work_dir", Text, "Working directory of the program; by default the task's directory."),
    key(
        "oom_score_adj",
        Integer,
        "Priority for the kernel's out-of-memory killer, from -1000 to 1000. Tasks with a high score are killed first.",
    ),
    CPU_HARD_LIMIT,
    PIDS_LIMIT,
    key("denied_envvars", Texts, "Environment variables of the agent that the task does not get, such as `AWS_*`."),
    key("cgroup_v1_override", Map, "Cgroups (version 1) for the task, by controller. Not supported."),
    key("cgroup_v2_override", Text, "Cgroup (version 2) for the task. Not supported."),
];

const EXEC: &[Key] =
    &joined::<{ 1 + ISOLATED.len() }>(&[key("command", Text, "Program to run: a path in the task's file system.")], ISOLATED);

const JAVA: &[Key] = &joined::<{ 4 + ISOLATED.len() }>(
    &[
        key("class", Text, "Class with the `main` method to run, if there is no `jar_path`."),
        key("class_path", Text, "Search path for classes."),
        key("jar_path", Text, "Path of the jar file to run, in the task's directory."),
        key("jvm_options", Texts, "Options of the Java virtual machine, such as `-Xmx512m`."),
    ],
    ISOLATED,
);

const ISOLATED: &[Key] = &[
    key("args", Texts, "Arguments of the program."),
    key("pid_mode", Text, "`private`, or `host` to see the processes of the node."),
    key("ipc_mode", Text, "`private`, or `host` to share memory with processes of the node."),
    key("cap_add", Texts, "Capabilities to add, such as `net_raw`. The node must allow them."),
    key("cap_drop", Texts, "Capabilities to remove; `all` removes every one."),
    key("work_dir", Text, "Working directory of the program."),
    CPU_HARD_LIMIT,
    PIDS_LIMIT,
    SHM_SIZE,
    ULIMIT,
];

const QEMU: &[Key] = &[
    key("image_path", Text, "Disk image in the task's directory or one that the node allows. An existing `boot_disk` needs none."),
    key("accelerator", Text, "`kvm` or `tcg`; by default `kvm` if the node supports it."),
    key("args", Texts, "Additional arguments for QEMU."),
    key("boot_disk", Text, "System disk as a file in a volume. It is copied from `image_path` once, and outlives updates."),
    key("bridge", Text, "Bridge of the node that puts the guest on the LAN. The node's qemu plugin must list it in `bridges`."),
    key("cdrom", Text, "ISO image for the CD drive. The guest boots from it while its disk has no system."),
    key("cloud_init", Text, "Directory with `user-data` and other files for cloud-init, which reads them at the guest's first start."),
    key("disk", Blocks(DISK), "Further disk as a file in a volume. It is created once, and outlives updates."),
    key("disk_size", Text, "Size of `boot_disk`, such as `20GiB`. It can only grow."),
    key("disks", Texts, "Additional disk images, such as files in the group's volumes. The guest writes to them."),
    key("drive_interface", Text, "Interface of the disk: `ide` (the default, except on ARM and in a `microvm`), `virtio`, `scsi`, ..."),
    key("emulator", Text, "Emulator to run; by default `qemu-system-x86_64`, or `qemu-system-aarch64` on ARM."),
    key("firmware", Text, "Firmware of the machine, such as `/usr/share/ovmf/OVMF.fd` for UEFI."),
    key("graceful_shutdown", Bool, "Ask the guest to shut down before the machine is stopped."),
    key("guest_agent", Bool, "Connect to the QEMU guest agent, which is used by `alloc exec` and to stop the machine."),
    key("hugepages", Bool, "Use the node's huge pages for the guest's memory."),
    key("initrd", Text, "Initial RAM disk for `kernel`."),
    key("kernel", Text, "Kernel to boot directly, without the boot loader of a disk."),
    key("kernel_args", Text, "Command line of `kernel`."),
    key("machine_type", Text, "Type of the machine: `pc`, `q35`, `microvm`, ..."),
    key("network_mode", Text, "`bridge` gives the machine its own address in a group with a bridge network; `user` shares the group's."),
    key("port_map", Map, "Ports of the guest, by the label of the group's port."),
    key("ports", Texts, "Labels of the group's ports that have the same numbers in the guest."),
    key("screen", Bool, "Give the guest a screen, which a VNC viewer shows through `alloc port-forward`."),
];

const MOCK: &[Key] = &[
    key("run_for", Duration, "How long the simulated task runs."),
    key("exit_code", Integer, "Exit code of the task."),
    key("exit_signal", Integer, "Signal that ends the task."),
    key("exit_err_msg", Text, "Accepted for compatibility; has no effect."),
    key("start_error", Text, "Error with which the start of the task fails."),
    key("start_error_recoverable", Bool, "Whether the start is tried again after `start_error`."),
    key("start_block_for", Duration, "How long the start of the task takes."),
    key("kill_after", Duration, "How long the task continues after it is told to stop."),
    key("stdout_string", Text, "Text that the task writes to its standard output."),
    key("stdout_repeat", Integer, "Number of times that the text is written."),
    key("stdout_repeat_duration", Duration, "Time between two writes."),
    key("signal_error", Text, "Error with which signals to the task fail."),
];

const DOCKER: &[Key] = &[
    key("image", Text, "Image to run, with its tag or digest."),
    key("advertise_ipv6_address", Bool, "Not supported: containers get no IPv6 address from the node's bridge."),
    key("args", Texts, "Arguments of the command, or of the image's entrypoint."),
    key("auth", Blocks(AUTH), "Credentials for the image's registry."),
    key("auth_soft_fail", Bool, "Pull the image without credentials if the configured ones fail."),
    key("cap_add", Texts, "Capabilities to add, such as `net_raw`. The node must allow them."),
    key("cap_drop", Texts, "Capabilities to remove; `all` removes every one."),
    key("cgroupns", Text, "Cgroup namespace. Only `private` is supported."),
    key("command", Text, "Program to run instead of the image's command."),
    key("container_exists_attempts", Integer, "Accepted for compatibility; has no effect."),
    key("cpu_cfs_period", Integer, "Period of `cpu_hard_limit` in microseconds."),
    CPU_HARD_LIMIT,
    key("cpus", Text, "Limit of CPU time, as a number of CPUs such as `1.5`."),
    key("cpuset_cpus", Text, "CPUs to run on, such as `0-3`. `resources { cores }` reserves CPUs."),
    key("devices", Blocks(DEVICE), "Device of the node for the container."),
    key("dns_options", Texts, "Options of the resolver, such as `ndots:2`."),
    key("dns_search_domains", Texts, "Search domains for short host names."),
    key("dns_servers", Texts, "Name servers of the container."),
    key("docker_network", Bool, "Names, `ping` and a network that other groups use behave as in Docker."),
    key("entrypoint", Texts, "Entrypoint to use instead of the image's."),
    key("extra_hosts", Texts, "Lines for /etc/hosts, as `name:address`."),
    key("force_pull", Bool, "Pull the image even if the node already has it."),
    key("group_add", Texts, "Additional groups of the container's user."),
    key("healthcheck", Blocks(HEALTHCHECK), "Health check that runs in the container and decides the health of the instance."),
    key("healthchecks", Blocks(&[key("disable", Bool, "Do not run the image's own health check.")]), "The image's own health check."),
    key("hostname", Text, "Host name of the container."),
    key("image_mount", Blocks(IMAGE_MOUNT), "Files of a pushed image to mount read-only, as `compose up` sends them."),
    key("image_pull_timeout", Duration, "Time limit for pulling the image."),
    key("init", Bool, "Run an init process that forwards signals and reaps zombie processes."),
    key("interactive", Bool, "Keep standard input open."),
    key("ipc_mode", Text, "IPC namespace: `none`, `private`, `shareable` or `host`."),
    key("ipv4_address", Text, "Not supported: the node assigns addresses."),
    key("ipv6_address", Text, "Not supported: the node assigns addresses."),
    key("isolation", Text, "Has no effect: only Windows containers have a choice."),
    key("labels", TextMap, "Labels of the container."),
    key("load", Text, "Image archive in the task's directory, which is loaded instead of pulling the image."),
    key(
        "logging",
        Blocks(&[
            key("type", Text, "Logging driver."),
            key("driver", Text, "Another name for `type`."),
            key("config", Options, "Options of the logging driver."),
        ]),
        "Settings for the container's output.",
    ),
    key("mac_address", Text, "Not supported: the node assigns addresses."),
    key("memory_hard_limit", Integer, "Memory limit in MiB, above the reserved `memory`; -1 for none. See also `memory_max`."),
    key("mount", Blocks(MOUNT), "Directory, volume or tmpfs to mount into the container."),
    key("mounts", Blocks(MOUNT), "Another form of `mount`: a list of maps."),
    key("network", Blocks(NETWORK), "Named network of a group on the bridge. Only its members on the node reach unpublished ports."),
    key("network_aliases", Texts, "Not supported. Use `aliases` of the group's `network`, or a `service`."),
    key("network_mode", Text, "`bridge`, `host`, `none`, `container:TASK` or `group:GROUP`. A group network with a mode takes precedence."),
    key(
        "oom_score_adj",
        Integer,
        "Priority for the kernel's out-of-memory killer, from 0 to 1000. Tasks with a high score are killed first.",
    ),
    key("operator_paths", Bool, "Mount paths of a node that has no `volumes.enabled`. Only for root and management tokens."),
    key("operator_privileges", Bool, "Use privileges that the node does not allow to other jobs. Only beside `operator_paths`."),
    key("pid_mode", Text, "`host` shows the container all processes of the node."),
    PIDS_LIMIT,
    key("port_map", Map, "Deprecated: ports of the container by label. Use `to` in the group's `port` instead."),
    key("ports", Texts, "Labels of the group's ports to publish for the container."),
    key("post_start", Blocks(HOOK), "Command to run in the container after its start. If it fails, the start fails."),
    key("pre_start", Blocks(STEP), "Temporary container that must succeed before the first start, with the same mounts and network."),
    key("pre_stop", Blocks(HOOK), "Command to run in the container before its stop signal."),
    key("privileged", Bool, "Give the container full access to the node. The node must allow it."),
    key("pull_policy", Text, "When to pull, also for `latest`: `missing`, `never`, or after a duration. `force_pull` overrides it."),
    key("keep_rootfs", Bool, "Keep the files that the container has written when its task restarts."),
    key("keep_volumes", Bool, "With `keep_rootfs`, pass the image's volumes to the replacement on the same node."),
    key("readonly_rootfs", Bool, "Make the container's root file system read-only."),
    key("runtime", Text, "Only `runc` and `nvidia`, without effect: the node selects the OCI runtime."),
    key("schedule", Blocks(SCHEDULE), "In a system job: each node runs the container at these times, also without the servers."),
    key("security_opt", Texts, "Security options, such as `no-new-privileges` and `seccomp=unconfined`."),
    SHM_SIZE,
    key("stop_on_success", Bool, "Keep the task of a service stopped after exit code 0, until it is restarted."),
    key("storage_opt", TextMap, "Not supported. `ephemeral_disk` limits how much a task can write."),
    key("sysctl", TextMap, "Kernel parameters of the container's namespaces."),
    key("task_directories", Bool, "Mount `/alloc`, `/local` and `/secrets`; the default."),
    key("image_port", Text, "Label of the group's port that leads to the lowest TCP port which the image exposes."),
    key("tcp_ports", Texts, "Labels of the group's ports that are published for TCP only."),
    key("tty", Bool, "Give the container a terminal."),
    key("udp_ports", Texts, "Labels of the group's ports that are published for UDP only."),
    ULIMIT,
    key("userns_mode", Text, "Only `host`: containers have no user namespaces."),
    key("uts_mode", Text, "`host` uses the node's host name."),
    key("volume_driver", Text, "Driver of the named volumes in `volumes`. Only `local` is supported."),
    key("volume_setting", Blocks(VOLUME_SETTING), "Further settings of a `volume_mount`."),
    key("volumes", Texts, "Mounts, as `source:target` or `source:target:options`. Relative sources are below the task's directory."),
    key("wait_for_exec", Bool, "Let `compose run` start the command. The container ends after a minute without processes."),
    key("work_dir", Text, "Working directory of the program; by default the image's."),
];

/// Keys that Nomad's podman driver calls differently, or whose values have another type.
const PODMAN_ALIASES: &[Key] = &[
    key("apparmor_profile", Text, "Not supported: containers get the profile of pannier."),
    key(
        "auth",
        Blocks(&[
            key("username", Text, "User name for the registry."),
            key("password", Secret, "Password for the registry. Use a template or variable to keep it out of the job."),
            key("tls_verify", Bool, "Has no effect: registries are always verified."),
        ]),
        "Credentials for the image's registry.",
    ),
    key("cgroup_namespace", Text, "Cgroup namespace. Only `private` is supported."),
    key("devices", Texts, "Device of the node for the container."),
    key("dns", Texts, "Name servers of the container."),
    key("entrypoint", TextOrTexts, "Entrypoint to use instead of the image's."),
    key("init_path", Text, "Has no effect."),
    key(
        "logging",
        Blocks(&[key("driver", Text, "Another name for `type`."), key("options", Options, "Options of the logging driver.")]),
        "Settings for the container's output.",
    ),
    key("memory_reservation", Text, "Has no effect. Use `memory` in `resources` instead."),
    key("memory_swap", Text, "Has no effect."),
    key("memory_swappiness", Integer, "Has no effect."),
    key("selinux_opts", Texts, "Only `disable`: containers have no SELinux labels."),
    key("shm_size", Text, "Size of `/dev/shm` in bytes."),
    key("socket", Text, "Has no effect: no podman service is used."),
    key("tmpfs", Texts, "Directories of the container to keep in memory."),
    key("userns", Text, "Only `host`: containers have no user namespaces."),
    key("working_dir", Text, "Working directory of the program; by default the image's."),
];

const PODMAN: &[Key] = &joined::<{ PODMAN_ALIASES.len() + DOCKER.len() }>(PODMAN_ALIASES, DOCKER);

/// Concatenates two tables. If two keys have the same name, the first one applies.
const fn joined<const N: usize>(first: &[Key], then: &[Key]) -> [Key; N] {
    let mut keys = [first[0]; N];
    let mut index = 0;
    while index < N {
        keys[index] = if index < first.len() { first[index] } else { then[index - first.len()] };
        index += 1;
    }
    keys
}

const AUTH: &[Key] = &[
    key("username", Text, "User name for the registry."),
    key("password", Secret, "Password for the registry. Use a template or variable to keep it out of the job."),
    key("email", Text, "Email address, which some registries require."),
    key("server_address", Text, "Address of the registry, if it differs from the image's."),
];

const HEALTHCHECK: &[Key] = &[
    key("test", TextOrTexts, "A shell command, or a list that begins with `CMD`, `CMD-SHELL` or `NONE`; by default the image's."),
    key("interval", Duration, "Time before the first probe and between two probes; by default the image's, or 30s."),
    key("timeout", Duration, "Time limit of a probe; by default the image's, or 30s."),
    key("retries", Integer, "Failures in a row that make the container unhealthy; by default the image's, or 3."),
    key("start_period", Duration, "Time after the start in which failures do not count."),
    key("start_interval", Duration, "Time between two probes during `start_period`; by default 5s."),
];

const SCHEDULE: &[Key] = &[
    key("crons", Texts, "The times, as in a `periodic` block. A time during a run is skipped."),
    key("time_zone", Text, "A name such as `Europe/Berlin`; by default the time zone of the node."),
];

const IMAGE_MOUNT: &[Key] = &[
    key("image", Text, "Pushed image with its digest. Its first layer has the files in the directory `files`."),
    key("subpath", Text, "File or directory to mount; by default all files."),
    key("target", Text, "Path in the container."),
];

const NETWORK: &[Key] = &[
    key("name", Text, "Name of the network in the job's namespace."),
    key("address", Text, "IPv4 address under which the other members reach the container."),
    key("aliases", Texts, "Aliases of the group that only the networks which list them know."),
    key("subnet", Text, "IPv4 subnet in which each member has a second address. It must not overlap pannier's own networks."),
    key("gateway", Text, "Address of the node in the subnet; by default the first one."),
    key("ip_range", Text, "Part of the subnet for the members without an `address`."),
    key("node_route", Bool, "The node reaches the container's address in the subnet. It needs the permission for the node's network."),
    key("ipv6_subnet", Text, "IPv6 subnet for the members on the node's bridge, but not in the cluster network."),
    key("ipv6_address", Text, "Fixed address in `ipv6_subnet`."),
    key("mac_address", Text, "MAC address of the container's interface. It must be unique on the node."),
    key("internal", Bool, "The network gives no access to the outside."),
    key("public_only", Bool, "Outside of its networks, the container reaches only public IPv4 addresses."),
];

const HOOK: &[Key] = &[
    key("command", Texts, "Program and its arguments."),
    key("user", Text, "User of the command; by default the container's."),
    key("work_dir", Text, "Working directory of the command; by default the container's."),
    key("env", Texts, "Additional variables, as `NAME=value`."),
];

const STEP: &[Key] = &[
    key("command", Texts, "Command for the image's entrypoint; by default the image's."),
    key("image", Text, "Image from a registry; by default the task's image."),
    key("user", Text, "User of the step; by default the task's, or that of the step's own image."),
    key("work_dir", Text, "Working directory of the step; by default the container's."),
    key("env", Texts, "Additional variables, as `NAME=value`."),
    key("per_replica", Bool, "Run the step for each instance. Otherwise only the first runs it, and the others do not wait."),
];

const VOLUME_SETTING: &[Key] = &[
    key("target", Text, "The `destination` of the `volume_mount`."),
    key("subpath", Text, "File or directory of the volume to mount."),
    key("no_copy", Bool, "Do not fill an empty volume with the image's files."),
    key("owner", Text, "Owner of an empty volume and of files from the task's directory, as `UID:GID`."),
    key("mode", Integer, "Permissions of an empty volume, as a decimal number: 493 is `0755`."),
    key("sender", Text, "Who has sent the files of `sync_from`. A file that they lack is removed only if that sender has sent it before."),
    key("sync_from", Texts, "Directories of the task or a pushed image, whose changes are applied to the volume."),
];

const DISK: &[Key] = &[
    key("path", Text, "File in a volume. A new one is qcow2 if its name ends in `.qcow2`, and otherwise raw."),
    key("size", Text, "Size such as `100GiB`. It can only grow. Without it, the file must exist."),
];

const DEVICE: &[Key] = &[
    key("host_path", Text, "Path of the device on the node."),
    key("container_path", Text, "Path in the container; by default the same as on the node."),
    key("cgroup_permissions", Text, "Permissions for the device: `r` (read), `w` (write) and `m` (mknod)."),
];

const MOUNT: &[Key] = &[
    key("type", Text, "`bind`, `volume` or `tmpfs`."),
    key("target", Text, "Path in the container."),
    key("source", Text, "Path on the node or in the task's directory, or the name of a volume."),
    key("readonly", Bool, "Make the mount read-only."),
    key(
        "bind_options",
        Blocks(&[key("propagation", Text, "Mount propagation: `rprivate`, `rslave`, `rshared`, ...")]),
        "Options of a `bind` mount.",
    ),
    key(
        "tmpfs_options",
        Blocks(&[
            key("size", Integer, "Maximum size in bytes."),
            key("uid", Integer, "User that owns the directory."),
            key("gid", Integer, "Group that owns the directory."),
            key("noexec", Bool, "Forbid executing its files."),
            key("mode", Integer, "Permissions of the directory, as a decimal number: 493 is `0755`."),
        ]),
        "Options of a `tmpfs` mount.",
    ),
    key("volume_options", Blocks(VOLUME_OPTIONS), "Options of a `volume` mount."),
];

const VOLUME_OPTIONS: &[Key] = &[
    key("no_copy", Bool, "Leave a new volume empty instead of copying the image's files to it."),
    key("labels", TextMap, "Labels of a new volume."),
    key("subpath", Text, "Directory in the volume to mount."),
    key(
        "driver_config",
        Blocks(&[key("name", Text, "Name of the driver."), key("options", Options, "Options of the driver.")]),
        "Driver of the volume.",
    ),
];
