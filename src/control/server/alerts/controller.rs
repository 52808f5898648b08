//! Looks for conditions while a channel exists. An alert is first written to the state, then sent, and then marked as sent. So a new
//! leader loses nothing, and repeats at most the message that was under way.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

use super::delivery::{Outcome, resume_deferred, send_and_record};
use crate::Server;
use crate::controller::{Controller, OnError, RoundError, changed};
use pannier_alerts::conditions::{Conditions, Observations, ServerObservation};
use pannier_alerts::{Message, Watcher, outbox};
use pannier_model::Text;
use pannier_model::alert::{AlertChannel, AlertTarget};
use pannier_raft::Consistency;
use pannier_state::{State, Table};
use pannier_util::backoff::Backoff;
use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;
use pannier_util::task::OwnedTask;

const TICK: Duration = Duration::from_millis(500);

/// While nothing is wrong and nothing changes, only time can cause a condition. It is checked this often.
const CALM_INTERVAL: Duration = Duration::from_secs(30);

/// The pause after listing the conditions is at least this many times as long as the listing took.
const SHARE_OF_TIME: u32 = 20;

/// A listing that takes longer must not delay the other tasks of its thread.
const SLOW_LISTING: Duration = Duration::from_millis(2);

const FIRST_RETRY: Duration = Duration::from_secs(1);
const LONGEST_RETRY: Duration = Duration::from_secs(300);
const LONGEST_REQUESTED_RETRY: Duration = Duration::from_secs(3600);

pub(crate) struct Alerts {
    table: watch::Receiver<u64>,
    channels: BTreeMap<Text, Channel>,
    /// Whether the state has all that the previous leader wrote.
    is_current: bool,
    listing: Option<Listing>,
}

/// The conditions, with what they were computed from.
struct Listing {
    conditions: Conditions,
    index: u64,
    observations: Observations,
    at: Instant,
    took: Duration,
}

/// What the leader keeps in memory for a channel.
struct Channel {
    configured_at: Timestamp,
    watcher: Watcher,
    sending: Option<OwnedTask<Outcome>>,
    /// The mails that some recipients are still to get, oldest first.
    deferred: Vec<OwnedTask>,
    backoff: Backoff,
    next_attempt: Instant,
    /// The end of the last delay that was logged.
    delayed_until: Timestamp,
}

impl Controller for Alerts {
    const NAME: &'static str = "alerts";
    const ON_ERROR: OnError = OnError::RetryAfter(TICK);

    fn new(server: &Server) -> Self {
        Self { table: server.store().watch_table(Table::AlertChannels), channels: BTreeMap::new(), is_current: false, listing: None }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        self.table.mark_unchanged();
        if server.store().load().objects::<AlertChannel>().next().is_none() {
            self.channels.clear();
            self.listing = None;
            return Ok(());
        }
        if !self.is_current {
            server.raft().read_barrier(Consistency::Quorum).await.map_err(|error| RoundError::new("alerts cannot be sent yet", error))?;
            self.is_current = true;
        }
        for channel in self.channels.values_mut() {
            channel.collect_outcome().await;
        }
        // It is loaded after the outcomes were collected, so it has their records.
        let (state, now) = (server.store().load(), Timestamp::now());
        self.channels.retain(|name, known| state.named::<AlertChannel>(name).is_some_and(|row| row.configured_at == known.configured_at));
        let mut listing = Listing::refresh(self.listing.take(), server, &state, now);
        while let Some(level) = listing.conditions.level()
            && !Box::pin(server.raft().can_use_level(level)).await
        {
            listing.conditions.keep_below(level);
        }
        let Listing { conditions, observations, .. } = &*self.listing.insert(listing);
        let mut outcome = Ok(());
        for mut row in state.objects::<AlertChannel>().cloned().collect::<Vec<_>>() {
            let channel =
                self.channels.entry(row.name.clone()).or_insert_with(|| Channel::new(row.configured_at, resume_deferred(server, &row)));
            channel.watcher.observe(&row, conditions, now);
            // A leader without a quorum sends no heartbeat, and another leader may send the alerts.
            if channel.sending.is_some() || !server.raft().staleness().is_zero() {
                continue;
            }
            if let Some(record) = channel.watcher.update(&row, conditions, &state, observations) {
                let updated = AlertChannel { record, ..AlertChannel::clone(&row) };
                if let Err(error) = server.write_alert_channel(updated.clone(), row.modify_index).await {
                    outcome = Err(RoundError::new("alerts could not be recorded yet", error));
                    continue;
                }
                row = Arc::new(updated);
            }
            let is_heartbeat = matches!(row.target, AlertTarget::Heartbeat { .. });
            if (is_heartbeat || row.record.failure.is_some()) && Instant::now() < channel.next_attempt {
                continue;
            }
            let message = if is_heartbeat {
                channel.next_attempt = Instant::now() + row.repeat;
                // A failed heartbeat is repeated at its usual time.
                channel.backoff.reset();
                Some(Message::test(row.name.clone(), now))
            } else {
                channel.log_delay(&row, conditions, &state, now);
                outbox::next_message(&row, conditions, &state, now)
            };
            channel.sending = message.map(|message| OwnedTask::spawn(send_and_record(Arc::clone(server), row, message)));
        }
        outcome
    }

    async fn wait(&mut self, _: &Server) {
        match &self.listing {
            Some(listing) => tokio::time::sleep_until((listing.at + listing.took * SHARE_OF_TIME).max(Instant::now() + TICK)).await,
            None => changed(&mut self.table).await,
        }
    }
}

impl Listing {
    fn refresh(last: Option<Self>, server: &Server, state: &State, now: Timestamp) -> Self {
        let servers = server.health().map(|report| report.servers).unwrap_or_default().into_iter().map(|server| ServerObservation {
            name: server.progress.name.into(),
            is_alive: server.alive,
            is_voter: server.progress.voter,
        });
        let observations = Observations {
            servers: servers.collect(),
            usage: server.node_usage(),
            server_usage: server.server_usage(),
            ingresses: server.ingress_observations(),
            clones: server.refused_clones(),
        };
        let is_slow = last.as_ref().is_none_or(|last| last.took > SLOW_LISTING);
        let is_same = |last: &Self| last.index == state.index() && last.observations == observations;
        if let Some(last) = last.filter(|last| last.conditions.is_empty() && is_same(last) && last.at.elapsed() < CALM_INTERVAL) {
            return last;
        }
        let at = Instant::now();
        let list = || Conditions::list(state, &observations, now);
        let conditions = if is_slow { blocking::in_place(list) } else { list() };
        Self { conditions, index: state.index(), observations, at, took: at.elapsed() }
    }
}

impl Channel {
    fn new(configured_at: Timestamp, deferred: Vec<OwnedTask>) -> Self {
        let backoff = Backoff::new(FIRST_RETRY, LONGEST_RETRY);
        Self {
            configured_at,
            watcher: Watcher::default(),
            sending: None,
            deferred,
            backoff,
            next_attempt: Instant::now(),
            delayed_until: Timestamp(0),
        }
    }

    /// Logs each delay by the channel's limit once.
    fn log_delay(&mut self, row: &AlertChannel, conditions: &Conditions, state: &State, now: Timestamp) {
        if now >= self.delayed_until
            && let Some(until) = outbox::delayed_until(row, conditions, state, now)
        {
            self.delayed_until = until;
            let limit = format!("{}/{}", row.limit, go_duration::format(row.limit_period));
            warn!(channel = %row.name, %limit, until = %until.rfc3339(), "an alert is delayed, because its channel has reached its -limit");
        }
    }

    async fn collect_outcome(&mut self) {
        let Some(task) = self.sending.take_if(|task| task.is_finished()) else { return };
        let requested = match task.await {
            Ok(Outcome::Sent) => {
                self.backoff.reset();
                return;
            }
            Ok(Outcome::Deferred(task)) => {
                self.backoff.reset();
                self.deferred.retain(|earlier| !earlier.is_finished());
                if self.deferred.len() >= outbox::MAX_DEFERRED {
                    drop(self.deferred.remove(0));
                    warn!("a mail is given up, because the mail server has deferred too many later ones");
                }
                self.deferred.push(task);
                return;
            }
            Ok(Outcome::Failed(failure)) => failure.retry_after.unwrap_or_default().min(LONGEST_REQUESTED_RETRY),
            Err(_) => Duration::ZERO,
        };
        self.next_attempt = self.next_attempt.max(Instant::now() + self.backoff.next_delay().max(requested));
    }
}
