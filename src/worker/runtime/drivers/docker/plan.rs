//! Builds the launch plan from a job's settings and an image.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;

use nix::unistd::gethostname;

use super::options::{DockerOptions, StorePlace};
use super::settings::Settings;
use super::volume_settings::FileImages;
use super::{command, files, health, mounts, ping, places};
use crate::driver::{LaunchEvent, SandboxContext, StartError, TaskContext, TaskNetwork};
use crate::drivers::resources::{NodeDefaults, cgroup_plan, launch_plan, oom_score_adj};
use crate::kept_root;
use crate::launch::{LaunchKind, LaunchPlan, ProcessPlan};
use pannier_images::{Image, ImageConfig};
use pannier_isolation::Capabilities;
use pannier_isolation::plan::{IsolationPlan, LinkPlan, MountPlan, Namespace, NetworkPlan, RootPlan};
use pannier_model::event_cause::{EventCause, PATHS_DETAIL};
use pannier_model::event_kind::{DRIVER, IMAGE_VOLUME_MESSAGE};
use pannier_util::builtin::Builtin;
use pannier_util::errors::OrLog as _;
use pannier_util::signal;

/// The directories of its allocation that a container has, and whether they belong to its user.
const TASK_DIRECTORIES: [(&str, bool); 3] = [("/alloc", false), ("/local", true), ("/secrets", true)];

/// The settings of the node.
pub struct Node<'a> {
    pub options: &'a DockerOptions,
    pub store: &'a StorePlace,
    /// The speed of one core in MHz. Zero: unknown.
    pub core_mhz: u64,
    /// The AppArmor profile that is loaded for the container.
    pub apparmor: Option<&'a str>,
}

/// Why the operator's settings forbid this container; `None`: they allow it.
pub fn rejection(settings: &Settings, options: &DockerOptions) -> Option<String> {
    if let Some(key) = settings.privileged_key
        && !options.allow_privileged
    {
        return Some(format!(
            "config.{key}: this node runs no privileged containers: its docker plugin does not say `allow_privileged = true`"
        ));
    }
    if settings.security.custom_seccomp.is_some() && !options.allow_seccomp_profiles {
        return Some(
            "config.security_opt: a seccomp profile needs `allow_seccomp_profiles = true` in this node's docker plugin".to_owned(),
        );
    }
    if settings.init && options.oci_runtime.is_some() {
        return Some("config.init: this node's containers are run by an OCI runtime (`oci_runtime`), which has no init".to_owned());
    }
    let refused = capabilities(settings, options.allow_caps).without(options.allow_caps);
    let names = refused.names().join(", ");
    (!refused.is_empty())
        .then(|| format!("config.cap_add: this node does not allow {names}; its docker plugin's `allow_caps` says what it does"))
}

/// Builds the plan, and creates the container's files in the run directory.
pub fn build(
    settings: &Settings,
    image: &Image,
    files: &FileImages,
    context: &TaskContext,
    node: &Node<'_>,
) -> Result<LaunchPlan, StartError> {
    let permanent = StartError::Permanent;
    let argv = settings.command.with_image(&image.config);
    if argv.is_empty() && !settings.waits_for_exec {
        return Err(permanent("the image names no command, so the task needs one: config.command".to_owned()));
    }
    let argv = if settings.waits_for_exec { Builtin::Wait { command: argv }.to_command() } else { argv };
    let hostname = hostname(settings, context);
    let failed = |error: io::Error| StartError::Transient(format!("cannot prepare the container's directory: {error}"));
    DirBuilder::new().recursive(true).mode(0o700).create(&context.run_dir).map_err(failed)?;
    let seen_hostname = hostname.clone().or_else(|| gethostname().ok()?.into_string().ok());
    let mut mounts = network_files(settings, context, seen_hostname.as_deref()).map_err(failed)?;
    for mount in &settings.image_mounts {
        mounts.push(mount.plan(files).map_err(permanent)?);
    }
    let taken: Vec<&Path> =
        mounts.iter().map(|mount| &*mount.destination).chain(settings.mounts.iter().map(|mount| &*mount.target)).collect();
    let of_image = mounts::of_image(&image.config.volumes, &taken);
    if !of_image.is_empty() {
        let targets: Vec<_> = of_image.iter().map(|mount| mount.target.to_string_lossy()).collect();
        let end = if settings.keeps_root { "the allocation is replaced" } else { "the task restarts" };
        let fate = match settings.keeps_root && settings.keeps_volumes {
            true => "data there is kept, and is set aside when the container is removed, but is not backed up".to_owned(),
            false if context.has_lasting_volumes => "data there is set aside when the allocation is replaced".to_owned(),
            false => format!("data there is lost when {end}"),
        };
        let paths = targets.join(", ");
        let event = LaunchEvent::new(DRIVER, format!("{IMAGE_VOLUME_MESSAGE} {paths}: {fate}"));
        context.events.record(event.with_cause(EventCause::ImageVolumeUnmounted).with_detail(PATHS_DETAIL, paths));
    }
    let wanted = [&settings.mounts[..], &of_image].concat();
    let allows_paths = node.options.volumes.allow(settings.has_operator_paths);
    mounts.extend(
        places::mounts(&wanted, settings.keeps_root || context.has_lasting_volumes, context, allows_paths, node.store)
            .map_err(permanent)?,
    );
    // What the job mounts in the place of a task directory keeps its owner.
    let is_own = |directory: &str| {
        settings.has_task_directories && mounts.iter().filter(|mount| mount.destination == Path::new(directory)).count() == 1
    };
    let owned = TASK_DIRECTORIES.into_iter().filter(|(directory, is_owned)| *is_owned && is_own(directory));
    let owned = owned.map(|(directory, _)| directory.into()).collect();
    MountPlan::sort(&mut mounts);
    let mount_table = LinkPlan { path: "/etc/mtab".into(), target: "/proc/mounts".into() };
    let mut devices = context.sandbox.devices.clone();
    for device in &settings.devices {
        devices.push(places::device(device, node.options).map_err(permanent)?);
    }
    let isolation = IsolationPlan {
        root: root(settings, image, context).map_err(failed)?,
        mounts,
        links: context.sandbox.device_links.iter().cloned().chain([mount_table]).collect(),
        network: network(settings, context)?,
        pid: namespace(settings.host_pid),
        ipc: namespace(settings.host_ipc),
        uts: namespace(settings.host_uts),
        hostname: hostname.clone(),
        owned,
        groups: settings.groups.clone(),
        capabilities: capabilities(settings, node.options.allow_caps),
        ambient: Capabilities::NONE,
        no_new_privileges: settings.security.no_new_privileges,
        seccomp: settings.security.seccomp,
        custom_seccomp: settings.security.custom_seccomp.clone(),
        allows_ping: context.sandbox.network_namespace.is_some() && ping::is_allowed(settings, node.options, &image.layers),
        apparmor: node.apparmor.map(str::to_owned),
        rlimits: settings.limits.rlimits.clone(),
        open_system_paths: settings.security.open_system_paths,
        devices,
        sysctls: settings.sysctls.clone(),
        unprivileged_network: true,
        shm_size: settings.limits.shm_size,
        init: settings.init,
        privileged: settings.privileged,
    };
    if settings.keeps_root {
        kept_root::note_layout(context, &isolation).or_log();
    }
    let ImageConfig { user, work_dir, stop_signal, .. } = &image.config;
    let work_dir = settings.work_dir.clone().unwrap_or_else(|| Path::new("/").join(work_dir));
    let mut env = command::environment(&image.config, &context.env, seen_hostname.as_deref());
    if settings.terminal {
        env.entry("TERM".to_owned()).or_insert_with(|| "xterm".to_owned());
    }
    let process = ProcessPlan {
        argv,
        env,
        work_dir,
        user: if context.user.is_empty() { user.clone() } else { context.user.clone() },
        oom_score_adj: settings.oom_score_adj.or_else(oom_score_adj),
        stop_signal: stop_signal.as_deref().and_then(signal::number),
        interactive: settings.interactive,
        terminal: settings.terminal,
        health_check: health::of_container(
            image.config.health_check.as_ref().filter(|_| settings.has_health_check),
            settings.health_check.as_ref(),
            &image.config.shell,
        )
        .map(Box::new),
        post_start: settings.post_start.clone(),
        pre_stop: settings.pre_stop.clone(),
        isolation: Some(Box::new(isolation)),
        oci_runtime: node.options.oci_runtime.clone(),
        ..ProcessPlan::default()
    };
    let defaults = NodeDefaults { core_mhz: node.core_mhz, pids_limit: node.options.pids_limit };
    let mut cgroup = cgroup_plan(context, &settings.limits, defaults);
    cgroup.is_everywhere = node.options.oci_runtime.is_some();
    let mut plan = launch_plan(super::NAME, context, LaunchKind::Process(process), Some(cgroup));
    plan.logs.disabled |= settings.log.is_off || node.options.disable_log_collection;
    plan.logs.max_files = settings.log.max_files.unwrap_or(plan.logs.max_files);
    plan.logs.max_file_size = settings.log.max_file_size.unwrap_or(plan.logs.max_file_size);
    Ok(plan)
}

fn namespace(is_host: bool) -> Namespace {
    if is_host { Namespace::Host } else { Namespace::Private }
}

/// The container's host name. `None`: that of the host.
fn hostname(settings: &Settings, context: &TaskContext) -> Option<String> {
    let is_hosts = settings.host_uts || context.sandbox.network_namespace.is_none() && settings.network == TaskNetwork::Host;
    let own = || crate::driver::default_hostname(&context.alloc_id.to_string());
    settings.hostname.clone().or_else(|| (!is_hosts).then(|| context.sandbox.hostname.clone().unwrap_or_else(own)))
}

fn network(settings: &Settings, context: &TaskContext) -> Result<NetworkPlan, StartError> {
    match (&context.sandbox.network_namespace, &settings.network) {
        (Some(namespace), _) => Ok(NetworkPlan::Join(namespace.clone())),
        (None, TaskNetwork::Host) => Ok(NetworkPlan::Host),
        (None, TaskNetwork::None) => Ok(NetworkPlan::Private),
        (None, TaskNetwork::Bridge { .. } | TaskNetwork::Task(_)) => Err(StartError::Permanent(
            "this node made no network for the container; config.network_mode = \"host\" takes the node's own".to_owned(),
        )),
    }
}

/// The mounts that the node prepared for the task, with the container's own network files.
fn network_files(settings: &Settings, context: &TaskContext, hostname: Option<&str>) -> io::Result<Vec<MountPlan>> {
    let mut written = files::write(&context.run_dir, &context.sandbox, hostname, &settings.extra_hosts, &settings.resolver)?;
    if settings.has_docker_network && context.sandbox.network_namespace.is_some() {
        files::share(&mut written, &context.sandbox, settings)?;
    }
    let sandbox = SandboxContext { hosts_file: None, resolv_conf: None, ..context.sandbox.clone() };
    let mut mounts = TaskContext { sandbox, ..context.clone() }.mounts();
    if !settings.has_task_directories {
        mounts.drain(..TASK_DIRECTORIES.len());
    }
    mounts.extend(written.into_iter().map(|(source, destination)| MountPlan::bind(source, destination, false)));
    Ok(mounts)
}

/// The root file system. Files that the container writes are removed with the run directory, unless the task keeps them.
fn root(settings: &Settings, image: &Image, context: &TaskContext) -> io::Result<RootPlan> {
    let (upper, work) = (context.run_dir.join(kept_root::UPPER), context.run_dir.join("work"));
    if !(settings.keeps_root && kept_root::take(context)?) {
        make_upper(&upper, image)?;
    }
    Ok(RootPlan::Layers { lower: image.layers.iter().rev().cloned().collect(), upper, work, read_only: settings.read_only_root })
}

fn make_upper(upper: &Path, image: &Image) -> io::Result<()> {
    fs::create_dir(upper)?;
    // Programs detect a container by this file.
    fs::write(upper.join(".dockerenv"), "")?;
    if let Some(top) = image.layers.last() {
        // The root directory of the container gets its attributes from `upper`.
        let top = fs::metadata(top)?;
        chown(upper, Some(top.uid()), Some(top.gid()))?;
        fs::set_permissions(upper, fs::Permissions::from_mode(top.mode() & 0o7777))?;
    }
    Ok(())
}

/// As in Docker, `cap_add` takes precedence over `cap_drop`, unless it is `all`.
fn capabilities(settings: &Settings, allowed: Capabilities) -> Capabilities {
    if settings.cap_add == Capabilities::ALL && settings.cap_drop != Capabilities::ALL {
        return Capabilities::ALL.without(settings.cap_drop);
    }
    Capabilities::STANDARD.both(allowed).without(settings.cap_drop).with(settings.cap_add)
}

#[cfg(test)]
mod tests {
    use super::super::security::fits_apparmor;
    use super::*;
    use pannier_model::ConfigValue;

    fn settings(pairs: &[(&str, ConfigValue)]) -> Settings {
        let image = ("image".to_owned(), ConfigValue::String("redis:7".to_owned()));
        let pairs = pairs.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).chain([image]);
        let (settings, problems) = Settings::read(&ConfigValue::Map(pairs.collect()));
        assert!(problems.is_empty(), "{problems:?}");
        settings
    }

    fn texts(texts: &[&str]) -> ConfigValue {
        ConfigValue::List(texts.iter().map(|text| ConfigValue::String((*text).to_owned())).collect())
    }

    #[test]
    fn what_amounts_to_the_host_needs_the_operators_word() {
        let safe = DockerOptions::default();
        let free = DockerOptions { allow_privileged: true, ..DockerOptions::default() };
        let host = ConfigValue::String("host".to_owned());
        let wishes = [
            ("privileged", ConfigValue::Bool(true)),
            ("pid_mode", host.clone()),
            ("ipc_mode", host.clone()),
            ("uts_mode", host),
            ("security_opt", texts(&["systempaths=unconfined"])),
        ];
        for (key, value) in wishes {
            let settings = settings(&[(key, value)]);
            let refused = rejection(&settings, &safe).unwrap_or_default();
            assert!(refused.contains(key) && refused.contains("allow_privileged"), "{key}: {refused}");
            assert_eq!(rejection(&settings, &free), None);
        }
        assert_eq!(rejection(&settings(&[("cap_add", texts(&["chown"]))]), &safe), None);
        assert!(rejection(&settings(&[("cap_add", texts(&["sys_admin"]))]), &safe).unwrap().contains("sys_admin"));
    }

    #[test]
    fn root_grants_privileges_only_with_both_marks_and_where_the_node_agrees() {
        let is_accepted = |marks: &[(&str, ConfigValue)], options: &DockerOptions| {
            let wishes = [("privileged", ConfigValue::Bool(true)), ("cap_add", texts(&["sys_admin"]))];
            let settings = settings(&[&wishes[..], marks].concat());
            rejection(&settings, &options.for_container(settings.has_operator_privileges)).is_none()
        };
        let marks = [("operator_paths", ConfigValue::Bool(true)), ("operator_privileges", ConfigValue::Bool(true))];
        assert!(is_accepted(&marks, &DockerOptions::default()));
        assert!(!is_accepted(&marks[..1], &DockerOptions::default()));
        assert!(!is_accepted(&marks[1..], &DockerOptions::default()));
        assert!(!is_accepted(&marks, &DockerOptions { operator_privileges: false, ..DockerOptions::default() }));
    }

    #[test]
    fn a_seccomp_profile_needs_the_nodes_permission() {
        let settings = settings(&[("security_opt", texts(&[r#"seccomp={"defaultAction": "SCMP_ACT_LOG"}"#]))]);
        assert!(rejection(&settings, &DockerOptions::default()).unwrap().contains("allow_seccomp_profiles"));
        assert_eq!(rejection(&settings, &DockerOptions { allow_seccomp_profiles: true, ..DockerOptions::default() }), None);
    }

    #[test]
    fn apparmor_takes_no_granted_privilege_away() {
        assert!(fits_apparmor(&settings(&[("cap_add", texts(&["net_admin"]))])));
        for (key, value) in [
            ("privileged", ConfigValue::Bool(true)),
            ("pid_mode", ConfigValue::String("host".to_owned())),
            ("cap_add", texts(&["sys_admin"])),
            ("security_opt", texts(&["systempaths=unconfined"])),
            ("security_opt", texts(&["apparmor:unconfined"])),
        ] {
            assert!(!fits_apparmor(&settings(&[(key, value)])), "{key}");
        }
    }

    #[test]
    fn capabilities_are_dropped_before_they_are_added() {
        let settings = settings(&[("cap_drop", texts(&["all"])), ("cap_add", texts(&["chown"]))]);
        assert_eq!(capabilities(&settings, Capabilities::STANDARD).names(), ["chown"]);
        let settings = self::settings(&[("cap_add", texts(&["all"])), ("cap_drop", texts(&["kill"]))]);
        assert_eq!(capabilities(&settings, Capabilities::ALL), Capabilities::ALL.without(Capabilities::KILL));
    }
}
