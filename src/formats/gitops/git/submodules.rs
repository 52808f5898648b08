//! Adds the submodules that a directory needs to a checkout.
//!
//! `git submodule` is not used: it would pass the credentials to every host, and know no common limits.
//!
//! This module recursively fetches the submodules that are below the directory, contain it, or are linked from below it, each at the commit
//! that its parent names. Their files count towards the limits, and together they get two more minutes. The signature of the source's
//! commit covers them. A URL may be relative. Without `ssh_key`, an SSH address on the source's host is fetched over the source's protocol.
//! So whoever can push can make the leader connect to any host, and fetch all that the credentials may read.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::checkout::cannot_write;
use super::tree::{Tree, is_plain};
use super::url::Protocol;
use super::{Checkout, Credentials, GitError, Remote, Url};
use pannier_compose::OmissionKind;
use pannier_util::blocking;

pub(super) struct Submodule {
    /// Relative to the root of the checkout.
    path: PathBuf,
    commit: String,
    /// `None` if `.gitmodules` has none.
    url: Option<Result<Url, GitError>>,
    /// It has `update = none`.
    is_left_out: bool,
}

/// The submodules of the repository `parent` at `place`. `entries` are their paths and commits, and `settings` is the output of
/// `git config -z --list` for `.gitmodules`.
pub(super) fn describe(entries: Vec<(PathBuf, String)>, settings: &str, parent: &Url, place: &Path) -> Vec<Submodule> {
    let values: BTreeMap<&str, &str> = settings.split('\0').filter_map(|setting| setting.split_once('\n')).collect();
    let sections: BTreeMap<&Path, &str> =
        values.iter().filter_map(|(&key, &value)| Some((Path::new(value), key.strip_suffix(".path")?))).collect();
    let mut submodules = Vec::new();
    for (path, commit) in entries {
        let section = sections.get(path.as_path()).copied();
        let value = |name: &str| values.get(format!("{}.{name}", section?).as_str()).copied();
        let (url, is_left_out) = (value("url").map(|url| parent.of_submodule(url)), value("update") == Some("none"));
        submodules.push(Submodule { path: place.join(&path), commit, url, is_left_out });
    }
    submodules
}

impl Checkout {
    /// Fetches those of `unfetched`, and of their own submodules, that are in the directory `path`, contain it, or that its links lead to.
    /// Returns the paths of those among them that have `update = none`.
    pub(super) async fn add_submodules(
        &self,
        mut unfetched: Vec<Submodule>,
        path: &str,
        tree: &mut Tree,
    ) -> Result<Vec<PathBuf>, GitError> {
        let mut left_out = Vec::new();
        while !unfetched.is_empty() {
            let reached = blocking::in_place(|| tree.reached_from(self.root(), path));
            let (needed, others): (Vec<Submodule>, Vec<Submodule>) = unfetched.into_iter().partition(|submodule| {
                submodule.path.ancestors().any(|directory| reached.contains(directory))
                    || reached.range(submodule.path.clone()..).next().is_some_and(|inner| inner.starts_with(&submodule.path))
            });
            if needed.is_empty() {
                for submodule in others {
                    let kind = if submodule.is_left_out { OmissionKind::DisabledSubmodule } else { OmissionKind::UnreachedSubmodule };
                    tree.omitted.insert(submodule.path, kind);
                }
                break;
            }
            unfetched = others;
            for Submodule { path: place, commit, url, is_left_out } in needed {
                if is_left_out {
                    tree.omitted.insert(place.clone(), OmissionKind::DisabledSubmodule);
                    left_out.push(place);
                    continue;
                }
                let name = place.display().to_string();
                let Some(url) = url else { return Err(GitError::Submodule(name)) };
                match Box::pin(self.add_submodule(url, &commit, &place, tree)).await {
                    Ok(nested) => unfetched.extend(nested),
                    Err(error @ (GitError::TooLarge { .. } | GitError::TooManyFiles(_))) => return Err(error),
                    Err(cause) => return Err(GitError::SubmoduleFailed { path: name, cause: Box::new(cause) }),
                }
            }
        }
        Ok(left_out)
    }

    /// Returns its own submodules.
    async fn add_submodule(
        &self,
        url: Result<Url, GitError>,
        commit: &str,
        place: &Path,
        tree: &mut Tree,
    ) -> Result<Vec<Submodule>, GitError> {
        let (url, credentials) = access(&self.remote, url?)?;
        let is_foreign = credentials.is_none();
        let explained = |error: GitError| match error {
            GitError::LoginNeeded | GitError::KeyNeeded if is_foreign => GitError::OtherHost,
            other => other,
        };
        let remote = Remote { url, credentials: credentials.unwrap_or_default(), limits: self.remote.limits };
        remote.check_access().map_err(explained)?;
        let scratch = remote.download(commit, commit, self.scratch.path()).await.map_err(explained)?;
        let (files, nested) = remote.write_files(scratch.path(), commit, place, tree).await?;
        // `git` has made an empty directory for the submodule.
        let target = self.root().join(place);
        if !is_plain(&target) {
            return Err(GitError::Failed("its path is not a directory of the commit".to_owned()));
        }
        fs::rename(files, target).map_err(cannot_write)?;
        Ok(nested)
    }
}

/// The address from which a submodule is fetched, and the source's credentials if they are meant for it.
fn access(source: &Remote, url: Url) -> Result<(Url, Option<Credentials>), GitError> {
    let own = &source.url;
    if !url.host.eq_ignore_ascii_case(&own.host) {
        return Ok((url, None));
    }
    let credentials = source.credentials.clone();
    // Developers often write the SSH address of a repository that the forge also serves over HTTPS.
    if url.is_ssh() && !own.is_ssh() && credentials.ssh_key.is_empty() {
        return Ok((own.with_path(url.path().trim_start_matches('/'))?, Some(credentials)));
    }
    // SSH shows its key to nobody, and checks the host's.
    let is_meant = url.is_ssh()
        || (url.protocol, url.port) == (own.protocol, own.port)
        || (own.is_ssh() && url.protocol == Protocol::Https && url.port.is_none());
    Ok((url, is_meant.then_some(credentials)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::git::Limits;

    #[test]
    fn the_password_goes_only_to_the_host_of_the_source() {
        let credentials = Credentials::from_items([("password", "token")]).unwrap();
        let source = Remote { url: "https://example.com/team/shop".parse().unwrap(), credentials, limits: Limits::default() };
        for (written, fetched, has_password) in [
            ("https://example.com/lib", "https://example.com/lib", true),
            ("git@example.com:team/lib", "https://example.com/team/lib", true),
            ("https://example.org/lib", "https://example.org/lib", false),
            ("https://example.com:8443/lib", "https://example.com:8443/lib", false),
            ("http://example.com/lib", "http://example.com/lib", false),
        ] {
            let (url, credentials) = access(&source, written.parse().unwrap()).unwrap();
            assert_eq!((url.as_str(), credentials.is_some()), (fetched, has_password));
        }
    }
}
