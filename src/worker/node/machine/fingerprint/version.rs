//! Versions.

use super::Facts;
use pannier_util::version::{NOMAD_VERSION, VERSION};

pub fn add(facts: &mut Facts) {
    facts.set(pannier_model::node::VERSION_ATTRIBUTE, VERSION);
    facts.set("nomad.version", NOMAD_VERSION);
    facts.set("nomad.service_discovery", &true);
}
