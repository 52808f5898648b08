//! The names that a job takes for itself, and the lines with which it shares them.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use crate::ingress::{Claim as Address, Ingress};
use crate::{Job, JobKey, Text};
use pannier_util::glob;

/// The key in a job's `meta` with its [`Share`]s, separated by semicolons or line breaks.
pub const SHARE_KEY: &str = "pannier_share";

/// A name that other jobs could use, too. All but paths are in lower case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Claim {
    /// The path is a prefix of whole segments, or a plain prefix if it ends with `*`. It is empty for a whole host, and for a port.
    Route {
        address: Address,
        path: Text,
    },
    Network(Text),
    /// A name that the node computes ends with `*`, in place of its first variable.
    Service(Text),
    /// A pushed image, without its tag. Its name decides who owns it, so [`Job::claims`] has none.
    Image(Text),
}

/// A line such as `network shop_default with blog, wiki`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Share {
    claim: Claim,
    /// Globs for jobs and projects of the same namespace.
    recipients: Vec<Text>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ShareError {
    #[error("{0:?} is not a line such as \"network shop_default with blog\"")]
    Form(String),
    #[error("{0:?} cannot be shared: write host, tcp, udp, network, service or image")]
    Kind(String),
    #[error("{0:?} is not a port")]
    Port(String),
    #[error("{0:?} is not a host such as shop.example.org or shop.example.org/blog")]
    Host(String),
    #[error(
        "cannot share with {0:?}: names are shared only within a namespace, so run both jobs in one and write only the id, with `*` for \
         a `/` or `@` in it"
    )]
    Namespace(String),
}

impl Claim {
    /// The first word of a [`Share`].
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Route { address: Address::Host { .. }, .. } => "host",
            Self::Route { address: Address::Tcp(_), .. } => "tcp",
            Self::Route { address: Address::Udp(_), .. } => "udp",
            Self::Network(_) => "network",
            Self::Service(_) => "service",
            Self::Image(_) => "image",
        }
    }

    /// The second word of a [`Share`].
    pub fn name(&self) -> String {
        match self {
            Self::Route { address: address @ Address::Host { domain, label }, path } => {
                if domain.is_empty() || address.is_any_host() {
                    format!("{label}{path}")
                } else {
                    format!("{label}.{domain}{path}")
                }
            }
            Self::Route { address: Address::Tcp(port) | Address::Udp(port), .. } => port.to_string(),
            Self::Network(name) | Self::Service(name) | Self::Image(name) => name.to_string(),
        }
    }

    /// Whether `other` is the same name, or a path below this one on the same host.
    pub fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Route { address, path }, Self::Route { address: other, path: inner }) => address == other && covers_path(path, inner),
            _ => self == other,
        }
    }

    /// The fixed start of a service name that the node computes.
    pub fn computed_prefix(&self) -> Option<&str> {
        let Self::Service(name) = self else { return None };
        name.strip_suffix('*')
    }

    fn service(name: &str) -> Self {
        let pattern = name.split_once("${").map_or_else(|| name.to_owned(), |(prefix, _)| format!("{prefix}*"));
        Self::Service(pattern.to_ascii_lowercase().into())
    }

    fn parse(kind: &str, name: &str) -> Result<Self, ShareError> {
        let port = || name.parse::<u16>().map_err(|_| ShareError::Port(name.to_owned()));
        match kind {
            "host" => {
                let (host, path) = name.split_at(name.find('/').unwrap_or(name.len()));
                if host.is_empty() || host.ends_with(':') {
                    return Err(ShareError::Host(name.to_owned()));
                }
                Ok(Self::Route { address: Address::host(&host.to_ascii_lowercase()), path: path.trim_end_matches('/').into() })
            }
            "tcp" => Ok(Self::Route { address: Address::Tcp(port()?), path: "".into() }),
            "udp" => Ok(Self::Route { address: Address::Udp(port()?), path: "".into() }),
            "network" => Ok(Self::Network(name.to_ascii_lowercase().into())),
            "image" => Ok(Self::Image(name.to_ascii_lowercase().into())),
            "service" => Ok(Self::service(name)),
            _ => Err(ShareError::Kind(kind.to_owned())),
        }
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind(), self.name())
    }
}

impl Share {
    /// Whether the line gives `claim` to the job or project with this id.
    pub fn gives(&self, claim: &Claim, recipient: &str) -> bool {
        let names_it = match (&self.claim, claim) {
            (Claim::Route { address, path }, Claim::Route { address: wanted, path: inner }) => {
                (address == wanted || wanted.wildcard().as_ref() == Some(address)) && covers_path(path, inner)
            }
            (Claim::Network(pattern), Claim::Network(name)) | (Claim::Service(pattern), Claim::Service(name)) => {
                glob::matches(pattern, name)
            }
            (Claim::Image(pattern), Claim::Image(name)) => glob::matches(pattern, name),
            _ => false,
        };
        names_it && self.recipients.iter().any(|pattern| glob::matches(pattern, recipient))
    }
}

impl FromStr for Share {
    type Err = ShareError;

    fn from_str(line: &str) -> Result<Self, ShareError> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [kind, name, "with", rest @ ..] = words.as_slice() else { return Err(ShareError::Form(line.to_owned())) };
        let recipients: Vec<Text> = rest.join(" ").split(',').map(|id| Text::from(id.trim())).collect();
        if recipients.iter().any(|id| id.is_empty() || id.contains(' ')) {
            return Err(ShareError::Form(line.to_owned()));
        }
        if let Some(qualified) = recipients.iter().find(|id| id.contains(['/', '@'])) {
            return Err(ShareError::Namespace(qualified.to_string()));
        }
        Ok(Self { claim: Claim::parse(kind, name)?, recipients })
    }
}

impl Job {
    /// For whom the job holds its names: its project, else its parent, else itself.
    pub fn owner(&self) -> JobKey {
        let id = self.project().or_else(|| self.one_off_of()).or(self.parent_id.as_deref()).unwrap_or(&self.key.id);
        JobKey::new(self.key.namespace.clone(), id)
    }

    /// A stopped job has the same claims as a running one.
    pub fn claims(&self) -> BTreeSet<Claim> {
        let mut claims = BTreeSet::new();
        for routed in self.ingresses() {
            let path = claimed_path(routed.ingress);
            claims.extend(routed.ingress.claims().into_iter().map(|address| Claim::Route { address, path: path.clone() }));
        }
        for group in &self.groups {
            claims.extend(group.container_networks().map(|network| Claim::Network(network.name.to_ascii_lowercase().into())));
            claims.extend(group.all_services().map(|service| Claim::service(&service.name)));
        }
        claims
    }

    /// Validation refuses a job for which this yields an error.
    pub fn shares(&self) -> impl Iterator<Item = Result<Share, ShareError>> {
        let text = self.meta.get(SHARE_KEY).map_or("", |text| &**text);
        text.split([';', '\n']).map(str::trim).filter(|line| !line.is_empty()).map(Share::from_str)
    }

    /// The entries of `meta` whose change replaces instances.
    pub fn instance_meta(&self) -> impl Iterator<Item = (&Text, &Text)> {
        let about_the_job = [SHARE_KEY, crate::project::DEFAULTS_KEY, crate::shared_data::SHARED_KEY, crate::shared_data::UNSHARED_KEY];
        self.meta.iter().filter(move |(key, _)| !about_the_job.contains(&&***key))
    }
}

/// The path in the [`Claim::Route`]s of a block.
pub fn claimed_path(block: &Ingress) -> Text {
    let path = &block.path;
    let is_plain_prefix = block.tagged.as_ref().is_some_and(|tagged| !tagged.is_exact);
    if !is_plain_prefix || path.is_empty() {
        return path.clone();
    }
    path.strip_suffix('/').map_or_else(|| Text::from(format!("{path}*")), Text::from)
}

fn covers_path(outer: &str, inner: &str) -> bool {
    match outer.strip_suffix('*') {
        Some(prefix) => inner.starts_with(prefix),
        None => inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::in_place::runs_alike;
    use crate::{JobType, fixtures};

    #[test]
    fn malformed_shares_are_errors() {
        for line in ["network a", "network a with", "network a with b c", "volume a with b", "tcp x with b", "host https://a with b"] {
            assert!(line.parse::<Share>().is_err(), "{line}");
        }
    }

    #[test]
    fn a_share_gives_only_its_path_to_its_recipients() {
        let share: Share = "host Shop.test/blog with blog, wiki-*".parse().unwrap();
        for (name, recipient, expected) in [
            ("shop.test/blog", "blog", true),
            ("shop.test/blog/feed", "wiki-eu", true),
            ("shop.test/blog", "other", false),
            ("shop.test/blogs", "blog", false),
            ("shop.test/blog*", "blog", false),
            ("shop.test", "blog", false),
        ] {
            assert_eq!(share.gives(&Claim::parse("host", name).unwrap(), recipient), expected, "{name} for {recipient}");
        }
    }

    #[test]
    fn a_recipient_with_a_namespace_is_an_error() {
        for recipient in ["team/docs", "docs@team"] {
            let line = format!("host shop.test/docs with blog, {recipient}");
            assert_eq!(line.parse::<Share>(), Err(ShareError::Namespace(recipient.to_owned())));
        }
    }

    #[test]
    fn sharing_replaces_no_instance() {
        let old = fixtures::job("shop", JobType::Service, 1);
        let mut new = old.clone();
        new.meta.insert(SHARE_KEY.into(), "service shop with blog".into());
        assert!(runs_alike(&old, &old.groups[0], &new, &new.groups[0]));
    }
}
