//! A rollback takes back the name of a built image, so that the next release or command does not bring the undone image again.
//!
//! The name keeps the new image if a service that keeps its new image, or another job, still runs that image.

use std::collections::BTreeMap;

use pannier_model::pushed_image::{PushedImage, pinned_id};
use pannier_model::{Job, Task, Text};
use pannier_state::State;
use pannier_state::objects::{AnyWrite, Write};

/// `restored` are the jobs of one project that are about to replace the stored ones.
pub(super) fn take_back(state: &State, restored: &[&Job]) -> Vec<AnyWrite> {
    let mut changed: BTreeMap<Text, PushedImage> = BTreeMap::new();
    for job in restored {
        let Some(current) = state.job(&job.key) else { continue };
        for group in job.groups.iter() {
            let Some(present) = current.group(&group.name) else { continue };
            for (from, to) in present.tasks.iter().zip(&group.tasks) {
                let Some(moved) = NameMove::between(state, &job.key.namespace, from, to) else { continue };
                if stays_in_use(state, restored, moved.undone) {
                    continue;
                }
                let undone = changed.entry(moved.undone.id.clone()).or_insert_with(|| moved.undone.clone());
                // Several services can share an image.
                let Some(position) = undone.names.iter().position(|name| name == moved.name) else { continue };
                let name = undone.names.remove(position);
                let names = &mut changed.entry(moved.restored.id.clone()).or_insert_with(|| moved.restored.clone()).names;
                names.push(name);
                names.sort();
            }
        }
    }
    let put = |image: PushedImage| {
        let index = image.modify_index;
        AnyWrite::from(Write::put(image).if_index(Some(index)))
    };
    changed.into_values().map(put).collect()
}

struct NameMove<'a> {
    name: &'a Text,
    undone: &'a PushedImage,
    restored: &'a PushedImage,
}

impl<'a> NameMove<'a> {
    /// `None` unless both tasks got their images by one name, which still stands for the built image of `from`.
    fn between(state: &'a State, namespace: &str, from: &Task, to: &Task) -> Option<Self> {
        let (from, to) = (from.image()?, to.image()?);
        let undone: &PushedImage = state.pushed_image(namespace, pinned_id(from)?)?;
        let restored: &PushedImage = state.pushed_image(namespace, pinned_id(to)?)?;
        if !undone.is_built || undone.id == restored.id || restored.is_removed() {
            return None;
        }
        let name = undone.names.iter().find(|name| undone.pinned_name(name) == from && restored.pinned_name(name) == to)?;
        Some(Self { name, undone, restored })
    }
}

/// Whether a spared service or another job keeps the image. Its next release must not get the older one.
fn stays_in_use(state: &State, restored: &[&Job], image: &PushedImage) -> bool {
    let has_image = |job: &Job| job.key.namespace == image.namespace && job.images().any(|name| pinned_id(name) == Some(&*image.id));
    let is_temporary = |job: &Job| job.parent_id.is_some() || (job.one_off_of().is_some() && job.periodic.is_none());
    let stays = |job: &Job| !job.stop && !is_temporary(job) && restored.iter().all(|new| new.key != job.key);
    restored.iter().copied().any(has_image) || state.jobs().any(|job| stays(job) && has_image(job))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::pushed_image::{CopyStatus, Holder};
    use pannier_model::{ConfigValue, JobType, NodeId, fixtures};
    use pannier_state::Command;
    use pannier_util::clock::Timestamp;

    const NAME: &str = "shop-web:latest";

    fn job(id: &str, image: &str) -> Job {
        let mut job = fixtures::job(id, JobType::Service, 1);
        let pinned = ConfigValue::String(format!("pushed.invalid/{NAME}@{image}"));
        job.groups[0].tasks[0].driver = "docker".into();
        job.groups[0].tasks[0].config = ConfigValue::Map([("image".to_owned(), pinned)].into());
        job
    }

    /// The image that has the name after `shop` has gone back from the second image to the first.
    fn named_after_rollback(is_built: bool, users: &[&str]) -> String {
        let mut state = State::default();
        for (id, names) in [("sha256:01", vec![]), ("sha256:02", vec![NAME.into()])] {
            let holders = vec![Holder { node: NodeId(1), status: CopyStatus::Complete }];
            let image = PushedImage { namespace: "default".into(), id: id.into(), names, holders, is_built, ..PushedImage::default() };
            state.must(Command::WriteObjects { writes: vec![Write::put(image).into()] });
        }
        for user in users {
            state.register(job(user, "sha256:02"), Timestamp(1));
        }
        let writes = take_back(&state, &[&job("shop", "sha256:01")]);
        if !writes.is_empty() {
            state.must(Command::WriteObjects { writes });
        }
        state.pushed_image_named("default", NAME).unwrap().id.to_string()
    }

    #[test]
    fn a_rollback_takes_back_the_name_of_a_built_image_that_nothing_else_runs() {
        assert_eq!(named_after_rollback(true, &["shop"]), "sha256:01");
        assert_eq!(named_after_rollback(false, &["shop"]), "sha256:02");
        assert_eq!(named_after_rollback(true, &["shop", "staging"]), "sha256:02");
    }
}
