//! What follows from the check of a tag.
//!
//! An update waits while another deployment runs, and a stopped job is not checked. A periodic or parameterized job uses the new digest for
//! its next runs. `job run`, `apply` and a sync keep the digest while the file names the same tag. The digest of a multi-platform image is
//! that of its index, so it changes with any platform. To try a failed digest again, a user reverts to its version.

use std::sync::Arc;
use std::time::Duration;

use pannier_model::actor::{Actor, ActorKind};
use pannier_model::follow_image::{FollowedImage, ImageTag, TagStatus};
use pannier_model::{EvalStatus, Job, JobKey};
use pannier_state::State;
use pannier_util::backoff;
use pannier_util::clock::Timestamp;

/// Each failure doubles the time between checks, up to this time.
const MAX_BACKOFF: Duration = Duration::from_secs(3600);

/// The longest time between checks while an update has to wait.
const PENDING_INTERVAL: Duration = Duration::from_secs(60);

/// The result equals `known` if there is nothing to write.
pub fn after_check(known: &ImageTag, result: &Result<String, String>, now: Timestamp) -> ImageTag {
    match result {
        Ok(digest) => ImageTag {
            name: known.name.clone(),
            digest: digest.as_str().into(),
            is_tried: known.is_tried && *known.digest == **digest,
            failure: None,
        },
        Err(cause) => {
            let since = known.failure.as_ref().map_or(now, |(since, _)| *since);
            ImageTag { failure: Some((since, cause.as_str().into())), ..known.clone() }
        }
    }
}

fn is_pending(image: &FollowedImage<'_>, tag: &ImageTag) -> bool {
    *image.name == *tag.name && image.status(tag) == TagStatus::Pending
}

/// The job with the new digest of a tag, if it is to be registered now.
pub fn update(state: &State, key: &JobKey, name: &str) -> Option<Job> {
    let current = state.job(key).filter(|job| !job.stop && !state.scheduler_config().reject_job_registration)?;
    let tag = current.image_tag(name).filter(|tag| tag.failure.is_none())?;
    current.followed_images().find(|image| is_pending(image, tag))?;
    // A new version has no deployment until its evaluation is processed.
    let is_undecided = state.evaluations_of_job(key).any(|row| row.status == EvalStatus::Pending && row.wait_until.is_none());
    let release = current.project_key().and_then(|project| state.latest_release(&project));
    let is_releasing = release.is_some_and(|release| release.phase.is_open());
    if is_undecided || is_releasing || state.latest_deployment(key).is_some_and(|row| row.status.is_active()) {
        return None;
    }
    let submitter = Actor { name: format!("{name}@{}", tag.digest).into(), ..ActorKind::FollowImage.into() };
    let mut job = Job { submitter: Some(Arc::new(submitter)), ..Job::clone(current) };
    for task in job.groups.iter_mut().flat_map(|group| &mut group.tasks) {
        if task.followed_image().is_some_and(|image| is_pending(&image, tag)) {
            task.set_image_digest(&tag.digest);
        }
    }
    Some(job)
}

/// The time until the next check. `None` if the job no longer follows the tag.
pub fn pause(job: &Job, name: &str, failures: u32) -> Option<Duration> {
    let tag = job.image_tag(name).filter(|_| !job.stop)?;
    let interval = job.followed_images().filter(|image| image.name == name).map(|image| image.settings.interval).min()?;
    if failures == 0 && job.followed_images().any(|image| is_pending(&image, tag)) {
        return Some(interval.min(PENDING_INTERVAL));
    }
    Some(backoff::doubled(interval, MAX_BACKOFF.max(interval), failures))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::fixtures::following_job;
    use pannier_model::follow_image::FollowMode;
    use pannier_state::Command;

    fn check(state: &mut State, key: &JobKey, result: Result<&str, &str>) -> bool {
        let known = state.job(key).unwrap().image_tags[0].clone();
        let tag = after_check(&known, &result.map(str::to_owned).map_err(str::to_owned), Timestamp(state.index() as i64));
        let is_written = tag != known;
        state.must(Command::SetImageTag { key: key.clone(), tag: Box::new(tag) });
        is_written
    }

    #[test]
    fn only_news_is_written_and_only_a_working_registry_causes_an_update() {
        let mut state = State::default();
        let key = state.register(following_job("app:1@a", FollowMode::Deploy), Timestamp(0)).key.clone();
        let updated = |state: &State| update(state, &key, "app:1").map(|job| job.images().collect::<String>());
        assert_eq!((check(&mut state, &key, Ok("a")), updated(&state)), (false, None));
        assert_eq!((check(&mut state, &key, Ok("b")), updated(&state)), (true, Some("app:1@b".to_owned())));
        assert_eq!((check(&mut state, &key, Err("down")), updated(&state)), (true, None));
        assert!(!check(&mut state, &key, Err("down")));
        assert_eq!((check(&mut state, &key, Ok("b")), updated(&state).is_some()), (true, true));
        state.register(Job { stop: true, ..following_job("app:1@a", FollowMode::Deploy) }, Timestamp(0));
        assert_eq!(updated(&state), None);
    }

    #[test]
    fn failures_double_the_pause_up_to_an_hour() {
        let mut job = following_job("app:1@a", FollowMode::Deploy);
        job.continue_image_tags(None);
        let minutes = |job: &Job, failures| pause(job, "app:1", failures).unwrap().as_secs() / 60;
        assert_eq!([0, 1, 2, 4, 99].map(|failures| minutes(&job, failures)), [5, 10, 20, 60, 60]);
        job.image_tags[0] = ImageTag { name: "app:1".into(), digest: "b".into(), ..ImageTag::default() };
        assert_eq!(minutes(&job, 0), 1);
    }
}
