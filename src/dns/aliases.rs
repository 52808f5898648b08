//! Answers the short names of one network from a file with lines of an address and a name. All other queries go to the relay.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use crate::answer::{self, Flags, Records};
use crate::query::{Query, Transport};
use crate::relay::Relay;
use crate::server::Responder;

pub struct AliasResponder {
    /// Read for each query, because it changes while the network exists. `None` for a network without aliases.
    pub file: Option<PathBuf>,
    pub relay: Arc<Relay>,
}

impl AliasResponder {
    fn answer(&self, bytes: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let text = std::fs::read_to_string(self.file.as_ref()?).ok()?;
        let query = Query::read(bytes, transport).ok()?;
        let name = query.labels.join(".");
        let lines = text.lines().filter_map(|line| line.split_once(' ')).filter(|(_, alias)| *alias == name);
        let addresses: Vec<IpAddr> = lines.filter_map(|(address, _)| address.parse().ok()).collect();
        if addresses.is_empty() {
            return None;
        }
        // Clients choose the ids of their queries at random.
        let seed = query.message.header().id().into();
        Some(answer::answer(&query, &query.labels, "", &Records::Addresses(addresses), Flags { recursion: true }, seed))
    }
}

impl Responder for AliasResponder {
    async fn respond(&self, bytes: &[u8], transport: Transport) -> Option<Vec<u8>> {
        match self.answer(bytes, transport) {
            Some(answer) => Some(answer),
            None => self.relay.respond(bytes, transport).await,
        }
    }
}
