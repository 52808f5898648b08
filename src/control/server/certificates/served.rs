//! What the ingresses get: certificates with their keys, and the responses to open challenges.

use std::fmt;

use super::keys::KeyOwner;
use crate::Server;
use pannier_model::Text;
use pannier_model::certificate::{Certificate, ChallengeType};
use pannier_state::{State, Table};

/// [`Server::served_certificates`] depends only on these tables.
pub const TABLES: [Table; 1] = [Table::Certificates];

#[derive(Debug, Default)]
pub struct ServedCertificates {
    pub certificates: Vec<ServedCertificate>,
    pub http_challenges: Vec<HttpChallenge>,
    /// Self-signed certificates for handshakes with the protocol `acme-tls/1`. `host` is the server name that the CA sends.
    pub alpn_challenges: Vec<ServedCertificate>,
}

pub struct ServedCertificate {
    /// A name, a wildcard or an IP address, as in the route.
    pub host: Text,
    /// PEM.
    pub chain: Text,
    /// PEM.
    pub key: String,
}

/// `GET /.well-known/acme-challenge/TOKEN` returns `key_authorization`.
#[derive(Debug)]
pub struct HttpChallenge {
    pub host: Text,
    pub token: Text,
    pub key_authorization: Text,
}

impl fmt::Debug for ServedCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ServedCertificate({})", self.host)
    }
}

impl Server {
    /// The certificates of all hosts with routes, and the open challenges. Works on every server.
    pub fn served_certificates(&self, state: &State) -> ServedCertificates {
        let mut served = ServedCertificates::default();
        for row in state.objects::<Certificate>() {
            let host = || row.host.clone();
            if row.unused_since.is_none() {
                served.certificates.extend(self.served_certificate(state, row));
            }
            let Some((order, response)) = row.order.as_ref().and_then(|order| Some((order, order.response.clone()?))) else { continue };
            match order.challenge {
                ChallengeType::Http => {
                    let challenge = HttpChallenge { host: host(), token: response.token, key_authorization: response.key_authorization };
                    served.http_challenges.push(challenge);
                }
                ChallengeType::TlsAlpn => {
                    let made = pannier_acme::alpn_certificate(&row.host, &response.key_authorization);
                    let host = pannier_acme::names::server_name(&row.host).into();
                    served.alpn_challenges.extend(made.ok().map(|pair| ServedCertificate {
                        host,
                        chain: pair.chain.into(),
                        key: pair.key,
                    }));
                }
                ChallengeType::Dns => {}
            }
        }
        served
    }

    /// `None` if the host has no certificate, or if its key cannot be opened.
    pub(crate) fn served_certificate(&self, state: &State, row: &Certificate) -> Option<ServedCertificate> {
        let issued = row.issued.as_ref()?;
        let key = self.open_private_key(state, KeyOwner::Host(&row.host), &issued.key)?;
        Some(ServedCertificate { host: row.host.clone(), chain: issued.chain.clone(), key })
    }
}
