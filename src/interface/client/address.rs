//! Where an agent listens: `http://host:port` or `unix:///path/to/socket`.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use super::error::ClientError;
use pannier_model::node::DEFAULT_HTTP_PORT;

/// The address of an agent's HTTP API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// `host:port`.
    Http { authority: String },
    /// As [`Self::Http`], over TLS. A name may lack its port, which the client then finds out.
    Https { authority: String },
    /// The path of a Unix socket.
    Unix { path: PathBuf },
}

impl Address {
    /// The authority to put into a request's URI and `Host` header.
    pub(super) fn authority(&self) -> &str {
        match self {
            Self::Http { authority } | Self::Https { authority } => authority,
            Self::Unix { .. } => "localhost",
        }
    }

    /// The host of an HTTPS address that names no port.
    pub(super) fn host_without_port(&self) -> Option<&str> {
        match self {
            Self::Https { authority } if !authority.contains(':') => Some(authority),
            _ => None,
        }
    }

    /// Whether this is plain HTTP to an agent on this machine. Every local user can connect in this way.
    pub(super) fn is_plain_loopback(&self) -> bool {
        let Self::Http { authority } = self else { return false };
        authority.parse::<hyper::http::uri::Authority>().is_ok_and(|authority| is_on_this_machine(authority.host()))
    }
}

impl FromStr for Address {
    type Err = ClientError;

    fn from_str(text: &str) -> Result<Self, ClientError> {
        let invalid = |reason| ClientError::InvalidAddress { address: text.to_owned(), reason };
        if let Some(path) = text.strip_prefix("unix://") {
            if path.is_empty() {
                return Err(invalid("the path of the socket is missing"));
            }
            return Ok(Self::Unix { path: path.into() });
        }
        let (is_secure, rest) = match text.split_once("://") {
            Some(("http", rest)) => (Some(false), rest),
            Some(("https", rest)) => (Some(true), rest),
            Some(_) => return Err(invalid("the scheme has to be http, https or unix")),
            None => (None, text),
        };
        // The address of a page of the web interface also names the API.
        let authority = rest.split_once("/ui/").map_or(rest, |(authority, _)| authority).trim_end_matches('/');
        let authority = authority.strip_suffix("/ui").unwrap_or(authority);
        if authority.is_empty() || authority.contains(['/', '?', '#', '@', ' ']) {
            return Err(invalid("expected http://host:port or unix:///path"));
        }
        let parsed: hyper::http::uri::Authority = authority.parse().map_err(|_| invalid("expected http://host:port or unix:///path"))?;
        // Agents on other machines use HTTPS by default. Assume it, so that a token is not sent unencrypted by mistake.
        let is_secure = is_secure.unwrap_or_else(|| !is_on_this_machine(parsed.host()));
        let port = authority.strip_prefix(parsed.host()).unwrap_or_default();
        if let Some(number) = port.strip_prefix(':') {
            number.parse::<u16>().map_err(|_| invalid("the port has to be a number up to 65535"))?;
        }
        // The ingress serves the API only by name.
        let may_be_ingress = is_secure && parsed.host().trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_err();
        let authority = if port.is_empty() && !may_be_ingress { format!("{authority}:{DEFAULT_HTTP_PORT}") } else { authority.to_owned() };
        Ok(if is_secure { Self::Https { authority } } else { Self::Http { authority } })
    }
}

fn is_on_this_machine(host: &str) -> bool {
    host == "localhost" || host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http { authority } => write!(f, "http://{authority}"),
            Self::Https { authority } => write!(f, "https://{authority}"),
            Self::Unix { path } => write!(f, "unix://{}", path.display()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_forms_people_write() {
        for (text, shown) in [
            ("http://127.0.0.1:4646", "http://127.0.0.1:4646"),
            ("http://127.0.0.1:4646/", "http://127.0.0.1:4646"),
            ("http://nomad.example", "http://nomad.example:4646"),
            ("10.0.0.1:80", "https://10.0.0.1:80"),
            ("nomad.example:4646", "https://nomad.example:4646"),
            ("127.0.0.1:80", "http://127.0.0.1:80"),
            ("localhost", "http://localhost:4646"),
            ("localhost:4646/", "http://localhost:4646"),
            ("[::1]:4646", "http://[::1]:4646"),
            ("http://[::1]:4646", "http://[::1]:4646"),
            ("https://10.0.0.1", "https://10.0.0.1:4646"),
            ("https://api.example", "https://api.example"),
            ("api.example/ui", "https://api.example"),
            ("https://api.example/ui/jobs?q=a", "https://api.example"),
            ("unix:///run/pannier.sock", "unix:///run/pannier.sock"),
        ] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), shown, "{text}");
        }
    }

    #[test]
    fn refuses_the_rest_with_a_reason() {
        for text in ["", "http://", "unix://", "ftp://a", "http://a/v1/jobs", "http://a:99999", "http://a:", "http://a b"] {
            assert!(matches!(text.parse::<Address>(), Err(ClientError::InvalidAddress { .. })), "{text}");
        }
    }
}
