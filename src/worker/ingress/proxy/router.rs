//! A table in the form that requests look up. It never changes; the next table gets a new one.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

use ipnet::IpNet;
use rustls::ServerConfig;

use super::certificates::Certificates;
use super::instance::Instance;
use super::route::{Group, Route};
use crate::error::{Problem, Subject};
use crate::messages::{Configuration, ListenerOptions};
use crate::table::{Challenge, Protocol, Table};

#[derive(Default)]
pub struct Router {
    listeners: Vec<Listener>,
    routes: HashMap<String, Arc<Route>>,
    /// Whether a route was left out because an older one has its ID.
    has_repeated_id: bool,
    trusted_proxies: Vec<IpNet>,
    pub certificates: Certificates,
    /// The key authorizations of HTTP-01, by token.
    pub challenges: HashMap<String, String>,
}

pub struct Listener {
    pub options: ListenerOptions,
    sites: Hosts<Site>,
    /// The owners of the hosts of all listeners. Empty unless there is a route for every host.
    owners: Arc<Hosts<String>>,
    pub ports: HashMap<Protocol, Group>,
}

/// The routes of one host.
#[derive(Default)]
struct Site {
    /// The highest rank first.
    paths: Vec<Group>,
    passthrough: Option<Group>,
}

/// Values by a host, by a wildcard such as `*.example.org`, or by `*` for every host.
#[derive(Default)]
pub struct Hosts<T> {
    exact: HashMap<String, T>,
    /// By the name after `*.`.
    wildcards: HashMap<String, T>,
}

impl<T: Default> Hosts<T> {
    pub fn entry(&mut self, pattern: &str) -> &mut T {
        match pattern.strip_prefix("*.") {
            Some(parent) => self.wildcards.entry(parent.to_owned()).or_default(),
            None => self.exact.entry(pattern.to_owned()).or_default(),
        }
    }

    pub fn get(&self, pattern: &str) -> Option<&T> {
        pattern.strip_prefix("*.").map_or_else(|| self.exact.get(pattern), |parent| self.wildcards.get(parent))
    }

    /// The most specific first.
    pub fn matching(&self, host: &str) -> impl Iterator<Item = &T> {
        (0..3).filter_map(move |step| match step {
            0 => self.exact.get(host),
            1 => self.wildcards.get(host.split_once('.')?.1),
            _ => self.exact.get("*"),
        })
    }
}

impl Router {
    /// Routes keep their counters and the connections to their instances.
    pub fn new(configuration: &Configuration, changed: Range<usize>, former: &Self, tls: &ServerConfig) -> (Self, Vec<Problem>) {
        let (table, mut problems) = (&configuration.table, Vec::new());
        let owners = Arc::new(owners(table));
        let listener = |options: &ListenerOptions| Listener {
            options: options.clone(),
            sites: Hosts::default(),
            owners: Arc::clone(&owners),
            ports: HashMap::new(),
        };
        let mut router = Self {
            listeners: configuration.listeners.iter().map(listener).collect(),
            routes: HashMap::with_capacity(table.routes.len()),
            has_repeated_id: false,
            trusted_proxies: configuration.trusted_proxies.clone(),
            certificates: Certificates::new(table, &former.certificates, tls, &mut problems),
            challenges: HashMap::new(),
        };
        for (position, source) in table.routes.iter().enumerate() {
            let Some(listener) = router.listeners.iter_mut().find(|listener| listener.options.name == source.listener) else { continue };
            let mut report =
                |message: &str| problems.push(Problem { subject: Subject::Route(source.id.clone()), message: message.to_owned() });
            if router.routes.contains_key(&source.id) {
                report("an older route has the same ID");
                router.has_repeated_id = true;
                continue;
            }
            let route = match former.routes.get(&source.id) {
                Some(known) if !changed.contains(&position) && !former.has_repeated_id => Arc::clone(known),
                known => Route::update(source, known),
            };
            route.problem.as_deref().map(&mut report);
            if source.protocol == Protocol::Passthrough && listener.options.https_port.is_none() {
                report("passthrough needs a listener with an `https_port`");
            }
            listener.add(&route);
            router.routes.insert(source.id.clone(), route);
        }
        for challenge in &table.challenges {
            if let Challenge::Http01 { token, key_authorization } = challenge {
                router.challenges.insert(token.clone(), key_authorization.clone());
            }
        }
        (router, problems)
    }

    /// Withdraws the instances of the routes that `next` does not continue.
    pub fn retire(&self, next: &Self) {
        for (id, route) in &self.routes {
            if !next.routes.get(id).is_some_and(|next| Arc::ptr_eq(&next.balancer, &route.balancer)) {
                route.balancer.outage.expect_instance(false);
                route.balancer.update(&[], None);
            }
        }
    }

    pub fn routes(&self) -> impl Iterator<Item = &Arc<Route>> {
        self.routes.values()
    }

    pub fn route(&self, id: &str) -> Option<&Arc<Route>> {
        self.routes.get(id)
    }

    pub fn instances(&self) -> impl Iterator<Item = Arc<Instance>> {
        self.routes().flat_map(|route| route.balancer.instances())
    }

    pub fn listener(&self, name: &str) -> Option<&Listener> {
        self.listeners.iter().find(|listener| listener.options.name == name)
    }

    pub fn trusts(&self, address: IpAddr) -> bool {
        self.trusted_proxies.iter().any(|network| network.contains(&address))
    }

    pub fn expects_proxy_protocol(&self, listener: &str, peer: IpAddr) -> bool {
        self.listener(listener).is_some_and(|listener| listener.options.proxy_protocol) && self.trusts(peer)
    }
}

fn owners(table: &Table) -> Hosts<String> {
    let mut owners = Hosts::<String>::default();
    if table.routes.iter().any(|route| route.hosts.iter().any(|host| host == "*")) {
        for route in &table.routes {
            route.hosts.iter().filter(|host| *host != "*").for_each(|host| owners.entry(host).clone_from(&route.owner));
        }
    }
    owners
}

impl Site {
    fn find(&self, matches: &dyn Fn(&Route) -> bool, is_secure: bool) -> Option<&Group> {
        let first = self.paths.iter().find(|group| matches(group.oldest()))?;
        let route = first.oldest();
        if route.options.tagged.is_none() || route.options.tls == is_secure {
            return Some(first);
        }
        if !is_secure {
            return self.paths.iter().find(|other| other.oldest().has_path_of(route) && !other.oldest().options.tls).or(Some(first));
        }
        // A router without TLS keeps a secure request only for a longer path, and never in order to skip all checks.
        let yields_to = |other: &Route| route.prefix.len() <= other.prefix.len() || (other.restricts() && !route.restricts());
        let is_for_https = |other: &Route| (other.options.tls || other.options.tagged.is_none()) && matches(other);
        self.paths.iter().find(|other| is_for_https(other.oldest())).filter(|other| yields_to(other.oldest())).or(Some(first))
    }
}

impl Listener {
    fn add(&mut self, route: &Arc<Route>) {
        let options = &route.options;
        if let Protocol::Tcp { .. } | Protocol::Udp { .. } = options.protocol {
            self.ports.entry(options.protocol).and_modify(|group| group.add(route)).or_insert_with(|| Group::new(route));
            return;
        }
        for host in options.hosts.iter().map(String::as_str).chain(options.hosts.is_empty().then_some("*")) {
            let site = self.sites.entry(host);
            let is_alike = |other: &Route| {
                let has_scheme = options.tagged.is_none() || other.options.tls == options.tls;
                other.has_path_of(route) && other.rank(host) == route.rank(host) && has_scheme
            };
            if options.protocol == Protocol::Passthrough {
                site.passthrough.get_or_insert_with(|| Group::new(route)).add(route);
            } else if let Some(group) = site.paths.iter_mut().find(|group| is_alike(group.oldest())) {
                group.add(route);
            } else {
                site.paths.push(Group::new(route));
                site.paths.sort_by_key(|group| Reverse(group.oldest().rank(host)));
            }
        }
    }

    /// `is_lenient`: `path` is in its lenient form.
    pub fn find(&self, host: &str, path: &str, is_lenient: bool, is_secure: bool) -> Option<&Group> {
        let owner = self.owners.matching(host).next();
        let matches = |route: &Route| route.matches(path, is_lenient) && owner.is_none_or(|owner| *owner == route.options.owner);
        let mut sites = self.sites.matching(host).take_while(|site| site.passthrough.is_none() || !site.paths.is_empty());
        let first = sites.find_map(|site| site.find(&matches, is_secure))?;
        let route = first.oldest();
        if route.options.tagged.is_none() {
            return Some(first);
        }
        // A router for more hosts has the lower rank, unless it restricts access and Traefik would prefer it.
        let overrides = |other: &Route| {
            let has_priority = other.options.tagged.as_ref().is_some_and(|tagged| tagged.priority as usize > route.rank(host).0);
            let has_scheme = other.options.tls == route.options.tls || other.prefix.len() > route.prefix.len();
            other.restricts() && has_priority && has_scheme && matches(other)
        };
        sites.find_map(|site| site.find(&overrides, is_secure)).or(Some(first))
    }

    pub fn passthrough(&self, host: &str) -> Option<&Group> {
        self.sites.matching(host).next()?.passthrough.as_ref()
    }
}
