//! Makes a stopped server the only member of its group, after the majority was lost for good.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use openraft::{EntryPayload, RaftLogReader as _};

use super::snapshots::SnapshotDirectory;
use super::types::{Entry, LeaderId, LogId, Member, Membership, Proposal, Vote};
use super::{OpenedLog, RaftError, ServerMember, run};
use pannier_model::security::{Identity, SecurityChange};
use pannier_state::Command;
use pannier_state::command::Request;

impl OpenedLog {
    /// The newest membership in the log, whether it is committed or not. `data_dir` must be the directory that was opened.
    pub async fn members(&mut self, data_dir: &Path) -> Result<Vec<ServerMember>, RaftError> {
        let (snapshots, purged) = (data_dir.join("snapshots"), self.recovered.purged);
        let meta = run(move || Ok(SnapshotDirectory::open(&snapshots)?.restore(purged)?.meta)).await?;
        let mut membership = meta.last_membership.membership().clone();
        let first = meta.last_log_id.map_or(0, |last| last.index + 1);
        for entry in self.log.try_get_log_entries(first..).await.map_err(failed)? {
            if let EntryPayload::Membership(newer) = entry.payload {
                membership = newer;
            }
        }
        let member = |(id, member): (&u64, &Member)| ServerMember {
            id: *id,
            name: member.name.clone(),
            address: member.address.clone(),
            voter: membership.voter_ids().any(|voter| voter == *id),
            alive: None,
        };
        Ok(membership.nodes().map(member).collect())
    }

    /// Removes all other `members` in one write, and closes the log. The next start commits every entry in it.
    ///
    /// The others are also revoked. They may have committed entries that this log lacks, so their logs must never be merged with it.
    pub async fn continue_alone(mut self, members: &[ServerMember]) -> Result<(), RaftError> {
        let id = self.id();
        let (mut own, mut payloads) = (Member::default(), Vec::new());
        for member in members {
            if member.id == id {
                own = Member { address: member.address.clone(), name: member.name.clone() };
            } else {
                let command = Command::ChangeSecurity { change: SecurityChange::Revoke(Identity::server(member.id)) };
                payloads.push(EntryPayload::Normal(Proposal::new(Request { id: 0, command }).map_err(failed)?));
            }
        }
        payloads.push(EntryPayload::Membership(Membership::new(vec![BTreeSet::from([id])], BTreeMap::from([(id, own)])).map_err(failed)?));
        let leader_id = LeaderId { term: self.recovered.vote.map_or(0, |vote| vote.leader_id.term) + 1, node_id: id };
        let indexes = self.recovered.last.map_or(0, |last| last.index + 1)..;
        let entries: Vec<Entry> =
            indexes.zip(payloads).map(|(index, payload)| Entry { log_id: LogId { leader_id, index }, payload }).collect();
        self.log.save_vote(&Vote { leader_id, committed: false }).await.map_err(failed)?;
        self.log.blocking_append(entries).await.map_err(failed)?;
        self.close().await;
        Ok(())
    }

    /// Releases the directory without starting consensus.
    pub async fn close(self) {
        self.log.close().await;
    }
}

fn failed(error: impl std::fmt::Display) -> RaftError {
    RaftError::Fatal(error.to_string())
}
