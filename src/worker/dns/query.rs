//! Parses queries.

use domain::base::iana::{Class, Opcode, OptRcode, Rcode};
use domain::base::name::{Label, ToLabelIter};
use domain::base::{Message, Rtype};

use crate::answer;

/// The protocol that a query arrived with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Udp,
    Tcp,
}

/// Size limit of UDP messages without EDNS.
const PLAIN: u16 = 512;

/// Size limit of UDP answers. Datagrams of this size pass every network without fragmentation.
pub(crate) const MAX_DATAGRAM_SIZE: u16 = 1232;

/// A query that can be answered.
pub(crate) struct Query<'a> {
    pub(crate) message: &'a Message<[u8]>,
    /// The labels of the name in lower case.
    pub(crate) labels: Vec<String>,
    pub(crate) record_type: Rtype,
    pub(crate) edns: bool,
    /// Size limit of the answer, in bytes.
    pub(crate) room: usize,
    /// The largest answer that the client accepts. Forwarded answers may be that large.
    pub(crate) accepted: usize,
}

/// Why a message gets no answer with records.
pub(crate) enum QueryError {
    /// It is not a query. Answering it could cause an endless exchange of messages.
    Silence,
    Reply(Vec<u8>),
}

impl<'a> Query<'a> {
    pub(crate) fn read(bytes: &'a [u8], transport: Transport) -> Result<Self, QueryError> {
        let message = Message::from_slice(bytes).map_err(|_| QueryError::Silence)?;
        let header = message.header();
        if header.qr() {
            return Err(QueryError::Silence);
        }
        let refuse = |rcode| Err(QueryError::Reply(answer::error(message, OptRcode::from_rcode(rcode))));
        if header.opcode() != Opcode::QUERY {
            return refuse(Rcode::NOTIMP);
        }
        let Ok(question) = message.sole_question() else { return refuse(Rcode::FORMERR) };
        if !matches!(question.qclass(), Class::IN | Class::ANY) {
            return refuse(Rcode::REFUSED);
        }
        let opt = message.opt();
        if opt.as_ref().is_some_and(|opt| opt.version() != 0) {
            return Err(QueryError::Reply(answer::error(message, OptRcode::BADVERS)));
        }
        let accepted = match (transport, &opt) {
            (Transport::Tcp, _) => u16::MAX,
            (Transport::Udp, None) => PLAIN,
            (Transport::Udp, Some(opt)) => opt.udp_payload_size().max(PLAIN),
        };
        let room = if transport == Transport::Udp { accepted.min(MAX_DATAGRAM_SIZE) } else { accepted };
        let labels = question.qname().iter_labels().filter(|label| !label.is_root()).map(text).collect();
        Ok(Self { message, labels, record_type: question.qtype(), edns: opt.is_some(), room: room.into(), accepted: accepted.into() })
    }
}

/// A label in lower case. Labels that are not valid text match no service or node.
fn text(label: &Label) -> String {
    String::from_utf8_lossy(label.as_ref()).to_ascii_lowercase()
}
