//! What services say about each other: profiles, `depends_on`, `links`, `volumes_from` and `network_mode`.
//!
//! Global services find each other on their own node, and with Docker's defaults they wait for each other there.

use std::collections::{BTreeMap, BTreeSet};

use pannier_util::suggest::did_you_mean;

use super::Context;
use crate::field::Field;
use crate::hcl::Block;
use crate::project::Project;
use crate::sources::Place;
use crate::yaml::Tag;

/// A service's relations to the others.
#[derive(Default)]
pub struct Role {
    pub job: String,
    pub is_global: bool,
    pub is_scheduled: bool,
    /// Its `depends_on` blocks.
    pub dependencies: Vec<Block>,
    /// See the fields of [`crate::Service`].
    pub needs: Vec<String>,
    pub awaits_health: Vec<String>,
    pub restarts_with: Vec<String>,
    /// The service whose network it uses.
    pub network_owner: Option<String>,
    /// Another service depends on it.
    pub is_needed: bool,
    /// Another service waits for its end.
    pub must_end: bool,
    /// Another service waits for its health check.
    pub must_be_healthy: bool,
    /// The names that `links` give it.
    pub aliases: Vec<String>,
}

/// A key of a service that has not been read as a whole.
pub fn peek<'a>(parent: Field<'a>, key: &'static str) -> Option<Field<'a>> {
    parent.node.get(key).filter(|node| node.tag != Tag::Reset).map(|node| Field::new(key, node, parent.sources))
}

/// The services without profiles, and those with a chosen one. A service that the command names chooses its own profiles.
pub fn active<'a>(services: &[Field<'a>], chosen: &BTreeSet<String>, named: &[String]) -> Vec<Field<'a>> {
    let profiles = |service: &Field<'a>| peek(*service, "profiles").map(|field| field.texts()).unwrap_or_default();
    let mut chosen: BTreeSet<&str> = chosen.iter().map(String::as_str).collect();
    chosen.extend(services.iter().filter(|service| named.iter().any(|name| name == service.key)).flat_map(profiles));
    let is_active = |service: &&Field<'a>| {
        let profiles = profiles(service);
        profiles.is_empty() || chosen.contains("*") || profiles.iter().any(|profile| chosen.contains(profile))
    };
    services.iter().filter(is_active).copied().collect()
}

pub fn profiles(services: &[Field<'_>]) -> Vec<String> {
    let all = services.iter().filter_map(|service| peek(*service, "profiles")).flat_map(|field| field.texts());
    all.collect::<BTreeSet<_>>().into_iter().map(str::to_owned).collect()
}

struct Dependency<'a> {
    name: &'a str,
    condition: &'static str,
    is_required: bool,
    restarts: bool,
    place: Place,
}

/// The role of each of the active `services`.
pub fn roles(services: &[Field<'_>], all: &[Field<'_>], context: &Context<'_>) -> Vec<Role> {
    let project = context.document.name.as_str();
    let indexes: BTreeMap<&str, usize> = services.iter().enumerate().map(|(index, service)| (service.key, index)).collect();
    let role = |service: &Field<'_>| {
        let schedule = peek(*service, "x-pannier").and_then(|extension| peek(extension, "schedule"));
        let is_scheduled = schedule.is_some_and(|schedule| !schedule.is_null());
        if is_scheduled && !context.has_sites {
            return Role { job: Project::scheduled_job_id(project, service.key), is_scheduled: true, ..Role::default() };
        }
        let is_global = context.has_sites || has_global_mode(*service);
        Role { job: Project::job_ids(project)[usize::from(is_global)].clone(), is_global, is_scheduled, ..Role::default() }
    };
    let mut roles: Vec<Role> = services.iter().map(role).collect();
    let mut edges = vec![Vec::new(); services.len()];
    for (index, service) in services.iter().enumerate() {
        let mut dependencies: Vec<_> = peek(*service, "depends_on").iter().flat_map(Field::entries).map(dependency).collect();
        let mut implied = Vec::new();
        for link in peek(*service, "links").iter().flat_map(Field::items) {
            let Some(text) = link.text() else { continue };
            let (name, alias) = text.split_once(':').unwrap_or((text, text));
            if let Some(linked) = indexes.get(name) {
                roles[*linked].aliases.push(alias.to_owned());
            }
            implied.push((name, link.place));
        }
        let lenders = peek(*service, "volumes_from").iter().flat_map(Field::items).collect::<Vec<_>>();
        implied.extend(
            lenders.iter().filter_map(|item| Some((item.node.text()?.split(':').next().filter(|name| *name != "container")?, item.place))),
        );
        if let Some(mode) = peek(*service, "network_mode")
            && let Some(owner) = network_owner(mode, project, all)
        {
            roles[index].network_owner = Some(owner.to_owned());
            implied.push((owner, mode.place));
        }
        for (name, place) in implied {
            if dependencies.iter().all(|known| known.name != name) {
                dependencies.push(Dependency { name, condition: "started", is_required: true, restarts: false, place });
            }
        }
        for Dependency { name, condition, is_required, restarts, place } in dependencies {
            let Some(&other) = indexes.get(name) else {
                let is_inactive = all.iter().any(|known| known.key == name);
                let help = if is_inactive {
                    Some("choose its profile with --profile".to_owned())
                } else {
                    did_you_mean(name, indexes.keys().copied())
                };
                if is_required {
                    service.sources.error(
                        place,
                        format!("{:?} depends on {name:?}, which does not run", service.key),
                        help.unwrap_or_default(),
                    );
                }
                continue;
            };
            if roles[other].is_scheduled {
                service.sources.error(place, format!("{name:?} runs only on its schedule"), "remove this dependency");
                continue;
            }
            roles[other].is_needed = true;
            roles[index].needs.push(name.to_owned());
            let is_optional = !is_required && may_be_optional(context, condition, place);
            if condition == "healthy" && !is_optional {
                roles[index].awaits_health.push(name.to_owned());
            }
            roles[index].restarts_with.extend(restarts.then(|| name.to_owned()));
            let is_beside = roles[other].is_global && constraints(services[other]).is_subset(&constraints(*service));
            if roles[index].is_global && !may_wait_on_its_node(context, is_beside, place) {
                continue;
            }
            if condition == "succeeded" && roles[other].is_global && !roles[index].is_global {
                service.sources.error(
                    place,
                    format!("only a global service can wait for the end of {name:?}"),
                    "give both the same `mode`",
                );
                continue;
            }
            roles[other].must_end |= condition == "succeeded";
            roles[other].must_be_healthy |= condition == "healthy";
            // At a site, the schedule begins after the dependencies, also after a boot.
            if roles[index].is_scheduled && !context.has_sites {
                continue;
            }
            let mut block = Block::labelled("depends_on", name).at(place).with("condition", condition);
            if roles[other].job != roles[index].job {
                block.set("job", roles[other].job.as_str());
            }
            if is_optional {
                block.set("required", false);
            }
            roles[index].dependencies.push(block);
            edges[index].push((other, place));
        }
    }
    if context.has_sites {
        require_same_nodes(services);
    }
    report_cycle(services, &edges);
    roles
}

/// The service that `network_mode` names, as `service:NAME` or by the name of its container.
fn network_owner<'a>(mode: Field<'a>, project: &str, all: &[Field<'a>]) -> Option<&'a str> {
    let text = mode.node.text()?;
    let Some(container) = text.strip_prefix("container:") else { return text.strip_prefix("service:") };
    let has_name = |service: &&Field<'a>| match peek(**service, "container_name") {
        Some(name) => name.node.text() == Some(container),
        None => container == format!("{project}-{}-1", service.key),
    };
    all.iter().find(has_name).map(|service| service.key)
}

pub fn has_global_mode(service: Field<'_>) -> bool {
    peek(service, "deploy").and_then(|deploy| peek(deploy, "mode")?.node.text()) == Some("global")
}

fn constraints(service: Field<'_>) -> BTreeSet<&str> {
    let list = peek(service, "deploy").and_then(|deploy| peek(peek(deploy, "placement")?, "constraints"));
    list.iter().flat_map(Field::items).filter_map(|item| item.node.text()).collect()
}

/// At a site, a name leads only to the caller's own node. So each node needs all services.
fn require_same_nodes(services: &[Field<'_>]) {
    let Some((first, others)) = services.split_first() else { return };
    if let Some(other) = others.iter().find(|other| constraints(**other) != constraints(*first)) {
        let message = format!("with `sites`, {:?} and {:?} must run on the same nodes to find each other", first.key, other.key);
        other.error(message, "give all services the same constraints, or make two projects that use published ports");
    }
}

/// Whether a global service waits for a dependency. Tells the user if not. `is_beside`: each of its nodes also runs the dependency.
fn may_wait_on_its_node(context: &Context<'_>, is_beside: bool, place: Place) -> bool {
    if context.has_sites || (is_beside && context.defaults.is_docker()) {
        return true;
    }
    if is_beside {
        context.sources.warn(place, "a global service does not wait for others", "it does with `defaults: docker` in `x-pannier`");
    } else {
        context.sources.warn(place, "a global service waits only for those on all its nodes", "let it try again until they answer");
    }
    false
}

/// Whether `required: false` lets a service start after the failure of an active dependency. Tells the user if not.
fn may_be_optional(context: &Context<'_>, condition: &str, place: Place) -> bool {
    if condition == "succeeded" {
        let message = "a failed migration fails its release, also with `required: false`";
        context.sources.warn(place, message, "if its failure does no harm, end its command with `|| true`");
        return false;
    }
    context.note_legacy("a service waits for a failed dependency with `required: false`");
    context.defaults.is_docker()
}

fn dependency(field: Field<'_>) -> Dependency<'_> {
    let fields = field.fields();
    let condition =
        fields.get("condition").and_then(|field| field.choice(&["service_started", "service_healthy", "service_completed_successfully"]));
    let condition = match condition {
        Some("service_healthy") => "healthy",
        Some("service_completed_successfully") => "succeeded",
        _ => "started",
    };
    let is_required = fields.get("required").and_then(|field| field.flag()).unwrap_or(true);
    Dependency { name: field.key, condition, is_required, restarts: fields.is_true("restart"), place: field.place }
}

fn report_cycle(services: &[Field<'_>], edges: &[Vec<(usize, Place)>]) {
    let mut is_done = vec![false; edges.len()];
    // The next edge of each service. A service on the path has begun, and is not done.
    let mut next = vec![0_usize; edges.len()];
    for start in 0..edges.len() {
        let mut path = vec![start];
        while let Some(&current) = path.last() {
            let Some(&(other, place)) = edges[current].get(next[current]) else {
                is_done[current] = true;
                path.pop();
                continue;
            };
            next[current] += 1;
            if !is_done[other] && next[other] > 0 {
                let names: Vec<&str> =
                    path.iter().skip_while(|index| **index != other).chain([&other]).map(|index| services[*index].key).collect();
                let message = format!("the services depend on each other: {}", names.join(" -> "));
                return services[current].sources.error(place, message, "remove one of these dependencies");
            }
            path.push(other);
        }
    }
}
