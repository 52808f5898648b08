//! Finds the repositories that sites have for volumes of one name. It reads only the names of directories.

use std::thread;

use pannier_model::Text;
use pannier_model::backup_repository::{PasswordScope, without_id};
use pannier_model::backup_worker::RepositoryAccess;

use crate::error::{BackupError, Result};
use crate::store::{self, Store};
use crate::target::Target;

/// Each site takes a request, and a fleet has thousands.
const THREADS: usize = 16;

/// The sorted paths of the other repositories for the name in `access`: at its site, or at all sites if it has none.
pub async fn namesakes(access: RepositoryAccess) -> Result<Vec<Text>> {
    // `blocking::run` stays on the thread of a single-threaded runtime, where a bucket cannot run its own.
    let listed = pannier_util::blocking::run(move || std::thread::spawn(move || list(&access)).join()).await;
    listed.ok().and_then(std::result::Result::ok).unwrap_or(Err(BackupError::Cancelled))
}

fn list(access: &RepositoryAccess) -> Result<Vec<Text>> {
    let mut parts = access.repository.rsplit('/');
    let (Some(name), Some(namespace)) = (parts.next().map(without_id), parts.next()) else { return Ok(Vec::new()) };
    let store = store::open(&Target::of(access))?;
    let sites = match PasswordScope::of_repository(&access.repository).site() {
        Some(site) => vec![site.to_string()],
        None => store.directories("sites/")?,
    };
    let store = &*store;
    let parts = thread::scope(|scope| {
        let chunks = sites.chunks(sites.len().div_ceil(THREADS).max(1));
        let threads: Vec<_> = chunks.map(|chunk| scope.spawn(move || at_sites(store, chunk, namespace, name))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap_or(Err(BackupError::Cancelled))).collect::<Result<Vec<_>>>()
    })?;
    let mut found: Vec<Text> = parts.into_iter().flatten().filter(|path| *path != access.repository).collect();
    found.sort();
    Ok(found)
}

fn at_sites(store: &dyn Store, sites: &[String], namespace: &str, name: &str) -> Result<Vec<Text>> {
    let mut found = Vec::new();
    for site in sites {
        let directory = format!("sites/{site}/{namespace}/");
        let names = store.directories(&directory)?.into_iter().filter(|other| without_id(other) == name);
        found.extend(names.map(|other| Text::from(format!("{directory}{other}"))));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::backup_policy::{BackupPolicy, BackupSecrets, BackupTarget};

    #[test]
    fn a_shared_repository_has_namesakes_at_all_sites_and_that_of_a_site_only_there() {
        let target = tempfile::tempdir().unwrap();
        let paths = ["sites/a/default/db", "sites/a/default/db@0a1b2c3d", "sites/b/default/db", "sites/b/default/db2", "sites/c/other/db"];
        for path in paths {
            std::fs::create_dir_all(target.path().join(path)).unwrap();
        }
        let policy = BackupPolicy::new(BackupTarget::of(target.path().to_str().unwrap()));
        let of = |path: &str| list(&RepositoryAccess::new(&policy, path.into(), BackupSecrets::default())).unwrap();
        assert_eq!(of("volumes/default/db"), [paths[0], paths[1], paths[2]].map(Text::from));
        assert_eq!(of(paths[0]), [Text::from(paths[1])]);
    }
}
