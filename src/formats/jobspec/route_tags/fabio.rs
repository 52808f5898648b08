//! The tags of fabio: `urlprefix-HOST/PATH OPTION=VALUE ...`.

use super::draft::{self, Draft, tagged, unknown, unsupported};
use super::rule::{MAX_LENGTH, Term};
use super::variables;
use pannier_model::ingress::{Ingress, Protocol, Redirect, TlsMode};
use pannier_model::route_tags::{ANY_HOST, EntryPoints, Tagged};
use pannier_util::suggest;

pub const PREFIX: &str = "urlprefix-";

const RESTRICTING: [&str; 3] = ["allow", "deny", "auth"];
const OPTIONS: [&str; 12] =
    ["allow", "deny", "auth", "proto", "strip", "prepend", "redirect", "weight", "host", "tlsskipverify", "pxyproto", "register"];

/// `None` for another kind of tag.
pub fn translate(tag: &str, entry_points: &EntryPoints) -> Option<Draft> {
    let mut words = tag.strip_prefix(PREFIX)?.split_whitespace();
    let address = words.next().unwrap_or_default();
    let mut options: Vec<(&str, &str)> = words.map(|word| word.split_once('=').unwrap_or((word, ""))).collect();
    let (authority, path) = address.split_at(address.find('/').unwrap_or(address.len()));
    let (host, port) = authority.rsplit_once(':').filter(|(host, _)| !host.contains(':')).unwrap_or((authority, ""));
    let host = Some(host.to_ascii_lowercase()).filter(|host| !host.is_empty() && host != ANY_HOST);
    let to_https = options.iter().position(|&(key, value)| port == "80" && key == "redirect" && leads_to_https(value, host.as_deref()));
    if let Some(index) = to_https {
        options.remove(index);
    }
    let term = Term { host, ..Term::prefix(path) };
    let routes = if tag.len() > MAX_LENGTH {
        Err(format!("the tag is longer than {MAX_LENGTH} bytes"))
    } else {
        variables::require_none(tag).and_then(|()| routes(address, port, &term, &options, entry_points))
    };
    let is_pattern = |host: &str| host.strip_prefix("*.").unwrap_or(host).contains(['*', '?', '[', '{']);
    let may_restrict = |key: &str| suggest::nearest(key, OPTIONS).is_none_or(|option| RESTRICTING.contains(&option));
    let note = "with `host=dst` the instances still get the client's `Host`: write `host=NAME` if they need another one";
    Some(Draft {
        name: format!("{PREFIX}{address}"),
        scope: vec![Term {
            host: term.host.clone().filter(|host| !is_pattern(host)),
            ..Term::prefix(path.split('$').next().unwrap_or(path)).without_patterns()
        }],
        may_restrict: options.iter().any(|(key, _)| may_restrict(key)),
        is_stream: options.contains(&("proto", "tcp")),
        is_https_redirect: to_https.is_some(),
        notes: options.contains(&("host", "dst")).then(|| note.to_owned()).into_iter().collect(),
        routes,
    })
}

/// Whether the value of `redirect` names the same host with HTTPS.
fn leads_to_https(value: &str, host: Option<&str>) -> bool {
    let Some((_, target)) = value.split_once(",https://") else { return false };
    let target = target.trim_end_matches("$path").trim_end_matches('/').trim_end_matches(":443");
    target == "$host" || host.is_some_and(|host| host.eq_ignore_ascii_case(target))
}

fn routes(address: &str, port: &str, term: &Term, options: &[(&str, &str)], entry_points: &EntryPoints) -> Result<Vec<Ingress>, String> {
    let entry = draft::entry_point(entry_points, if entry_points.contains_key("fabio") { "fabio" } else { "web" })?;
    let mut route = Ingress {
        listener: entry.listener,
        tls: if entry.is_tls || (port == "443" && address.contains('/')) { TlsMode::Auto } else { TlsMode::Off },
        // Services with the same prefix share its requests.
        weight: Some(1),
        tagged: Some(Tagged::default()),
        ..Ingress::default()
    };
    for &(key, value) in options {
        match (key, value) {
            ("proto", "http") | ("tlsskipverify", "true") => {}
            ("proto", "https") => route.protocol = Protocol::Https,
            ("proto", "grpc") => route.protocol = Protocol::H2c,
            ("proto", "tcp") => route.protocol = Protocol::Tcp,
            ("strip", _) if value.starts_with('/') => tagged(&mut route).strip = vec![value.into()],
            ("prepend", _) if value.starts_with('/') => tagged(&mut route).replace = Some(("^".into(), value.replace('$', "$$").into())),
            ("allow", _) if !value.is_empty() => {
                let networks = value.split(',').map(|element| element.strip_prefix("ip:").map(Into::into));
                route.allow_from = networks.collect::<Option<_>>().ok_or_else(|| unsupported(key))?;
            }
            ("redirect", _) => route.redirect = Some(redirect(value).ok_or("`redirect` needs the form 301,https://example.org$path")?),
            ("host", "dst") => {}
            ("host", _) if !value.is_empty() => _ = route.request_headers.insert("host".into(), value.into()),
            ("weight", _) => route.weight = Some(weight(value).ok_or("`weight` must be a share from 0 to 1, such as 0.2")?),
            _ => return Err(unknown(key, key, &OPTIONS)),
        }
    }
    if route.protocol == Protocol::Tcp {
        let port = address.strip_prefix(':').and_then(|port| port.parse().ok());
        route.listen = port.ok_or("proto=tcp needs a port, such as urlprefix-:5432")?;
        return Ok(vec![route]);
    }
    if !address.contains('/') {
        return Err("the tag needs a path, such as urlprefix-/shop or urlprefix-example.org/".to_owned());
    }
    if !["", "80", "443"].contains(&port) {
        return Err("the port can be 80 or 443: leave it out, and the tag applies to the ports of the ingress".to_owned());
    }
    Ok(draft::by_path(&route, std::slice::from_ref(term)))
}

/// In parts of 10,000. The weight 1 stands for an equal part of what the others leave.
fn weight(value: &str) -> Option<u32> {
    let share = value.parse::<f64>().ok().filter(|share| (0.0..=1.0).contains(share))?;
    Some(if share > 0.0 { ((share * 10_000.0).round() as u32).max(2) } else { 1 })
}

fn redirect(value: &str) -> Option<Redirect> {
    let (status, target) = value.split_once(',')?;
    let url = Some(target.strip_suffix("$path").unwrap_or(target)).filter(|url| !url.contains('$'))?;
    Some(Redirect { url: url.into(), status: status.parse().ok()?, keep_path: url != target })
}
