//! Answers the names of the cluster network's services from a file with lines `<address> <service>.<namespace>`. They therefore resolve
//! while the agent is away.

use std::path::Path;

use crate::answer::{self, Flags, Records};
use crate::names::{self, Owner, ParsedName};
use crate::query::Query;

/// The label before the top-level domain.
const ZONE: &str = "virtual";

/// `None`: the query is for another name, or there is no file. `namespace` is that of the client, in which it finds a service by its bare
/// name and as `<service>.virtual.<domain>`.
pub(crate) fn answer(file: &Path, query: &Query<'_>, domains: &[String], namespace: Option<&str>) -> Option<Vec<u8>> {
    let (below, zone) = match &query.labels[..] {
        [below @ .., label, domain] if label == ZONE && domains.contains(domain) => query.labels.split_at(below.len()),
        // musl with `ndots:0`, and programs with their own resolver, use no search domains.
        bare @ [_] if namespace.is_some() => (bare, &[][..]),
        _ => return None,
    };
    let text = std::fs::read_to_string(file).ok()?;
    let lines = || text.lines().filter_map(|line| line.split_once(' '));
    let find = |wanted: &str| lines().find(|(_, name)| name.eq_ignore_ascii_case(wanted))?.0.parse().ok();
    let name = below.join(".");
    let records = match find(&name).or_else(|| find(&format!("{name}.{}", namespace?))) {
        Some(address) => Records::Address(address),
        // A datacenter may have the name of the zone.
        None if !matches!(names::read(&query.labels, domains), Owner::Zone(_, ParsedName::Nothing)) => return None,
        None if below.is_empty() || lines().any(|(_, other)| other.rsplit('.').next() == Some(&name)) => Records::Empty,
        None => Records::Nothing,
    };
    Some(answer::answer(query, if zone.is_empty() { below } else { zone }, "", &records, Flags { recursion: true }, 0))
}

#[cfg(test)]
mod tests {
    use domain::base::Rtype;

    use super::*;
    use crate::query::Transport;
    use crate::resolver::Settings;
    use crate::tests::fixtures::{Answer, query};

    #[test]
    fn services_have_full_names_and_short_ones_in_their_namespace() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("names");
        let ask = |name: &str, record_type, namespace| {
            let bytes = query(name, record_type, None);
            let query = Query::read(&bytes, Transport::Udp).ok().unwrap();
            let found = Answer::read(&answer(&file, &query, &Settings::default().domains, namespace)?);
            Some(found.answers.first().map_or(found.code.to_string(), |record| record.rsplit(' ').next().unwrap().to_owned()))
        };
        assert_eq!(ask("db.shop.virtual.pannier", Rtype::A, None), None, "the network is off");
        std::fs::write(&file, "10.79.0.1 db.shop\n10.79.0.2 db.billing\n").unwrap();
        for (name, namespace, expected) in [
            ("DB.billing.virtual.pannier", Some("shop"), Some("10.79.0.2")),
            ("db.shop.virtual.consul", None, Some("10.79.0.1")),
            ("db.virtual.consul", Some("Billing"), Some("10.79.0.2")),
            ("db", Some("shop"), Some("10.79.0.1")),
            ("db", Some("other"), None),
            ("db", None, None),
            ("db.shop", Some("shop"), None),
            ("example.com.shop.virtual.pannier", Some("shop"), Some("NXDOMAIN")),
            ("shop.virtual.pannier", None, Some("NOERROR")),
            ("db.service.consul", Some("shop"), None),
            ("db.service.virtual.consul", Some("shop"), None),
        ] {
            assert_eq!(ask(name, Rtype::A, namespace).as_deref(), expected, "{name} in {namespace:?}");
        }
        assert_eq!(ask("db", Rtype::AAAA, Some("shop")).as_deref(), Some("NOERROR"));
    }
}
