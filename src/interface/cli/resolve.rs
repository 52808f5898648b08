//! Finds an object by the beginning of its id.

use anyhow::{Context as _, anyhow, bail};

use super::connection::Session;
use super::stdin;
use super::style::printable;
use pannier_client::{Client, ClientError};
use pannier_model::project::job_ids;
use pannier_wire::types::node::NodeListStub;

const UUID_LENGTH: usize = 36;
const MIN_PREFIX_LENGTH: usize = 2;
const MAX_LISTED_MATCHES: usize = 20;
const FIRST_JOBS: usize = 5;

/// The cluster does not know the object.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Missing(pub String);

pub fn is_missing(error: &anyhow::Error) -> bool {
    error.is::<Missing>()
}

/// Returns the only candidate, or the one whose id is exactly `prefix`.
///
/// # Errors
/// When no id begins with `prefix`, or several do. The text lists them.
pub fn pick(noun: &str, prefix: &str, candidates: &[String]) -> anyhow::Result<String> {
    let matches: Vec<&String> = candidates.iter().filter(|id| id.starts_with(prefix)).collect();
    if let Some(exact) = matches.iter().find(|id| id.as_str() == prefix) {
        return Ok((*exact).clone());
    }
    match matches.as_slice() {
        [] => Err(Missing(format!("no {noun} with prefix or id {prefix:?} found")).into()),
        [only] => Ok((*only).clone()),
        several => {
            let mut listed: Vec<String> = several.iter().take(MAX_LISTED_MATCHES).map(|id| format!("  {id}")).collect();
            if several.len() > MAX_LISTED_MATCHES {
                listed.push(format!("  and {} more", several.len() - MAX_LISTED_MATCHES));
            }
            Err(anyhow!("prefix {prefix:?} matched more than one {noun}:\n{}", listed.join("\n")))
        }
    }
}

/// A job and its namespace.
pub struct JobTarget {
    pub client: Client,
    pub id: String,
}

/// Finds a job.
///
/// # Errors
/// As [`pick`], or when the agent cannot be asked.
pub async fn job(session: &Session, prefix: &str) -> anyhow::Result<JobTarget> {
    // The id of a parameterized job is also the beginning of the ids of all its runs. Within a namespace it comes before them.
    let page = session.client.first_jobs(prefix, FIRST_JOBS).await?;
    let is_exact = session.client.namespace() != Some("*") && page.value.first().is_some_and(|job| job.id == prefix);
    let mut jobs = if is_exact || page.next_token.is_empty() { page.value } else { session.client.list_jobs(prefix).await? };
    let ids: Vec<String> = jobs.iter().map(|job| job.id.clone()).collect();
    // A project with `sites` has only the job of its global services.
    let id = match job_ids(prefix).into_iter().find(|id| ids.contains(id)) {
        Some(id) => id,
        None => pick("job", prefix, &ids)?,
    };
    jobs.retain(|job| job.id == id);
    match jobs.as_slice() {
        [job] if !job.namespace.is_empty() => Ok(JobTarget { client: session.client.in_namespace(&job.namespace), id }),
        [_] => Ok(JobTarget { client: session.client.clone(), id }),
        several => {
            let namespaces: Vec<&str> = several.iter().map(|job| job.namespace.as_str()).collect();
            bail!("job {id:?} exists in several namespaces ({}): choose one with -namespace", namespaces.join(", "))
        }
    }
}

/// As [`job`], for commands that could damage the wrong job. The intended job may no longer exist, and `prefix` may match another one. So
/// if `prefix` is only the beginning of an id, the user has to confirm `verb`, unless `yes` is set. Returns `None` if the user declines.
///
/// # Errors
/// As [`job`], and when nobody can confirm.
pub async fn confirmed_job(session: &Session, prefix: &str, verb: &str, yes: bool) -> anyhow::Result<Option<JobTarget>> {
    let target = job(session, prefix).await?;
    if yes || target.id == prefix {
        return Ok(Some(target));
    }
    match stdin::ask(&format!("There is no job {prefix:?}. Do you want to {verb} {:?}?", target.id)).await? {
        Some(true) => Ok(Some(target)),
        Some(false) => Ok(None),
        None => bail!("there is no job {prefix:?}, only {:?}: to {verb} that one, give its whole id, or -yes", target.id),
    }
}

/// Finds an allocation.
///
/// # Errors
/// As [`job`].
pub async fn allocation(session: &Session, prefix: &str) -> anyhow::Result<String> {
    if let Some(exact) = complete_uuid(prefix)? {
        return Ok(exact);
    }
    let rows = session.client.list_allocations(even_prefix(prefix)).await?;
    pick("allocation", prefix, &rows.into_iter().map(|row| row.id).collect::<Vec<_>>())
}

/// Finds a node by the beginning of its id, or by its name.
///
/// # Errors
/// As [`job`].
pub async fn node(session: &Session, prefix: &str) -> anyhow::Result<String> {
    if prefix.len() == UUID_LENGTH {
        return Ok(prefix.to_owned());
    }
    // A name has precedence: one such as `c1` or `db` may also be the beginning of another node's id.
    let mut rows = session.client.list_nodes("").await?;
    let named: Vec<_> = rows.iter().filter(|row| row.name == prefix).collect();
    match named[..] {
        [] => {}
        [only] => return Ok(only.id.clone()),
        _ => {
            let listed = named.iter().take(MAX_LISTED_MATCHES);
            let line = |row: &&NodeListStub| {
                let status = if row.suspect { "suspect" } else { row.status.as_str() };
                printable(format!("  {}  {status}  {}  {}", row.id, row.mac_address, row.site).trim_end())
            };
            let lines: Vec<_> = listed.map(line).collect();
            bail!("{} nodes are called {prefix:?}; choose one by its id:\n{}", named.len(), lines.join("\n"));
        }
    }
    complete_uuid(prefix).with_context(|| format!("no node is called {prefix:?}"))?;
    rows.retain(|row| is_id(prefix) && row.id.starts_with(even_prefix(prefix)));
    if rows.is_empty() {
        bail!("no node with name, prefix or id {prefix:?} found");
    }
    pick("node", prefix, &rows.into_iter().map(|row| row.id).collect::<Vec<_>>())
}

fn is_id(text: &str) -> bool {
    text.chars().all(|letter| letter.is_ascii_hexdigit() || letter == '-')
}

/// Finds an evaluation.
///
/// # Errors
/// As [`job`].
pub async fn evaluation(session: &Session, prefix: &str) -> anyhow::Result<String> {
    if let Some(exact) = complete_uuid(prefix)? {
        return Ok(exact);
    }
    let rows = session.client.list_evaluations(even_prefix(prefix)).await?.value;
    pick("evaluation", prefix, &rows.into_iter().map(|row| row.id).collect::<Vec<_>>())
}

/// Finds a deployment.
///
/// # Errors
/// As [`job`].
pub async fn deployment(session: &Session, prefix: &str) -> anyhow::Result<String> {
    if let Some(exact) = complete_uuid(prefix)? {
        return Ok(exact);
    }
    let rows = session.client.list_deployments(even_prefix(prefix)).await?;
    pick("deployment", prefix, &rows.into_iter().map(|row| row.id).collect::<Vec<_>>())
}

/// Finds a token by the beginning of its accessor id. `self` names the token in use.
///
/// # Errors
/// As [`job`].
pub async fn token(client: &Client, prefix: &str) -> anyhow::Result<String> {
    if prefix == "self" || complete_uuid(prefix)?.is_some() {
        return Ok(prefix.to_owned());
    }
    // A client token may read itself, but not the list.
    if client.has_token()
        && let Ok(own) = client.acl_token("self").await
        && own.r#type != "management"
        && own.accessor_id.starts_with(prefix)
    {
        return Ok(own.accessor_id);
    }
    let rows = client.acl_tokens(prefix.into()).await?.value;
    pick("token", prefix, &rows.into_iter().map(|row| row.accessor_id).collect::<Vec<_>>())
}

/// The node of the agent that the command is connected to.
///
/// # Errors
/// When that agent runs no node.
pub async fn own_node(client: &Client) -> anyhow::Result<String> {
    let agent = client.agent_self().await?;
    let id = agent.stats.get("client").and_then(|stats| stats.get("node_id")).cloned();
    id.ok_or_else(|| anyhow!("the agent at {} does not run a node", client.address()))
}

/// Names the noun and the id in the error for an unknown object.
pub fn or_missing<T>(noun: &str, id: &str, result: Result<T, ClientError>) -> anyhow::Result<T> {
    result.map_err(|error| missing(noun, id, error))
}

/// The error of [`or_missing`].
pub fn missing(noun: &str, id: &str, error: ClientError) -> anyhow::Error {
    if error.is_not_found() { Missing(format!("no {noun} with prefix or id {id:?} found")).into() } else { error.into() }
}

/// Returns `prefix` if it is a whole id, for which no search is needed.
fn complete_uuid(prefix: &str) -> anyhow::Result<Option<String>> {
    if prefix.len() < MIN_PREFIX_LENGTH {
        bail!("an id needs at least {MIN_PREFIX_LENGTH} characters");
    }
    Ok((prefix.len() == UUID_LENGTH).then(|| prefix.to_owned()))
}

/// The servers compare whole bytes of ids, so [`pick`] checks an odd last digit.
fn even_prefix(prefix: &str) -> &str {
    let digits = prefix.chars().filter(|c| *c != '-').count();
    if digits % 2 == 0 || prefix.ends_with('-') || !prefix.is_ascii() { prefix } else { &prefix[..prefix.len() - 1] }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|&text| text.to_owned()).collect()
    }

    #[test]
    fn picks_an_exact_or_unique_match() {
        assert_eq!(pick("job", "web", &ids(&["web", "web-2"])).unwrap(), "web");
        assert_eq!(pick("job", "web-", &ids(&["web", "web-2"])).unwrap(), "web-2");
        assert_eq!(pick("job", "x", &ids(&["web"])).unwrap_err().to_string(), "no job with prefix or id \"x\" found");
        let ambiguous = pick("allocation", "a", &ids(&["ab", "ac", "b"])).unwrap_err().to_string();
        assert_eq!(ambiguous, "prefix \"a\" matched more than one allocation:\n  ab\n  ac");
    }

    #[test]
    fn servers_are_asked_for_whole_bytes() {
        assert_eq!(even_prefix("abc"), "ab");
        assert_eq!(even_prefix("abcd"), "abcd");
        assert_eq!(even_prefix("0a1b2c3d-4"), "0a1b2c3d-");
        assert_eq!(even_prefix("0a1b2c3d-"), "0a1b2c3d-");
        assert!(complete_uuid("a").is_err());
    }
}
