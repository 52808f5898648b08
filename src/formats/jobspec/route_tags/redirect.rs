//! Traefik's middleware `redirectregex`, as far as it adds or removes `www.`.

use super::MAX_EXPRESSION;
use super::draft::tagged;
use pannier_model::ingress::{Ingress, Redirect};
use pannier_util::go_regex;

/// The expression must treat these alike. Then it is taken to keep every path.
const SAMPLE_PATHS: [&str; 2] = ["/", "/a/B.c?d=1"];

const UNSUPPORTED: &str = "\"redirectregex\" can only add or remove `www.`, and keeps the path: write an `ingress` block with `redirect`";

pub struct HostRedirect {
    expression: String,
    replacement: String,
    status: u16,
}

impl HostRedirect {
    pub fn new(expression: &str, replacement: &str, is_permanent: bool) -> Result<Self, String> {
        if expression.len().max(replacement.len()) > MAX_EXPRESSION {
            return Err(UNSUPPORTED.to_owned());
        }
        Ok(Self { expression: expression.to_owned(), replacement: replacement.to_owned(), status: if is_permanent { 301 } else { 302 } })
    }

    /// One route for each host, with a redirect where the expression changes the host.
    pub fn apply(&self, routes: &[Ingress]) -> Result<Vec<Ingress>, String> {
        let expression = go_regex::compile(&self.expression)
            .map_err(|problem| format!("the regular expression {:?} is not valid: {problem}", self.expression))?;
        let mut result = Vec::new();
        for route in routes {
            for host in &route.hosts {
                let origin = format!("{}://{host}", if route.ends_tls() { "https" } else { "http" });
                let [target, other] = SAMPLE_PATHS.map(|path| {
                    expression.replace_all(&format!("{origin}{path}"), self.replacement.as_str()).strip_suffix(path).map(str::to_owned)
                });
                let target = target.filter(|target| other.as_ref() == Some(target) && !host.contains('*')).ok_or(UNSUPPORTED)?;
                let name = target.split_once("://").unwrap_or_default().1;
                let mut route = Ingress { hosts: vec![host.clone()], ..route.clone() };
                if name.strip_prefix("www.") == Some(&**host) || host.strip_prefix("www.") == Some(name) {
                    route.redirect = Some(Redirect { url: target.as_str().into(), status: self.status, keep_path: true });
                    tagged(&mut route).strip.clear();
                    tagged(&mut route).replace = None;
                } else if target == format!("https://{host}") && !route.ends_tls() && routes.iter().any(Ingress::ends_tls) {
                    // The route with TLS redirects these requests.
                    continue;
                } else if target != origin {
                    return Err(UNSUPPORTED.to_owned());
                }
                result.push(route);
            }
        }
        // An expression that changes no sample may be meant for certain paths.
        if result.iter().any(|route| route.redirect.is_some()) { Ok(result) } else { Err(UNSUPPORTED.to_owned()) }
    }
}
