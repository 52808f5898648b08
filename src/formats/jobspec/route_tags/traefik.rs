//! The tags of Traefik: `traefik.PROTOCOL.SECTION.NAME.OPTION=VALUE`.

use std::collections::BTreeMap;

use super::draft::{self, Draft, boolean, list, number, tagged, unknown, unsupported};
use super::middleware::Chain;
use super::rule::{self, Term};
use super::variables;
use pannier_model::Port;
use pannier_model::ingress::{Ingress, Protocol, Sticky, TlsMode};
use pannier_model::route_tags::{EntryPoints, Tagged};

/// Values by their keys in lower case.
pub type Options = BTreeMap<String, String>;

/// By section, such as `http.routers`, and name.
pub type Definitions = BTreeMap<(String, String), Options>;

const SECTIONS: [&str; 8] =
    ["http.routers", "http.services", "http.middlewares", "tcp.routers", "tcp.services", "tcp.middlewares", "udp.routers", "udp.services"];

/// Tags that do not concern routes.
const WITHOUT_EFFECT: [&str; 3] = ["nomad.canary", "consulcatalog.canary", "docker.network"];

const SERVICE_OPTIONS: [&str; 2] = ["loadbalancer.server.port", "loadbalancer.server.scheme"];

/// Options of a router that restrict nothing.
const PLAIN_OPTIONS: [&str; 7] = ["rule", "rulesyntax", "entrypoints", "service", "priority", "tls", "tls.certresolver"];

/// The `tags` or the `canary_tags` of one service.
#[derive(Default)]
pub struct Tags {
    pub definitions: Definitions,
    is_enabled: Option<bool>,
    /// A problem that concerns all routers.
    problem: Option<String>,
}

/// What the routers of a service refer to.
pub struct Context<'a> {
    pub service: &'a str,
    pub port: Option<&'a Port>,
    /// What the other services of the job define.
    pub shared: &'a Definitions,
    pub entry_points: &'a EntryPoints,
}

impl Tags {
    pub fn read(tags: &[String]) -> Self {
        let mut read = Self::default();
        for tag in tags {
            let (key, value) = tag.split_once('=').unwrap_or((tag.as_str(), ""));
            let key = key.trim().to_ascii_lowercase();
            let Some(key) = key.strip_prefix("traefik.") else { continue };
            if let Err(problem) = read.add(key, value.trim()) {
                read.problem.get_or_insert(problem);
            }
        }
        read
    }

    fn add(&mut self, key: &str, value: &str) -> Result<(), String> {
        if key == "enable" {
            self.is_enabled = Some(boolean("traefik.enable", value)?);
        } else if key == "consulcatalog.connect" {
            if boolean("traefik.consulcatalog.connect", value)? {
                return Err("the ingress does not connect through the mesh: remove traefik.consulcatalog.connect".to_owned());
            }
        } else if !WITHOUT_EFFECT.contains(&key) {
            let parts =
                SECTIONS.iter().find_map(|section| Some((*section, key.strip_prefix(*section)?.strip_prefix('.')?.split_once('.')?)));
            let (section, (name, option)) = parts.ok_or_else(|| {
                let start = key.match_indices('.').nth(1).map_or(key, |(end, _)| &key[..end]);
                unknown(&format!("traefik.{key}"), start, &[&SECTIONS[..], &["enable"]].concat())
            })?;
            self.definitions.entry((section.to_owned(), name.to_owned())).or_default().insert(option.to_owned(), value.to_owned());
        }
        Ok(())
    }

    /// The protocol, name and options of each router.
    pub fn routers(&self) -> impl Iterator<Item = (&str, &str, &Options)> {
        self.definitions.iter().filter_map(|((section, name), options)| Some((section.strip_suffix(".routers")?, name.as_str(), options)))
    }

    pub fn translate(&self, context: &Context<'_>) -> Vec<Draft> {
        let has_routers = self.routers().next().is_some();
        let has_middlewares = self.definitions.keys().any(|(section, _)| section.ends_with(".middlewares"));
        let reason = match (self.is_enabled, &self.problem) {
            (Some(false), _) => return Vec::new(),
            (_, Some(problem)) => problem.as_str(),
            (None, _) if has_routers => "add the tag traefik.enable=true",
            (Some(true), _) if !has_routers && !has_middlewares => {
                "there is no router: add a tag traefik.http.routers.NAME.rule=Host(`...`)"
            }
            _ => return self.routers().map(|(protocol, name, options)| self.router(protocol, name, options, context)).collect(),
        };
        let may_restrict = self.problem.is_some() || self.routers().any(|(.., options)| options.contains_key("middlewares"));
        vec![Draft { may_restrict, ..Draft::disabled("traefik".to_owned(), reason.to_owned()) }]
    }

    fn router(&self, protocol: &str, name: &str, options: &Options, context: &Context<'_>) -> Draft {
        let terms = match options.get("rule") {
            None if protocol == "udp" => Ok(vec![Term::default()]),
            Some(rule) if protocol != "udp" => variables::require_none(rule).and_then(|()| rule::parse(rule, protocol == "tcp")),
            Some(_) => Err(unsupported("rule")),
            None => Err("the router needs a `rule`".to_owned()),
        };
        let scope = terms.as_ref().map_or_else(|_| vec![Term::default()], |terms| terms.iter().map(Term::without_patterns).collect());
        let mut route = Ingress { tagged: Some(Tagged::default()), ..Ingress::default() };
        let mut chain = Chain::new([&self.definitions, context.shared], protocol);
        let service = self.service(protocol, options.get("service"), context);
        let is_for_other_service = service.is_err() && options.contains_key("service");
        let of_service = service.and_then(|found| found.map_or(Ok(Vec::new()), |found| apply_service(found, context, &mut route)));
        let of_chain = chain.apply(options.get("middlewares").map_or("", String::as_str), &mut route);
        let routes = routes(protocol, options, terms.as_ref().unwrap_or(&scope), route, chain.redirects_to_https(), context.entry_points);
        let is_https_redirect = chain.redirects_to_https() && routes.as_ref().is_ok_and(|routes| !routes.iter().any(Ingress::ends_tls));
        let only_redirects = is_https_redirect && of_chain.is_ok();
        // Such a router passes nothing to its service, which is often `noop@internal`.
        let of_service = if only_redirects { Ok(Vec::new()) } else { of_service };
        let is_harmless_chain = of_chain.is_ok() && chain.has_only_redirect();
        let is_plain = |key: &str| {
            PLAIN_OPTIONS.contains(&key)
                || (key == "middlewares" && is_harmless_chain)
                || key.starts_with("observability.")
                || key.starts_with("tls.domains[")
        };
        let mut notes = std::mem::take(&mut chain.notes);
        let routes = terms.and(of_service).and_then(|of_service| {
            notes.extend(of_service);
            of_chain.and(routes).and_then(|routes| chain.finish(routes))
        });
        Draft {
            name: format!("router {name}"),
            scope,
            may_restrict: !only_redirects && (is_for_other_service || !options.keys().all(|key| is_plain(key))),
            is_stream: protocol != "http",
            is_https_redirect,
            notes,
            routes,
        }
    }

    /// The options of a router's service. A router leads to the instances that have its tags.
    fn service(&self, protocol: &str, name: Option<&String>, context: &Context<'_>) -> Result<Option<&Options>, String> {
        let section = format!("{protocol}.services");
        let defined: Vec<_> = self.definitions.iter().filter(|(key, _)| key.0 == section).map(|(key, options)| (&key.1, options)).collect();
        match (name.map(|name| local_name(name)), defined.as_slice()) {
            (None, []) => Ok(None),
            (None, [(_, options)]) => Ok(Some(*options)),
            (None, _) => Err("the tags define several services: give the router a `service`".to_owned()),
            (Some(name), []) if name.eq_ignore_ascii_case(context.service) => Ok(None),
            (Some(name), _) => {
                let found = defined.iter().find(|(other, _)| **other == name);
                Ok(Some(found.ok_or_else(|| format!("{name:?} is another service: put the router into the tags of that one"))?.1))
            }
        }
    }
}

/// Returns warnings.
fn apply_service(options: &Options, context: &Context<'_>, route: &mut Ingress) -> Result<Vec<String>, String> {
    let mut notes = Vec::new();
    for (key, value) in options {
        match (key.strip_prefix("loadbalancer.").unwrap_or_default(), value.to_ascii_lowercase().as_str()) {
            ("server.scheme", "http") | ("passhostheader", "true") | ("sticky.cookie", "false") => {}
            ("server.scheme", "https") => route.protocol = Protocol::Https,
            ("server.scheme", "h2c") => route.protocol = Protocol::H2c,
            ("server.port", _) if context.port.is_some_and(|port| names_port(value, port)) => {}
            ("server.port", _) => return Err(format!("`server.port` is {value:?}: set the service's `port` to the name of that port")),
            ("sticky" | "sticky.cookie", "true") | ("sticky.cookie.secure" | "sticky.cookie.httponly", _) => {
                route.sticky.get_or_insert_with(|| Sticky::Cookie("pannier_sticky".into()));
            }
            ("sticky.cookie.name", _) => route.sticky = Some(Sticky::Cookie(value.as_str().into())),
            ("proxyprotocol.version", "2") => route.proxy_protocol = true,
            ("sticky.cookie.samesite", mode) => {
                route.sticky.get_or_insert_with(|| Sticky::Cookie("pannier_sticky".into()));
                notes.extend((mode != "lax").then(|| "`sticky.cookie.samesite` has no effect: the cookie has SameSite=Lax".to_owned()));
            }
            (option, _) if option.starts_with("healthcheck.") => {
                notes.push("`healthcheck` has no effect: the ingress uses the `check` blocks of the service".to_owned());
            }
            _ => return Err(unknown(key, key, &SERVICE_OPTIONS)),
        }
    }
    notes.dedup();
    Ok(notes)
}

/// A name in lower case, without the provider that reads the tags of jobs.
pub fn local_name(name: &str) -> String {
    let name = name.to_ascii_lowercase();
    name.strip_suffix("@nomad").or_else(|| name.strip_suffix("@consulcatalog")).unwrap_or(&name).to_owned()
}

/// The ingress connects only to the port that the scheduler has assigned to the service.
fn names_port(value: &str, port: &Port) -> bool {
    let is_variable = |kind: &str| value == format!("${{NOMAD_{kind}_{}}}", port.label);
    let is_number = |number: u16| port.static_port == Some(number) || (number > 0 && port.to == i32::from(number));
    value.parse().is_ok_and(is_number) || is_variable("PORT") || is_variable("HOST_PORT")
}

/// Copies `route` for each entry point and path.
fn routes(
    protocol: &str,
    options: &Options,
    terms: &[Term],
    mut route: Ingress,
    redirects_to_https: bool,
    entry_points: &EntryPoints,
) -> Result<Vec<Ingress>, String> {
    let (mut has_tls, mut is_passthrough, mut priority) = (false, false, 0);
    for (key, value) in options {
        match key.as_str() {
            "rule" | "rulesyntax" | "entrypoints" | "service" | "middlewares" => {}
            "priority" => priority = number(key, value)?,
            "tls" => has_tls |= value.is_empty() || boolean(key, value)?,
            "tls.passthrough" if protocol == "tcp" => is_passthrough = boolean(key, value)?,
            // Each host gets a certificate of its own.
            other if other == "tls.certresolver" || other.starts_with("tls.domains[") => has_tls = true,
            // Metrics and the access log are settings of the agent.
            other if other.starts_with("observability.") => {}
            _ => return Err(unknown(key, key, &[&PLAIN_OPTIONS[..], &["middlewares"]].concat())),
        }
    }
    // Without `entrypoints`, a router with TLS is on `websecure`, and any other on `web`.
    let default = if has_tls || is_passthrough { "websecure" } else { "web" };
    let names = options.get("entrypoints").map_or(default, String::as_str).to_ascii_lowercase();
    let mut entries = Vec::new();
    for name in list(&names) {
        let entry = draft::entry_point(entry_points, name)?;
        let entry = (entry.listener, entry.is_tls || has_tls, entry.port);
        if !entries.contains(&entry) {
            entries.push(entry);
        }
    }
    if redirects_to_https && entries.iter().any(|(_, is_tls, _)| *is_tls) {
        entries.retain(|(_, is_tls, _)| *is_tls);
    }
    let has_hosts = terms.iter().all(|term| term.host.is_some());
    let mut routes = Vec::new();
    for (listener, is_tls, port) in entries {
        route.listener = listener;
        match (protocol, port) {
            ("http", None) => {
                route.tls = if is_tls { TlsMode::Auto } else { TlsMode::Off };
                tagged(&mut route).priority = if priority > 0 { priority } else { options.get("rule").map_or(0, String::len) as u32 };
                routes.extend(draft::by_path(&route, terms));
            }
            ("http", Some(_)) => return Err("an entry point with a `port` is for TCP and UDP: give this one a listener".to_owned()),
            (_, None) if is_passthrough && has_hosts => {
                routes.extend(draft::by_path(&Ingress { protocol: Protocol::Passthrough, ..route.clone() }, terms));
            }
            (_, Some(listen)) if (is_passthrough || !is_tls) && terms.iter().all(|term| term.host.is_none()) => {
                routes.push(Ingress { protocol: if protocol == "tcp" { Protocol::Tcp } else { Protocol::Udp }, listen, ..route.clone() });
            }
            _ => return Err("use an entry point with a `port`, HostSNI(`*`) and no `tls`; or websecure and `tls.passthrough`".to_owned()),
        }
    }
    if routes.is_empty() { Err("the list of entry points is empty".to_owned()) } else { Ok(routes) }
}
