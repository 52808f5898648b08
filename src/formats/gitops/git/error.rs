//! Why a repository cannot be read.

use pannier_util::byte_size::human_size;

/// The messages name the way out, and contain no secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GitError {
    #[error("the repository's URL is not valid: {0}")]
    Url(&'static str),
    #[error("{0:?} is not a valid name of a branch or tag")]
    InvalidReference(String),
    #[error("the credentials have the unknown item {name:?}; the items are {known}")]
    UnknownItem { name: String, known: String },
    #[error("line {0} of the allowed signers is neither an SSH public key nor part of a PGP public key block")]
    InvalidSigner(usize),
    #[error("`{program}` is not installed on the leader; install the package {package} on every server")]
    NotInstalled { program: &'static str, package: &'static str },
    #[error("cannot reach the repository; check its URL, and the network of the servers ({0})")]
    Unreachable(String),
    #[error("the repository was not read within {seconds} s; check its host, and the network of the servers")]
    TimedOut { seconds: u64 },
    #[error("the host gets too many requests (status 429), so the polls slow down; raise -interval and add a webhook, or use -credentials")]
    Throttled,
    #[error("the host has no such repository, or hides it; check the URL, and what the credentials may read ({0})")]
    NoRepository(String),
    #[error("the repository needs a login, or does not exist; put `username` and `password` into the variable that -credentials names")]
    LoginNeeded,
    #[error("the host refused the login; check `username` and `password` in the credentials, and that they may read the repository")]
    LoginRefused,
    #[error("the host forbids the request; check what the credentials may read, and from which addresses ({0})")]
    Forbidden(String),
    #[error(
        "the host redirects the request, and credentials are not sent on; use the new URL, which often only adds `.git`; \
         a host that redirects to its login page has refused `password`"
    )]
    Redirected,
    #[error("the host's certificate is not trusted; for a private authority, put its certificate into `ca_cert` of the credentials ({0})")]
    Certificate(String),
    #[error("SSH needs a private key; put it into `ssh_key` of the variable that -credentials names")]
    KeyNeeded,
    #[error("`ssh_key` of the credentials is not a private key in OpenSSH's format")]
    InvalidKey,
    #[error("the host refused the SSH key; check the user in the URL, that the key has no passphrase, and that it may read the repository")]
    KeyRefused,
    #[error("the host's SSH key is unknown; check the output of `{scan}`, and put it into `known_hosts` of the credentials")]
    UnknownHost { scan: String },
    #[error(
        "the host's SSH key differs from `known_hosts` of the credentials; if its operator confirms a new key, store the output of `{scan}`"
    )]
    HostKeyChanged { scan: String },
    #[error("the repository has no {0}; push it, or choose another one with -branch or -tag")]
    NoReference(String),
    #[error("the repository is larger than {}; move the cluster's files into a repository of their own", human_size(*.bytes))]
    TooLarge { bytes: u64 },
    #[error("the repository has more than {0} files; move the cluster's files into a repository of their own")]
    TooManyFiles(usize),
    #[error("the commit has no directory {0:?}; create it, or correct -path")]
    NoDirectory(String),
    #[error("{0:?} has a link that leads to no directory inside the repository; correct the link, or -path")]
    BadLink(String),
    #[error("{0:?} is a submodule without a URL in .gitmodules; add it with `git submodule add`, or choose a -path without it")]
    Submodule(String),
    #[error("the submodule {path:?} cannot be fetched: {cause}")]
    SubmoduleFailed { path: String, cause: Box<GitError> },
    #[error(
        "it needs a login, and the source's credentials are only for the source's host, port and protocol; \
         give it a relative or a public URL in .gitmodules, or give its repository a source of its own"
    )]
    OtherHost,
    #[error("{0:?} is stored in Git LFS, which is not fetched; commit the file itself, or choose a -path without it")]
    LargeFilePointer(String),
    #[error("commit {0} is not signed, and the source takes only signed commits; push a signed one")]
    Unsigned(String),
    #[error("commit {commit} has no valid signature of an allowed signer; push one that has, or add its {kind} key to -signers ({detail})")]
    UntrustedSignature { commit: String, kind: &'static str, detail: String },
    #[error("git failed: {0}")]
    Failed(String),
}

impl GitError {
    /// Whether the same request may succeed later, without any change by the user.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::TimedOut { .. } | Self::Throttled)
    }

    pub fn is_throttled(&self) -> bool {
        match self {
            Self::SubmoduleFailed { cause, .. } => cause.is_throttled(),
            other => matches!(other, Self::Throttled),
        }
    }
}

/// Finds the cause in what `git` has printed; its exit code is the same for all. `message` is the part that may be shown, and `scan`
/// the command that prints the host's keys.
pub(super) fn classify(printed: &str, message: String, has_login: bool, scan: String) -> GitError {
    let has = |texts: &[&str]| texts.iter().any(|text| printed.contains(text));
    if has(&["has changed and you have requested", "REVOKED"]) {
        GitError::HostKeyChanged { scan }
    } else if has(&["Host key verification failed"]) {
        GitError::UnknownHost { scan }
    } else if has(&["Load key"]) {
        GitError::InvalidKey
    } else if has(&["Permission denied (", "Public key authentication failed"]) {
        GitError::KeyRefused
    } else if has(&["could not read Username", "Authentication failed", "returned error: 401"]) {
        if has_login { GitError::LoginRefused } else { GitError::LoginNeeded }
    } else if has(&["unable to update url base"]) {
        // A redirect to a login page. Its address differs at each poll.
        GitError::LoginNeeded
    } else if has(&["returned error: 403"]) {
        // The host names the cause, such as single sign-on or a list of addresses.
        GitError::Forbidden(message)
    } else if has(&["returned error: 429", "HTTP 429"]) {
        GitError::Throttled
    } else if has(&["returned error: 30"]) {
        GitError::Redirected
    } else if has(&[
        "certificate verif",
        "server verification",
        "SSL certificate",
        "certificate subject",
        "setting certificate",
        "SSL CA cert",
    ]) {
        GitError::Certificate(message)
    } else if has(&[
        "unable to access",
        "ssh: connect to",
        "ssh: Could not resolve",
        "Connection timed",
        "Connection closed",
        "Connection reset",
    ]) {
        GitError::Unreachable(message)
    } else if has(&["not found", "not appear to be a git repository", "could not be found"]) {
        GitError::NoRepository(message)
    } else {
        GitError::Failed(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_forges_and_of_other_versions_name_their_cause() {
        let message = || "message".to_owned();
        for (printed, expected) in [
            ("unable to access 'x': server verification failed: certificate signer not trusted.", GitError::Certificate(message())),
            ("unable to access 'x': The requested URL returned error: 403", GitError::Forbidden(message())),
            ("unable to access 'x': The requested URL returned error: 429", GitError::Throttled),
            ("fatal: unable to update url base from redirection:", GitError::LoginNeeded),
            ("remote: Public key authentication failed.", GitError::KeyRefused),
            ("kex_exchange_identification: read: Connection reset by peer", GitError::Unreachable(message())),
        ] {
            assert_eq!(classify(printed, message(), false, String::new()), expected);
        }
    }
}
