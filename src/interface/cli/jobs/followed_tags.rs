//! The tags that a job follows, for `job status`.

use pannier_model::follow_image::TagStatus;
use pannier_wire::types::images::FollowedTag;

/// What is known about the tag, and what the user can do.
pub fn sentence(tag: &FollowedTag) -> String {
    let FollowedTag { image, digest, registry_digest, status, error } = tag;
    let (running, newest) = (short(digest), short(registry_digest));
    let state = match status.as_str() {
        status if status == TagStatus::Current.name() => format!("is up to date ({running})"),
        status if status == TagStatus::Pending.name() => format!("has the new digest {newest}; the update waits"),
        status if status == TagStatus::Available.name() => format!("has a new digest; to deploy it, name {image}@{registry_digest}"),
        status if status == TagStatus::Reverted.name() => format!("has {newest}, which was rolled back; the job waits until the tag moves"),
        _ => "has no known digest yet".to_owned(),
    };
    if error.is_empty() { format!("{image} {state}") } else { format!("{image} cannot be checked: {error}") }
}

/// `sha256:` and twelve digits.
fn short(digest: &str) -> &str {
    digest.get(..19).unwrap_or(digest)
}
