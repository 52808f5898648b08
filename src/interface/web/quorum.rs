//! What pages say while this server has no contact with a leader.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use maud::{Html, html};

use crate::components;
use crate::page_context::{PageContext, Site};
use pannier_auth::{Capability, Resource};
use pannier_util::clock::Timestamp;
use pannier_util::sync::lock;
use pannier_util::task::detach;
use pannier_wire::types::agent::ServerMembers;
use pannier_wire::types::status::MemberStatus;

/// Longer than an election takes.
const LEADER_CONTACT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a page waits for the first list of the servers.
const FIRST_LIST_TIMEOUT: Duration = Duration::from_secs(1);

pub struct LostContact {
    since: Timestamp,
    /// Empty for a viewer who may not list them.
    pub servers: ServerMembers,
}

/// The last list of the servers, with its time. A new one takes as long as a silent server is waited for, so pages show this one.
#[derive(Default)]
pub struct KnownServers {
    last: Mutex<Option<(Timestamp, ServerMembers)>>,
    is_asking: AtomicBool,
}

pub fn is_stale(site: &Site) -> bool {
    (site.staleness)() > LEADER_CONTACT_TIMEOUT
}

impl KnownServers {
    async fn list(context: &PageContext, since: Timestamp) -> ServerMembers {
        let known = &context.site.known_servers;
        let current = || lock(&known.last).clone().filter(|(at, _)| *at > since).map(|(_, servers)| servers);
        if !known.is_asking.swap(true, Ordering::Relaxed) {
            let asking = detach(Self::ask(context.clone()));
            if current().is_none() {
                // A later update of the page has the list.
                let _ = tokio::time::timeout(FIRST_LIST_TIMEOUT, asking).await;
            }
        }
        current().unwrap_or_default()
    }

    async fn ask(context: PageContext) {
        let known = &context.site.known_servers;
        if let Ok(servers) = Box::pin(context.get("/v1/agent/members")).await {
            *lock(&known.last) = Some((Timestamp::now(), servers));
        }
        known.is_asking.store(false, Ordering::Relaxed);
    }
}

impl LostContact {
    /// `None` while the state is current.
    pub async fn find(context: &PageContext) -> Option<Self> {
        if !is_stale(&context.site) {
            return None;
        }
        let since = Timestamp::now() - (context.site.staleness)();
        let may_list = context.state.allows(Capability::ServerList, Resource::Cluster);
        let servers = if may_list { Box::pin(KnownServers::list(context, since)).await } else { ServerMembers::default() };
        Some(Self { since, servers })
    }

    /// It names the servers as `pannier status` does.
    pub fn warning(&self) -> Html {
        let failed = self.servers.members.iter().filter(|member| member.status == MemberStatus::Failed);
        html! {
            div class="old" role="status" data-live {
                p {
                    (components::state("no leader")) " This server has had no contact with a leader since " (components::time(self.since))
                    ". The page shows what it knew then. Running tasks continue, but nothing new is placed. " a href="/ui/servers" { "Servers" }
                }
                @for member in failed { p class="sentence" { (member.describe_failure(&self.servers.server_name)) "." } }
            }
        }
    }
}
