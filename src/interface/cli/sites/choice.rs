//! Resolves `--site` and `--node`, for all commands that act on some allocations of a job or a project.
//!
//! The allocations name their nodes and sites. So the flags also work in the local view, and with a token that may not list nodes.

use std::collections::BTreeMap;

use anyhow::bail;
use clap::Args;

use crate::resolve::Missing;
use crate::style::printable;
use crate::time;
use pannier_client::Client;
use pannier_util::clock::Timestamp;
use pannier_util::shell::quoted;
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::site::BoxState;
use pannier_wire::types::status::{ClientStatus, DesiredStatus, JobType};

const MAX_LISTED: usize = 20;

/// A mistyped name should not match an id by chance.
const MIN_PREFIX_LENGTH: usize = 2;

#[derive(Args)]
pub struct Place {
    /// Only at this site
    #[arg(long, value_name = "SITE")]
    pub site: Option<String>,
    /// Only on this node: its name, its id or the beginning of its id
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
}

/// The resolved flags. The default contains all allocations.
#[derive(Default)]
pub struct Chosen {
    site: Option<String>,
    node: Option<Candidate>,
    /// The chosen nodes that have allocations.
    boxes: Vec<Candidate>,
}

#[derive(Clone, Debug, Default)]
struct Candidate {
    id: String,
    name: String,
    site: String,
    /// It has an allocation that should run, and has not ended.
    is_working: bool,
    /// It reports on such an allocation.
    is_connected: bool,
}

impl Place {
    pub fn is_given(&self) -> bool {
        self.site.is_some() || self.node.is_some()
    }

    /// `rows` are the allocations that the command would act on without the flags.
    ///
    /// # Errors
    /// For an unknown site and an ambiguous node. For an unknown node, the error is [`Missing`].
    pub async fn resolve(&self, client: &Client, rows: &[AllocationListStub]) -> anyhow::Result<Chosen> {
        let mut boxes = candidates(rows);
        if let Some(site) = &self.site {
            boxes.retain(|_, candidate| candidate.site == *site);
            if boxes.is_empty() {
                Box::pin(super::find(client, site)).await?;
            }
        }
        let mut node = None;
        if let Some(name) = &self.node {
            let mut known = boxes.clone();
            // The user may mean a node that has no allocation.
            let listed = Box::pin(client.list_nodes("")).await.unwrap_or_default();
            for row in listed.into_iter().filter(|row| self.site.as_ref().is_none_or(|site| *site == row.site)) {
                known.entry(row.id.clone()).or_insert(Candidate { id: row.id, name: row.name, site: row.site, ..Candidate::default() });
            }
            let picked = pick(&known, name, self.site.as_deref())?;
            boxes.retain(|id, _| *id == picked.id);
            node = Some(picked);
        }
        Ok(Chosen { site: self.site.clone(), node, boxes: boxes.into_values().collect() })
    }

    /// Keeps the chosen `rows`, for a command that has to reach their nodes.
    pub async fn keep_reachable(&self, client: &Client, rows: &mut Vec<AllocationListStub>) -> anyhow::Result<Chosen> {
        let chosen = Box::pin(self.resolve(client, rows)).await?;
        if let Some(absence) = Box::pin(chosen.absence(client)).await {
            bail!(absence);
        }
        rows.retain(|row| chosen.contains(row));
        Ok(chosen)
    }

    /// The value of the parameter `node` in a search of logs. They outlive their allocations, and copies of them outlive their node.
    pub async fn node_with_logs(&self, client: &Client, rows: &[AllocationListStub]) -> anyhow::Result<Option<String>> {
        if !self.is_given() {
            return Ok(None);
        }
        let chosen = match Box::pin(self.resolve(client, rows)).await {
            Err(error) if error.is::<Missing>() && self.site.is_none() => return Ok(self.node.clone()),
            resolved => resolved?,
        };
        match chosen.node.as_ref().or(chosen.one_box()?) {
            Some(node) => Ok(Some(node.id.clone())),
            None => bail!("there is no allocation{}; name a node that had one with `--node ID`", chosen.describe()),
        }
    }
}

impl Chosen {
    pub fn is_limited(&self) -> bool {
        self.site.is_some() || self.node.is_some()
    }

    pub fn contains(&self, row: &AllocationListStub) -> bool {
        self.site.as_ref().is_none_or(|site| *site == row.site) && self.node.as_ref().is_none_or(|node| node.id == row.node_id)
    }

    /// Whether `other` counts for the budget of a restart of `row`. With the flags, a system job has a budget at each site.
    pub fn is_replica(&self, row: &AllocationListStub, other: &AllocationListStub) -> bool {
        let serves_other_site = self.is_limited() && row.job_type == JobType::System && row.site != other.site;
        other.id != row.id && other.job_id == row.job_id && other.task_group == row.task_group && !serves_other_site
    }

    /// Such as ` at the site shop-17`, to continue a sentence. Empty without the flags.
    pub fn describe(&self) -> String {
        match (&self.node, &self.site) {
            (Some(node), _) => format!(" on {}", printable(&node.name)),
            (None, Some(site)) => format!(" at the site {}", printable(site)),
            (None, None) => String::new(),
        }
    }

    /// The flags that choose the same again, with a space before them.
    pub fn flags(&self) -> String {
        match (&self.node, &self.site) {
            (Some(node), _) => format!(" --node {}", node.id),
            (None, Some(site)) => format!(" --site {}", quoted(site)),
            (None, None) => String::new(),
        }
    }

    /// Fails unless it is clear which node the user means.
    pub fn require_one_box(&self) -> anyhow::Result<()> {
        self.one_box().map(drop)
    }

    fn one_box(&self) -> anyhow::Result<Option<&Candidate>> {
        let all: Vec<&Candidate> = self.boxes.iter().collect();
        if all.is_empty() {
            return Ok(None);
        }
        match only(&all) {
            Some(node) => Ok(Some(node)),
            None if self.site.is_some() => bail!("several nodes are{}; choose one with `--node ID`:{}", self.describe(), list(&all)),
            None => bail!("each site has its own containers; choose one with `--site SITE` or `--node ID`:{}", list(&all)),
        }
    }

    /// The sentence that the chosen site or node is offline, if it is.
    pub async fn absence(&self, client: &Client) -> Option<String> {
        if !self.is_limited() || self.boxes.iter().any(|node| node.is_connected) {
            return None;
        }
        let site = self.site.as_deref().or(self.node.as_ref().map(|node| node.site.as_str())).filter(|site| !site.is_empty())?;
        absence(client, site, self.node.as_ref().map(|node| node.id.as_str())).await
    }
}

/// The sentence that a site, or its node with the id `node`, is offline. `None` if it is not, or if the token may not know it.
pub async fn absence(client: &Client, site: &str, node: Option<&str>) -> Option<String> {
    let mut boxes = Box::pin(client.site(site)).await.ok()?.boxes;
    boxes.retain(|row| row.state != BoxState::Retired && node.is_none_or(|id| id == row.node_id));
    if !boxes.is_empty() && boxes.iter().all(|row| row.state == BoxState::Revoked) {
        return Some(printable(&format!("the node of the site {site} is revoked; `pannier site replace {site}` gives it another one")));
    }
    if boxes.is_empty() || boxes.iter().any(|row| row.state == BoxState::Ready) || boxes.iter().all(|row| row.state != BoxState::Offline) {
        return None;
    }
    let offline = boxes.iter().filter(|row| row.state == BoxState::Offline);
    let last = offline.filter_map(|row| row.last_contact.as_deref()).map(time::nanos).max();
    let since = last.map(|at| format!(" since {} ({})", time::at(at), time::ago(at, Timestamp::now()))).unwrap_or_default();
    let subject = if node.is_some() { "this node of the site" } else { "the site" };
    Some(printable(&format!("{subject} {site} has been offline{since}; `pannier site status {site}` shows what is known")))
}

fn candidates(rows: &[AllocationListStub]) -> BTreeMap<String, Candidate> {
    let mut found = BTreeMap::new();
    for row in rows {
        let new = || Candidate { id: row.node_id.clone(), name: row.node_name.clone(), site: row.site.clone(), ..Candidate::default() };
        let candidate = found.entry(row.node_id.clone()).or_insert_with(new);
        let is_working = row.desired_status == DesiredStatus::Run && !row.client_status.is_terminal();
        candidate.is_working |= is_working;
        candidate.is_connected |= is_working && row.client_status != ClientStatus::Unknown;
    }
    found
}

/// A name takes precedence over the beginning of an id.
fn pick(known: &BTreeMap<String, Candidate>, name: &str, site: Option<&str>) -> anyhow::Result<Candidate> {
    let mut matches: Vec<&Candidate> = known.values().filter(|node| node.name == name).collect();
    if matches.is_empty() && name.len() >= MIN_PREFIX_LENGTH {
        matches.extend(known.values().filter(|node| node.id.starts_with(name)));
    }
    if matches.is_empty() {
        let place = site.map(|site| format!(" at the site {site:?}")).unwrap_or_default();
        return Err(Missing(format!("no node with name, prefix or id {name:?} found{place}; `pannier node status` lists them")).into());
    }
    match only(&matches) {
        Some(node) => Ok(node.clone()),
        None => bail!("{name:?} matches {} nodes; choose one with `--site SITE` or `--node ID`:{}", matches.len(), list(&matches)),
    }
}

/// The only node, or among those of one site the only one that works. The others have been replaced.
fn only<'a>(nodes: &[&'a Candidate]) -> Option<&'a Candidate> {
    let (first, others) = nodes.split_first()?;
    if others.is_empty() {
        return Some(*first);
    }
    let is_one_site = !first.site.is_empty() && others.iter().all(|node| node.site == first.site);
    let mut working = nodes.iter().copied().filter(|node| node.is_working);
    let node = working.next()?;
    (is_one_site && working.next().is_none()).then_some(node)
}

fn list(nodes: &[&Candidate]) -> String {
    let mut sorted = nodes.to_vec();
    sorted.sort_by(|one, other| (&one.site, &one.name).cmp(&(&other.site, &other.name)));
    let mut lines = Vec::new();
    for node in sorted.iter().take(MAX_LISTED) {
        let site = if node.site.is_empty() { "no site" } else { node.site.as_str() };
        lines.push(format!("\n  {}", printable(&format!("{}  {}  {site}", node.id, node.name))));
    }
    if sorted.len() > MAX_LISTED {
        lines.push(format!("\n  and {} more; `pannier site list` shows all sites", sorted.len() - MAX_LISTED));
    }
    lines.concat()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn boxes(rows: &[(&str, &str, &str)]) -> BTreeMap<String, Candidate> {
        let row = |(id, site, desired): &(&str, &str, &str)| {
            let fields = json!({"NodeID": id, "NodeName": "debian", "Site": site, "DesiredStatus": desired, "ClientStatus": "running"});
            serde_json::from_value(fields).unwrap()
        };
        candidates(&rows.iter().map(row).collect::<Vec<AllocationListStub>>())
    }

    #[test]
    fn a_name_that_two_sites_have_is_refused() {
        let known = boxes(&[("aa11", "shop-1", "run"), ("bb22", "shop-2", "stop")]);
        let refusal = pick(&known, "debian", None).unwrap_err().to_string();
        assert!(refusal.ends_with("\n  aa11  debian  shop-1\n  bb22  debian  shop-2"), "{refusal}");
        assert_eq!(pick(&known, "bb", None).unwrap().site, "shop-2");
        assert!(pick(&known, "cc", None).unwrap_err().is::<Missing>());
    }

    #[test]
    fn only_a_system_job_has_no_replicas_at_other_sites() {
        let row = |id: &str, site: &str, job_type: &str| -> AllocationListStub {
            serde_json::from_value(json!({"ID": id, "Site": site, "JobType": job_type})).unwrap()
        };
        let north = Chosen { site: Some("north".to_owned()), ..Chosen::default() };
        let till = row("a", "north", "system");
        assert!(!north.is_replica(&till, &till));
        assert!(north.is_replica(&till, &row("b", "north", "system")));
        assert!(!north.is_replica(&till, &row("b", "south", "system")));
        assert!(Chosen::default().is_replica(&till, &row("b", "south", "system")));
        assert!(north.is_replica(&row("a", "north", "service"), &row("b", "south", "service")));
    }

    #[test]
    fn a_site_means_its_only_working_box() {
        let chosen = |second: &str| Chosen {
            site: Some("shop-1".to_owned()),
            node: None,
            boxes: boxes(&[("aa11", "shop-1", "run"), ("bb22", "shop-1", second)]).into_values().collect(),
        };
        assert_eq!(chosen("stop").one_box().unwrap().unwrap().id, "aa11");
        assert!(chosen("run").require_one_box().is_err());
    }
}
