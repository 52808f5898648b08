//! Rules for `follow_image`.

use std::time::Duration;

use super::Rules;
use pannier_model::Task;

const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(30 * 24 * 3600);

pub(super) fn check(rules: &mut Rules<'_>, task: &Task) {
    let Some(settings) = task.follow_image else { return };
    let job = rules.job;
    let is_in_range = (MIN_INTERVAL..=MAX_INTERVAL).contains(&settings.interval);
    rules.reject_if(!is_in_range, "follow_image.interval", || "must be from 1s to 720h".to_owned());
    let problem = match task.image() {
        None => "needs the driver \"docker\" or \"podman\", and an image from a registry",
        Some(image) if image.contains("${") => "needs an image whose name is the same on all nodes: remove `${...}` from it",
        Some(image) if image.split_once('@').is_some_and(|(name, _)| !has_tag(name)) => "needs a tag: write it before the image's digest",
        Some(_) if job.job_type.is_batch() && !job.is_template() && job.parent_id.is_none() => {
            "would run this batch job again for each new image: use `force_pull = true`, or make the job periodic"
        }
        Some(_) if task.login_value("username").and(task.login_value("password")).is_none() => {
            "needs the credentials before the task runs: write them in `auth`, or as `${secret.NAME.ITEM}` of a `secret` block with \
             the provider \"nomad\" and a path without `${...}`"
        }
        Some(_) => return,
    };
    rules.refuse("follow_image", problem.to_owned());
}

fn has_tag(name: &str) -> bool {
    name.rsplit('/').next().is_some_and(|last| last.contains(':'))
}

#[cfg(test)]
mod tests {
    use crate::{VariableSources, parse_hcl, validate};

    #[test]
    fn what_cannot_be_followed_is_refused() {
        let valid = r#"job "a" {
            type = "service"
            group "g" {
              task "t" {
                driver = "docker"
                config {
                  image = "lab:5000/a"
                  auth {
                    username = "me"
                    password = "${secret.login.password}"
                  }
                }
                secret "login" {
                  provider = "nomad"
                  path     = "nomad/jobs/a"
                }
                follow_image { interval = "1m" }
              }
            }
        }"#;
        let errors = |text: &str| {
            let problems = validate(&parse_hcl(text, "a.hcl", &VariableSources::default()).unwrap().job);
            problems.iter().filter(|problem| problem.is_error()).map(ToString::to_string).collect::<String>()
        };
        assert_eq!(errors(valid), "");
        for (old, new, expected) in [
            ("1m", "1ms", "from 1s"),
            ("\"service\"", "\"batch\"", "force_pull"),
            ("5000/a", "5000/a@sha256:12", "needs a tag"),
            ("5000/a", "5000/${attr.cpu.arch}", "same on all nodes"),
            ("secret.login.password", "NOMAD_META_password", "needs the credentials"),
            ("\"docker\"", "\"exec\"", "needs the driver"),
        ] {
            assert!(errors(&valid.replace(old, new)).contains(expected), "{new}");
        }
    }
}
