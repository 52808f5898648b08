//! Configures the machine's resolver to ask the agent for the names of services.

use std::path::Path;

use crate::machine::Manager;
use crate::plan::Step;
use crate::root::Root;

/// Read by systemd-resolved when it starts.
pub const DROP_IN: &str = "/etc/systemd/resolved.conf.d/pannier.conf";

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
}
