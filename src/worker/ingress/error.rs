//! Why the ingress, or a part of its table, does not work.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::{fmt, io};

use serde::{Deserialize, Serialize};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "the ingress cannot listen on {address}: port {port} is taken; stop the program that uses it (`ss -tulpn 'sport = :{port}'` \
         names it), or set `{setting}` in the `ingress` block to another port",
        port = address.port()
    )]
    PortTaken { address: SocketAddr, setting: &'static str },
    #[error(
        "the ingress may not listen on {address}; run the agent as root, or set `{setting}` in the `ingress` block to a port above 1023"
    )]
    PortForbidden { address: SocketAddr, setting: &'static str },
    #[error("the ingress cannot listen on {address}: {cause}; check that the listener's address belongs to this machine")]
    Listen { address: SocketAddr, cause: io::Error },
    #[error("the ingress cannot write {}: {cause}; check that the directory exists, its permissions and its free space", path.display())]
    File { path: PathBuf, cause: io::Error },
    #[error("the proxy process of the ingress does not reply: {0}; the agent starts another one")]
    Process(io::Error),
    #[error("the ingress was stopped")]
    Stopped,
}

/// A part of a table that is not served. The other parts are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    pub subject: Subject,
    pub message: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    /// The route with this ID.
    Route(String),
    /// The certificate with this first host.
    Certificate(String),
}

impl fmt::Display for Problem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.subject {
            Subject::Route(id) => write!(formatter, "route {id}: {}", self.message),
            Subject::Certificate(host) => write!(formatter, "certificate of {host}: {}", self.message),
        }
    }
}
