//! The TXT record that answers the challenge `dns-01`.

mod lookup;
mod program;
mod update;

use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use tokio::time::Instant;

use self::lookup::Resolver;
use crate::settings::DnsSettings;
use crate::{AcmeError, names};
use pannier_util::backoff::Backoff;

pub use update::Algorithm;

pub(crate) const PORT: u16 = 53;

pub struct Record<'a> {
    settings: &'a DnsSettings,
    resolver: Resolver,
    /// `_acme-challenge.HOST`, or the name to which its CNAME leads.
    name: String,
    value: String,
}

#[derive(Clone, Copy)]
enum Action {
    Add,
    Remove,
}

/// A name server with all its addresses.
struct NameServer {
    name: String,
    addresses: Vec<SocketAddr>,
}

impl<'a> Record<'a> {
    /// Finds out where the record belongs.
    pub async fn locate(settings: &'a DnsSettings, host: &str, key_authorization: &str) -> Result<Self, AcmeError> {
        let resolver = Resolver::new(&settings.resolvers);
        let name = resolver.follow_aliases(format!("_acme-challenge.{}", names::base(host))).await?;
        Ok(Self { settings, resolver, name, value: URL_SAFE_NO_PAD.encode(digest(&SHA256, key_authorization.as_bytes())) })
    }

    /// Adds the record, and waits until all authoritative servers have it. A CA that finds no record does not look again.
    pub async fn publish(&self) -> Result<(), AcmeError> {
        let servers = self.name_servers().await?;
        // A former leader may have added it, and some providers refuse a duplicate.
        if self.check(&servers).await.is_err() {
            self.change(Action::Add).await?;
        }
        let started = Instant::now();
        let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
        while let Err(error) = self.check(&servers).await {
            if started.elapsed() >= self.settings.timeout {
                return Err(error);
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
        tokio::time::sleep(self.settings.delay).await;
        Ok(())
    }

    pub async fn remove(&self) -> Result<(), AcmeError> {
        self.change(Action::Remove).await
    }

    async fn change(&self, action: Action) -> Result<(), AcmeError> {
        match (&self.settings.program, &self.settings.update_server) {
            (Some(path), _) => program::run(path, action, self).await,
            (None, Some(server)) => update::send(server, &self.resolver.zone_of(&self.name).await?, action, self).await,
            (None, None) => Err(AcmeError::Dns("set `certificates.dns.program` or `certificates.dns.update_server`".to_owned())),
        }
    }

    async fn name_servers(&self) -> Result<Vec<NameServer>, AcmeError> {
        if self.settings.name_servers.is_empty() {
            return self.resolver.name_servers(&self.resolver.zone_of(&self.name).await?).await;
        }
        Ok(self.settings.name_servers.iter().map(|address| NameServer { name: address.to_string(), addresses: vec![*address] }).collect())
    }

    /// Succeeds if the servers that answer have the record. A CA also skips a server that is down.
    async fn check(&self, servers: &[NameServer]) -> Result<(), AcmeError> {
        let mut has_answer = false;
        for server in servers {
            let Some(texts) = lookup::texts(&server.addresses, &self.name).await else { continue };
            if !texts.contains(&self.value) {
                let advice = "check that the right zone is changed, or increase `certificates.dns.timeout`";
                return Err(AcmeError::Dns(format!("{} does not have the TXT record {}: {advice}", server.name, self.name)));
            }
            has_answer = true;
        }
        let advice = "let the servers reach them on port 53, or set `certificates.dns.name_servers`";
        if has_answer { Ok(()) } else { Err(AcmeError::Dns(format!("no name server of {} answers: {advice}", self.name))) }
    }
}
