//! Writes DNS answers. Records are added until the message is full.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use domain::base::iana::{OptRcode, Rcode};
use domain::base::message_builder::{AdditionalBuilder, AnswerBuilder, HashCompressor, PushError};
use domain::base::name::NameBuilder;
use domain::base::rdata::ComposeRecordData;
use domain::base::{Header, Message, MessageBuilder, Name, Rtype, Serial, Ttl};
use domain::rdata::rfc1035::TxtBuilder;
use domain::rdata::{A, Aaaa, Cname, Ns, Ptr, Soa, Srv};

use crate::catalogue::{Host, NodeRecord, ServiceAddress};
use crate::names::hex;
use crate::query::{MAX_DATAGRAM_SIZE, Query};
use pannier_util::random::split_mix;

/// Size of an OPT record without options.
const OPT_SIZE: usize = 11;

type OwnedName = Name<Vec<u8>>;
type Target = HashCompressor<Vec<u8>>;

/// The result of looking up a name.
#[derive(Clone, Debug)]
pub(crate) enum Records {
    Apex,
    Empty,
    Service(Arc<[ServiceAddress]>),
    /// The host name of a service, and the addresses of that host.
    Alias(String, Vec<IpAddr>),
    Node(NodeRecord),
    Address(IpAddr),
    Addresses(Vec<IpAddr>),
    /// The node whose address was queried by its reverse name.
    Reverse(NodeRecord),
    Nothing,
}

/// Writes the answer to a query for a name in `zone`. `domain` is the zone with the names of nodes and addresses. `seed` determines the
/// order of the records.
pub(crate) fn answer(query: &Query<'_>, zone: &[String], domain: &str, found: &Records, ours: Flags, seed: u64) -> Vec<u8> {
    let rcode = if is_nothing(found) { Rcode::NXDOMAIN } else { Rcode::NOERROR };
    let Some(mut writer) = Writer::new(query, rcode, ours) else { return error(query.message, OptRcode::SERVFAIL) };
    match found {
        Records::Apex => writer.apex(zone),
        Records::Empty | Records::Nothing => {}
        Records::Service(instances) => writer.service(instances, domain, seed),
        Records::Alias(name, addresses) => writer.alias(name, addresses),
        Records::Node(node) => writer.node(node, seed),
        Records::Address(address) => {
            writer.address(*address);
        }
        Records::Addresses(addresses) => {
            Shuffled::new(addresses.len(), seed).all(|position| writer.address(addresses[position]));
        }
        Records::Reverse(node) => writer.pointer(node, domain),
    }
    writer.finish(zone)
}

fn is_nothing(found: &Records) -> bool {
    match found {
        Records::Nothing => true,
        Records::Service(instances) => instances.is_empty(),
        _ => false,
    }
}

/// An answer without records.
pub(crate) fn error(query: &Message<[u8]>, code: OptRcode) -> Vec<u8> {
    let mut builder = MessageBuilder::new_vec().start_error(query, code.rcode()).additional();
    if query.opt().is_some() {
        let _ = builder.opt(|opt| {
            opt.set_udp_payload_size(MAX_DATAGRAM_SIZE);
            opt.set_rcode(code);
            Ok(())
        });
    }
    builder.finish()
}

/// An answer with the truncation flag: the client must repeat the query over TCP.
pub(crate) fn truncated(query: &Message<[u8]>) -> Vec<u8> {
    let mut reply = error(query, OptRcode::NOERROR);
    if let Some(reply) = reply.first_chunk_mut::<12>() {
        let header = Header::for_message_slice_mut(reply);
        header.set_tc(true);
        // Without this flag, glibc takes an empty answer for a failure of the server.
        header.set_ra(true);
    }
    reply
}

/// Header flags that are the same for all answers of a server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Flags {
    /// Whether the server also answers queries for other domains.
    pub(crate) recursion: bool,
}

struct Writer<'a> {
    query: &'a Query<'a>,
    builder: AnswerBuilder<Target>,
    answers: usize,
    full: bool,
    /// The addresses of the host names in SRV records.
    additional: Vec<(OwnedName, IpAddr)>,
}

impl<'a> Writer<'a> {
    fn new(query: &'a Query<'a>, rcode: Rcode, ours: Flags) -> Option<Self> {
        let mut builder = MessageBuilder::from_target(HashCompressor::new(Vec::with_capacity(512))).ok()?;
        builder.header_mut().set_aa(true);
        builder.header_mut().set_ra(ours.recursion);
        // `push` refuses messages that reach the limit, so the limit is one more than the available size.
        builder.set_push_limit(query.room + 1 - if query.edns { OPT_SIZE } else { 0 });
        let builder = builder.start_answer(query.message, rcode).ok()?;
        Some(Self { query, builder, answers: 0, full: false, additional: Vec::new() })
    }

    fn wants(&self, record_type: Rtype) -> bool {
        self.query.record_type == record_type || self.query.record_type == Rtype::ANY
    }

    /// Adds a record for the queried name. Returns false if there is no room.
    fn push(&mut self, data: impl ComposeRecordData) -> bool {
        let Ok(question) = self.query.message.sole_question() else { return false };
        self.full = self.builder.push((question.into_qname(), Ttl::ZERO, data)).is_err();
        self.answers += usize::from(!self.full);
        !self.full
    }

    fn address(&mut self, address: IpAddr) -> bool {
        match address {
            IpAddr::V4(address) if self.wants(Rtype::A) => self.push(A::new(address)),
            IpAddr::V6(address) if self.wants(Rtype::AAAA) => self.push(Aaaa::new(address)),
            _ => true,
        }
    }

    fn apex(&mut self, zone: &[String]) {
        let Some(soa) = start_of_authority(zone) else { return };
        if self.wants(Rtype::NS) {
            self.push(Ns::new(soa.mname().clone()));
        }
        if self.wants(Rtype::SOA) {
            self.push(soa);
        }
    }

    fn service(&mut self, instances: &[ServiceAddress], domain: &str, seed: u64) {
        if self.query.record_type == Rtype::SRV {
            for position in Shuffled::new(instances.len(), seed) {
                if !self.instance(&instances[position], domain) {
                    return;
                }
            }
            return;
        }
        let mut seen = BTreeSet::new();
        for position in Shuffled::new(instances.len(), seed) {
            if let Host::Address(address) = &instances[position].host
                && seen.insert(*address)
                && !self.address(*address)
            {
                return;
            }
        }
    }

    /// A name with an alias has no other records. The addresses of the alias are included, so that clients need no second query.
    fn alias(&mut self, name: &str, addresses: &[IpAddr]) {
        let Some(alias) = host_name(name).filter(|_| has_alias(self.query.record_type)) else { return };
        if !self.push(Cname::new(alias.clone())) {
            return;
        }
        for address in addresses {
            let pushed = match address {
                IpAddr::V4(address) => self.builder.push((&alias, Ttl::ZERO, A::new(*address))),
                IpAddr::V6(address) => self.builder.push((&alias, Ttl::ZERO, Aaaa::new(*address))),
            };
            if pushed.is_err() {
                self.full = true;
                return;
            }
        }
    }

    fn instance(&mut self, instance: &ServiceAddress, domain: &str) -> bool {
        let datacenter = instance.datacenter.as_str();
        let target = match (&instance.host, &instance.node) {
            (Host::Name(name), _) => host_name(name),
            (Host::Address(_), Some(node)) => node_name(node, datacenter, domain),
            (Host::Address(_), None) => None,
        };
        let target = target.or_else(|| match instance.host {
            Host::Address(address) => name([hex(address).as_str(), "addr", datacenter, domain]),
            Host::Name(_) => None,
        });
        // Only host names that do not fit in a DNS message have no target.
        let Some(target) = target else { return true };
        let added = self.push(Srv::new(1, 1, instance.port, target.clone()));
        if let (true, Host::Address(address)) = (added, &instance.host) {
            self.additional.push((target, *address));
        }
        added
    }

    fn node(&mut self, node: &NodeRecord, seed: u64) {
        for position in Shuffled::new(node.addresses.len(), seed) {
            if !self.address(node.addresses[position]) {
                return;
            }
        }
        if self.query.record_type != Rtype::TXT {
            return;
        }
        for (key, value) in &node.meta {
            let mut text = TxtBuilder::<Vec<u8>>::new();
            let text = text.append_slice(format!("{key}={value}").as_bytes()).and_then(|()| text.finish());
            if text.is_ok_and(|text| !self.push(text)) {
                return;
            }
        }
    }

    fn pointer(&mut self, node: &NodeRecord, domain: &str) {
        if let (true, Some(name)) = (self.wants(Rtype::PTR), node_name(&node.name, &node.datacenter, domain)) {
            self.push(Ptr::new(name));
        }
    }

    /// Adds the sections after the answers: the zone's SOA record if there are no answers, the OPT record, and the addresses of SRV
    /// targets, as far as there is room.
    fn finish(mut self, zone: &[String]) -> Vec<u8> {
        if self.full && self.query.room < usize::from(u16::MAX) {
            self.builder.header_mut().set_tc(true);
        }
        let mut authority = self.builder.authority();
        if self.answers == 0
            && let (Some(soa), Some(owner)) = (start_of_authority(zone), name(zone.iter().map(String::as_str)))
        {
            let _ = authority.push((owner, Ttl::ZERO, soa));
        }
        let mut additional = authority.additional();
        additional.set_push_limit(self.query.room + 1);
        if self.query.edns {
            let _ = additional.opt(|opt| {
                opt.set_udp_payload_size(MAX_DATAGRAM_SIZE);
                Ok(())
            });
        }
        let mut seen = BTreeSet::new();
        for (owner, address) in self.additional {
            if seen.insert((owner.clone(), address)) && push_address(&mut additional, owner, address).is_err() {
                break;
            }
        }
        additional.finish().into_target()
    }
}

fn push_address(builder: &mut AdditionalBuilder<Target>, owner: OwnedName, address: IpAddr) -> Result<(), PushError> {
    match address {
        IpAddr::V4(address) => builder.push((owner, Ttl::ZERO, A::new(address))),
        IpAddr::V6(address) => builder.push((owner, Ttl::ZERO, Aaaa::new(address))),
    }
}

/// The SOA record of the zone. Its minimum is 0, so resolvers do not cache missing names.
fn start_of_authority(zone: &[String]) -> Option<Soa<OwnedName>> {
    let labels = || zone.iter().map(String::as_str);
    let server = name(["ns"].into_iter().chain(labels()))?;
    let contact = name(["hostmaster"].into_iter().chain(labels()))?;
    let seconds = Ttl::from_secs;
    Some(Soa::new(server, contact, Serial::from(1), seconds(3600), seconds(600), seconds(86_400), Ttl::ZERO))
}

/// Whether a query for this record type is answered with an alias.
pub(crate) fn has_alias(record_type: Rtype) -> bool {
    [Rtype::A, Rtype::AAAA, Rtype::CNAME, Rtype::ANY].contains(&record_type)
}

fn node_name(node: &str, datacenter: &str, domain: &str) -> Option<OwnedName> {
    name(node.split('.').chain(["node", datacenter, domain]))
}

pub(crate) fn host_name(text: &str) -> Option<OwnedName> {
    name(text.trim_end_matches('.').split('.'))
}

/// `None` if a label is empty or longer than 63 bytes, or the name is longer than 255 bytes.
fn name<'a>(labels: impl IntoIterator<Item = &'a str>) -> Option<OwnedName> {
    let mut builder = NameBuilder::new_vec();
    for label in labels {
        if label.is_empty() {
            return None;
        }
        builder.append_label(label.as_bytes()).ok()?;
    }
    builder.into_name().ok()
}

/// The numbers below `length` in random order. They are drawn one at a time, because most answers have room for only a few of 10,000
/// instances.
struct Shuffled {
    order: Vec<u32>,
    next: usize,
    seed: u64,
}

impl Shuffled {
    fn new(length: usize, seed: u64) -> Self {
        Self { order: (0..u32::try_from(length).unwrap_or(u32::MAX)).collect(), next: 0, seed }
    }
}

impl Iterator for Shuffled {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        let left = self.order.len() - self.next;
        if left == 0 {
            return None;
        }
        self.seed = split_mix(self.seed);
        let drawn = self.next + (self.seed % left as u64) as usize;
        self.order.swap(self.next, drawn);
        self.next += 1;
        Some(self.order[self.next - 1] as usize)
    }
}
