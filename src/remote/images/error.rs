//! Errors of pulling and loading images.

use std::path::PathBuf;
use std::time::Duration;

use pannier_download::{DownloadError, shown_reason};
use pannier_files::room::Refusal;
use pannier_util::byte_size::human_size;

#[derive(Debug, Clone, thiserror::Error)]
pub enum ImageError {
    #[error("cannot pull {image} from {registry}: {cause}")]
    Pull { image: String, registry: String, cause: Cause },
    #[error("cannot get the pushed image {image}: {cause}")]
    Pushed { image: String, cause: Cause },
    #[error("cannot load images from {}: {cause}", archive.display())]
    Load { archive: PathBuf, cause: Cause },
    #[error("cannot use {} for images: {reason}", root.display())]
    Store { root: PathBuf, reason: String },
}

impl ImageError {
    /// Whether the same request may succeed later.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Pull { cause, .. } | Self::Pushed { cause, .. } | Self::Load { cause, .. } => cause.is_temporary(),
            Self::Store { .. } => false,
        }
    }

    pub fn refusal(&self) -> Option<&Refusal> {
        match self {
            Self::Pull { cause: Cause::NoRoom(refusal), .. }
            | Self::Pushed { cause: Cause::NoRoom(refusal), .. }
            | Self::Load { cause: Cause::NoRoom(refusal), .. } => Some(refusal),
            _ => None,
        }
    }

    /// See [`Cause::is_unreachable`].
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Self::Pull { cause, .. } | Self::Pushed { cause, .. } if cause.is_unreachable())
    }
}

/// What an unpacked layer takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LayerSize {
    pub bytes: u64,
    pub entries: u64,
}

#[derive(Debug, Clone, thiserror::Error)]
pub enum Cause {
    #[error(
        "unauthorized: {problem}{}; set them with `pannier registry login`, in the task's `auth` block or in the node's configuration",
        shown_reason(reason.as_deref())
    )]
    Unauthorized { problem: &'static str, reason: Option<String> },
    #[error("{0}")]
    Credentials(String),
    #[error("the registry has no such image")]
    NotFound,
    #[error(transparent)]
    Download(DownloadError),
    #[error("it took longer than {} s", .0.as_secs())]
    TimedOut(Duration),
    /// Another node has not provided a part of the image.
    #[error("{0}")]
    Unavailable(String),
    /// The image is invalid.
    #[error("the image is refused: {0}")]
    Invalid(String),
    /// The node cannot store the image.
    #[error("cannot store it: {0}")]
    Store(String),
    #[error(transparent)]
    NoRoom(#[from] Refusal),
    /// A layer was unpacked before the disk was asked for room, and has reached the floor.
    #[error("the node's disk has no space for a layer of {}", human_size(.0.bytes))]
    DoesNotFit(LayerSize),
    /// The servers or another node cannot be reached.
    #[error("{0}")]
    Unreachable(String),
}

impl Cause {
    /// Whether the link or the source is away. Nobody has refused the image or found fault with it, and what has arrived is kept.
    pub fn is_unreachable(&self) -> bool {
        use DownloadError::{Interrupted, Silent, Unreachable};
        matches!(self, Self::Unreachable(_) | Self::TimedOut(_) | Self::Download(Unreachable(_) | Interrupted(_) | Silent))
    }

    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Self::Download(error) => error.is_temporary(),
            Self::TimedOut(_) | Self::Unavailable(_) | Self::Unreachable(_) | Self::Store(_) => true,
            Self::NoRoom(_) | Self::DoesNotFit(_) => true,
            Self::Unauthorized { .. } | Self::Credentials(_) | Self::NotFound | Self::Invalid(_) => false,
        }
    }

    /// The text without the registry's own words. They may repeat the image's name, which may contain a secret of a task.
    pub(crate) fn for_log(&self) -> String {
        let mut cause = self.clone();
        if let Self::Unauthorized { reason, .. } | Self::Download(DownloadError::Status { reason, .. }) = &mut cause {
            *reason = None;
        }
        cause.to_string()
    }

    /// Whether another registry may provide the image.
    pub(crate) fn is_registrys(&self) -> bool {
        matches!(self, Self::Unauthorized { .. } | Self::Credentials(_) | Self::NotFound | Self::Download(_) | Self::TimedOut(_))
    }

    /// Whether other credentials may help.
    pub(crate) fn is_about_credentials(&self) -> bool {
        matches!(self, Self::Unauthorized { .. } | Self::Credentials(_))
    }
}

impl From<std::io::Error> for Cause {
    fn from(error: std::io::Error) -> Self {
        Refusal::in_error(&error).map_or_else(|| Self::Store(error.to_string()), |refusal| Self::NoRoom(refusal.clone()))
    }
}

impl From<DownloadError> for Cause {
    fn from(error: DownloadError) -> Self {
        match error {
            DownloadError::NoRoom(refusal) => Self::NoRoom(refusal),
            other => Self::Download(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_does_not_get_the_words_of_a_registry() {
        let reason = Some("no access to team/hidden".to_owned());
        let status = DownloadError::Status { code: 400, retry_after: None, reason: reason.clone() };
        for cause in [Cause::Unauthorized { problem: "refused", reason }, status.into()] {
            assert!(cause.to_string().contains("hidden") && !cause.for_log().contains("hidden"), "{cause}");
        }
    }
}
