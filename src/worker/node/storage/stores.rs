//! Tells the owner of the disk what a node can delete for room. The images register themselves.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::runtime::Handle;

use super::alloc_dir::AllocDir;
use super::kept_disks::KeptDisks;
use crate::allocations::runners::Runners;
use crate::offline::offline_restart::may_run_again;
use crate::output::{logs, results};
use crate::shared::Shared;
use pannier_files::room::{self, Budget, Kind, Need, Registration};
use pannier_files::space;
use pannier_model::{AllocId, StopReason};
use pannier_runtime::kept_root;

type Shrink = fn(&Shared, &Need<'_>) -> io::Result<()>;

/// The ended allocations, as far as nobody may want their files again.
#[derive(Clone)]
struct EndedAllocations {
    shared: Arc<Shared>,
    runners: Arc<Runners>,
    /// The owner may call from any thread.
    runtime: Handle,
}

pub fn register(shared: &Arc<Shared>, runners: &Arc<Runners>) -> [Registration; 4] {
    let add = |kind: Kind, directory: PathBuf, shrink: Shrink| {
        let shared = Arc::clone(shared);
        room::register(kind, directory, move |need| shrink(&shared, need))
    };
    let ended = EndedAllocations { shared: Arc::clone(shared), runners: Arc::clone(runners), runtime: Handle::current() };
    [
        add(Kind::Caches, shared.inputs.directory().to_owned(), |shared, need| shared.inputs.shrink(|| need.is_met())),
        ended.register(),
        add(Kind::OldLogs, logs::archive_directory(&shared.config), |shared, need| {
            logs::make_room(shared, need);
            Ok(())
        }),
        add(Kind::OldResults, shared.results.directory().to_owned(), results::make_room),
    ]
}

impl EndedAllocations {
    fn register(self) -> Registration {
        let root = self.shared.config.alloc_root();
        let listed = self.clone();
        room::register_parts(
            Kind::EndedAllocations,
            root,
            move || listed.directories(),
            move |need| {
                self.shrink(need);
                Ok(())
            },
        )
    }

    fn directories(&self) -> Vec<PathBuf> {
        let roots = self.dispensable().map(|id| self.directory_of(id));
        roots.flat_map(|root| [kept_root::directory(&root), root]).collect()
    }

    fn shrink(&self, need: &Need<'_>) {
        let _context = self.runtime.enter();
        let budget = Budget::of(need);
        let mut deleted_bytes = 0;
        for id in self.dispensable() {
            if budget.is_spent(deleted_bytes) {
                break;
            }
            let before = self.bytes_of(id);
            tracing::debug!(alloc = %id, "removing an ended allocation to free space");
            self.runners.remove_now(id);
            deleted_bytes += before.saturating_sub(self.bytes_of(id));
        }
    }

    fn bytes_of(&self, id: AllocId) -> u64 {
        let root = self.directory_of(id);
        space::used_bytes([root.as_path(), &kept_root::directory(&root)])
    }

    /// The oldest first.
    fn dispensable(&self) -> impl Iterator<Item = AllocId> {
        self.runners.removable().into_iter().filter(|id| self.is_dispensable(*id))
    }

    fn is_dispensable(&self, id: AllocId) -> bool {
        let Some(view) = self.runners.view(id) else { return false };
        let shared = &self.shared;
        let root = self.directory_of(id);
        let may_start_again = may_run_again(&view) || shared.reverts.keeps(id);
        // A successor on another node may still fetch these.
        let has_data = kept_root::volumes(&root).exists() || KeptDisks::of(&shared.config).has(id);
        // The files of a stopped container may be a database. Those of a replaced one go, as they do with Docker.
        let is_replaced = StopReason::of(&view.assignment.allocation) == Some(StopReason::Updated);
        let is_stopped_container = !is_replaced && view.task_states.keys().any(|task| kept_root::layer(&root, task).exists());
        shared.reports.is_confirmed(id) && !may_start_again && !has_data && !is_stopped_container
    }

    fn directory_of(&self, id: AllocId) -> PathBuf {
        AllocDir::new(&self.shared.config.alloc_root(), id).root().to_owned()
    }
}
