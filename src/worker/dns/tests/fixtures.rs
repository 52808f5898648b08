//! A catalogue in memory, and queries to it.

use std::future::{pending, ready};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use domain::base::iana::Rcode;
use domain::base::{Message, MessageBuilder, Name, Rtype};
use domain::rdata::AllRecordData;
use futures_util::future::{BoxFuture, FutureExt as _};

use crate::{Catalogue, DnsServer, Host, Lookup, NodeRecord, Resolver, ServiceAddress, ServiceQuery, Settings, Transport};

/// `web` runs on two nodes, `db` on one with tags, `mail` at a host name, `v6` at an IPv6 address, `many` 10,000 times. Lookups of `lost`
/// fail, and lookups of `slow` never end.
pub(crate) struct Fixture;

impl Catalogue for Fixture {
    fn service<'a>(&'a self, query: ServiceQuery<'a>) -> BoxFuture<'a, Lookup<Arc<[ServiceAddress]>>> {
        if query.name == "slow" {
            return Box::pin(pending());
        }
        let found = match (query.name, query.tag, query.datacenter, query.namespace) {
            ("web", None, None | Some("dc1"), None | Some("default")) => {
                vec![instance("10.0.0.5", 8080, Some("node-1")), instance("10.0.0.6", 8081, Some("node-2"))]
            }
            ("db", None | Some("primary.east"), None, None) => vec![instance("172.26.64.9", 5432, None)],
            ("v6", None, None, None) => vec![instance("fd00::5", 80, None)],
            ("mail", None, None, None) => {
                vec![ServiceAddress { host: Host::Name("mx.example.com".to_owned()), ..instance("10.0.0.5", 25, None) }]
            }
            ("many", None, None, None) => {
                (0..10_000u32).map(|number| instance(&IpAddr::V4((0x0a01_0000 + number).into()).to_string(), 80, None)).collect()
            }
            ("lost", ..) => return Box::pin(ready(Lookup::Unavailable)),
            _ => return Box::pin(ready(Lookup::Missing)),
        };
        Box::pin(ready(Lookup::Found(found.into())))
    }

    fn version(&self) -> u64 {
        1
    }

    /// Only `web` and `mail` are cached.
    fn service_at_hand(&self, query: ServiceQuery<'_>) -> Option<Arc<[ServiceAddress]>> {
        match self.service(query).now_or_never()? {
            Lookup::Found(found) if ["web", "mail"].contains(&query.name) => Some(found),
            _ => None,
        }
    }

    fn node<'a>(&'a self, name: &'a str, datacenter: Option<&'a str>) -> BoxFuture<'a, Lookup<NodeRecord>> {
        let known = name == "node-1" && datacenter.is_none_or(|datacenter| datacenter == "dc1");
        Box::pin(ready(if known { Lookup::Found(node()) } else { Lookup::Missing }))
    }

    fn node_of(&self, address: IpAddr) -> BoxFuture<'_, Lookup<NodeRecord>> {
        let known = node().addresses.contains(&address);
        Box::pin(ready(if known { Lookup::Found(node()) } else { Lookup::Missing }))
    }
}

fn node() -> NodeRecord {
    NodeRecord {
        name: "node-1".to_owned(),
        datacenter: "dc1".to_owned(),
        addresses: vec!["10.0.0.5".parse().unwrap(), "fd00::1".parse().unwrap()],
        meta: vec![("rack".to_owned(), "r1".to_owned()), ("long".to_owned(), "x".repeat(300))],
    }
}

fn instance(address: &str, port: u16, node: Option<&str>) -> ServiceAddress {
    ServiceAddress { host: Host::Address(address.parse().unwrap()), port, node: node.map(str::to_owned), datacenter: "dc1".to_owned() }
}

pub(crate) fn settings() -> Settings {
    Settings { lookup_timeout: Duration::from_millis(100), upstream_timeout: Duration::from_millis(700), ..Settings::default() }
}

/// Starts a server on a free loopback port. It runs until the runtime ends.
pub(crate) async fn serve(settings: Settings) -> SocketAddr {
    let resolver = Arc::new(Resolver::new(settings, Arc::new(Fixture)));
    let server = DnsServer::bind("127.0.0.1:0".parse().unwrap(), resolver).await.unwrap();
    let address = server.address().unwrap();
    pannier_util::task::detach(server.run());
    address
}

pub(crate) fn query(name: &str, record_type: Rtype, edns: Option<u16>) -> Vec<u8> {
    let mut message = MessageBuilder::new_vec();
    message.header_mut().set_id(4711);
    message.header_mut().set_rd(true);
    let mut message = message.question();
    message.push((name.parse::<Name<Vec<u8>>>().unwrap(), record_type)).unwrap();
    let mut message = message.additional();
    if let Some(size) = edns {
        message
            .opt(|opt| {
                opt.set_udp_payload_size(size);
                Ok(())
            })
            .unwrap();
    }
    message.finish()
}

/// A decoded answer, with its records as text.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) code: Rcode,
    pub(crate) answers: Vec<String>,
    pub(crate) authority: Vec<String>,
    pub(crate) additional: Vec<String>,
    pub(crate) truncated: bool,
    pub(crate) size: usize,
}

impl Answer {
    pub(crate) fn read(bytes: &[u8]) -> Self {
        let message = Message::from_slice(bytes).unwrap();
        assert!(message.header().qr());
        assert_eq!(message.header().id(), 4711);
        let (_, answers, authority, additional) = message.sections().unwrap();
        let texts = |section: domain::base::message::RecordSection<'_, [u8]>| {
            let records = section.limit_to::<AllRecordData<_, _>>().map(|record| record.unwrap());
            let records = records.filter(|record| record.rtype() != Rtype::OPT);
            let texts = records.map(|record| format!("{} {} {}", record.owner(), record.rtype(), record.data()));
            // Some names are printed with a final dot, others without.
            let mut texts: Vec<_> = texts.map(|text| text.replace(". ", " ").trim_end_matches('.').to_owned()).collect();
            texts.sort();
            texts
        };
        Self {
            code: message.header().rcode(),
            answers: texts(answers),
            authority: texts(authority),
            additional: texts(additional),
            truncated: message.header().tc(),
            size: bytes.len(),
        }
    }
}

/// Sends a query directly to the resolver, without sockets.
pub(crate) async fn ask(name: &str, record_type: Rtype) -> Answer {
    ask_by(Transport::Udp, name, record_type, None).await
}

pub(crate) async fn ask_by(transport: Transport, name: &str, record_type: Rtype, edns: Option<u16>) -> Answer {
    let resolver = Resolver::new(settings(), Arc::new(Fixture));
    Answer::read(&resolver.answer(&query(name, record_type, edns), transport).await.unwrap())
}
