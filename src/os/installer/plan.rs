//! Creates the list of steps for an installation. This module changes nothing on the machine.

use std::fmt;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::InstallOptions;
use crate::config_files::ConfigFiles;
use crate::error::InstallError;
use crate::machine::{Machine, Manager};
use crate::root::Root;
use crate::settings::{reserve_own_memory, use_own_cgroup};
use crate::{nomad_link, resolver};

pub const CONFIG_DIR: &str = "/etc/pannier.d";
/// The file in [`CONFIG_DIR`] that stores the flags of `install`.
pub const SETTINGS: &str = "install.json";
/// The file with the id of the data directory. The agent writes it there and in [`CONFIG_DIR`].
pub const DATA_DIR_ID: &str = "data-dir-id";
/// A drop-in, because a package owns its unit.
const MOUNTS: &str = "/etc/systemd/system/pannier.service.d/mounts.conf";
const FIRST_START: &str = "/etc/pannier.d/first-start";
const JOIN_TOKEN: &str = "/etc/pannier.d/join-token";
/// These files are removed when the agent is ready.
pub const FIRST_START_FILES: [&str; 2] = [FIRST_START, JOIN_TOKEN];
/// Identifies the arguments and the token of the first start after their files are removed.
pub const FIRST_START_DIGEST: &str = "/etc/pannier.d/first-start.sha256";

/// The templates of the services name this directory.
pub const DEFAULT_BIN_DIR: &str = "/usr/local/bin";
const COMPLETIONS: &str = "/usr/local/share";
/// The agent's entries in its data directory. The directory may contain other files, too.
const DATA: [&str; 9] =
    ["server", "client", "alloc", "reserve", "api.sock", "version", "local-users-restricted", "ignored-settings", DATA_DIR_ID];

#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Creates a directory and its parents.
    Directory {
        path: PathBuf,
        mode: u32,
    },
    /// Writes a file atomically.
    File {
        path: PathBuf,
        content: Vec<u8>,
        mode: u32,
    },
    Copy {
        from: PathBuf,
        path: PathBuf,
    },
    Link {
        path: PathBuf,
        target: PathBuf,
    },
    /// Removes a file, or a directory with its content.
    Remove {
        path: PathBuf,
    },
    /// Removes a directory if it is empty.
    RemoveEmpty {
        path: PathBuf,
    },
}

impl Step {
    fn file(path: impl Into<PathBuf>, content: impl Into<Vec<u8>>, mode: u32) -> Self {
        Self::File { path: path.into(), content: content.into(), mode }
    }

    pub fn path(&self) -> &Path {
        match self {
            Self::Directory { path, .. }
            | Self::File { path, .. }
            | Self::Copy { path, .. }
            | Self::Link { path, .. }
            | Self::Remove { path }
            | Self::RemoveEmpty { path } => path,
        }
    }

    pub fn needs_agent_restart(&self) -> bool {
        let is_for_users = self.path().starts_with(COMPLETIONS) || self.is_nomad_link();
        !matches!(self, Self::Directory { .. }) && !is_for_users && !self.needs_resolver_restart()
    }

    fn is_nomad_link(&self) -> bool {
        matches!(self, Self::Link { path, .. } if path.ends_with(nomad_link::NAME))
    }

    pub fn needs_resolver_restart(&self) -> bool {
        self.path() == Path::new(resolver::DROP_IN)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path().display();
        match self {
            Self::Directory { mode, .. } => write!(f, "make the directory {path}, mode {mode:o}"),
            Self::File { mode, .. } => write!(f, "write {path}, mode {mode:o}"),
            Self::Copy { from, .. } => write!(f, "copy {} to {path}", from.display()),
            Self::Link { target, .. } => write!(f, "link {path} to {}", target.display()),
            Self::Remove { .. } => write!(f, "remove {path}"),
            Self::RemoveEmpty { .. } => write!(f, "remove {path}, unless there is something else in it"),
        }
    }
}

/// All steps of a complete installation. The caller skips those that are already applied.
pub fn install(options: &InstallOptions, machine: &Machine) -> Result<Vec<Step>, InstallError> {
    let mut config = options.settings.merge_into(machine.settings.as_ref());
    if config == json!({}) && options.config.is_empty() && !machine.is_member && !machine.has_local_config {
        return Err(InstallError::NoRole);
    }
    if needs_token(options, machine) {
        return Err(InstallError::NoToken);
    }
    if machine.manager == Manager::OpenRc {
        use_own_cgroup(&mut config);
    }
    let mut files = vec![settings_file(&config)];
    if !machine.has_local_config {
        files.push(Step::file(Path::new(CONFIG_DIR).join("local.hcl"), include_str!("files/local.hcl"), 0o600));
    }
    for path in &options.config {
        files.push(copy_config(path)?);
    }
    let configured = config_with(machine, &files);
    if is_new_node(options, machine, &configured) && !configured.has_reserved_memory() {
        reserve_own_memory(&mut config);
        files[0] = settings_file(&config);
    }
    let data_dir = configured.data_dir();
    let first_start = first_start(options, machine, &data_dir);
    let mut steps = vec![
        // Configuration files may contain secrets.
        Step::Directory { path: CONFIG_DIR.into(), mode: 0o700 },
        // Tasks of other users pass through it to their own directories.
        Step::Directory { path: data_dir, mode: 0o711 },
    ];
    steps.extend(files);
    steps.extend(first_start);
    steps.extend(
        (machine.manager == Manager::Systemd)
            .then(|| Step::file(MOUNTS, format!("# {MARK}.\n{}", crate::mounts::unit_section(&configured)), 0o644)),
    );
    if !machine.is_packaged {
        let program = machine.installed_program();
        steps.push(Step::Directory { path: machine.bin_dir.clone(), mode: 0o755 });
        steps.push(Step::Copy { from: options.program.as_ref().unwrap_or(&machine.program).clone(), path: program.clone() });
        steps.push(service(machine.manager, &program));
        for (place, script) in &options.completions {
            let path = Path::new(COMPLETIONS).join(place);
            steps.extend(path.parent().map(|parent| Step::Directory { path: parent.to_owned(), mode: 0o755 }));
            steps.push(Step::file(path, script.clone(), 0o644));
        }
    }
    if options.resolver {
        steps.extend(machine.resolver.steps());
    }
    steps.push(start_at_boot(machine));
    Ok(steps)
}

fn settings_file(config: &Value) -> Step {
    Step::file(Path::new(CONFIG_DIR).join(SETTINGS), format!("{config:#}\n"), 0o600)
}

/// Whether no node has been installed or has run here. An existing node must keep its capacity, because its jobs may need all of it.
fn is_new_node(options: &InstallOptions, machine: &Machine, config: &ConfigFiles) -> bool {
    let has_run = Root::new(&options.root).path(&config.data_dir().join("client")).exists();
    machine.settings.is_none() && !has_run
}

/// The configuration of an agent that also reads these new files.
fn config_with(machine: &Machine, files: &[Step]) -> ConfigFiles {
    let mut config = machine.config.clone();
    for file in files {
        if let Step::File { path, content, .. } = file {
            config.add(path, content);
        }
    }
    config
}

/// Whether it is certain that the agent cannot join. Configuration files may form a cluster without a token, and another data directory may
/// belong to a member.
fn needs_token(options: &InstallOptions, machine: &Machine) -> bool {
    let settings = &options.settings;
    let is_new = !machine.is_member && !machine.has_local_config && settings.data_dir.is_none();
    is_new && !settings.join.is_empty() && options.join_token.is_none() && options.config.is_empty()
}

/// The steps of a removal. The agent's data stays.
pub fn uninstall(machine: &Machine) -> Vec<Step> {
    let service = [start_at_boot(machine).path().to_owned(), service_path(machine.manager).into()];
    let completions = ["bash-completion/completions/pannier", "zsh/site-functions/_pannier", "fish/vendor_completions.d/pannier.fish"];
    let completions = completions.map(|place| Path::new(COMPLETIONS).join(place));
    let rest = [MOUNTS.into(), CONFIG_DIR.into(), resolver::DROP_IN.into(), machine.bin_dir.join("pannier")];
    let removed = service.into_iter().chain(completions).chain(rest).map(|path| Step::Remove { path });
    removed.chain(Path::new(MOUNTS).parent().map(|path| Step::RemoveEmpty { path: path.to_owned() })).collect()
}

/// The steps that remove the agent's data, except for the directories in `kept`.
pub fn purge(root: &Root, data_dir: &Path, kept: &[PathBuf]) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut paths = Vec::from(DATA.map(|name| data_dir.join(name)));
    while let Some(path) = paths.pop() {
        if !kept.iter().any(|kept| kept.starts_with(&path)) {
            steps.push(Step::Remove { path });
        } else if !kept.contains(&path) {
            paths.extend(root.entries(&path));
        }
    }
    steps.push(Step::RemoveEmpty { path: data_dir.to_owned() });
    steps
}

/// The final message: the changes, and where to continue.
pub fn summary(options: &InstallOptions, machine: &Machine, steps: &[Step], started: bool) -> String {
    let is_listed = |step: &&Step| step.needs_agent_restart() || step.needs_resolver_restart() || step.is_nomad_link();
    let changes: String = steps.iter().filter(is_listed).map(|step| format!("  {step}\n")).collect();
    let changes = if changes.is_empty() { "Nothing had to be changed.\n".to_owned() } else { format!("Done:\n{changes}") };
    let state = match (machine.is_running, started) {
        (false, _) => "The agent starts with the machine.",
        (true, true) => "The agent is ready, and will be after a restart of the machine.",
        (true, false) => "The agent runs.",
    };
    let log = match machine.manager {
        Manager::Systemd => "journalctl -u pannier",
        Manager::OpenRc => "less /var/log/pannier.log",
    };
    let names = if options.resolver { machine.resolver.advice() } else { "" };
    let is_offered = options.settings.server && options.settings.join.is_empty() && !options.settings.network && !machine.is_member;
    let network = if is_offered { "\nFor services by name and port across nodes, encrypted: pannier network enable" } else { "" };
    format!("{changes}{state}\nSettings: {CONFIG_DIR}/local.hcl   Log: {log}   Status: pannier node status{network}{names}")
}

/// The files that only the first start needs. A member that has already used the same ones gets none, and so is not restarted.
fn first_start(options: &InstallOptions, machine: &Machine, data_dir: &Path) -> Vec<Step> {
    let token = options.join_token.as_ref().map(|_| format!("-token @{JOIN_TOKEN}"));
    let bootstrap = options.bootstrap.then(|| "-bootstrap".to_owned());
    let arguments = bootstrap.into_iter().chain(token).collect::<Vec<_>>().join(" ");
    let used = format!("{arguments}\n{}\n{}", options.join_token.as_deref().unwrap_or_default(), data_dir.display());
    let digest = format!("{}\n", hex::encode(Sha256::digest(used)));
    if arguments.is_empty() || (machine.is_member && machine.first_start_digest == digest) {
        return Vec::new();
    }
    let mut steps = vec![Step::file(FIRST_START, format!("PANNIER_FIRST_START=\"{arguments}\"\n"), 0o600)];
    steps.extend(options.join_token.as_ref().map(|token| Step::file(JOIN_TOKEN, format!("{token}\n"), 0o600)));
    steps.push(Step::file(FIRST_START_DIGEST, digest, 0o600));
    steps
}

/// Copies a file of `-config` to the configuration directory.
fn copy_config(path: &Path) -> Result<Step, InstallError> {
    let name = path.file_name().filter(|name| *name != SETTINGS);
    let is_config = pannier_util::text_file::has_extension(path, &["hcl", "json"]);
    let name = name.filter(|_| is_config).ok_or_else(|| InstallError::ConfigName(path.to_owned()))?;
    let content = std::fs::read(path).map_err(InstallError::file(path))?;
    Ok(Step::file(Path::new(CONFIG_DIR).join(name), content, 0o600))
}

/// Every service that [`install`] writes contains this text.
pub const MARK: &str = "Written by `pannier install`";

pub fn service_path(manager: Manager) -> &'static str {
    match manager {
        Manager::Systemd => "/etc/systemd/system/pannier.service",
        Manager::OpenRc => "/etc/init.d/pannier",
    }
}

fn service(manager: Manager, program: &Path) -> Step {
    let (template, mode) = match manager {
        Manager::Systemd => (include_str!("files/pannier.service"), 0o644),
        Manager::OpenRc => (include_str!("files/pannier.openrc"), 0o755),
    };
    Step::file(service_path(manager), template.replace(&format!("{DEFAULT_BIN_DIR}/pannier"), &program.to_string_lossy()), mode)
}

/// The link that `systemctl enable` or `rc-update add` would create.
fn start_at_boot(machine: &Machine) -> Step {
    let (path, target) = match machine.manager {
        Manager::Systemd if machine.is_packaged => {
            ("/etc/systemd/system/multi-user.target.wants/pannier.service", "/lib/systemd/system/pannier.service")
        }
        Manager::Systemd => ("/etc/systemd/system/multi-user.target.wants/pannier.service", "/etc/systemd/system/pannier.service"),
        Manager::OpenRc => ("/etc/runlevels/default/pannier", "/etc/init.d/pannier"),
    };
    Step::Link { path: path.into(), target: target.into() }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::Settings;
    use crate::resolver::Resolver;

    fn machine() -> Machine {
        Machine {
            manager: Manager::Systemd,
            is_running: true,
            has_service: false,
            program: "/root/pannier".into(),
            bin_dir: "/opt/bin".into(),
            is_packaged: false,
            settings: None,
            config: ConfigFiles::default(),
            is_member: false,
            first_start_digest: String::new(),
            has_local_config: false,
            resolver: Resolver::Systemd,
        }
    }

    fn options(join: &[&str], token: Option<&str>) -> InstallOptions {
        InstallOptions {
            settings: Settings { join: join.iter().map(|server| (*server).to_owned()).collect(), ..Settings::default() },
            bootstrap: false,
            join_token: token.map(str::to_owned),
            config: Vec::new(),
            bin_dir: None,
            program: None,
            root: "/".into(),
            dry_run: true,
            timeout: Duration::ZERO,
            completions: Vec::new(),
            resolver: true,
            as_nomad: false,
        }
    }

    #[test]
    fn a_machine_without_a_role_is_not_changed() {
        assert!(matches!(install(&options(&[], None), &machine()), Err(InstallError::NoRole)));
        // A member of a cluster only gets the new program.
        assert!(install(&options(&[], None), &Machine { is_member: true, ..machine() }).is_ok());
    }

    #[test]
    fn bootstrap_on_a_member_gives_a_warning() {
        let warns = |file: &str, bootstrap: bool| {
            let root = tempfile::tempdir().unwrap();
            let path = root.path().join("var/lib/pannier").join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
            crate::bootstrap_warning(&InstallOptions { bootstrap, root: root.path().to_owned(), ..options(&[], None) }).is_some()
        };
        assert!(warns("server/tls/node.pem", true) && warns("client/tls/node.pem", true));
        assert!(!warns("server/tls/node.pem", false) && !warns("server/tls/alone-seal.key", true));
    }

    #[tokio::test]
    async fn a_purge_keeps_all_kinds_of_volumes() {
        let root = tempfile::tempdir().unwrap();
        let files = ["host_volumes/a/row", "client/volumes/b/row", "client/journal", "server/raft/log"];
        let files = files.map(|name| root.path().join("var/lib/pannier").join(name));
        for path in files.iter().chain([&root.path().join("lib/systemd/systemd")]) {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        let options = crate::UninstallOptions { bin_dir: None, root: root.path().to_owned(), dry_run: false, purge: true };
        assert!(crate::uninstall(&options).await.unwrap().contains("client/volumes"));
        assert_eq!(files.map(|path| path.exists()), [true, true, false, false]);
    }

    #[test]
    fn a_new_member_needs_a_token() {
        assert!(matches!(install(&options(&["10.0.0.1"], None), &machine()), Err(InstallError::NoToken)));
        assert!(install(&options(&["10.0.0.1"], None), &Machine { is_member: true, ..machine() }).is_ok());
    }

    #[test]
    fn a_member_is_given_the_same_token_only_once() {
        let steps = |token, machine: &Machine| first_start(&options(&["10.0.0.1"], Some(token)), machine, Path::new("/data"));
        let Some(Step::File { content, .. }) = steps("secret", &machine()).pop() else { panic!("no digest is written") };
        let member = Machine { is_member: true, first_start_digest: String::from_utf8(content).unwrap(), ..machine() };
        assert_eq!(steps("secret", &member), []);
        assert_eq!(steps("another", &member).len(), 3);
        assert_eq!(steps("secret", &Machine { is_member: false, ..member }).len(), 3, "its data was removed");
    }

    #[test]
    fn tasks_and_agent_have_different_control_groups_under_openrc() {
        let settings = |manager| {
            let steps = install(&options(&["10.0.0.1"], Some("secret")), &Machine { manager, ..machine() }).unwrap();
            let content = steps.into_iter().find_map(|step| match step {
                Step::File { path, content, .. } if path.ends_with(SETTINGS) => Some(String::from_utf8(content).unwrap()),
                _ => None,
            });
            content.unwrap()
        };
        assert!(settings(Manager::OpenRc).contains("pannier-tasks"));
        assert!(!settings(Manager::Systemd).contains("cgroup_parent"));
    }

    #[test]
    fn only_a_new_node_without_a_configured_amount_reserves_its_own_memory() {
        let root = tempfile::tempdir().unwrap();
        let given = InstallOptions { root: root.path().to_owned(), ..options(&["10.0.0.1"], Some("secret")) };
        let stored = |machine: &Machine| {
            let settings = install(&given, machine).unwrap().into_iter().find_map(|step| match step {
                Step::File { path, content, .. } if path.ends_with(SETTINGS) => serde_json::from_slice::<Value>(&content).ok(),
                _ => None,
            });
            settings.unwrap()
        };
        let reserves = |machine: &Machine| stored(machine)["client"]["reserved"]["own_memory"] == true;
        assert!(reserves(&machine()));
        assert!(reserves(&Machine { settings: Some(stored(&machine())), ..machine() }), "a second installation keeps the setting");
        assert!(!reserves(&Machine { settings: Some(json!({})), ..machine() }), "it was installed before");

        let mut config = ConfigFiles::default();
        config.add(Path::new("node.hcl"), b"client {\n  reserved {\n    memory = 0\n  }\n}\n");
        assert!(!reserves(&Machine { config, ..machine() }), "its operator has chosen an amount");

        std::fs::create_dir_all(root.path().join("var/lib/pannier/client")).unwrap();
        assert!(!reserves(&machine()), "it has run without an installation");
    }

    #[test]
    fn the_service_starts_the_installed_program_and_the_token_is_private() {
        let steps = install(&options(&["10.0.0.1"], Some("secret")), &machine()).unwrap();
        let text = |wanted: &str| {
            steps.iter().find_map(|step| match step {
                Step::File { path, content, mode } if path == Path::new(wanted) => {
                    Some((String::from_utf8_lossy(content).into_owned(), *mode))
                }
                _ => None,
            })
        };
        let (unit, _) = text(service_path(Manager::Systemd)).unwrap();
        assert!(unit.contains(MARK) && unit.contains("\nExecStart=/opt/bin/pannier agent ") && !unit.contains("secret"), "{unit}");
        assert!(unit.contains("\nAfter=tailscaled.service\n"), "the tunnel must outlast the agent: {unit}");
        assert_eq!(text(JOIN_TOKEN).unwrap(), ("secret\n".to_owned(), 0o600));
        assert!(text(FIRST_START).unwrap().0.contains("-token @/etc/pannier.d/join-token"));
        let removed = uninstall(&machine());
        assert!(
            steps
                .iter()
                .filter(|step| step.needs_agent_restart() || step.needs_resolver_restart())
                .all(|step| removed.iter().any(|gone| step.path().starts_with(gone.path())))
        );
    }
}
