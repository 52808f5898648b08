//! Errors of fetching artifacts. No message contains a password, a token or the parameters of a URL.

use std::io;

use pannier_download::DownloadError;
use pannier_files::room::Refusal;

#[derive(Debug, thiserror::Error)]
#[error("failed to download artifact \"{artifact}\": {problem}")]
pub struct ArtifactError {
    /// The source in the form of [`shown`].
    pub artifact: String,
    pub problem: Problem,
}

impl ArtifactError {
    /// Whether another attempt on this node would fail, too.
    pub fn is_permanent(&self) -> bool {
        matches!(self.problem, Problem::Invalid(_))
    }

    pub fn refusal(&self) -> Option<&Refusal> {
        match &self.problem {
            Problem::NoRoom(refusal) => Some(refusal),
            _ => None,
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Problem {
    /// The artifact block is invalid.
    #[error("{0}")]
    Invalid(String),
    #[error("{error}{}", advice(error))]
    Download { error: DownloadError },
    #[error("it took longer than {0}; the agent's configuration has the limit (client.artifact)")]
    TooSlow(String),
    #[error("{0}")]
    Checksum(String),
    #[error(
        "this node gives jobs no keys for the profile {0:?}; it reads ~/.aws only if client.artifact.set_environment_variables has HOME"
    )]
    NoProfile(String),
    #[error("git: {0}")]
    Git(String),
    #[error("cannot put it into the task's directory: {0}")]
    Place(String),
    #[error("cannot keep it in {directory} meanwhile: {error}")]
    Scratch { directory: String, error: io::Error },
    #[error(transparent)]
    NoRoom(#[from] Refusal),
    #[error("the repository does not fit on the node's disk; `pannier node status` shows what fills it")]
    RepositoryTooLarge,
}

impl From<DownloadError> for Problem {
    fn from(error: DownloadError) -> Self {
        match error {
            DownloadError::NoRoom(refusal) => Self::NoRoom(refusal),
            error => Self::Download { error },
        }
    }
}

fn advice(error: &DownloadError) -> &'static str {
    match error {
        DownloadError::Status { code: 401 | 403, .. } => {
            ": it wants other credentials; give them in the URL, in `headers` or in `options`; see `pannier docs containers`"
        }
        DownloadError::Status { code: 404 | 410, .. } => ": there is no such file",
        DownloadError::TooLarge { .. } => "; client.artifact.http_max_size in the agent's configuration allows more",
        _ => "",
    }
}

/// A source without parts that may be secret: user, password and parameters.
pub fn shown(source: &str) -> String {
    let address = source.split('?').next().unwrap_or_default();
    let Some((scheme, rest)) = address.split_once("://") else { return address.to_owned() };
    let host_end = rest.find('/').unwrap_or(rest.len());
    let host = rest[..host_end].rsplit('@').next().unwrap_or_default();
    format!("{scheme}://{host}{}", &rest[host_end..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_not_shown() {
        assert_eq!(shown("https://me:pass@a.b/c@d?token=x"), "https://a.b/c@d");
        assert_eq!(shown("git::https://token@a.b/c.git//d?ref=x"), "git::https://a.b/c.git//d");
        assert_eq!(shown("git@a.b:c/d.git?sshkey=x"), "git@a.b:c/d.git");
    }
}
