//! Orders the certificate of one host. The order and its key are stored before the CA validates or signs, so a new leader continues it.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OnceCell};
use tracing::{debug, info, warn};

use super::decision::possible_challenges;
use super::keys::KeyOwner;
use super::local::issued;
use crate::{Server, ServerError};
use pannier_acme::dns::Hiding;
use pannier_acme::{Account, AcmeError, CertifiedKey, Directory, Settings, chain, dns, schedule};
use pannier_model::Text;
use pannier_model::certificate::{
    Certificate, CertificateFailure, CertificateFailureKind, CertificateIssuer, CertificateOrder, CertificateSource, ChallengeType,
    IssuerId,
};
use pannier_raft::Consistency;
use pannier_state::Rejection;
use pannier_state::objects::Write;
use pannier_util::clock::Timestamp;

/// The pause after a failure that could not be stored, which therefore has no back-off.
const UNRECORDED_PAUSE: Duration = Duration::from_secs(10);

/// What the tasks share that run at the same time.
#[derive(Default)]
pub(super) struct Connection {
    directory: OnceCell<Result<Directory, AcmeError>>,
    /// Held while the account is looked up or created.
    registration: Mutex<()>,
}

/// The failed challenges of one attempt.
#[derive(Default)]
struct Failures {
    messages: Vec<String>,
    kind: CertificateFailureKind,
}

impl Failures {
    fn add(&mut self, error: &AcmeError) {
        self.messages.push(error.to_string());
        if matches!(error, AcmeError::WouldHide { .. }) {
            self.kind = CertificateFailureKind::WouldHideWildcard;
        }
    }

    fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }
}

pub(super) struct HostTask {
    pub(super) server: Arc<Server>,
    pub(super) connection: Arc<Connection>,
    pub(super) validations: Arc<dns::Validations>,
    pub(super) host: Text,
    pub(super) source: CertificateSource,
}

impl HostTask {
    /// Stores a new certificate, or the failure with the time of the next attempt.
    pub(super) async fn order(self) -> (Text, Option<Timestamp>) {
        let mut account_key = String::new();
        let mut failures = Failures::default();
        let mut result = Box::pin(self.try_challenges(&mut account_key, &mut failures)).await;
        // A test CA forgets its accounts at a restart.
        if let Err(error) = &result
            && (error.is_unknown_account() || error.is_deactivated_account())
            && Box::pin(self.forget_account(&account_key, error)).await.is_ok()
        {
            failures = Failures::default();
            result = Box::pin(self.try_challenges(&mut account_key, &mut failures)).await;
        }
        let Err(error) = result else { return (self.host, None) };
        failures.add(&error);
        let kind = failures.kind;
        let message = failures.messages.join("; ");
        let now = Timestamp::now();
        let recorded = self
            .update(&|row| {
                let count = schedule::failure_count(row.failure.as_ref(), &error);
                let retry_at = Some(schedule::retry_time(&error, count, row.issued.as_ref().map(|issued| issued.not_after), now));
                row.failure = Some(CertificateFailure { message: message.as_str().into(), at: now, count, retry_at, kind });
                row.order.take_if(|_| !error.leaves_order_open());
            })
            .await;
        warn!(host = %self.host, "no new certificate: {message}");
        if recorded.is_err() && self.row().is_ok() {
            tokio::time::sleep(UNRECORDED_PAUSE).await;
        }
        (self.host, None)
    }

    /// Moves the time of renewal into the CA's window. Returns when to ask again.
    pub(super) async fn check_renewal_window(self) -> (Text, Option<Timestamp>) {
        let requested = Box::pin(self.apply_renewal_window()).await.unwrap_or_else(|error| {
            debug!(host = %self.host, %error, "the CA's renewal window is not known");
            None
        });
        if let Err(error) = Box::pin(dns::remove_abandoned_challenges(&self.settings().dns, &self.host)).await {
            debug!(host = %self.host, %error, "the zone was not checked for abandoned challenges");
        }
        (self.host, Some(Timestamp::now() + schedule::window_interval(requested)))
    }

    async fn apply_renewal_window(&self) -> Result<Option<Duration>, AcmeError> {
        let row = self.row()?;
        let Some(current) = &row.issued else { return Ok(None) };
        let Some(window) = self.directory().await?.renewal_window(&current.chain).await? else { return Ok(None) };
        let renew_at = Some(schedule::renewal_time(current, Some(&window)));
        if renew_at != current.renew_at {
            self.update(&|row| row.issued.iter_mut().for_each(|issued| issued.renew_at = renew_at)).await?;
        }
        Ok(window.ask_again)
    }

    /// A failed validation ends its order, so each challenge gets an order of its own. Sets `account_key` to the key that it uses.
    /// Leaves in `failures` the failed validations that its error does not tell.
    async fn try_challenges(&self, account_key: &mut String, failures: &mut Failures) -> Result<(), AcmeError> {
        // The former leader's last writes must be visible.
        self.server.raft().read_barrier(Consistency::Quorum).await.map_err(|error| unstored(error.into()))?;
        let row = self.row()?;
        if row.issued.as_ref().is_some_and(|issued| issued.source == self.source && issued.renew_at > Some(Timestamp::now())) {
            return Ok(());
        }
        let account = self.account(account_key).await?;
        let mut remaining = self.challenges();
        let mut open = row.order.clone().filter(|order| remaining.contains(&order.challenge));
        while !remaining.is_empty() {
            let (order, is_resumed) = match open.take() {
                Some(order) => (order, true),
                None => match self.place(&account, &remaining).await {
                    Err(AcmeError::NoChallenge) if !failures.is_empty() => break,
                    placed => (placed?, false),
                },
            };
            let is_last = remaining.last() == Some(&order.challenge);
            let hiding = if is_last { self.last_resort(&row) } else { Hiding::Refuse };
            match self.complete(&account, &order, &hiding).await {
                // The harmless challenges go first.
                Err(AcmeError::WouldHide { .. }) if !is_last => remaining.push(order.challenge),
                Err(error @ AcmeError::Validation(_)) => failures.add(&error),
                // The failed validations count against the CA's rate limit, so their longer back-off applies.
                Err(error @ (AcmeError::Dns(_) | AcmeError::WouldHide { .. })) if !failures.is_empty() => failures.add(&error),
                // The order may have expired while it waited, or belong to a former account.
                Err(error @ (AcmeError::Unexpected(_) | AcmeError::Refused { status: 403 | 404, .. })) if is_resumed => {
                    debug!(host = %self.host, %error, "an order cannot be continued");
                    continue;
                }
                result => return result,
            }
            remaining = challenges_after(&remaining, order.challenge);
        }
        if failures.is_empty() {
            return Err(AcmeError::Cluster("no node with the ingress can answer the CA's challenge".to_owned()));
        }
        Err(AcmeError::Validation(std::mem::take(&mut failures.messages).join("; ")))
    }

    fn challenges(&self) -> Vec<ChallengeType> {
        possible_challenges(&self.host, self.settings(), &self.server.store().load(), self.server.has_live_ingress())
    }

    /// Whether `dns-01` may hide a DNS wildcard when no other challenge is left.
    fn last_resort(&self, row: &Certificate) -> Hiding {
        match &row.issued {
            None => Hiding::Spare(self.other_hosts()),
            Some(current) if schedule::is_urgent(current, Timestamp::now()) => Hiding::Accept,
            Some(_) => Hiding::Refuse,
        }
    }

    fn other_hosts(&self) -> Vec<Text> {
        let state = self.server.store().load();
        let blocks = state.routed_jobs().flat_map(|job| job.ingresses()).map(|routed| routed.ingress);
        let hosts = blocks.flat_map(|block| &block.hosts).chain(&self.server.config.api_hosts);
        hosts.filter(|host| **host != self.host).cloned().collect()
    }

    async fn place(&self, account: &Account, challenges: &[ChallengeType]) -> Result<CertificateOrder, AcmeError> {
        let row = self.row()?;
        let replaced = row.issued.as_ref().filter(|issued| issued.source == self.source).map(|issued| &*issued.chain);
        let key = self.server.seal_private_key(KeyOwner::Host(&self.host), &pannier_acme::generate_key()?).await.map_err(unstored)?;
        let placed = account.place_order(&self.host, challenges, self.settings().profile.as_deref(), replaced).await?;
        let order = CertificateOrder { url: placed.url.into(), key, challenge: placed.challenge, response: placed.response };
        self.update(&|row| row.order = Some(order.clone())).await?;
        info!(host = %self.host, challenge = order.challenge.name(), "a certificate was ordered");
        Ok(order)
    }

    async fn complete(&self, account: &Account, order: &CertificateOrder, hiding: &Hiding) -> Result<(), AcmeError> {
        self.prove_control(account, order, hiding).await?;
        let owner = KeyOwner::Host(&self.host);
        let key = self.server.open_private_key(&self.server.store().load(), owner, &order.key);
        let key = key.ok_or_else(|| AcmeError::Unexpected("the key of the order is lost".to_owned()))?;
        let pair = CertifiedKey { chain: account.finalize(&order.url, order.challenge, &self.host, &key).await?, key };
        let now = Timestamp::now();
        let checked = chain::check(&pair, &self.host, now).map_err(|error| AcmeError::Unexpected(error.to_string()))?;
        // The keys of variables may have been rotated meanwhile.
        let new = issued(&self.source, checked, self.server.seal_private_key(owner, &pair.key).await.map_err(unstored)?, now);
        self.update(&|row| (row.issued, row.order, row.failure) = (Some(new.clone()), None, None)).await?;
        info!(host = %self.host, issuer = %new.issuer, expires = %new.not_after, "a certificate was issued");
        Ok(())
    }

    async fn prove_control(&self, account: &Account, order: &CertificateOrder, hiding: &Hiding) -> Result<(), AcmeError> {
        let Some(response) = &order.response else { return Ok(()) };
        if order.challenge != ChallengeType::Dns {
            // The name may point to another node than the silent ones, so the CA is asked anyway.
            let silent = self.server.wait_for_ingresses(self.server.store().load().index()).await;
            return match self.validate(account, order).await {
                Err(AcmeError::Validation(message)) if !silent.is_empty() => {
                    Err(AcmeError::Validation(format!("{message}; these nodes had not confirmed the challenge: {}", silent.join(", "))))
                }
                result => result,
            };
        }
        let record = dns::Record::locate(&self.settings().dns, &self.host, &response.key_authorization).await?;
        // A CA does not see an internal zone of the same name.
        let has_other_way = self.settings().dns.program.is_some() || self.settings().dns.update_server.is_some();
        let state = self.server.store().load();
        let zone = match state.zone_of(record.name()).filter(|zone| !(zone.is_paused || zone.publishes_private && has_other_way)) {
            Some(zone) => Some(self.server.open_zone(zone).await.map_err(|error| AcmeError::Dns(error.to_string()))?),
            None => None,
        };
        drop(state);
        let record = record.in_zone(zone);
        let mut result = match account.needs_response(&order.url).await {
            Ok(true) => record.publish(&self.validations, hiding).await,
            // A former leader may have added the record for an order that has expired since.
            other => other.map(drop),
        };
        // Nothing was written.
        if matches!(result, Err(AcmeError::WouldHide { .. })) {
            return result;
        }
        if result.is_ok() {
            self.validations.note(record.name());
            result = self.validate(account, order).await;
            self.validations.note(record.name());
        }
        // The CA may still look for the record of an open order.
        if !result.as_ref().is_err_and(AcmeError::leaves_order_open)
            && let Err(error) = record.remove().await
        {
            warn!(host = %self.host, %error, "the record for dns-01 may have been left behind");
        }
        result
    }

    /// Some CAs never give up a challenge, and tell no error. That counts as a failure if the host has another challenge.
    async fn validate(&self, account: &Account, order: &CertificateOrder) -> Result<(), AcmeError> {
        match Box::pin(account.validate(&order.url, order.challenge)).await {
            Err(AcmeError::Slow) if self.challenges().len() > 1 => {
                let advice = match order.challenge {
                    ChallengeType::Http => "it reaches the name on port 80",
                    ChallengeType::TlsAlpn => "it reaches the name on port 443",
                    ChallengeType::Dns => "the public zone gets the record",
                };
                Err(AcmeError::Validation(format!("the CA does not finish {}: check that {advice}", order.challenge.name())))
            }
            result => result,
        }
    }

    /// The cluster's account. It is created if there is none.
    async fn account(&self, used_key: &mut String) -> Result<Account, AcmeError> {
        let directory = self.directory().await?;
        let alone = self.connection.registration.lock().await;
        let (state, id) = (self.server.store().load(), self.issuer_id());
        let stored = state.object::<CertificateIssuer>(&id);
        if let Some(row) = stored.filter(|row| !row.identity.is_empty())
            && let Some(key) = self.server.open_private_key(&state, KeyOwner::Issuer(&id), &row.key)
        {
            drop(alone);
            *used_key = key;
            return Account::open(directory, used_key, &row.identity).await;
        }
        let (account, key) = Account::create(directory, self.settings()).await?;
        let sealed = self.server.seal_private_key(KeyOwner::Issuer(&id), &key).await.map_err(unstored)?;
        let (identity, modify_index) = (account.url().into(), stored.map_or(0, |row| row.modify_index));
        self.store_issuer(CertificateIssuer { id, identity, key: sealed, domains: Vec::new(), create_index: 0, modify_index }).await?;
        info!(account = account.url(), "an account at the CA was created");
        *used_key = key;
        Ok(account)
    }

    /// Makes the next attempt create an account, unless another task has replaced `refused_key`.
    async fn forget_account(&self, refused_key: &str, error: &AcmeError) -> Result<(), AcmeError> {
        let alone = self.connection.registration.lock().await;
        let (state, id) = (self.server.store().load(), self.issuer_id());
        if let Some(stored) = state.object::<CertificateIssuer>(&id)
            && self.server.open_private_key(&state, KeyOwner::Issuer(&id), &stored.key).is_some_and(|key| key == refused_key)
        {
            warn!(account = %stored.identity, %error, "the account at the CA cannot be used: a new one is created");
            self.store_issuer(CertificateIssuer { identity: "".into(), ..CertificateIssuer::clone(stored) }).await?;
        }
        drop(alone);
        self.update(&|row| row.order = None).await
    }

    async fn store_issuer(&self, row: CertificateIssuer) -> Result<(), AcmeError> {
        let check_index = Some(row.modify_index);
        self.server.propose(Write::put(row).if_index(check_index).into()).await.map(drop).map_err(unstored)
    }

    async fn directory(&self) -> Result<&Directory, AcmeError> {
        self.connection.directory.get_or_init(|| Directory::connect(self.settings())).await.as_ref().map_err(Clone::clone)
    }

    /// Changes the host's row. Fails if the host needs no certificate from this CA any more.
    async fn update(&self, change: &(dyn Fn(&mut Certificate) + Sync)) -> Result<(), AcmeError> {
        loop {
            let mut row = Arc::unwrap_or_clone(self.row()?);
            let check_index = Some(row.modify_index);
            change(&mut row);
            match self.server.propose(Write::put(row).if_index(check_index).into()).await {
                Err(ServerError::Rejected(Rejection::ObjectConflict { .. })) => {}
                result => return result.map(drop).map_err(unstored),
            }
        }
    }

    fn row(&self) -> Result<Arc<Certificate>, AcmeError> {
        let row = self.server.store().load().object::<Certificate>(&self.host).cloned();
        row.filter(|row| row.source == self.source).ok_or_else(|| AcmeError::Cluster("the route was changed during the order".to_owned()))
    }

    fn issuer_id(&self) -> IssuerId {
        IssuerId::Acme(self.settings().directory.as_str().into())
    }

    fn settings(&self) -> &Settings {
        &self.server.config.certificates
    }
}

/// The CA has not offered those before `tried`.
fn challenges_after(challenges: &[ChallengeType], tried: ChallengeType) -> Vec<ChallengeType> {
    challenges.iter().copied().skip_while(|challenge| *challenge != tried).skip(1).collect()
}

fn unstored(error: ServerError) -> AcmeError {
    AcmeError::Cluster(format!("the order could not be stored: {error}"))
}
