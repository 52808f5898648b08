//! Refuses a service with privileges that no node would give it, before a container is stopped for it.

use pannier_model::operator_paths::{CAPABILITIES_ATTRIBUTE, PRIVILEGES_ATTRIBUTE, SECCOMP_PROFILES_ATTRIBUTE};
use pannier_model::{DriverInfo, Task, driver_keys};
use pannier_releases::{Deployed, Plan};
use pannier_state::State;
use pannier_wire::types::project::PlanRefusal;
use pannier_wire::types::status::RefusalCode;

/// There are none while the cluster has no node for containers.
pub(super) fn refusals(state: &State, deployed: &Deployed, plan: &Plan) -> Vec<PlanRefusal> {
    let drivers: Vec<_> = state.nodes().filter_map(|node| node.drivers.get("docker")).filter(|driver| driver.healthy).collect();
    let mut refusals = Vec::new();
    for group in plan.jobs.iter().flat_map(|job| &job.groups) {
        if group.count == 0 || !plan.changes.contains_key(&group.name) || deployed.services().any(|running| running == group) {
            continue;
        }
        for task in group.tasks.iter().filter(|task| &*task.driver == "docker") {
            let on_each_node: Option<Vec<String>> = drivers.iter().map(|driver| missing_setting(driver, task)).collect();
            let Some(setting) = on_each_node.and_then(|settings| settings.into_iter().next()) else { continue };
            let message = format!(
                "service {:?} needs privileges that no node allows; run `pannier compose up` as root on a node with the default \
                 settings, or give a node {setting}: see `pannier docs containers`",
                &*group.name
            );
            refusals.push(PlanRefusal { code: RefusalCode::Invalid, message });
        }
    }
    refusals
}

/// `None` if the node may run the task.
fn missing_setting(driver: &DriverInfo, task: &Task) -> Option<String> {
    let has = |attribute: &str| driver.attributes.contains_key(attribute);
    if task.has_operator_privileges() && has(PRIVILEGES_ATTRIBUTE) {
        return None;
    }
    let config = &task.config;
    if driver_keys::privileged_key(config).is_some() && !has("driver.docker.privileged.enabled") {
        return Some("`allow_privileged = true`".to_owned());
    }
    // An older node tells nothing about the remaining settings.
    let allowed: Vec<&str> = driver.attributes.get(CAPABILITIES_ATTRIBUTE)?.split(',').collect();
    let mut options = config.texts("security_opt").map(|option| option.replacen(':', "=", 1));
    if options.any(|option| option.starts_with("seccomp={")) && !has(SECCOMP_PROFILES_ATTRIBUTE) {
        return Some("`allow_seccomp_profiles = true`".to_owned());
    }
    // Only the node knows what `all` and computed names stand for.
    let names = config.texts("cap_add").map(|name| name.to_ascii_lowercase().trim_start_matches("cap_").to_owned());
    let mut named = names.filter(|name| name != "all" && !name.contains("${"));
    named.find(|name| !allowed.contains(&name.as_str())).map(|name| format!("{name} in its `allow_caps`"))
}
