//! Jobs that follow the tags of their images.

use pannier_model::Job;
use pannier_state::State;
use pannier_wire::types::images::FollowedTag;

/// Gives a submitted job the digests that it runs now. Returns warnings.
pub fn keep_digests(state: &State, job: &mut Job) -> Vec<String> {
    let mut warnings = Vec::new();
    let tasks = job.groups.iter().flat_map(|group| &group.tasks);
    for task in tasks.filter(|task| task.follow_image.is_some() && task.followed_image().is_none()) {
        warnings.push(format!("task {:?}: `follow_image` has no effect: the image was pushed to the cluster", task.name));
    }
    let written: Vec<String> = job.followed_images().map(|image| image.digest.to_owned()).collect();
    if state.job(&job.key).is_some_and(|current| job.keep_image_digests(current)) {
        for (image, _) in job.followed_images().zip(&written).filter(|(image, written)| !written.is_empty() && image.digest != **written) {
            warnings.push(format!(
                "{} keeps the digest {}, because the task follows the tag; with `mode = \"notify\"` the file decides",
                image.name, image.digest
            ));
        }
    }
    warnings
}

/// The warning for a registered job that lacks a digest.
pub fn missing_digest(job: &Job) -> Option<String> {
    let image = job.followed_images().find(|image| image.digest.is_empty())?;
    Some(format!(
        "the digest of {} is not known, so nodes use the tag until the registry answers; `pannier job status` shows the cause",
        image.name
    ))
}

pub fn describe(job: &Job) -> Vec<FollowedTag> {
    let mut rows = Vec::new();
    for image in job.followed_images() {
        let Some(tag) = job.image_tag(image.name) else { continue };
        let row = FollowedTag {
            image: image.name.to_owned(),
            digest: image.digest.to_owned(),
            registry_digest: tag.digest.to_string(),
            status: image.status(tag).name().to_owned(),
            error: tag.failure.as_ref().map(|(_, cause)| cause.to_string()).unwrap_or_default(),
        };
        if !rows.contains(&row) {
            rows.push(row);
        }
    }
    rows
}
