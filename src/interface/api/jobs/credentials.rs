//! Hides the passwords of registries and artifacts in a job from those who may not submit it. Nodes get jobs in another way.

use std::borrow::Cow;

use pannier_auth::{Capability, Principal, Resource, authorize};
use pannier_model::{ConfigValue, Job, Text};

pub const REDACTED: &str = "<redacted>";

/// A header, option or query parameter of an artifact is secret if its name contains one of these.
const SECRET_NAMES: [&str; 8] = ["auth", "cookie", "credential", "key", "password", "secret", "sig", "token"];

/// The job as `principal` may see it. It is borrowed if nothing is hidden.
pub fn visible<'a>(principal: &Principal, job: &'a Job) -> Cow<'a, Job> {
    if !may_have_any(job) || authorize(principal, Capability::RegisterJob, Resource::Job(&job.key)) {
        return Cow::Borrowed(job);
    }
    replaced(job, &|secret| (!is_reference(secret)).then_some(REDACTED)).map_or(Cow::Borrowed(job), Cow::Owned)
}

/// Whether the job was read with its passwords hidden. It could not run.
pub fn are_hidden(job: &Job) -> bool {
    may_have_any(job) && replaced(job, &|secret| (secret == REDACTED).then_some("")).is_some()
}

/// It gives the replacement of a secret, if it has one.
type Replace<'a> = &'a dyn Fn(&str) -> Option<&'static str>;

fn may_have_any(job: &Job) -> bool {
    job.groups.iter().flat_map(|group| &group.tasks).any(|task| task.config.get("auth").is_some() || !task.artifacts.is_empty())
}

/// `None` if nothing was replaced.
fn replaced(job: &Job, replace: Replace<'_>) -> Option<Job> {
    let mut changed = job.clone();
    for task in changed.groups.iter_mut().flat_map(|group| &mut group.tasks) {
        if let ConfigValue::Map(config) = &mut task.config
            && let Some(auth) = config.get_mut("auth")
        {
            replace_password(auth, replace);
        }
        for artifact in &mut task.artifacts {
            artifact.source = replaced_in_url(&artifact.source, replace).into();
            for (_, value) in artifact.options.iter_mut().chain(&mut artifact.headers).filter(|(name, _)| is_secret(name)) {
                if let Some(replacement) = replace(value) {
                    *value = Text::from(replacement);
                }
            }
        }
    }
    (changed.groups != job.groups).then_some(changed)
}

fn replace_password(auth: &mut ConfigValue, replace: Replace<'_>) {
    match auth {
        ConfigValue::List(blocks) => blocks.iter_mut().for_each(|block| replace_password(block, replace)),
        ConfigValue::Map(block) => {
            // A password can also be written as a number.
            if let Some(password) = block.get_mut("password").filter(|password| password.as_str() != Some(""))
                && let Some(replacement) = replace(password.as_str().unwrap_or_default())
            {
                *password = ConfigValue::String(replacement.to_owned());
            }
        }
        _ => {}
    }
}

/// Replaces the password and the secret parameters. Without a password, the user's name is a token, except for SSH.
fn replaced_in_url(url: &str, replace: Replace<'_>) -> String {
    let (address, query) = url.split_once('?').map_or((url, None), |(address, query)| (address, Some(query)));
    let mut result = address.to_owned();
    if let Some((scheme, rest)) = address.split_once("://")
        && let Some((user, _)) = rest.split('/').next().and_then(|authority| authority.rsplit_once('@'))
        && let Some(secret) = user.split_once(':').map(|(_, password)| password).or((!scheme.ends_with("ssh")).then_some(user))
        && let Some(replacement) = replace(secret)
    {
        // A token can also stand before the colon, with a fixed word after it.
        result = format!("{scheme}://{replacement}{}", &rest[user.len()..]);
    }
    for (position, parameter) in query.into_iter().flat_map(|query| query.split('&')).enumerate() {
        result.push(if position == 0 { '?' } else { '&' });
        match parameter.split_once('=').filter(|(name, _)| is_secret(name)).and_then(|(name, value)| Some((name, replace(value)?))) {
            Some((name, replacement)) => result.extend([name, "=", replacement]),
            None => result.push_str(parameter),
        }
    }
    result
}

fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET_NAMES.iter().any(|part| name.contains(part))
}

/// Whether the value only refers to a secret, as `${secret.registry.password}` and `Bearer ${TOKEN}` do.
fn is_reference(value: &str) -> bool {
    let reference = value.trim_start_matches("Bearer ").trim_start_matches("Basic ");
    reference.strip_prefix("${").and_then(|rest| rest.strip_suffix('}')).is_some_and(|name| !name.contains('}'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_secret_parts_of_an_address_are_replaced() {
        for (url, expected) in [
            ("https://me:p@ss@a.b/c@d?ref=1", "https://X@a.b/c@d?ref=1"),
            ("git::https://token@a.b/c?sshkey=abc&depth=1", "git::https://X@a.b/c?sshkey=X&depth=1"),
            ("https://a.b/c?X-Amz-Signature=1&checksum=md5:2", "https://a.b/c?X-Amz-Signature=X&checksum=md5:2"),
            ("git::ssh://git@a.b/c", "git::ssh://git@a.b/c"),
            ("https://me:${secret.a.b}@a.b/c", "https://me:${secret.a.b}@a.b/c"),
        ] {
            assert_eq!(replaced_in_url(url, &|secret| (!is_reference(secret)).then_some("X")), expected);
        }
    }
}
