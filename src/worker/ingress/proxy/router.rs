//! A table in the form that requests look up. It never changes; the next table gets a new one, which shares the unchanged hosts.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

use ipnet::IpNet;
use rustls::ServerConfig;

use super::certificates::Certificates;
use super::route::{Group, Route};
use crate::change::Changed;
use crate::error::{Problem, Subject};
use crate::messages::{Configuration, ListenerOptions};
use crate::table::{self, Challenge, Protocol, Table};

#[derive(Default)]
pub struct Router {
    listeners: Vec<Listener>,
    routes: imbl::HashMap<String, Arc<Route>>,
    /// In the order of the table. `None`: the route is left out.
    by_position: Vec<Option<Arc<Route>>>,
    /// Whether a route was left out because an older one has its ID.
    has_repeated_id: bool,
    trusted_proxies: Vec<IpNet>,
    pub certificates: Certificates,
    certificate_problems: Vec<Problem>,
    /// The key authorizations of HTTP-01, by token.
    pub challenges: HashMap<String, String>,
}

/// How a table differs from that of the former router.
pub struct Difference {
    changed: Changed,
    /// The positions of `replaced` in the former table.
    removed: Range<usize>,
    pub replaced: Vec<Arc<Route>>,
}

pub struct Listener {
    pub options: ListenerOptions,
    sites: Hosts<Site>,
    /// The owners of the hosts of all listeners. Empty unless there is a route for every host.
    owners: Arc<Hosts<String>>,
    pub ports: HashMap<Protocol, Group>,
}

/// The routes of one host.
#[derive(Clone, Default)]
struct Site {
    /// The highest rank first.
    paths: Vec<Group>,
    passthrough: Option<Group>,
}

/// Values by a host, by a wildcard such as `*.example.org`, or by `*` for every host.
#[derive(Clone, Default)]
pub struct Hosts<T> {
    exact: imbl::HashMap<String, T>,
    /// By the name after `*.`.
    wildcards: imbl::HashMap<String, T>,
}

impl<T: Clone + Default> Hosts<T> {
    pub fn entry(&mut self, pattern: &str) -> &mut T {
        match pattern.strip_prefix("*.") {
            Some(parent) => self.wildcards.entry(parent.to_owned()).or_default(),
            None => self.exact.entry(pattern.to_owned()).or_default(),
        }
    }

    fn remove(&mut self, pattern: &str) {
        match pattern.strip_prefix("*.") {
            Some(parent) => self.wildcards.remove(parent),
            None => self.exact.remove(pattern),
        };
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
    /// A repeated ID decides about routes outside the changed range, so all count as changed then.
    pub fn difference(&self, table: &Table, changed: Changed) -> Difference {
        let kept_at_end = table.routes.len() - changed.routes.end;
        let removed = changed.routes.start..self.by_position.len() - kept_at_end;
        let replaced: Vec<Arc<Route>> = self.by_position[removed.clone()].iter().flatten().cloned().collect();
        let freed: BTreeSet<&str> = replaced.iter().map(|route| route.options.id.as_str()).collect();
        let is_taken = |id: &str| self.routes.contains_key(id) && !freed.contains(id);
        if self.has_repeated_id || table.routes[changed.routes.clone()].iter().any(|route| is_taken(&route.id)) {
            return Difference {
                changed: Changed::all_of(table),
                removed: 0..self.by_position.len(),
                replaced: self.routes().cloned().collect(),
            };
        }
        Difference { changed, removed, replaced }
    }

    /// Routes keep their counters and the connections to their instances.
    pub fn new(configuration: &Configuration, difference: &Difference, former: &Self, tls: &ServerConfig) -> (Self, Vec<Problem>) {
        let table = &configuration.table;
        let owners = Arc::new(owners(table));
        let listener = |options: &ListenerOptions| Listener {
            options: options.clone(),
            sites: former.listener(&options.name).map(|known| known.sites.clone()).unwrap_or_default(),
            owners: Arc::clone(&owners),
            ports: HashMap::new(),
        };
        let mut router = Self {
            listeners: configuration.listeners.iter().map(listener).collect(),
            routes: former.routes.clone(),
            by_position: former.by_position.clone(),
            has_repeated_id: false,
            trusted_proxies: configuration.trusted_proxies.clone(),
            certificates: former.certificates.clone(),
            certificate_problems: former.certificate_problems.clone(),
            challenges: HashMap::new(),
        };
        if difference.changed.has_certificates {
            router.certificate_problems.clear();
            router.certificates = Certificates::new(table, &former.certificates, tls, &mut router.certificate_problems);
        }
        router.replace_routes(table, difference, former);
        let mut problems = router.certificate_problems.clone();
        router.fill_listeners(table, difference, &mut problems);
        for challenge in &table.challenges {
            if let Challenge::Http01 { token, key_authorization } = challenge {
                router.challenges.insert(token.clone(), key_authorization.clone());
            }
        }
        (router, problems)
    }

    fn replace_routes(&mut self, table: &Table, difference: &Difference, former: &Self) {
        for route in &difference.replaced {
            self.routes.remove(&route.options.id);
        }
        let mut inserted = Vec::new();
        for source in &table.routes[difference.changed.routes.clone()] {
            if self.listener(&source.listener).is_none() {
                inserted.push(None);
            } else if self.routes.contains_key(&source.id) {
                self.has_repeated_id = true;
                inserted.push(None);
            } else {
                let route = Route::update(source, former.routes.get(&source.id));
                self.routes.insert(source.id.clone(), Arc::clone(&route));
                inserted.push(Some(route));
            }
        }
        self.by_position.splice(difference.removed.clone(), inserted);
    }

    /// Builds the ports, and the sites of the hosts that have gained or lost a route.
    fn fill_listeners(&mut self, table: &Table, difference: &Difference, problems: &mut Vec<Problem>) {
        let replaced = difference.replaced.iter().map(|route| &route.options);
        let hosts: BTreeSet<&str> = replaced.chain(&table.routes[difference.changed.routes.clone()]).flat_map(patterns).collect();
        for listener in &mut self.listeners {
            for host in &hosts {
                listener.sites.remove(host);
            }
        }
        for (source, route) in table.routes.iter().zip(&self.by_position) {
            let Some(listener) = self.listeners.iter_mut().find(|listener| listener.options.name == source.listener) else { continue };
            let mut report =
                |message: &str| problems.push(Problem { subject: Subject::Route(source.id.clone()), message: message.to_owned() });
            let Some(route) = route else {
                report("an older route has the same ID");
                continue;
            };
            if let Some(problem) = &route.problem {
                report(problem);
            }
            if source.protocol == Protocol::Passthrough && listener.options.https_port.is_none() {
                report("passthrough needs a listener with an `https_port`");
            }
            listener.add(route, &hosts);
        }
    }

    /// Withdraws the instances of the routes that this router does not continue.
    pub fn retire(&self, replaced: &[Arc<Route>]) {
        for route in replaced {
            if !self.route(&route.options.id).is_some_and(|next| Arc::ptr_eq(&next.balancer, &route.balancer)) {
                route.balancer.outage.expect_instance(false);
                route.balancer.update(&[], None);
            }
        }
    }

    pub fn routes(&self) -> impl Iterator<Item = &Arc<Route>> {
        self.by_position.iter().flatten()
    }

    pub fn route(&self, id: &str) -> Option<&Arc<Route>> {
        self.routes.get(id)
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

fn patterns(route: &table::Route) -> impl Iterator<Item = &str> {
    route.hosts.iter().map(String::as_str).chain(route.hosts.is_empty().then_some("*"))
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
    /// The sites of other hosts than `hosts` have the route already.
    fn add(&mut self, route: &Arc<Route>, hosts: &BTreeSet<&str>) {
        let options = &route.options;
        if let Protocol::Tcp { .. } | Protocol::Udp { .. } = options.protocol {
            self.ports.entry(options.protocol).and_modify(|group| group.add(route)).or_insert_with(|| Group::new(route));
            return;
        }
        for host in patterns(options).filter(|host| hosts.contains(*host)) {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proxy::certificates::base_config;
    use pannier_util::random::split_mix;

    fn random_route(seed: u64) -> table::Route {
        let pick = |salt: u64, texts: &[&str]| texts[split_mix(seed * 8 + salt) as usize % texts.len()].to_owned();
        table::Route {
            id: (split_mix(seed * 8) % 40).to_string(),
            listener: pick(1, &["public", "public", "absent"]),
            hosts: pick(2, &["a.org", "b.org", "a.org b.org", "*.org", "*", ""]).split_whitespace().map(str::to_owned).collect(),
            path: pick(3, &["", "/x", "/%"]),
            owner: pick(4, &["one", "two"]),
            ..table::Route::default()
        }
    }

    fn answers(router: &Router) -> Vec<Option<table::Route>> {
        let mut found = Vec::new();
        for host in ["a.org", "b.org", "c.org", "d.net"] {
            for path in ["/", "/x"] {
                found.push(router.listeners[0].find(host, path, false, false).map(|group| group.oldest().options.clone()));
            }
        }
        found
    }

    #[tokio::test]
    async fn a_changed_router_answers_like_a_new_one() {
        let tls = base_config().unwrap();
        let listeners = vec![ListenerOptions { name: "public".to_owned(), https_port: None, proxy_protocol: false }];
        let mut configuration = Configuration { listeners, ..Configuration::default() };
        let mut router = Router::default();
        for seed in 0..1000 {
            let below = |salt: u64, limit: usize| split_mix(seed * 3 + salt) as usize % limit;
            let routes = &mut configuration.table.routes;
            let start = below(0, routes.len() + 1);
            let end = start + below(1, routes.len() - start + 1);
            let count = below(2, 4);
            routes.splice(start..end, (0..count as u64).map(|number| random_route(seed * 4 + number)));
            let build =
                |former: &Router, changed| Router::new(&configuration, &former.difference(&configuration.table, changed), former, &tls);
            let (next, problems) = build(&router, Changed { routes: start..start + count, has_certificates: false });
            let (fresh, expected) = build(&Router::default(), Changed::all_of(&configuration.table));
            assert_eq!(answers(&next), answers(&fresh), "seed {seed}");
            assert_eq!(next.routes.len(), fresh.routes.len());
            assert_eq!(problems, expected);
            router = next;
        }
    }
}
