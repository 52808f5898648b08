//! `server ...`: the members of the cluster's quorum.

use clap::{Args, Subcommand};

use super::compatibility::agent_verbs::JoinArgs;
use super::connection::Connection;
use super::exit::{Exit, Outcome};
use super::output::{note, print, print_json};
use super::resolve;
use super::table::{Cell, Table};
use crate::nomad;
use pannier_client::Client;
use pannier_model::fleet::SITE_KEY;
use pannier_util::shell::quoted;
use pannier_wire::types::agent::{AgentMember, ServerMembers};
use pannier_wire::types::site::BoxState;

#[derive(Subcommand)]
pub enum ServerCommand {
    Members(MembersArgs),
    ForceLeave(ForceLeaveArgs),
    Join(JoinArgs),
}

impl ServerCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Members(args) => args.run().await,
            Self::ForceLeave(args) => args.run().await,
            Self::Join(args) => args.run().await,
        }
    }
}

/// List the servers, and which one is the leader
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier server members
  pannier server members -verbose
  pannier server members -json")]
pub struct MembersArgs {
    /// Show every tag of the servers
    #[arg(long, alias = "detailed")]
    verbose: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl MembersArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let mut members = session.client.server_members().await?;
        if self.json && !nomad::is_active() {
            print_json(&members.members)?;
            return Ok(Exit::Ok);
        }
        // The members are shown even if there is no leader.
        let leader = match session.client.leader().await {
            Ok(leader) => leader,
            Err(error) => {
                note(&format!("Warning: the leader is not known: {error}"));
                String::new()
            }
        };
        if self.json {
            for member in &mut members.members {
                let is_leader = is_leader(member, &leader).to_string();
                member.tags.insert("Leader".to_owned(), is_leader);
            }
            print_json(&members.members)?;
            return Ok(Exit::Ok);
        }
        let mut table = member_table(&members, &leader);
        if self.verbose {
            table.column("Protocol", members.members.iter().map(|member| u64::from(member.protocol_cur).into()));
            table.column("Tags", members.members.iter().map(|member| all_tags(member).into()));
        }
        let table = match self.verbose && !nomad::is_active() {
            true => tag_table(&members),
            false => table.for_nomad("Name|Address|Port|Status|Leader|Protocol?|Raft Version|Build|Datacenter|Region|Tags?"),
        };
        print(&table.render(session.style))?;
        Ok(Exit::Ok)
    }
}

/// Remove a server or a node from the cluster permanently
///
/// Its certificate is revoked. To rejoin, the machine needs `pannier node reset-identity`. A server also has the key that signs
/// certificates: if somebody else controls its machine, replace that key with `pannier operator ca rotate`.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier server force-leave s3.global
  pannier server force-leave 7d1c0f5e-9a6b-4a3c-8f5e-2b1a0c9d8e7f")]
pub struct ForceLeaveArgs {
    /// A server's name, id or address, or a node's name or the beginning of its id
    #[arg(value_name = "MEMBER")]
    member: String,
    #[command(flatten)]
    connection: Connection,
}

impl ForceLeaveArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let servers = session.client.server_members().await?.members;
        let is_match = |server: &&AgentMember| [&server.name, &server.addr].contains(&&self.member) || tag(server, "id") == self.member;
        // A server's name may be given without its region.
        let is_server = servers.iter().any(|server| is_match(&server) || server.name.split('.').next() == Some(&self.member));
        let node = if is_server { None } else { resolve::node(&session, &self.member).await.ok() };
        session.client.force_leave(node.as_ref().unwrap_or(&self.member)).await?;
        if !nomad::is_active() {
            let site = match &node {
                Some(id) => site_of_revoked_box(&session.client, id).await,
                None => None,
            };
            note(&describe_revocation(&self.member, site.as_deref()));
        }
        Ok(Exit::Ok)
    }
}

/// `None` if the node has no site or is retired, or if the token may not know that.
async fn site_of_revoked_box(client: &Client, id: &str) -> Option<String> {
    let name = client.node(id).await.ok()?.meta.get(SITE_KEY)?.to_string();
    let site = Box::pin(client.site(&name)).await.ok()?;
    site.boxes.iter().any(|row| row.node_id == id && row.state == BoxState::Revoked).then_some(name)
}

fn describe_revocation(member: &str, site: Option<&str>) -> String {
    match site {
        Some(site) => format!(
            "{member} is revoked. `pannier site replace {}` gives its site another node.\nIf it was stolen, follow the steps under \"When \
             a machine is stolen\" in `pannier docs sites`.",
            quoted(site)
        ),
        None => format!(
            "{member} is revoked. If the machine has a node, `pannier node purge NODE` removes that from the lists and ends its alert."
        ),
    }
}

fn member_table(members: &ServerMembers, leader: &str) -> Table {
    let mut table = Table::new(["Name", "Address", "Port", "Status", "Leader", "Build", "Datacenter", "Region"]);
    for member in &members.members {
        table.row([
            (&member.name).into(),
            (&member.addr).into(),
            member.port.into(),
            Cell::status(&member.status),
            is_leader(member, leader).into(),
            tag(member, "build").into(),
            tag(member, "dc").into(),
            tag(member, "region").into(),
        ]);
    }
    table
}

fn tag_table(members: &ServerMembers) -> Table {
    let mut table = Table::new(["Name", "Address", "Port", "Tags"]);
    for member in &members.members {
        table.row([(&member.name).into(), (&member.addr).into(), member.port.into(), all_tags(member).into()]);
    }
    table
}

fn all_tags(member: &AgentMember) -> String {
    member.tags.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",")
}

fn tag<'a>(member: &'a AgentMember, name: &str) -> &'a str {
    member.tags.get(name).map(String::as_str).unwrap_or_default()
}

/// The leader is identified by its RPC address. A member's `port` field may be the gossip port, so the `port` tag is preferred.
fn is_leader(member: &AgentMember, leader: &str) -> bool {
    let port = member.tags.get("port").cloned().unwrap_or_else(|| member.port.to_string());
    let rpc = member.tags.get("rpc_addr").filter(|address| !address.is_empty()).unwrap_or(&member.addr);
    !leader.is_empty() && (format!("{rpc}:{port}") == leader || format!("{}:{port}", member.addr) == leader)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::style::Style;

    #[test]
    fn the_leader_is_found_by_its_rpc_address() {
        let members: ServerMembers = serde_json::from_value(serde_json::json!({"Members": [
            {"Name": "s1.global", "Addr": "10.0.0.1", "Port": 4648, "Status": "alive", "Tags": {"port": "4647", "build": "0.1.0", "dc": "dc1", "region": "global"}},
            {"Name": "s2.global", "Addr": "10.0.0.2", "Port": 4648, "Status": "failed", "Tags": {"port": "4647"}},
        ]}))
        .unwrap();
        let text = member_table(&members, "10.0.0.1:4647").render(Style::PLAIN);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[1], "s1.global  10.0.0.1  4648  alive   true    0.1.0  dc1         global");
        assert!(lines[2].contains("failed  false"));
        assert!(!member_table(&members, "").render(Style::PLAIN).contains("true"));
    }
}
