//! Translates the tags of Traefik and fabio to routes, which are stored beside the `ingress` blocks of their services.
//!
//! A server does this when it gets a job. The API's form of a job never has these routes. What is not understood becomes a disabled
//! route, which is listed with its reason and serves nothing.

mod draft;
mod fabio;
mod middleware;
mod redirect;
pub mod rule;
#[cfg(test)]
mod tests;
mod traefik;
mod variables;

use self::draft::{Draft, tagged};
use self::rule::Term;
use self::traefik::{Context, Definitions, Tags};
use self::variables::Variables;
use crate::validate::ingress::{MAX_HOSTS_AND_PORTS, first_error};
use pannier_model::ingress::{Ingress, TlsMode};
use pannier_model::route_tags::{ANY_HOST, Audience, Disabled, EntryPoints, is_route_tag};
use pannier_model::service::Service;
use pannier_model::{Job, Port, Text};
use pannier_util::go_regex;

const MAX_EXPRESSION: usize = 256;
const MAX_MESSAGE: usize = 400;

/// The `tags` or the `canary_tags` of a service, with their variables replaced.
struct Source {
    /// The indexes of the group, the task and the service.
    place: (usize, Option<usize>, usize),
    service: String,
    port: Option<Port>,
    audience: Audience,
    tags: Vec<String>,
    traefik: Tags,
}

struct Entry<'a> {
    source: &'a Source,
    audience: Audience,
    draft: Draft,
}

/// Adds the routes to the services of a valid job. Returns a warning for each one that is disabled, or works differently.
pub fn translate(job: &mut Job, entry_points: &EntryPoints) -> Vec<String> {
    let sources = sources(job);
    let mut entries = drafts(&sources, entry_points);
    secure_redirected_prefixes(&mut entries);
    check_routes(job, &mut entries);
    resolve_redirects(&mut entries);
    close_detours(&mut entries);
    let mut warnings = Vec::new();
    for Entry { source, audience, draft } in entries {
        let (group, task, position) = source.place;
        let group = &mut job.groups[group];
        let services = match task {
            Some(task) => &mut group.tasks[task].services,
            None => &mut group.services,
        };
        let short = |text: &str| Text::from(text.chars().take(MAX_MESSAGE).collect::<String>());
        for note in draft.notes.iter().filter(|_| draft.routes.is_ok()) {
            warnings.push(format!("ingress: {:?} of the service {:?}: {}", short(&draft.name), source.service, short(note)));
        }
        let routes = draft.routes.unwrap_or_else(|reason| {
            let (name, reason) = (short(&draft.name), short(&reason));
            warnings.push(format!("ingress: {name:?} of the service {:?} is disabled: {reason}", source.service));
            let Term { host, path, .. } = draft.scope.first().cloned().unwrap_or_default();
            let mut route = Ingress { hosts: host.as_deref().map(short).into_iter().collect(), path: short(&path), ..Ingress::default() };
            tagged(&mut route).disabled = Some(Disabled { name, reason });
            vec![route]
        });
        for mut route in routes {
            tagged(&mut route).audience = audience;
            services[position].ingress.push(route);
        }
    }
    warnings
}

/// A service with an `ingress` block is left out: the block replaces its tags.
fn sources(job: &Job) -> Vec<Source> {
    let has_tags =
        |service: &Service| service.ingress.is_empty() && service.tags.iter().chain(&service.canary_tags).any(|tag| is_route_tag(tag));
    let mut sources = Vec::new();
    for (index, group) in job.groups.iter().enumerate() {
        let of_tasks = group.tasks.iter().enumerate().map(|(index, task)| (Some(index), &task.services));
        for (task, services) in of_tasks.chain([(None, &group.services)]).filter(|(_, services)| services.iter().any(has_tags)) {
            let variables = Variables::new(job, group, task.map(|task| &group.tasks[task]));
            for (position, service) in services.iter().enumerate().filter(|(_, service)| has_tags(service)) {
                let mut add = |audience: Audience, tags: &[Text]| {
                    let tags: Vec<String> = tags.iter().filter(|tag| is_route_tag(tag)).map(|tag| variables.replace(tag)).collect();
                    let label = variables.replace(&service.port_label);
                    sources.push(Source {
                        place: (index, task, position),
                        service: variables.replace(&service.name),
                        port: group.ports().find(|port| *port.label == *label).cloned(),
                        audience,
                        traefik: Tags::read(&tags),
                        tags,
                    });
                };
                if service.canary_tags.is_empty() {
                    add(Audience::All, &service.tags);
                } else {
                    add(Audience::Stable, &service.tags);
                    add(Audience::Canaries, &service.canary_tags);
                }
            }
        }
    }
    sources
}

fn drafts<'a>(sources: &'a [Source], entry_points: &EntryPoints) -> Vec<Entry<'a>> {
    let of_fabio = |source: &Source| source.tags.iter().filter(|tag| tag.starts_with(fabio::PREFIX)).count();
    let count: usize = sources.iter().map(|source| (source.traefik.routers().count() + of_fabio(source)).max(1)).sum();
    if count > MAX_HOSTS_AND_PORTS {
        let draft = Draft::disabled("tags".to_owned(), format!("the tags of the job have more than {MAX_HOSTS_AND_PORTS} routes"));
        return vec![Entry { source: &sources[0], audience: Audience::All, draft }];
    }
    // A name that two services define differently is known only to these.
    let all = || sources.iter().flat_map(|source| &source.traefik.definitions);
    let mut shared: Definitions = all().map(|(key, options)| (key.clone(), options.clone())).collect();
    for (key, options) in all() {
        if shared.get(key) != Some(options) {
            shared.remove(key);
        }
    }
    let mut entries: Vec<Entry<'a>> = Vec::new();
    let mut addresses = 0;
    for source in sources {
        let context = Context { service: &source.service, port: source.port.as_ref(), shared: &shared, entry_points };
        let of_fabio = source.tags.iter().filter_map(|tag| fabio::translate(tag, entry_points));
        for mut draft in source.traefik.translate(&context).into_iter().chain(of_fabio) {
            let is_same = |entry: &Entry<'_>| {
                let is_alike = entry.draft.routes == draft.routes && entry.draft.is_https_redirect == draft.is_https_redirect;
                entry.source.place == source.place && is_alike && (draft.routes.is_ok() || entry.draft.scope == draft.scope)
            };
            if let Some(index) = entries.iter().position(is_same) {
                let entry = &mut entries[index];
                entry.draft.may_restrict |= draft.may_restrict;
                if entry.audience != source.audience {
                    entry.audience = Audience::All;
                }
                continue;
            }
            addresses += draft.routes().iter().map(|route| route.hosts.len().max(1)).sum::<usize>();
            if addresses > MAX_HOSTS_AND_PORTS && draft.routes.is_ok() {
                draft.routes = Err(format!("the tags of the job have more than {MAX_HOSTS_AND_PORTS} hosts and ports"));
            }
            entries.push(Entry { source, audience: source.audience, draft });
        }
    }
    entries
}

/// A tag of fabio without a port serves HTTPS, too. So it gets TLS if another tag redirects port 80 of its host.
fn secure_redirected_prefixes(entries: &mut [Entry<'_>]) {
    let of_fabio =
        entries.iter_mut().map(|entry| &mut entry.draft).filter(|draft| draft.name.starts_with(fabio::PREFIX) && !draft.is_stream);
    let (redirects, others): (Vec<_>, Vec<_>) = of_fabio.partition(|draft| draft.is_https_redirect);
    let is_redirected = |term: &Term| {
        term.host.is_some() && redirects.iter().flat_map(|draft| &draft.scope).any(|wide| wide.and(term).as_ref() == Some(term))
    };
    for draft in others.into_iter().filter(|draft| draft.scope.iter().all(is_redirected)) {
        draft.routes.iter_mut().flatten().for_each(|route| route.tls = TlsMode::Auto);
    }
}

/// Applies the rules for `ingress` blocks.
fn check_routes(job: &Job, entries: &mut [Entry<'_>]) {
    let mut accepted: Vec<Ingress> = job.ingresses().map(|routed| routed.ingress.clone()).collect();
    for Entry { source, draft, .. } in entries.iter_mut().filter(|entry| entry.draft.routes.is_ok() && !entry.draft.is_https_redirect) {
        let is_taken = |route: &Ingress| {
            let claims = route.claims();
            accepted.iter().any(|other| other.competes_with(route) && other.claims().iter().any(|claim| claims.contains(claim)))
        };
        let problem = if job.job_type.is_batch() {
            Some("routes are for service and system jobs".to_owned())
        } else if source.port.is_none() {
            Some("the service's `port` must be the name of a port in the group's `network`".to_owned())
        } else if draft.routes().iter().any(is_taken) {
            Some("another route of this job has the same address: change its rule or its `priority`".to_owned())
        } else {
            draft.routes().iter().find_map(|route| route_error(job, route))
        };
        match problem {
            Some(problem) => draft.routes = Err(problem),
            None => accepted.extend_from_slice(draft.routes()),
        }
    }
}

fn route_error(job: &Job, route: &Ingress) -> Option<String> {
    let tagged = route.tagged.as_ref()?;
    if !route.protocol.is_http() && (!tagged.strip.is_empty() || tagged.replace.is_some()) {
        return Some("only HTTP has paths".to_owned());
    }
    if let Some((expression, replacement)) = &tagged.replace {
        if expression.len().max(replacement.len()) > MAX_EXPRESSION || replacement.contains(['?', '#']) {
            return Some(format!("a replacement of the path can have {MAX_EXPRESSION} bytes, and no `?` or `#`"));
        }
        if let Err(problem) = go_regex::compile(expression) {
            return Some(format!("the regular expression {expression:?} is not valid: {problem}"));
        }
    }
    if route.path.contains('{') {
        return Some("a path cannot have a pattern: use PathPrefix with the part before it".to_owned());
    }
    // Unlike a block, it may have no host, and a final slash.
    let hosts = route.hosts.iter().map(|host| if &**host == ANY_HOST { "any".into() } else { host.clone() }).collect();
    first_error(job, &Ingress { hosts, path: route.path.strip_suffix('/').unwrap_or(&route.path).into(), ..route.clone() })
}

/// Removes the routers that redirect to HTTPS where a route with TLS does that, and disables the others.
fn resolve_redirects(entries: &mut Vec<Entry<'_>>) {
    let secure: Vec<Ingress> = entries.iter().flat_map(|entry| entry.draft.routes()).filter(|route| route.ends_tls()).cloned().collect();
    let mut served = entries.iter().filter(|entry| !entry.draft.is_https_redirect).flat_map(|entry| entry.draft.routes());
    let is_all_secure = !secure.is_empty() && served.all(|route| route.ends_tls() || !route.protocol.is_http());
    let is_covered = |route: &Ingress| {
        let has_path = |other: &Ingress| other.listener == route.listener && other.path == route.path;
        let has_host = |host: &Text| secure.iter().any(|other| has_path(other) && other.hosts.contains(host));
        route.hosts.iter().all(|host| has_host(host) || (&**host == ANY_HOST && is_all_secure))
    };
    entries.retain_mut(|Entry { draft, .. }| {
        if !draft.is_https_redirect || draft.routes.is_err() {
            return true;
        }
        if draft.routes().iter().all(is_covered) {
            return false;
        }
        draft.routes = Err(if draft.name.starts_with(fabio::PREFIX) {
            "it redirects to HTTPS, but the job has no other tag for the same host and path: add one without a port".to_owned()
        } else {
            "it redirects to HTTPS, but the job has no router with `tls` for the same hosts and path: add one".to_owned()
        });
        true
    });
}

/// A router for `/admin` with an unknown login is disabled. The router for `/` would then pass its requests on without a login.
fn close_detours(entries: &mut [Entry<'_>]) {
    let is_missing = |entry: &Entry<'_>| entry.draft.routes.is_err() && entry.draft.may_restrict;
    let mut missing: Vec<usize> = (0..entries.len()).filter(|index| is_missing(&entries[*index])).collect();
    while let Some(cause) = missing.pop() {
        for index in 0..entries.len() {
            let (one, other) = (&entries[cause], &entries[index]);
            // Two ports of a group can lead to the same program.
            let is_http = !one.draft.is_stream && !other.draft.is_stream;
            let has_same_target = one.source.place.0 == other.source.place.0 && (is_http || one.source.port == other.source.port);
            if other.draft.routes.is_ok() && has_same_target && one.draft.overlaps(&other.draft) {
                let reason = format!(
                    "it could get requests for {:?}, which is disabled and may restrict access: correct or remove that one",
                    one.draft.name
                );
                entries[index].draft.routes = Err(reason);
                missing.extend(is_missing(&entries[index]).then_some(index));
            }
        }
    }
}
