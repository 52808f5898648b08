//! The `backup` block: where, when and how a volume or the cluster's state is saved.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Text;
use crate::variable::{Items, check_path};
use pannier_util::clock::Timestamp;
use pannier_util::cron::{self, Cron};
pub use pannier_util::retention::Retention;

/// The repository of the cluster's state, below a target.
pub const CLUSTER_REPOSITORY: &str = "cluster";

/// The repository of the pushed images that jobs use. It is not that of the state, so that a damaged layer prevents no recovery.
pub const IMAGES_REPOSITORY: &str = "cluster-images";

/// The directory, below the data directory, in which a recovered server keeps the saved images until nodes have them.
pub const RECOVERED_IMAGES: &str = "server/recovered-images";

/// The files in a backup of the cluster's state.
pub const STATE_FILE: &str = "state.bin";
pub const SEAL_KEY_FILE: &str = "seal.key";
/// It has the [`crate::security::SavedMembers`]. Backups from before 0.19 lack it, and so do those of an agent without a cluster.
pub const MEMBERS_FILE: &str = "members";

const PAUSE_LIMITS: std::ops::RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(3600);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPolicy {
    pub target: BackupTarget,
    /// Of S3. Empty: it is detected.
    pub region: Text,
    /// The path of the variable with the [`BackupSecrets`], in the volume's namespace.
    pub variable: Text,
    pub cron: Text,
    pub time_zone: Text,
    pub retention: Retention,
    pub consistency: Consistency,
    /// A task's `action` that runs before each backup. Empty: none.
    pub action: Text,
    /// A backup fails if the tasks would be frozen or stopped for longer.
    pub max_pause: Duration,
    /// How often all data is read back. Zero: never.
    pub verify_interval: Duration,
}

/// A place with one repository for each volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupTarget {
    Directory(Text),
    /// A URL that names a bucket.
    S3(Text),
}

/// What happens to the tasks while the last changes are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    Freeze,
    Stop,
    Live,
}

/// What opens a repository. An empty text is a missing one.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSecrets {
    pub password: String,
    pub access_key_id: String,
    pub secret_access_key: String,
    pub session_token: String,
}

impl BackupPolicy {
    /// The policy of a block that has only a target.
    pub fn new(target: BackupTarget) -> Self {
        Self {
            target,
            region: "".into(),
            variable: "backup".into(),
            cron: "@daily".into(),
            time_zone: "UTC".into(),
            retention: Retention { last: 3, hourly: 0, daily: 7, weekly: 4, monthly: 6, yearly: 0 },
            consistency: Consistency::Freeze,
            action: "".into(),
            max_pause: Duration::from_secs(60),
            verify_interval: Duration::from_secs(7 * 24 * 3600),
        }
    }

    /// The variable in which releases up to 0.18 have stored a password that they generated.
    pub fn generated_variable(&self) -> Text {
        format!("{}/generated", self.variable).into()
    }

    /// The variable that may hold the bucket key of a site.
    pub fn site_variable(&self, site: &str) -> Text {
        format!("{}/sites/{site}", self.variable).into()
    }

    pub fn next_after(&self, after: Timestamp) -> Option<Timestamp> {
        cron::next_of_all([&*self.cron], &self.time_zone, after).ok().flatten()
    }

    /// Each invalid attribute with its problem.
    pub fn problems(&self) -> Vec<(&'static str, String)> {
        let keeps_nothing = self.retention.counts() == [0; 6];
        let has_stray_region = !self.region.is_empty() && matches!(self.target, BackupTarget::Directory(_));
        let variable = check_path(&self.variable).and_then(|()| check_path(&self.generated_variable()));
        let found = [
            ("target", self.target.problem().map(str::to_owned)),
            ("region", has_stray_region.then(|| "is only for a target in S3".to_owned())),
            ("variable", variable.err().map(|problem| problem.to_string())),
            ("cron", Cron::parse(&self.cron).err().map(|error| error.to_string())),
            ("time_zone", cron::zone(&self.time_zone).err().map(|error| error.to_string())),
            ("keep_last", keeps_nothing.then(|| "no backup would be kept: set one of the `keep_` attributes to 1 or more".to_owned())),
            ("max_pause", (!PAUSE_LIMITS.contains(&self.max_pause)).then(|| "must be between 1ms and 1h".to_owned())),
        ];
        found.into_iter().filter_map(|(name, problem)| Some((name, problem?))).collect()
    }
}

impl BackupTarget {
    /// Takes any text; [`BackupPolicy::problems`] reports an invalid one. It drops restic's `s3:` before a URL, and slashes at the end.
    pub fn of(text: &str) -> Self {
        let text = text.strip_prefix("s3:").filter(|rest| rest.starts_with("http")).unwrap_or(text).trim_end_matches('/');
        if text.starts_with('/') { Self::Directory(text.into()) } else { Self::S3(text.into()) }
    }

    pub fn text(&self) -> &Text {
        match self {
            Self::Directory(text) | Self::S3(text) => text,
        }
    }

    /// A repository below this target, as `restic -r` takes it.
    pub fn location(&self, repository: &str) -> String {
        match self {
            Self::Directory(path) => format!("{path}/{repository}"),
            Self::S3(url) => match url.strip_prefix("s3://") {
                Some(bucket) => format!("s3:s3.amazonaws.com/{bucket}/{repository}"),
                None => format!("s3:{url}/{repository}"),
            },
        }
    }

    /// The message does not repeat the text, which may contain a secret.
    fn problem(&self) -> Option<&'static str> {
        if self.text().split('/').any(|part| matches!(part, "." | "..")) || self.text().contains(char::is_control) {
            return Some("must not contain `.` or `..` as a part, or a control character");
        }
        let Self::S3(url) = self else { return None };
        let Some((scheme @ ("s3" | "https" | "http"), rest)) = url.split_once("://") else {
            return Some("must be an absolute directory, \"s3://BUCKET/PREFIX\" or \"https://HOST/BUCKET/PREFIX\"");
        };
        if rest.contains(['@', '?', '#', ' ']) {
            return Some("must not contain credentials, a query or a space: credentials belong in the variable");
        }
        let has_bucket = scheme == "s3" || rest.contains('/') || rest.ends_with(".amazonaws.com");
        (rest.starts_with('/') || !has_bucket).then_some("must name a bucket, as in \"https://HOST/BUCKET\"")
    }
}

/// The repository of a volume, below a target.
pub fn volume_repository(namespace: &str, name: &str) -> Text {
    format!("volumes/{namespace}/{name}").into()
}

impl Consistency {
    /// The default is first.
    pub const NAMES: [(&str, Self); 3] = [("freeze", Self::Freeze), ("stop", Self::Stop), ("live", Self::Live)];

    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].0
    }
}

impl BackupSecrets {
    pub const PASSWORD: &str = "password";

    pub fn of_items(items: &Items) -> Self {
        let item = |name: &str| items.get(name).cloned().unwrap_or_default();
        Self {
            password: item(Self::PASSWORD),
            access_key_id: item("access_key_id"),
            secret_access_key: item("secret_access_key"),
            session_token: item("session_token"),
        }
    }

    /// 128 random bits, in groups that a person can copy.
    pub fn generate_password() -> String {
        let digits = format!("{:032x}", pannier_util::random::random_u128());
        [&digits[..8], &digits[8..16], &digits[16..24], &digits[24..]].join("-")
    }

    /// Whether the target needs credentials that are missing.
    pub fn lacks_credentials(&self, target: &BackupTarget) -> bool {
        matches!(target, BackupTarget::S3(_)) && (self.access_key_id.is_empty() || self.secret_access_key.is_empty())
    }
}

impl fmt::Debug for BackupSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BackupSecrets(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use crate::backup_policy::*;

    #[test]
    fn a_target_is_a_directory_or_names_a_bucket() {
        for (text, location) in [
            ("/mnt/backups/", "/mnt/backups/cluster"),
            ("s3://acme", "s3:s3.amazonaws.com/acme/cluster"),
            ("s3:https://s3.example.org/acme/prod", "s3:https://s3.example.org/acme/prod/cluster"),
        ] {
            let policy = BackupPolicy::new(BackupTarget::of(text));
            assert_eq!((policy.problems(), policy.target.location("cluster")), (Vec::new(), location.to_owned()));
        }
        for text in ["", "/", "backups", "/mnt/../etc", "s3://", "s3:///x", "https://host", "ftp://host/x", "https://key:hidden@host/x"] {
            let problems = BackupPolicy::new(BackupTarget::of(text)).problems();
            assert!(matches!(&problems[..], [("target", problem)] if !problem.contains("hidden")), "{text}: {problems:?}");
        }
    }
}
