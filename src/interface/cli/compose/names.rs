//! The names under which containers are listed.

use super::deployed::DeployedProject;
use pannier_model::project::CONTAINER_NAME_KEY;

/// The service's `container_name`, or a name such as `shop-web-1`.
pub fn full_name(project: &DeployedProject, service: &str, number: u32) -> String {
    chosen_name(project, service, number).unwrap_or_else(|| format!("{}-{service}-{number}", project.name))
}

/// The service's `container_name`, or a name such as `web-1`.
pub fn short_name(project: &DeployedProject, service: &str, number: u32) -> String {
    chosen_name(project, service, number).unwrap_or_else(|| format!("{service}-{number}"))
}

/// The name before a line of output. All sites have the same containers, so theirs also name the site and the node.
pub fn log_name(project: &DeployedProject, service: &str, number: u32, site: &str, node: &str) -> String {
    let name = short_name(project, service, number);
    if !project.is_at_sites() {
        return name;
    }
    let place = if site.is_empty() || site == node { node.to_owned() } else { format!("{site}/{node}") };
    format!("{name}@{}", crate::style::printable(&place))
}

/// Only one container can have the `container_name`.
fn chosen_name(project: &DeployedProject, service: &str, number: u32) -> Option<String> {
    if number != 1 {
        return None;
    }
    let group = project.jobs.iter().find_map(|job| job.model.group(service))?;
    group.meta.get(CONTAINER_NAME_KEY).map(ToString::to_string)
}
