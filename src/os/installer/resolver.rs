//! Configures the machine's resolver to ask the agent for the names of services.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::machine::Manager;
use crate::plan::Step;
use crate::root::Root;

/// Read by systemd-resolved when it starts.
pub const DROP_IN: &str = "/etc/systemd/resolved.conf.d/pannier.conf";

/// A file in a later directory replaces one of the same name in an earlier one.
const CONFIG_DIRS: [&str; 4] = ["/usr/lib/systemd", "/usr/local/lib/systemd", "/run/systemd", "/etc/systemd"];

/// How the programs of a machine resolve names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolver {
    /// By systemd-resolved.
    Systemd,
    /// By name servers directly, or by a resolver that pannier cannot configure.
    Other,
}

impl Resolver {
    pub fn detect(root: &Root, manager: Manager) -> Self {
        let conf = std::fs::read_to_string(root.path(Path::new("/etc/resolv.conf"))).unwrap_or_default();
        let switch = std::fs::read_to_string(root.path(Path::new("/etc/nsswitch.conf"))).unwrap_or_default();
        // 127.0.0.53 is the stub listener of systemd-resolved.
        let is_used = conf.contains("127.0.0.53") || switch.lines().any(|line| line.starts_with("hosts:") && line.contains("resolve"));
        let has = |path: &str| root.path(Path::new(path)).exists();
        let is_installed = if root.is_this_machine() { has("/run/systemd/resolve") } else { has("/usr/lib/systemd/systemd-resolved") };
        if manager == Manager::Systemd && is_used && is_installed { Self::Systemd } else { Self::Other }
    }

    pub fn steps(self) -> Vec<Step> {
        match self {
            Self::Systemd => {
                vec![Step::File { path: DROP_IN.into(), content: include_bytes!("files/resolved.conf").to_vec(), mode: 0o644 }]
            }
            Self::Other => Vec::new(),
        }
    }

    /// Instructions for a resolver that `install` cannot configure.
    pub fn advice(self) -> &'static str {
        match self {
            Self::Systemd => "",
            Self::Other => {
                "\nThis machine does not use systemd-resolved, so its resolver is as it was. For names such as web.service.consul, \
                 let it ask the agent:\n  dnsmasq   server=/consul/127.0.0.1#8600                  in /etc/dnsmasq.d/pannier.conf\n  \
                 unbound   stub-zone: name: consul  stub-addr: 127.0.0.1@8600, and do-not-query-localhost: no"
            }
        }
    }
}

/// Warns if systemd-resolved has other servers in `DNS`. [`DROP_IN`] only adds the agent to that list, and `Domains` applies to all of it:
/// resolved asks one of these servers for every name, and takes the next only if that one does not answer.
pub fn other_servers_warning(root: &Root) -> Option<String> {
    let file = file_with_servers(root).filter(|_| Resolver::detect(root, Manager::Systemd) == Resolver::Systemd)?;
    Some(format!(
        "systemd-resolved may ask the servers in {} instead of the agent, and then does not find names such as web.service.consul. Move \
         them from `DNS=` in that file to the settings of the network interface, and run `systemctl restart systemd-resolved`.",
        file.display()
    ))
}

/// The last file that adds servers to `DNS`, unless an empty value clears the list after it.
fn file_with_servers(root: &Root) -> Option<PathBuf> {
    let directories = CONFIG_DIRS.map(Path::new);
    let main = directories.iter().map(|directory| directory.join("resolved.conf")).rfind(|file| root.path(file).exists());
    let entries = directories.iter().flat_map(|directory| root.entries(&directory.join("resolved.conf.d")));
    let is_foreign = |file: &PathBuf| file.extension().is_some_and(|extension| extension == "conf") && file != Path::new(DROP_IN);
    let drop_ins: BTreeMap<_, _> = entries.filter(is_foreign).map(|file| (file.file_name().map(ToOwned::to_owned), file)).collect();
    let mut found = None;
    for file in main.into_iter().chain(drop_ins.into_values()) {
        let text = std::fs::read_to_string(root.path(&file)).unwrap_or_default();
        if let Some((_, servers)) = text.lines().filter_map(|line| line.split_once('=')).rfind(|(key, _)| key.trim() == "DNS") {
            found = (!servers.trim().is_empty()).then_some(file);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_a_resolver_that_programs_ask_is_set_up() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::new(dir.path());
        fs::create_dir_all(dir.path().join("etc")).unwrap();
        fs::create_dir_all(dir.path().join("usr/lib/systemd/systemd-resolved")).unwrap();
        let found = |conf: &str, manager| {
            fs::write(dir.path().join("etc/resolv.conf"), conf).unwrap();
            Resolver::detect(&root, manager)
        };
        assert_eq!(found("nameserver 127.0.0.53\n", Manager::Systemd), Resolver::Systemd);
        assert_eq!(found("nameserver 127.0.0.53\n", Manager::OpenRc), Resolver::Other);
        assert_eq!(found("nameserver 9.9.9.9\n", Manager::Systemd), Resolver::Other);
        assert!(Resolver::Other.steps().is_empty() && Resolver::Other.advice().contains("dnsmasq"));
    }

    #[test]
    fn servers_that_would_be_asked_instead_of_the_agent_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::new(dir.path());
        let warning_after = |file: &str, text: &str| {
            let path = root.path(Path::new(file));
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
            other_servers_warning(&root)
        };
        warning_after("/usr/lib/systemd/systemd-resolved", "");
        warning_after("/etc/resolv.conf", "nameserver 127.0.0.53\n");
        let (servers, cloud) = ("[Resolve]\nDNS=192.0.2.1 192.0.2.2\n", "/usr/lib/systemd/resolved.conf.d/cloud.conf");
        for (file, text, is_reported) in [
            (DROP_IN, include_str!("files/resolved.conf"), false),
            ("/etc/systemd/resolved.conf", "[Resolve]\n#DNS=192.0.2.1\nFallbackDNS=192.0.2.1\n", false),
            ("/etc/systemd/resolved.conf.d/cloud.conf.old", servers, false),
            (cloud, servers, true),
            ("/etc/systemd/resolved.conf.d/cloud.conf", "", false),
            ("/etc/systemd/resolved.conf", servers, true),
            ("/run/systemd/resolved.conf.d/clear.conf", "[Resolve]\nDNS=\n", false),
        ] {
            assert_eq!(warning_after(file, text).map(|warning| warning.contains(file)), is_reported.then_some(true), "{file}");
        }
    }
}
