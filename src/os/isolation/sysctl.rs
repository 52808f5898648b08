//! Kernel parameters that belong to a namespace. All others affect the whole machine, so tasks must not set them.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use crate::error::{Context as _, IsolationError};
use crate::plan::{IsolationPlan, Namespace, NetworkPlan};

const OF_IPC: [&str; 8] = ["msgmax", "msgmnb", "msgmni", "sem", "shmall", "shmmax", "shmmni", "shm_rmid_forced"];

/// The parameters of [`IsolationPlan::unprivileged_network`]: name, the kernel's value for a new namespace, and Docker's value.
const DEFAULTS: [(&str, &str, &str); 2] =
    [("net.ipv4.ip_unprivileged_port_start", "1024", "0"), ("net.ipv4.ping_group_range", "1\t0", "0 2147483647")];

fn defaults(plan: &IsolationPlan) -> &'static [(&'static str, &'static str, &'static str)] {
    if plan.unprivileged_network && plan.network != NetworkPlan::Host { &DEFAULTS } else { &[] }
}

/// All parameters, for an OCI runtime.
pub(crate) fn with_defaults(plan: &IsolationPlan) -> BTreeMap<&str, &str> {
    let defaults = defaults(plan).iter().map(|(name, _, value)| (*name, *value));
    defaults.chain(plan.sysctls.iter().map(|(name, value)| (name.as_str(), value.as_str()))).collect()
}

/// Sets the defaults like [`set`], but keeps values that another task of the same network has set.
pub(crate) fn set_defaults(plan: &IsolationPlan) {
    for (name, initial, value) in defaults(plan) {
        let path = PathBuf::from("/proc/sys").join(name.replace('.', "/"));
        if fs::read_to_string(&path).is_ok_and(|current| current.trim() == *initial) {
            // Errors are ignored: the job has not asked for this, and `/proc/sys` is read-only if the agent is in a container.
            let _ = fs::write(&path, value);
        }
    }
}

/// Checks the parameters. Returns their files below `/proc/sys` with the new contents.
pub(crate) fn check(plan: &IsolationPlan) -> Result<BTreeMap<PathBuf, &str>, IsolationError> {
    let refused = |name: &str, problem| IsolationError::Sysctl { name: name.to_owned(), problem };
    let mut files = BTreeMap::new();
    for (name, value) in &plan.sysctls {
        // A device name may contain a dot, which is written as a slash: `net.ipv4.conf.eth0/1.forwarding`.
        let parts: Vec<String> = name.split('.').map(|part| part.replace('/', ".")).collect();
        if parts.iter().any(|part| part.is_empty() || part.chars().all(|letter| letter == '.')) {
            return Err(refused(name, "is no name of a kernel parameter"));
        }
        match parts.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
            ["net", ..] if plan.network == NetworkPlan::Host => {
                return Err(refused(name, "would change the host: the task has no network namespace of its own"));
            }
            ["net", ..] => {}
            ["kernel", own] if OF_IPC.contains(own) && plan.ipc == Namespace::Private => {}
            ["fs", "mqueue", _] if plan.ipc == Namespace::Private => {}
            ["kernel", "domainname"] if plan.uts == Namespace::Private => {}
            _ => return Err(refused(name, "is not one of the task's namespaces: it would change the host")),
        }
        files.insert(parts.iter().collect(), value.as_str());
    }
    Ok(files)
}

/// Writes the parameters. The process is inside the task's namespaces, but still uses the host's `/proc`.
pub(crate) fn set(files: &BTreeMap<PathBuf, &str>) -> Result<(), IsolationError> {
    for (file, value) in files {
        let path = PathBuf::from("/proc/sys").join(file);
        fs::write(&path, value).context(|| format!("cannot set sysctl {} to {value:?}", file.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(network: NetworkPlan, name: &str) -> Option<String> {
        let plan = IsolationPlan { network, sysctls: BTreeMap::from([(name.to_owned(), "1".to_owned())]), ..IsolationPlan::default() };
        check(&plan).err().map(|error| error.to_string())
    }

    #[test]
    fn only_parameters_of_own_namespaces_are_set() {
        assert_eq!(problem(NetworkPlan::Private, "net.core.somaxconn"), None);
        assert_eq!(problem(NetworkPlan::Private, "kernel.shmmax"), None);
        assert!(problem(NetworkPlan::Host, "net.core.somaxconn").unwrap().contains("network namespace"));
        for name in ["kernel.panic", "vm.swappiness", "kernel.core_pattern"] {
            assert!(problem(NetworkPlan::Private, name).unwrap().contains("host"), "{name}");
        }
        for name in ["net.//.x", "net...kernel.panic", "", "net.."] {
            assert!(problem(NetworkPlan::Private, name).is_some(), "{name}");
        }
        let plan = IsolationPlan {
            network: NetworkPlan::Private,
            sysctls: BTreeMap::from([("net.ipv4.conf.eth0/1.forwarding".to_owned(), "1".to_owned())]),
            ..IsolationPlan::default()
        };
        assert!(check(&plan).unwrap().contains_key(&PathBuf::from("net/ipv4/conf/eth0.1/forwarding")));
    }
}
