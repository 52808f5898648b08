//! The policies of `acl token create`: an ordinary one for each job of `-deploy`, and one for `-logs`.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};

use crate::output::note;
use pannier_client::{Client, Rows};
use pannier_wire::types::acl::AclPolicy;

/// Leaves room for a number in the 128 characters of a name.
const MAX_NAME: usize = 120;

/// The beginnings of their descriptions.
const DEPLOY: &str = "Deploy the job ";
const LOGS: &str = "Read the jobs and their logs in the namespace ";

const MAX_DESCRIPTION: usize = 256;

#[derive(Default)]
pub struct DeployPolicies {
    pub names: Vec<String>,
    /// Those that do not exist yet.
    missing: Vec<AclPolicy>,
}

impl DeployPolicies {
    /// `more` are additional capabilities for the jobs, and `volumes` those that they may create and mount. A policy is shared only if it
    /// has exactly the wanted rules. If another one has its name, the name gets a number. So does a name that is still in use after its
    /// policy was deleted: its users would get the new rules.
    pub async fn choose(client: &Client, jobs: &[String], more: &[String], volumes: &[String], reads_logs: bool) -> anyhow::Result<Self> {
        let namespace = client.namespace().unwrap_or("default");
        let mut chosen = Self::default();
        ensure!(jobs.iter().all(|job| !job.is_empty()), "-deploy needs the name of a job");
        ensure!(jobs.is_empty() || namespace != "*", "-deploy needs one namespace, not \"*\"");
        let in_use = if jobs.is_empty() && !reads_logs { BTreeSet::new() } else { names_in_use(client).await? };
        let mut all: Vec<AclPolicy> = jobs.iter().map(|job| policy(namespace, job, more, volumes)).collect();
        all.extend(reads_logs.then(|| log_policy(namespace)));
        for mut wanted in all {
            let base = wanted.name.clone();
            for number in 2.. {
                match chosen.rules_of(client, &wanted.name).await? {
                    Some(rules) if rules == wanted.rules => break,
                    None if !in_use.contains(&wanted.name) => {
                        chosen.missing.push(wanted.clone());
                        break;
                    }
                    _ => wanted.name = format!("{base}-{number}"),
                }
            }
            chosen.names.push(wanted.name);
        }
        Ok(chosen)
    }

    async fn rules_of(&self, client: &Client, name: &str) -> anyhow::Result<Option<String>> {
        if let Some(policy) = self.missing.iter().find(|policy| policy.name == name) {
            return Ok(Some(policy.rules.clone()));
        }
        match client.acl_policy(name).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => Ok(Some(found?.rules)),
        }
    }

    pub async fn create(&self, client: &Client) -> anyhow::Result<()> {
        for policy in &self.missing {
            client.create_acl_policy(policy).await.with_context(|| format!("the policy {:?} could not be created", policy.name))?;
            note(&format!("Created the policy {0:?}; `pannier acl policy info {0}` shows its rules", policy.name));
        }
        Ok(())
    }
}

/// Deletes those of the policies that `acl token create` has made, and that nothing uses.
pub async fn delete_unused(client: &Client, names: &[String]) -> anyhow::Result<()> {
    let in_use = names_in_use(client).await?;
    for listed in client.acl_policies().await?.iter().filter(|listed| names.contains(&listed.name) && !in_use.contains(&listed.name)) {
        let policy = client.acl_policy(&listed.name).await?;
        if [DEPLOY, LOGS].iter().any(|start| policy.description.starts_with(start)) && policy.job_acl.is_none() {
            client.delete_acl_policy(&policy.name).await?;
            note(&format!("Deleted the policy {:?}, which no other token has", policy.name));
        }
    }
    Ok(())
}

/// It has no variables, files or shells, where secrets are.
fn log_policy(namespace: &str) -> AclPolicy {
    let suffix = match namespace {
        "default" => String::new(),
        "*" => "-everywhere".to_owned(),
        _ => format!("-{}", namespace.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-")),
    };
    AclPolicy {
        name: format!("logs{suffix}").chars().take(MAX_NAME).collect(),
        description: format!("{LOGS}{namespace}"),
        rules: format!("namespace {namespace:?} {{\n  capabilities = [\"list-jobs\", \"read-job\", \"read-logs\"]\n}}\n"),
        ..AclPolicy::default()
    }
}

/// The names of policies in tokens, roles and binding rules.
async fn names_in_use(client: &Client) -> anyhow::Result<BTreeSet<String>> {
    let of_tokens = client.acl_tokens(Rows::default()).await?.value.into_iter().flat_map(|token| token.policies);
    let of_roles = client.acl_roles().await?.into_iter().flat_map(|role| role.policies).map(|link| link.name);
    let of_rules = client.binding_rules().await?.into_iter().filter(|rule| rule.bind_type == "policy").map(|rule| rule.bind_name);
    Ok(of_tokens.chain(of_roles).chain(of_rules).collect())
}

/// `job run` shows the output of tasks that fail, so the rules include `read-logs`. In a `job` rule, `host-volume-create` and `image-push`
/// reach only the volumes and images of the project with that name.
fn policy(namespace: &str, job: &str, more: &[String], volumes: &[String]) -> AclPolicy {
    let also = if more.is_empty() { String::new() } else { format!("; also {}", more.join(", ")) };
    let with = if volumes.is_empty() { String::new() } else { format!(", with the volumes {}", volumes.join(", ")) };
    let description = format!("{DEPLOY}{job} in the namespace {namespace}{with}{also}");
    let more: String = more.iter().map(|capability| format!(", {capability:?}")).collect();
    let mounts: String = volumes.iter().map(|name| format!("host_volume {name:?} {{\n  policy = \"write\"\n}}\n")).collect();
    let name = if namespace == "default" { format!("deploy-{job}") } else { format!("deploy-{namespace}-{job}") };
    let (own, below) = (format!("nomad/jobs/{job}"), format!("nomad/jobs/{job}/*"));
    let rules = format!(
        r#"namespace {namespace:?} {{
  job {job:?} {{
    capabilities = [
      "list-jobs", "parse-job", "read-job", "read-logs", "plan-job", "register-job", "revert-job",
      "promote-deployment", "fail-deployment", "alloc-lifecycle", "host-volume-create", "image-push"{more}
    ]
  }}
  variables {{
    path {own:?} {{
      capabilities = ["read", "write"]
    }}
    path {below:?} {{
      capabilities = ["read", "write"]
    }}
  }}
}}
{mounts}"#
    );
    AclPolicy {
        name: name.chars().map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '-' }).take(MAX_NAME).collect(),
        description: description.chars().take(MAX_DESCRIPTION).collect(),
        rules,
        ..AclPolicy::default()
    }
}
