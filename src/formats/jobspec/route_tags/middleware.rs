//! Traefik's middlewares, as options of a route.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::draft::{boolean, list, number, tagged, unknown, unsupported};
use super::redirect::HostRedirect;
use super::traefik::{Definitions, Options, local_name};
use super::variables;
use pannier_model::Text;
use pannier_model::ingress::{Compression, ForwardAuth, Ingress, RateLimit};
use pannier_util::go_duration;

/// These limit what one router can copy into its routes. The first also ends a chain that includes itself.
const MAX_MIDDLEWARES: usize = 32;
const MAX_BYTES: usize = 16 << 10;

const KINDS: [&str; 15] = [
    "addprefix",
    "basicauth",
    "buffering",
    "chain",
    "compress",
    "forwardauth",
    "headers",
    "ipallowlist",
    "ipwhitelist",
    "ratelimit",
    "redirectregex",
    "redirectscheme",
    "replacepath",
    "replacepathregex",
    "stripprefix",
];

/// Options of `headers` whose value is that of a response header.
const HEADER_OPTIONS: [(&str, &str); 10] = [
    ("accesscontrolallowheaders", "access-control-allow-headers"),
    ("accesscontrolallowmethods", "access-control-allow-methods"),
    ("accesscontrolexposeheaders", "access-control-expose-headers"),
    ("accesscontrolmaxage", "access-control-max-age"),
    ("customframeoptionsvalue", "x-frame-options"),
    ("custombrowserxssvalue", "x-xss-protection"),
    ("contentsecuritypolicy", "content-security-policy"),
    ("contentsecuritypolicyreportonly", "content-security-policy-report-only"),
    ("referrerpolicy", "referrer-policy"),
    ("permissionspolicy", "permissions-policy"),
];

/// Options of `headers` that turn a response header on.
const HEADER_FLAGS: [(&str, &str, &str); 4] = [
    ("accesscontrolallowcredentials", "access-control-allow-credentials", "true"),
    ("framedeny", "x-frame-options", "DENY"),
    ("contenttypenosniff", "x-content-type-options", "nosniff"),
    ("browserxssfilter", "x-xss-protection", "1; mode=block"),
];

/// Applies the middlewares of one router.
pub struct Chain<'a> {
    /// The first one that defines a name counts.
    definitions: [&'a Definitions; 2],
    /// `http` or `tcp`.
    protocol: &'a str,
    kinds: BTreeSet<&'a str>,
    count: usize,
    bytes: usize,
    redirect: Option<HostRedirect>,
    pub notes: Vec<String>,
}

impl<'a> Chain<'a> {
    pub fn new(definitions: [&'a Definitions; 2], protocol: &'a str) -> Self {
        Self { definitions, protocol, kinds: BTreeSet::new(), count: 0, bytes: 0, redirect: None, notes: Vec::new() }
    }

    pub fn redirects_to_https(&self) -> bool {
        self.kinds.contains("redirectscheme")
    }

    pub fn has_only_redirect(&self) -> bool {
        self.kinds.iter().all(|kind| ["chain", "redirectscheme"].contains(kind))
    }

    /// Applies what depends on the host.
    pub fn finish(&self, routes: Vec<Ingress>) -> Result<Vec<Ingress>, String> {
        match &self.redirect {
            Some(redirect) => redirect.apply(&routes),
            None => Ok(routes),
        }
    }

    pub fn apply(&mut self, names: &str, route: &mut Ingress) -> Result<(), String> {
        for name in list(names) {
            let key = (format!("{}.middlewares", self.protocol), local_name(name));
            let options = self.definitions.into_iter().find_map(|definitions| definitions.get(&key));
            let options = options.ok_or_else(|| format!("the middleware {name:?} is not known: define it in the tags of this job"))?;
            self.count += 1;
            self.bytes += options.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
            if self.count > MAX_MIDDLEWARES || self.bytes > MAX_BYTES {
                return Err(format!("a router can have {MAX_MIDDLEWARES} middlewares with {MAX_BYTES} bytes at most"));
            }
            self.middleware(options, route)?;
        }
        Ok(())
    }

    fn middleware(&mut self, options: &'a Options, route: &mut Ingress) -> Result<(), String> {
        let kind = options.keys().next().and_then(|key| key.split('.').next()).unwrap_or_default();
        let mut own = BTreeMap::new();
        for (key, value) in options {
            let (start, option) = key.split_once('.').unwrap_or((key.as_str(), ""));
            if start != kind {
                return Err(format!("one middleware cannot be both {kind:?} and {start:?}"));
            }
            if kind != "chain" {
                variables::require_none(value)?;
            }
            own.insert(option, value.as_str());
        }
        // A route has each of these options once, and strips its path before it replaces it.
        let slot = match kind {
            "ipwhitelist" => "ipallowlist",
            "addprefix" | "replacepath" => "replacepathregex",
            other => other,
        };
        let is_repeated = !self.kinds.insert(slot) && !["chain", "headers", "compress", "redirectscheme"].contains(&kind);
        if is_repeated || (kind == "stripprefix" && self.kinds.contains("replacepathregex")) {
            return Err(format!("{kind:?} cannot follow a middleware with a similar effect: combine the two"));
        }
        if kind == "headers" {
            return headers(&own, route, &mut self.notes);
        }
        if kind == "compress" {
            compress(&own, route, &mut self.notes);
            return Ok(());
        }
        let mut take = |option: &str| own.remove(option).ok_or_else(|| format!("{kind:?} needs a value for {option:?}"));
        let texts = |value: &str| {
            let elements: Vec<Text> = list(value).map(Text::from).collect();
            if elements.is_empty() { Err(format!("{kind:?} has an empty list")) } else { Ok(elements) }
        };
        let literal = |path: &str| Text::from(path.replace('$', "$$"));
        match kind {
            "chain" => self.apply(take("middlewares")?, route)?,
            "stripprefix" => {
                tagged(route).strip = texts(take("prefixes")?)?;
                // Version 3 of Traefik has dropped it.
                own.remove("forceslash");
            }
            "addprefix" => tagged(route).replace = Some(("^".into(), literal(take("prefix")?))),
            "replacepath" => tagged(route).replace = Some(("^.*$".into(), literal(take("path")?))),
            "replacepathregex" => tagged(route).replace = Some((take("regex")?.into(), take("replacement")?.into())),
            "ipallowlist" | "ipwhitelist" => route.allow_from = texts(take("sourcerange")?)?,
            "buffering" => route.max_body = Some(u64::from(number(kind, take("maxrequestbodybytes")?)?)).filter(|bytes| *bytes > 0),
            "basicauth" => {
                for user in texts(take("users")?)? {
                    let (name, hash) = user.split_once(':').ok_or("\"basicauth\" needs users in the form NAME:HASH")?;
                    route.basic_auth.insert(name.into(), hash.into());
                }
                if boolean("removeheader", take("removeheader").unwrap_or("false"))? {
                    route.request_headers.insert("authorization".into(), "".into());
                }
                own.remove("realm");
            }
            "forwardauth" => {
                let (service, path) = service_address(take("address")?).ok_or(
                    "\"forwardauth\" needs the address of a service in the job's namespace, such as http://login.service.consul/verify",
                )?;
                let copy_headers = list(take("authresponseheaders").unwrap_or_default()).map(Text::from).collect();
                route.forward_auth = Some(ForwardAuth { service: service.into(), path: path.into(), copy_headers });
                // The agent's `trusted_proxies` decide this.
                own.remove("trustforwardheader");
            }
            "redirectregex" => {
                let is_permanent = boolean("permanent", take("permanent").unwrap_or("false"))?;
                self.redirect = Some(HostRedirect::new(take("regex")?, take("replacement")?, is_permanent)?);
            }
            "ratelimit" => {
                let requests = number("average", take("average")?)?;
                let burst = number("burst", take("burst").unwrap_or("1"))?.max(1);
                let period = take("period").unwrap_or("1");
                let period = period.parse().map(Duration::from_secs).or_else(|_| go_duration::parse(period));
                let period = period.map_err(|_| unsupported("ratelimit.period"))?;
                route.rate_limit = (requests > 0).then_some(RateLimit { requests, period, burst });
            }
            "redirectscheme" => {
                if take("scheme")? != "https" || take("port").is_ok_and(|port| port != "443") {
                    return Err(unsupported(kind));
                }
                own.remove("permanent");
            }
            _ => return Err(unknown(kind, kind, &KINDS)),
        }
        own.keys().next().map_or(Ok(()), |option| Err(unsupported(&format!("{kind}.{option}"))))
    }
}

/// The service and the path in `http://NAME:PORT/PATH` or `http://NAME.service.consul:PORT/PATH`. The service's own port is used.
fn service_address(address: &str) -> Option<(&str, &str)> {
    let rest = address.strip_prefix("http://")?;
    let (authority, path) = rest.find('/').map_or((rest, "/"), |slash| rest.split_at(slash));
    let host = authority.trim_end_matches(|c: char| c.is_ascii_digit()).strip_suffix(':').unwrap_or(authority);
    let name = host.strip_suffix(".service.consul").unwrap_or(host);
    (name != "localhost" && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')).then_some((name, path))
}

/// Clients accept responses that are not compressed, so an option that is not understood disables no router.
fn compress(options: &BTreeMap<&str, &str>, route: &mut Ingress, notes: &mut Vec<String>) {
    let mut compression = Compression::default();
    for (&key, &value) in options {
        let types: Vec<Text> = list(value).map(|text| Text::from(text.split(';').next().unwrap_or_default().trim())).collect();
        let has_types = types.iter().all(|text| text.contains('/'));
        match (key, value.parse::<u32>()) {
            ("", _) if boolean(key, value) == Ok(false) => return,
            ("", _) => {}
            ("minresponsebodybytes", Ok(bytes)) => compression.min_size = bytes,
            ("includedcontenttypes", _) if has_types => compression.types = types,
            ("excludedcontenttypes", _) if has_types => compression.excluded_types = types,
            ("encodings", _) if list(value).any(|name| name == "gzip") => {}
            ("encodings", _) => {
                notes.push("responses are not compressed, because the ingress has only gzip: add it to `compress.encodings`".to_owned());
                return;
            }
            _ => notes.push(format!("`compress.{key}` has no effect, or not with this value: remove it")),
        }
    }
    route.compress = Some(compression);
}

fn headers(options: &BTreeMap<&str, &str>, route: &mut Ingress, notes: &mut Vec<String>) -> Result<(), String> {
    let is_on = |key: &str| options.get(key).map_or(Ok(false), |value| boolean(key, value));
    let mut response: BTreeMap<&str, String> = BTreeMap::new();
    for (&key, &value) in options {
        if let Some(name) = key.strip_prefix("customrequestheaders.") {
            route.request_headers.insert(name.into(), value.into());
        } else if let Some(name) = key.strip_prefix("customresponseheaders.") {
            response.insert(name, value.to_owned());
        } else if let Some(&(_, name)) = HEADER_OPTIONS.iter().find(|(option, _)| *option == key) {
            response.insert(name, value.to_owned());
        } else if let Some(&(_, name, fixed)) = HEADER_FLAGS.iter().find(|(option, ..)| *option == key) {
            if is_on(key)? {
                response.entry(name).or_insert_with(|| fixed.to_owned());
            }
        } else if key == "accesscontrolalloworiginlist" || key == "accesscontrolalloworigin" {
            // Every response gets the header, so it has `*` or else the first origin of the list.
            let origin = list(value).find(|origin| *origin == "*").or_else(|| list(value).next()).unwrap_or_default();
            response.insert("access-control-allow-origin", origin.to_owned());
            notes.push("the ingress adds the CORS headers, but the instances must answer OPTIONS requests with a status of 2xx".to_owned());
            if origin != "*" && list(value).count() > 1 {
                notes.push(format!("only the first origin, {origin:?}, is allowed: for several, let the instances set the CORS headers"));
            }
        } else if key == "accesscontrolalloworiginlistregex" {
            notes.push(format!("`{key}` has no effect: name one origin, or let the instances set the CORS headers"));
        } else if !["stsseconds", "stsincludesubdomains", "stspreload", "forcestsheader", "addvaryheader"].contains(&key) {
            return Err(unsupported(&format!("headers.{key}")));
        }
    }
    let seconds = number("stsseconds", options.get("stsseconds").copied().unwrap_or("0"))?;
    if seconds > 0 {
        let subdomains = if is_on("stsincludesubdomains")? { "; includeSubDomains" } else { "" };
        let preload = if is_on("stspreload")? { "; preload" } else { "" };
        response.insert("strict-transport-security", format!("max-age={seconds}{subdomains}{preload}"));
    }
    // A response passes the first middleware last.
    for (name, value) in response {
        route.response_headers.entry(name.into()).or_insert_with(|| value.into());
    }
    Ok(())
}
