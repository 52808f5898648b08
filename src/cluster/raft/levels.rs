//! Schema levels for groups whose servers run different builds: nothing is written to the log that one of the servers cannot read.
//!
//! The level of the previous release is always in use. Older servers get no entries at all (`network`).

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use super::types::Proposal;
use super::{ProposeError, Raft, ServerMember, service};
use pannier_codec::PREVIOUS_LEVEL;
use pannier_rpc::RpcError;
use pannier_state::command::Request;
use pannier_util::sync::lock;

const TIMEOUT: Duration = Duration::from_secs(2);

/// For responses that are only displayed. Health probes with little time also wait for them.
const SHORT_TIMEOUT: Duration = Duration::from_millis(500);

/// How long [`Raft::common_level`] reuses the servers' last answers. Without this, one unreachable server would delay every plan.
const RECHECK: Duration = Duration::from_secs(5);

/// Schema levels that the servers of this group understand.
#[derive(Debug)]
pub(super) struct Levels {
    /// See [`RaftConfig::is_unconfirmed`](super::RaftConfig::is_unconfirmed).
    is_unconfirmed: AtomicBool,
    /// The newest level in the state and the log. All servers understood it when it was written.
    in_use: AtomicU32,
    /// The newest level that all servers understood when they were last asked, and the time of that.
    common: Mutex<Option<(Instant, u32)>>,
}

impl Levels {
    pub(super) fn new(is_unconfirmed: bool) -> Self {
        Self { is_unconfirmed: is_unconfirmed.into(), in_use: AtomicU32::default(), common: Mutex::default() }
    }

    /// Records that the state or the log contains data of this level.
    pub(super) fn note(&self, level: u32) {
        self.in_use.fetch_max(level, Ordering::Relaxed);
    }

    fn in_use(&self) -> u32 {
        self.in_use.load(Ordering::Relaxed).max(PREVIOUS_LEVEL)
    }
}

impl Raft {
    /// Allows data that an earlier program cannot read: it does not come back any more.
    pub fn confirm_upgrade(&self) {
        self.inner.levels.is_unconfirmed.store(false, Ordering::Relaxed);
    }

    /// The newest level in the state and the log, but at least that of the previous release.
    pub fn level_in_use(&self) -> u32 {
        self.inner.levels.in_use()
    }

    /// The newest level that this server lets the group use.
    pub(super) fn own_level(&self) -> u32 {
        if self.inner.levels.is_unconfirmed.load(Ordering::Relaxed) { self.inner.levels.in_use() } else { self.inner.level }
    }

    /// Encodes the request so that every server of the group can read it. A user's request is refused if one server cannot read it. A
    /// command that can do without the fields that are too new is written without them.
    pub(super) async fn proposal(&self, request: Request) -> Result<Proposal, ProposeError> {
        let proposal = Proposal::new(request).map_err(ProposeError::Unwritable)?;
        if !proposal.request().command.can_lose_new_fields() {
            self.all_understand(proposal.level()).await?;
            return Ok(proposal);
        }
        if proposal.level() <= self.inner.levels.in_use() {
            return Ok(proposal);
        }
        // A server that does not answer has still understood what is in use.
        proposal.for_level(self.common_level().await.max(self.inner.levels.in_use())).map_err(ProposeError::Unwritable)
    }

    /// Fails unless every server of the group understands `level`. A server that does not answer may not understand it.
    pub async fn all_understand(&self, level: u32) -> Result<(), ProposeError> {
        if level <= self.inner.levels.in_use() {
            return Ok(());
        }
        for (member, response) in self.ask_levels().await {
            let reason = match response {
                Ok(understood) if understood >= level => continue,
                Ok(_) => "it runs an older pannier; upgrade it first".to_owned(),
                Err(error) => error.to_string(),
            };
            return Err(ProposeError::NotUnderstood { server: member.name, reason });
        }
        Ok(())
    }

    /// Whether optional data of `level` can be written now. A server that does not answer delays few of these calls.
    pub async fn can_use_level(&self, level: u32) -> bool {
        level <= self.inner.levels.in_use() || (self.common_level().await >= level && self.all_understand(level).await.is_ok())
    }

    async fn common_level(&self) -> u32 {
        let common = || lock(&self.inner.levels.common);
        if let Some((asked, level)) = *common()
            && asked.elapsed() < RECHECK
        {
            return level;
        }
        let responses = self.ask_levels().await;
        let level = responses.into_iter().map(|(_, response)| response.unwrap_or(PREVIOUS_LEVEL)).min().unwrap_or(PREVIOUS_LEVEL);
        *common() = Some((Instant::now(), level));
        level
    }

    /// Whether so many other voters answer that the group works without this server.
    pub async fn others_have_quorum(&self) -> bool {
        let mut voters = self.ask_levels().await;
        voters.retain(|(member, _)| member.voter);
        let answering = voters.iter().filter(|(member, response)| member.id != self.id() && response.is_ok()).count();
        answering > voters.len() / 2
    }

    async fn ask_levels(&self) -> Vec<(ServerMember, Result<u32, RpcError>)> {
        let ask = |member: ServerMember| async move {
            let response = match self.channel_to(member.id, &member.address) {
                None => Ok(self.own_level()),
                Some(channel) => channel.call(service::path::LEVEL, (), TIMEOUT).await,
            };
            (member, response)
        };
        join_all(self.members().into_iter().map(ask)).await
    }

    /// The version that each server of the group runs, by id. Servers that do not answer are left out. The version is empty if a server
    /// refuses this one, which was removed from the cluster.
    pub async fn builds(&self) -> BTreeMap<u64, String> {
        let ask = |member: ServerMember| async move {
            let build = match self.channel_to(member.id, &member.address) {
                None => pannier_util::version::build().to_owned(),
                Some(channel) => match channel.call(service::path::BUILD, (), SHORT_TIMEOUT).await {
                    Err(RpcError::Forbidden(_)) => String::new(),
                    response => response.ok()?,
                },
            };
            Some((member.id, build))
        };
        join_all(self.members().into_iter().map(ask)).await.into_iter().flatten().collect()
    }
}
