//! What a job uses beyond its own directories, network and variables. Its submitter needs a right for each of these.
//!
//! The node resolves `${...}` and runs templates, and the job controls what they give. So a value that is computed counts as the value that
//! needs the most rights.

mod backups;
mod drivers;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use pannier_model::artifact_source::{ArtifactSource, Getter};
use pannier_model::ingress::TlsMode;
use pannier_model::workload_identity::SECRETS_AUDIENCE;
use pannier_model::{ConfigValue, Job, NetworkMode, Task, TaskGroup, Text};
use pannier_template::{SharedVariables, paths};

pub use self::backups::BackupChange;

/// The variables that the token of a `vault` block reads.
const SECRETS: &str = "secret/*";

/// The set-user-id and set-group-id bits of a file's mode.
const SET_ID_BITS: u32 = 0o6000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Privilege {
    RawExec,
    /// `privileged`, and everything else that weakens the isolation of a task.
    Privileged,
    HostPaths,
    HostNetwork,
    /// A route to a static port, which another program of the node may have opened.
    RouteToStaticPort,
    HostVolume {
        name: Text,
        read_only: bool,
    },
    /// The job creates a volume. It needs [`Self::HostVolume`] as well, because a volume of the name may exist.
    CreateVolume,
    /// A variable in the job's namespace. `*` at the end of the path stands for any text.
    Variable(String),
    /// The job no longer backs up a volume with this variable. It takes the same right to end backups as to begin them.
    EndBackups {
        variable: String,
    },
    /// A virtual machine on the node's LAN.
    LanBridge,
}

/// A privilege, and the block that uses it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Use {
    pub privilege: Privilege,
    /// Such as `group[web].task[server].config.privileged`.
    pub place: String,
}

/// `current` is the version that the job replaces. [`BackupChange`] has the privileges for backups.
pub fn of_job(job: &Job, current: Option<&Job>) -> Vec<Use> {
    let mut uses = Vec::new();
    for group in &job.groups {
        // A volume of the type `csi` is a host volume, too.
        for (label, volume) in &group.volumes {
            for name in std::iter::once(&*volume.source).chain(without_index(&volume.source)) {
                let privilege = Privilege::HostVolume { name: name.into(), read_only: volume.read_only };
                uses.push(Use { privilege, place: format!("group[{}].volume[{label}]", group.name) });
            }
            if volume.create {
                uses.push(Use { privilege: Privilege::CreateVolume, place: format!("group[{}].volume[{label}].create", group.name) });
            }
        }
        let former = current.and_then(|current| current.group(&group.name));
        for routed in group.ingresses() {
            let task = routed.task.map(|task| format!(".task[{}]", task.name)).unwrap_or_default();
            let place = |key: &str| format!("group[{}]{task}.service[{}].{key}", group.name, routed.service.name);
            if let TlsMode::Variable(path) = &routed.ingress.tls {
                uses.push(Use { privilege: Privilege::Variable(path.to_string()), place: place("ingress.tls") });
            }
            let label = &routed.service.port_label;
            if group.ports().any(|port| port.declared().is_some() && (port.label == *label || is_computed(label))) {
                uses.push(Use { privilege: Privilege::RouteToStaticPort, place: place("port") });
            }
        }
        for task in &group.tasks {
            let mut add = |privilege: Privilege, key: &str| {
                uses.push(Use { privilege, place: format!("group[{}].task[{}].{key}", group.name, task.name) });
            };
            drivers::find(task, has_own_network(group), &mut add);
            let former_task = former.and_then(|former| former.tasks.iter().find(|other| other.name == task.name));
            if drivers::lifts_apparmor(task) && !former_task.is_some_and(drivers::lifts_apparmor) {
                add(Privilege::Privileged, "config.security_opt");
            }
            if drivers::adds_route(task, former_task) {
                add(Privilege::HostNetwork, "config.network");
            }
            if task.lan_bridge().is_some() {
                add(Privilege::LanBridge, "config.bridge");
            }
            find_files(task, &mut add);
            find_variables(task, &mut add);
        }
    }
    uses.dedup();
    uses
}

/// The privileges by which a command in the task can act on its node. Host volumes and the host's network do not count.
pub fn of_command(task: &Task) -> Vec<Privilege> {
    let mut privileges = Vec::new();
    drivers::find(task, true, &mut |privilege, _| privileges.push(privilege));
    privileges
}

/// Records a privilege with its key in the task.
type Add<'a> = &'a mut dyn FnMut(Privilege, &str);

fn has_own_network(group: &TaskGroup) -> bool {
    group.networks.iter().any(|network| network.mode != NetworkMode::Host)
}

/// `db` for `db[0]`, which is a volume of `source = "db"` with `per_alloc`.
fn without_index(source: &str) -> Option<&str> {
    let (name, index) = source.strip_suffix(']')?.rsplit_once('[')?;
    index.parse::<u64>().is_ok().then_some(name)
}

fn is_computed(text: &str) -> bool {
    text.contains("${")
}

fn find_files(task: &Task, add: Add<'_>) {
    for (index, artifact) in task.artifacts.iter().enumerate() {
        let literal = artifact.source.split("${").next().unwrap_or_default();
        let is_file = |source: ArtifactSource| {
            source.getter == Getter::File || source.url.split_once("://").is_some_and(|(scheme, _)| scheme.eq_ignore_ascii_case("file"))
        };
        if ArtifactSource::parse(literal).map_or(is_computed(&artifact.source), is_file) {
            add(Privilege::HostPaths, &format!("artifact[{index}].source"));
        }
    }
    for (index, template) in task.templates.iter().enumerate() {
        if u32::from_str_radix(&template.perms, 8).is_ok_and(|mode| mode & SET_ID_BITS != 0) {
            add(Privilege::Privileged, &format!("template[{index}].perms"));
        }
    }
    if task.volume_mounts.iter().any(|mount| &*mount.propagation_mode == "bidirectional" || is_computed(&mount.propagation_mode)) {
        add(Privilege::Privileged, "volume_mount.propagation_mode");
    }
}

/// `nomadVar` and the provider `nomad` are not listed: the servers give them only the task's own variables, and those of its policies.
fn find_variables(task: &Task, add: Add<'_>) {
    let vault = task.vault();
    // With `env = false` and `disable_file = true`, the task never sees the token.
    if vault.as_ref().is_some_and(|vault| vault.env || vault.file) {
        add(Privilege::Variable(SECRETS.to_owned()), "vault");
    }
    for identity in task.identities() {
        if identity.audiences.iter().any(|audience| &**audience == SECRETS_AUDIENCE) {
            add(Privilege::Variable(SECRETS.to_owned()), &format!("identity[{}].aud", identity.name));
        }
    }
    if let Some(ConfigValue::List(secrets)) = task.other.get("Secrets") {
        for secret in secrets.iter().filter(|secret| secret.text("Provider") == "vault") {
            let path = secret.text("Path");
            let path = if is_computed(path) { "*".to_owned() } else { paths::variable_of_secret(path) };
            add(Privilege::Variable(path), &format!("secret[{}]", secret.text("Name")));
        }
    }
    for (index, template) in task.templates.iter().enumerate() {
        let options = pannier_template::Options {
            left_delimiter: template.left_delimiter.to_string(),
            right_delimiter: template.right_delimiter.to_string(),
            error_on_missing_key: false,
        };
        let parsed = pannier_template::Template::parse(&template.data, &options).ok().filter(|_| template.source.is_empty());
        let SharedVariables { of_keys, of_secrets } = parsed.map_or_else(SharedVariables::all, |parsed| parsed.shared_variables());
        let of_secrets = if vault.is_some() { of_secrets } else { BTreeSet::new() };
        for path in of_keys.into_iter().chain(of_secrets) {
            add(Privilege::Variable(path), &format!("template[{index}]"));
        }
    }
}
