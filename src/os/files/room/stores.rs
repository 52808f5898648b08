//! The stores that can give up files for room.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};

use tokio::runtime::Handle;

use super::disk::{Disk, settle};
use super::{Kind, Need};
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;
use pannier_util::sync::lock;

static STORES: Mutex<Vec<Weak<Store>>> = Mutex::new(Vec::new());

/// Held during deletions, so that two writers do not both delete for the same shortage.
static DELETING: Mutex<()> = Mutex::new(());

type Shrink = Box<dyn Fn(&Need<'_>) -> io::Result<()> + Send + Sync>;

pub(super) struct Store {
    pub kind: Kind,
    directory: PathBuf,
    /// Lists the files and directories that `shrink` can delete.
    pub parts: Box<dyn Fn() -> Vec<PathBuf> + Send + Sync>,
    shrink: Shrink,
}

/// The owner uses a store for as long as this exists.
#[must_use]
pub struct Registration {
    _store: Arc<Store>,
}

/// Tells a store when it has deleted enough, also if the file system does not show that yet.
pub struct Budget<'a> {
    need: Need<'a>,
    /// `None` if inodes are missing, for which no size is known.
    bytes: Option<u64>,
}

impl<'a> Budget<'a> {
    pub fn of(need: &Need<'a>) -> Self {
        let disk = Disk::of(need.path).ok().filter(|disk| disk.missing_inodes(need.inodes) == 0);
        Self { need: *need, bytes: disk.map(|disk| disk.missing_bytes(need.bytes)) }
    }

    pub fn is_spent(&self, deleted_bytes: u64) -> bool {
        self.bytes.is_some_and(|bytes| deleted_bytes >= bytes) || self.need.is_met()
    }
}

/// Adds a store that can delete all of `directory`. `shrink` deletes until the need is met, or nothing is left. It may block, and must
/// not ask for room.
pub fn register(kind: Kind, directory: PathBuf, shrink: impl Fn(&Need<'_>) -> io::Result<()> + Send + Sync + 'static) -> Registration {
    let whole = directory.clone();
    register_parts(kind, directory, move || vec![whole.clone()], shrink)
}

/// Like [`register`], for a store that shares its directory with data. `parts` lists what it can delete now, and may block.
pub fn register_parts(
    kind: Kind,
    directory: PathBuf,
    parts: impl Fn() -> Vec<PathBuf> + Send + Sync + 'static,
    shrink: impl Fn(&Need<'_>) -> io::Result<()> + Send + Sync + 'static,
) -> Registration {
    debug_assert!(!kind.is_data(), "data is never deleted to free space");
    let store = Arc::new(Store { kind, directory, parts: Box::new(parts), shrink: Box::new(shrink) });
    let mut stores = lock(&STORES);
    stores.retain(|store| store.strong_count() > 0);
    stores.push(Arc::downgrade(&store));
    Registration { _store: store }
}

/// Lets a store wait for async work. Returns `None` where no other thread could do that work meanwhile.
#[expect(clippy::disallowed_methods, reason = "stores shrink in `blocking::in_place`")]
pub fn block_on<T>(work: impl Future<Output = T>) -> Option<T> {
    if blocking::is_one_thread() {
        return None;
    }
    Some(Handle::try_current().ok()?.block_on(work))
}

/// In the order of deletion.
pub(super) fn on(disk: Disk) -> Vec<Arc<Store>> {
    let mut stores: Vec<Arc<Store>> = lock(&STORES).iter().filter_map(Weak::upgrade).collect();
    stores.retain(|store| disk.has(&store.directory));
    stores.sort_by_key(|store| store.kind);
    stores
}

/// Deletes from the kinds up to `last`. If that includes logs, nothing irreplaceable is deleted for a need that would remain anyway.
pub(super) fn shrink(need: &Need<'_>, disk: Disk, last: Kind) {
    let _deleting = lock(&DELETING);
    let allowed = on(disk).into_iter().filter(|store| store.kind <= last);
    let (replaceable, others): (Vec<_>, Vec<_>) = allowed.partition(|store| store.kind.is_replaceable());
    for store in replaceable.iter().take_while(|_| !need.is_met()) {
        store.shrink_for(need);
    }
    if need.is_met() {
        return;
    }
    let parts: Vec<PathBuf> = others.iter().flat_map(|store| (store.parts)()).collect();
    if parts.is_empty() || (last >= Kind::OldLogs && !need.can_be_met_by(parts.iter().map(PathBuf::as_path))) {
        return;
    }
    let mut stores = others.iter();
    while !is_met_when_settled(need)
        && let Some(store) = stores.next()
    {
        tracing::info!(
            kind = store.kind.name(),
            missing_bytes = need.missing_bytes(),
            "the disk lacks space, so the oldest files are deleted"
        );
        store.shrink_for(need);
    }
}

fn is_met_when_settled(need: &Need<'_>) -> bool {
    if !need.is_met() {
        settle(need.path).or_log();
    }
    need.is_met()
}

impl Store {
    fn shrink_for(&self, need: &Need<'_>) {
        if let Err(error) = (self.shrink)(need) {
            tracing::warn!(%error, directory = %self.directory.display(), "cannot delete files to free space");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::room::make;

    #[test]
    fn only_the_stores_of_a_disk_shrink_and_a_hopeless_write_costs_no_results() {
        let directory = tempfile::tempdir().unwrap();
        let asked = Arc::new(Mutex::new(Vec::new()));
        let add = |kind, path: &Path| {
            let asked = Arc::clone(&asked);
            register(kind, path.to_owned(), move |_| {
                lock(&asked).push(kind);
                Ok(())
            })
        };
        let _own = [Kind::OldResults, Kind::UnusedImages, Kind::Caches].map(|kind| add(kind, &directory.path().join("not/yet")));
        let _on_another_disk = add(Kind::Caches, Path::new("/proc"));
        drop(add(Kind::Caches, directory.path()));

        make(directory.path(), 1).unwrap();
        assert_eq!(*lock(&asked), []);
        make(directory.path(), u64::MAX).unwrap_err();
        assert_eq!(*lock(&asked), [Kind::Caches, Kind::UnusedImages]);
    }
}
