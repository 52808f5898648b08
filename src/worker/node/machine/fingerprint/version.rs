//! Versions.

use super::Facts;
use pannier_util::version::{NOMAD_VERSION, VERSION};

/// Nomad adds constraints on these versions to the jobs that it stores. The agent does the work of these programs itself.
const REPLACED: [(&str, &str); 9] = [
    ("consul.version", "1.21.0"),
    ("plugins.cni.version.bridge", "v1.7.0"),
    ("plugins.cni.version.firewall", "v1.7.0"),
    ("plugins.cni.version.host-local", "v1.7.0"),
    ("plugins.cni.version.loopback", "v1.7.0"),
    ("plugins.cni.version.portmap", "v1.7.0"),
    ("plugins.secrets.nomad.version", "1.0.0"),
    ("plugins.secrets.vault.version", "1.0.0"),
    ("vault.version", "1.20.0"),
];

pub fn add(facts: &mut Facts) {
    facts.set(pannier_model::node::VERSION_ATTRIBUTE, VERSION);
    facts.set("nomad.version", NOMAD_VERSION);
    facts.set("nomad.service_discovery", &true);
    for (name, version) in REPLACED {
        facts.set(name, version);
    }
}
