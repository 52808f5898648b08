//! What pages say while this server has no contact with a leader.

use std::time::Duration;

use maud::{Html, html};

use crate::components;
use crate::page_context::PageContext;
use pannier_auth::{Capability, Resource};
use pannier_util::clock::Timestamp;
use pannier_wire::types::agent::ServerMembers;
use pannier_wire::types::status::MemberStatus;

/// Longer than an election takes.
const LEADER_CONTACT_TIMEOUT: Duration = Duration::from_secs(5);

pub struct LostContact {
    since: Timestamp,
    /// Empty for a viewer who may not list them.
    pub servers: ServerMembers,
}

impl LostContact {
    /// `None` while the state is current.
    pub async fn find(context: &PageContext) -> Option<Self> {
        let age = (context.site.staleness)();
        if age <= LEADER_CONTACT_TIMEOUT {
            return None;
        }
        let may_list = context.state.allows(Capability::ServerList, Resource::Cluster);
        let servers = if may_list { Box::pin(context.get_soon("/v1/agent/members")).await.ok() } else { None };
        Some(Self { since: Timestamp::now() - age, servers: servers.unwrap_or_default() })
    }

    /// It names the servers as `pannier status` does.
    pub fn warning(&self) -> Html {
        let failed = self.servers.members.iter().filter(|member| member.status == MemberStatus::Failed);
        html! {
            div class="old" role="status" {
                p {
                    (components::state("no leader")) " This server has had no contact with a leader since " (components::time(self.since))
                    ". The page shows what it knew then. Running tasks continue, but nothing new is placed. " a href="/ui/servers" { "Servers" }
                }
                @for member in failed { p class="sentence" { (member.describe_failure(&self.servers.server_name)) "." } }
            }
        }
    }
}
