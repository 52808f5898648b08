//! One router of Traefik or one tag of fabio, on its way to routes.

use super::rule::Term;
use pannier_model::Text;
use pannier_model::ingress::{Ingress, PUBLIC_LISTENER};
use pannier_model::route_tags::{ANY_HOST, EntryPoint, EntryPoints, Tagged};
use pannier_util::suggest;

pub struct Draft {
    /// For messages, such as `router shop`.
    pub name: String,
    /// The requests that it is meant for. All, if its rule is not understood.
    pub scope: Vec<Term>,
    /// It has options that may restrict access. If it is disabled, no other route may pass its requests to the same group.
    pub may_restrict: bool,
    /// It is for TCP or UDP, so it concerns only the port of its service.
    pub is_stream: bool,
    /// It only redirects to HTTPS, which the route with TLS for the same address does by itself.
    pub is_https_redirect: bool,
    /// Warnings about options that are accepted, but work differently.
    pub notes: Vec<String>,
    /// The error is the reason why it is disabled.
    pub routes: Result<Vec<Ingress>, String>,
}

impl Draft {
    pub fn disabled(name: String, reason: String) -> Self {
        Self {
            name,
            scope: vec![Term::default()],
            may_restrict: false,
            is_stream: false,
            is_https_redirect: false,
            notes: Vec::new(),
            routes: Err(reason),
        }
    }

    pub fn routes(&self) -> &[Ingress] {
        self.routes.as_deref().unwrap_or_default()
    }

    pub fn overlaps(&self, other: &Self) -> bool {
        self.scope.iter().any(|term| other.scope.iter().any(|other| term.and(other).is_some()))
    }
}

pub fn tagged(route: &mut Ingress) -> &mut Tagged {
    route.tagged.get_or_insert_default()
}

/// One copy of `options` for each path of `terms`, with the hosts that have this path.
pub fn by_path(options: &Ingress, terms: &[Term]) -> Vec<Ingress> {
    let mut routes: Vec<Ingress> = Vec::new();
    for term in terms {
        let host: Text = term.host.as_deref().unwrap_or(ANY_HOST).into();
        let has_path =
            |route: &Ingress| *route.path == *term.path && route.tagged.as_ref().is_some_and(|tagged| tagged.is_exact == term.is_exact);
        match routes.iter().position(has_path) {
            Some(index) if routes[index].hosts.contains(&host) => {}
            Some(index) => routes[index].hosts.push(host),
            None => {
                let mut route = Ingress { hosts: vec![host], path: term.path.as_str().into(), ..options.clone() };
                tagged(&mut route).is_exact = term.is_exact;
                routes.push(route);
            }
        }
    }
    routes
}

/// An unknown name is never taken for the public listener: it may be meant for an internal network.
pub fn entry_point(configured: &EntryPoints, name: &str) -> Result<EntryPoint, String> {
    let public = |is_tls| Ok(EntryPoint { listener: PUBLIC_LISTENER.into(), is_tls, port: None });
    match (configured.get(name), name) {
        (Some(found), _) => Ok(found.clone()),
        (None, "web" | "http") => public(false),
        (None, "websecure" | "https") => public(true),
        (None, _) => {
            Err(format!("the entry point {name:?} is not known: add `entry_point {name:?} {{ ... }}` to `ingress` on the servers"))
        }
    }
}

/// The elements of a list with commas.
pub fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|element| !element.is_empty())
}

pub fn boolean(key: &str, value: &str) -> Result<bool, String> {
    match value.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Ok(true),
        "false" | "f" | "0" => Ok(false),
        _ => Err(format!("{key:?} must be true or false")),
    }
}

pub fn number(key: &str, value: &str) -> Result<u32, String> {
    value.parse().map_err(|_| format!("{key:?} must be a number from 0 to {}", u32::MAX))
}

/// The value is not quoted: it may be a secret.
pub fn unsupported(key: &str) -> String {
    format!("{key:?} is not supported, or not with this value: remove it, or write an `ingress` block; see `pannier docs ingress`")
}

/// Like [`unsupported`], but suggests one of `known` if `part` of the key looks mistyped.
pub fn unknown(key: &str, part: &str, known: &[&str]) -> String {
    match suggest::did_you_mean(part, known.iter().copied()).filter(|_| !known.contains(&part)) {
        Some(suggestion) => format!("{key:?} is not supported: {suggestion}"),
        None => unsupported(key),
    }
}
