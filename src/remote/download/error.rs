//! Why a download failed. No variant holds a URL: it may contain a signature or a password.

use std::error::Error;
use std::io;
use std::time::Duration;

use pannier_files::room::Refusal;
use pannier_util::errors::root_cause;
use rustls::{CertificateError, InvalidMessage};

use crate::digest::Digest;

#[derive(Debug, Clone, thiserror::Error)]
pub enum DownloadError {
    #[error("the server cannot be reached: {0}")]
    Unreachable(String),
    #[error("the server's certificate is not accepted: {0}")]
    Certificate(String),
    #[error("the transfer was interrupted: {0}")]
    Interrupted(String),
    #[error("the server sent nothing for too long")]
    Silent,
    #[error("the server answered with status {code}{}{}", shown_reason(reason.as_deref()), shown_delay(*retry_after))]
    Status { code: u16, retry_after: Option<Duration>, reason: Option<String> },
    #[error("the content has the digest {received}, not {expected}: it is damaged or was replaced")]
    WrongDigest { expected: Digest, received: Digest },
    #[error("it is larger than {max_size} bytes")]
    TooLarge { max_size: u64 },
    #[error("cannot write it: {0}")]
    File(String),
    #[error(transparent)]
    NoRoom(#[from] Refusal),
    #[error("{0}")]
    Other(String),
}

impl DownloadError {
    /// Whether the same request may succeed later.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Unreachable(_) | Self::Certificate(_) | Self::Interrupted(_) | Self::Silent => true,
            // GitHub reports its rate limits with 403.
            Self::Status { code: 403, retry_after, .. } => retry_after.is_some(),
            Self::Status { code, .. } => matches!(code, 408 | 425 | 429 | 500..=599),
            Self::WrongDigest { .. } | Self::TooLarge { .. } | Self::File(_) | Self::NoRoom(_) | Self::Other(_) => false,
        }
    }

    /// How long the server has asked to wait.
    pub fn retry_after(&self) -> Option<Duration> {
        if let Self::Status { retry_after, .. } = self { *retry_after } else { None }
    }
}

/// A server's own words, to be appended to a message.
pub fn shown_reason(reason: Option<&str>) -> String {
    reason.map(|reason| format!(" ({reason})")).unwrap_or_default()
}

fn shown_delay(delay: Option<Duration>) -> String {
    delay.map(|delay| format!(", and asks to wait {} s", delay.as_secs())).unwrap_or_default()
}

/// The TLS error among the causes. `source` of an `io::Error` skips the error that it wraps.
fn tls_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    if let Some(tls) = error.downcast_ref() {
        return Some(tls);
    }
    match error.downcast_ref::<io::Error>() {
        Some(wrapper) => tls_error(wrapper.get_ref()?),
        None => tls_error(error.source()?),
    }
}

impl From<reqwest::Error> for DownloadError {
    fn from(error: reqwest::Error) -> Self {
        let error = error.without_url();
        let reason = match tls_error(&error) {
            Some(rustls::Error::InvalidCertificate(CertificateError::Other(other))) => return Self::Certificate(other.0.to_string()),
            Some(rustls::Error::InvalidCertificate(problem)) => return Self::Certificate(problem.to_string()),
            Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
                "it does not use TLS: write http://, or, for a registry, set `plain_http` in the node's configuration".to_owned()
            }
            _ => root_cause(&error),
        };
        if error.is_connect() {
            Self::Unreachable(reason)
        } else if error.is_timeout() {
            Self::Silent
        } else if error.is_builder() {
            Self::Other(reason)
        } else {
            Self::Interrupted(reason)
        }
    }
}

impl From<io::Error> for DownloadError {
    fn from(error: io::Error) -> Self {
        Self::File(error.to_string())
    }
}
