//! Whether two versions of a group may use the same data at once. Then an update may start before it stops, and a rollback spares nothing.
//!
//! For a rollback, data also counts as shared if its writers ran different builds before, as after `up --build web`, and the failed release
//! gave them the same one.

use crate::pushed_image::pinned_id;
use crate::{Job, Task, TaskGroup};

/// The key in a job's `meta` that lists the volumes which are declared as shared.
pub const SHARED_KEY: &str = "compose_shared_volumes";

/// The same for those which are declared as not shared.
pub const UNSHARED_KEY: &str = "compose_unshared_volumes";

/// It stands between the names in these lists.
pub const SEPARATOR: &str = "; ";

/// Data is shared if its file says so. If the file is silent, it is shared where several lasting containers of one image write to it.
pub fn is_shared(declared: Option<bool>, writers_with_image: u32) -> bool {
    declared.unwrap_or(writers_with_image > 1)
}

impl Job {
    /// Whether the data is declared as shared. `None`: the file does not say.
    pub fn declared_sharing(&self, source: &str) -> Option<bool> {
        let is_listed = |key: &str| self.meta.get(key).is_some_and(|list| list.split(SEPARATOR).any(|name| name == source));
        if is_listed(UNSHARED_KEY) { Some(false) } else { is_listed(SHARED_KEY).then_some(true) }
    }

    /// Whether [`is_shared`] holds for one of the [`TaskGroup::written_data`] of this group.
    pub fn shares_data(&self, group: &TaskGroup, source: &str) -> bool {
        let has_one_for_each = group.volumes.values().any(|request| *request.source == *source && request.per_alloc);
        if has_one_for_each {
            return false;
        }
        let with_image = self.groups.iter().filter(|other| !other.run_once && images(other).eq(images(group)));
        let writers = with_image.filter(|other| other.written_data().any(|written| written == source));
        is_shared(self.declared_sharing(source), writers.map(|writer| writer.count).fold(0, u32::saturating_add))
    }
}

/// One pushed image can have several names. A task without an image has the name of its group instead.
fn images(group: &TaskGroup) -> impl Iterator<Item = &str> {
    group.tasks.iter().map(Task::image).map(|image| image.map_or(&*group.name, |name| pinned_id(name).unwrap_or(name)))
}
