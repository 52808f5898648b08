//! Lists the members of the cluster in the order of an upgrade, each with the status of its program.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::bail;
use futures_util::future::{join_all, try_join_all};

use crate::wait::servers::await_health;
use pannier_client::{Client, ClientError};
use pannier_model::fleet::SITE_KEY;
use pannier_model::metered_link;
use pannier_util::version::Release;
use pannier_wire::KnownError;
use pannier_wire::types::program::AgentProgram;
use pannier_wire::types::status::NodeStatus;

/// The first release whose agents describe their program. It reports the version 0.1.0.
const FIRST_WITH_PROGRAM: Release = Release(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Follower,
    Leader,
    Node,
}

/// Whether a member needs the new program, and can receive it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberStatus {
    Current,
    Pending,
    OtherProcessor(String),
    /// A node that is away or held. The leader can upgrade it later. Contains the reason.
    Absent(String),
    /// This command cannot upgrade the member. Contains the reason.
    Skipped(String),
}

#[derive(Clone, Debug)]
pub struct Member {
    pub kind: Kind,
    pub id: String,
    pub name: String,
    pub status: MemberStatus,
    /// `None` if neither the member nor the list of nodes tells its version.
    pub release: Option<Release>,
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.kind == Kind::Node { "node" } else { "server" };
        write!(f, "{kind} {}", self.name)
    }
}

impl Member {
    /// The query parameter that selects this member: its name and its value.
    pub fn address(&self) -> (&'static str, &str) {
        (if self.kind == Kind::Node { "node_id" } else { "server_id" }, &self.id)
    }

    pub async fn is_leader(&self, client: &Client) -> bool {
        let leads = |health: pannier_wire::types::operator::AutopilotHealth| {
            health.servers.iter().any(|server| server.leader && server.id == self.id)
        };
        client.autopilot_health().await.is_ok_and(leads)
    }

    /// Whether the member has just started, and would still refuse a program.
    pub async fn is_starting(&self, client: &Client) -> bool {
        let (by, id) = self.address();
        client.agent_program(by, id).await.is_ok_and(|program| !program.ready)
    }

    /// Whether the member runs the program and is healthy.
    pub async fn is_upgraded(&self, client: &Client, checksum: &str) -> Result<bool, RolledBack> {
        let (by, id) = self.address();
        // The member does not answer while it restarts.
        let Ok(program) = client.agent_program(by, id).await else { return Ok(false) };
        if !program.taken_back.is_empty() && program.sha256 != checksum {
            return Err(RolledBack { reason: program.taken_back });
        }
        if program.sha256 != checksum || !program.ready {
            return Ok(false);
        }
        Ok(self.kind == Kind::Node || client.autopilot_health().await.is_ok_and(|health| health.healthy))
    }
}

/// A member has returned to its earlier program.
pub struct RolledBack {
    pub reason: String,
}

/// Fails if a server is older than the previous release, because it could not work beside an upgraded one.
pub async fn require_recent_servers(client: &Client) -> anyhow::Result<()> {
    for server in await_health(client).await?.servers {
        // `all` reports a server that does not answer.
        let Ok(program) = ask_for_program(|| client.agent_program("server_id", &server.id)).await else { continue };
        if let Some(release) = release_of(&program)
            && release < Release::PREVIOUS
        {
            bail!("server {} runs pannier {release}. {}", server.name, way_from_older_release());
        }
    }
    Ok(())
}

pub fn way_from_older_release() -> String {
    let previous = Release::PREVIOUS;
    format!(
        "This version upgrades only clusters of {previous} or later, so nothing was changed. Get pannier {previous}, upgrade the servers \
         with its command, and then run this one again; see `pannier docs upgrades`"
    )
}

fn release_of(program: &AgentProgram) -> Option<Release> {
    Release::parse(&program.version).map(|release| release.max(FIRST_WITH_PROGRAM))
}

/// Returns the followers, then the leader, then the nodes. An agent that is server and node counts as a server.
/// `holds` describes the holds by the ids of their nodes.
pub async fn all(client: &Client, checksum: &str, processor: &str, holds: &BTreeMap<String, String>) -> anyhow::Result<Vec<Member>> {
    let health = await_health(client).await?;
    if let Some(server) = health.servers.iter().find(|server| !server.healthy) {
        bail!(
            "server {} is not healthy: look at `pannier operator autopilot health`, and upgrade when all servers are healthy. \
             `pannier server force-leave` removes one that will not return",
            server.name
        );
    }
    let servers = health.servers.iter().map(|server| {
        let kind = if server.leader { Kind::Leader } else { Kind::Follower };
        (kind, server.id.clone(), server.name.clone(), true, None)
    });
    let nodes = client.list_nodes("").await?;
    let nodes = nodes.iter().map(|node| {
        let is_up = node.status == NodeStatus::Ready;
        (Kind::Node, node.id.clone(), node.name.clone(), is_up, Release::parse(&node.pannier_version))
    });
    let asked = servers.chain(nodes).map(|(kind, id, name, is_up, release)| async move {
        let mut member = Member { kind, id, name, status: MemberStatus::Absent("it is down".to_owned()), release };
        let mut own_node = String::new();
        if is_up {
            let (by, id) = member.address();
            let program = ask_for_program(|| client.agent_program(by, id)).await;
            own_node = program.as_ref().map(|program| program.node_id.clone()).unwrap_or_default();
            if let Ok(program) = &program {
                member.release = release_of(program);
            }
            member.status = member_status(program, checksum, processor);
        }
        member.status = match (member.status.clone(), holds.get(&member.id)) {
            (MemberStatus::Absent(reason), _) if kind != Kind::Node => MemberStatus::Skipped(format!("{reason}: run the command again")),
            (MemberStatus::Pending, Some(hold)) if kind == Kind::Node => MemberStatus::Absent(format!("it is held {hold}")),
            (MemberStatus::Pending, Some(hold)) => {
                MemberStatus::Skipped(format!("it is held {hold}: end the hold, and run the command again"))
            }
            (status, _) => status,
        };
        (member, own_node)
    });
    let found = join_all(asked).await;
    let nodes_of_servers: BTreeSet<String> =
        found.iter().filter(|(member, _)| member.kind != Kind::Node).map(|(_, node)| node.clone()).collect();
    let is_distinct = |member: &Member| member.kind != Kind::Node || !nodes_of_servers.contains(&member.id);
    let mut members: Vec<Member> = found.into_iter().map(|(member, _)| member).filter(is_distinct).collect();
    members.sort_by(|one, other| (one.kind, &one.name).cmp(&(other.kind, &other.name)));
    Ok(members)
}

/// Those of `nodes` that have a site or a metered link.
pub async fn remote_nodes<'a>(client: &Client, nodes: &[&'a Member]) -> Result<Vec<&'a Member>, ClientError> {
    let ask = |member: &'a Member| async move {
        let node = client.node(&member.id).await?;
        let has_site = node.meta.get(SITE_KEY).is_some_and(|site| !site.is_empty());
        let is_remote = has_site || node.attributes.contains_key(metered_link::ATTRIBUTE);
        Ok::<_, ClientError>(is_remote.then_some(member))
    };
    let found = try_join_all(nodes.iter().copied().map(ask)).await?;
    Ok(found.into_iter().flatten().collect())
}

/// Sends `request`, and repeats it once if the member does not answer. The first request makes an agent hash its program. On a busy
/// machine that outlasts the request, but the agent keeps the result.
async fn ask_for_program<Response>(mut request: impl FnMut() -> Response) -> Result<AgentProgram, ClientError>
where
    Response: Future<Output = Result<AgentProgram, ClientError>>,
{
    match request().await {
        Err(error) if error.is_transient() || error.known() == Some(KnownError::NoPathToNode) => request().await,
        response => response,
    }
}

fn member_status(program: Result<AgentProgram, ClientError>, checksum: &str, processor: &str) -> MemberStatus {
    match program {
        Ok(program) if program.sha256 == checksum => MemberStatus::Current,
        Ok(program) if program.processor != processor => MemberStatus::OtherProcessor(program.processor),
        Ok(program) if !program.problem.is_empty() => MemberStatus::Skipped(program.problem),
        Ok(_) => MemberStatus::Pending,
        Err(error) if error.is_transient() => MemberStatus::Absent(format!("it does not answer: {error}")),
        Err(error) if error.known() == Some(KnownError::NoPathToNode) => MemberStatus::Absent("it does not answer".to_owned()),
        Err(_) => MemberStatus::Skipped("its pannier is too old for that: replace its program and restart it".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_wire::NO_PATH_TO_NODE;

    #[tokio::test]
    async fn a_member_that_misses_the_first_request_is_not_skipped() {
        let late = ClientError::Status { code: 404, message: NO_PATH_TO_NODE.into() };
        let mut responses = [Err(late), Ok(AgentProgram::default())].into_iter();
        ask_for_program(|| std::future::ready(responses.next().unwrap())).await.unwrap();
    }

    #[test]
    fn only_members_that_can_receive_the_program_are_pending() {
        let program = |sha256: &str, processor: &str, problem: &str| {
            let program =
                AgentProgram { sha256: sha256.into(), processor: processor.into(), problem: problem.into(), ..Default::default() };
            member_status(Ok(program), "new", "x86_64")
        };
        assert_eq!(program("new", "x86_64", "a package"), MemberStatus::Current);
        assert_eq!(program("old", "x86_64", ""), MemberStatus::Pending);
        assert_eq!(program("old", "aarch64", ""), MemberStatus::OtherProcessor("aarch64".into()));
        assert_eq!(program("old", "x86_64", "a package"), MemberStatus::Skipped("a package".into()));
        let refused = |code, message: &str| member_status(Err(ClientError::Status { code, message: message.into() }), "new", "x86_64");
        assert!(matches!(refused(403, "a node answers for its allocations only"), MemberStatus::Skipped(why) if why.contains("too old")));
        assert!(matches!(refused(404, NO_PATH_TO_NODE), MemberStatus::Absent(why) if why.contains("does not answer")));
    }
}
