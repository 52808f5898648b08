//! A source builds no image. So a commit is not synced while a service with `build` runs an image that is older than the commit.

use super::Failure;
use super::projects::rollback_note;
use pannier_gitops::directory::Directory;
use pannier_model::Task;
use pannier_model::pushed_image::pinned_id;
use pannier_model::source::{AppliedCommit, SyncStage};
use pannier_state::State;

pub(super) fn require_built(state: &State, source: &str, directory: &Directory, commit: &AppliedCommit) -> Result<(), Failure> {
    // The clock of the commit's author may be ahead.
    let existed_at = commit.committed_at.min(commit.applied_at);
    let mut lines = Vec::new();
    for object in &directory.objects {
        let Some(job) = object.job.as_ref().and_then(|key| state.job(key)) else { continue };
        let latest = job.project_key().and_then(|project| state.latest_release(&project));
        let undone = latest.filter(|release| release.rollback.is_some() && release.commit.as_ref() == Some(&commit.id));
        for group in object.built_services.iter().filter_map(|service| job.group(service)) {
            let ids = group.tasks.iter().filter_map(Task::image).filter_map(pinned_id);
            let mut images = ids.filter_map(|id| state.pushed_image(&job.key.namespace, id));
            if images.any(|image| image.pushed_at < existed_at) {
                if let Some(release) = undone {
                    return Err(Failure::new(SyncStage::Apply, &rollback_note(release)));
                }
                lines.push(format!("{}: service {:?} runs an image that was pushed before the commit", object.file, &*group.name));
            }
        }
    }
    if lines.is_empty() {
        return Ok(());
    }
    // The way on comes first, because a long message is shortened.
    let message = format!(
        "the files are applied, but a source builds no image; run `pannier compose build` in a checkout of the commit and then `pannier \
         source sync -force {source}`, or name the version with a tag in `image`\n{}",
        lines.join("\n")
    );
    Err(Failure::new(SyncStage::Apply, &message))
}
