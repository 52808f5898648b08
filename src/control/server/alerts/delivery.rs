//! Sends one message to its channel, and records the outcome.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tracing::{info, warn};

use crate::{DispatchInput, Server, rights};
use pannier_alerts::webhook::Request;
use pannier_alerts::{Failure, Message, mail, outbox};
use pannier_auth::{Capability, Resource, authorize};
use pannier_model::JobKey;
use pannier_model::alert::{AlertChannel, AlertRecord, AlertTarget, DeferredMail};
use pannier_state::{Command, State};
use pannier_util::backoff::Backoff;
use pannier_util::clock::Timestamp;
use pannier_util::task::OwnedTask;

const WRITE_RETRY: Duration = Duration::from_millis(500);

/// The pauses between the attempts for deferred recipients. Greylisting takes a few minutes.
const FIRST_MAIL_RETRY: Duration = Duration::from_secs(60);
const LONGEST_MAIL_RETRY: Duration = Duration::from_secs(30 * 60);

/// How often a mail checks whether its recipients have got the earlier ones.
const ORDER_CHECK: Duration = Duration::from_secs(2);

/// What is left to do after an attempt.
pub(super) enum Outcome {
    Sent,
    /// Some recipients have the message. The task sends it to those that the mail server has deferred.
    Deferred(OwnedTask),
    Failed(Failure),
}

/// Ends only when the outcome is in the state. So a leader that cannot write does not send the message again and again.
pub(super) async fn send_and_record(server: Arc<Server>, channel: Arc<AlertChannel>, message: Message) -> Outcome {
    let failure = send(&server, &channel, &message).await.err();
    match &failure {
        None if !message.alerts.is_empty() => info!(channel = %channel.name, title = %message.title(), "an alert was sent"),
        Some(failure) if channel.record.failure.is_none() => warn!(channel = %channel.name, %failure, "an alert channel fails"),
        _ => {}
    }
    let now = Timestamp::now();
    record(&server, &channel, |current| outbox::record_attempt(current, &message, failure.as_ref(), now)).await;
    match failure {
        Some(failure) if !failure.is_partial() => Outcome::Failed(failure),
        Some(failure) => match outbox::deferred_mail(&message, &failure, now) {
            Some(mail) => Outcome::Deferred(OwnedTask::spawn(send_deferred(server, channel, mail, FIRST_MAIL_RETRY).boxed())),
            None => Outcome::Sent,
        },
        None => Outcome::Sent,
    }
}

/// Continues with the deferred mails of an earlier leader, or of the channel's earlier settings. They start one after the other.
pub(super) fn resume_deferred(server: &Arc<Server>, channel: &Arc<AlertChannel>) -> Vec<OwnedTask> {
    let resume = |(seconds, mail): (u64, &DeferredMail)| {
        OwnedTask::spawn(send_deferred(Arc::clone(server), Arc::clone(channel), mail.clone(), Duration::from_secs(seconds)).boxed())
    };
    (0_u64..).zip(&channel.record.deferred).map(resume).collect()
}

/// Writes the record that `change` makes of the current one, unless the channel was removed or replaced.
async fn record(server: &Server, channel: &AlertChannel, change: impl Fn(&AlertChannel) -> Option<AlertRecord>) {
    loop {
        let current = server.store().load().named::<AlertChannel>(&channel.name).cloned();
        let Some(current) = current.filter(|current| current.configured_at == channel.configured_at) else { return };
        let Some(record) = change(&current) else { return };
        if server.write_alert_channel(AlertChannel { record, ..AlertChannel::clone(&current) }, current.modify_index).await.is_ok() {
            return;
        }
        tokio::time::sleep(WRITE_RETRY).await;
    }
}

/// Repeats a mail for its deferred recipients, first after `pause`. Each of them gets its mails in their order.
async fn send_deferred(server: Arc<Server>, channel: Arc<AlertChannel>, mut deferred: DeferredMail, mut pause: Duration) {
    let AlertTarget::Mail(target) = &channel.target else { return };
    let Some(password) = server.alert_secret(&server.store().load(), &channel) else { return };
    let mut backoff = Backoff::new(FIRST_MAIL_RETRY, LONGEST_MAIL_RETRY);
    while !deferred.recipients.is_empty() {
        tokio::time::sleep(pause).await;
        let current = server.store().load().named::<AlertChannel>(&channel.name).cloned();
        let waiting = current.map(|current| outbox::waiting_recipients(&current.record, &deferred.id)).unwrap_or_default();
        if deferred.recipients.iter().all(|recipient| waiting.contains(recipient)) {
            pause = ORDER_CHECK;
            continue;
        }
        pause = backoff.next_delay();
        let (target, password, name, copy) = (target.clone(), password.clone(), channel.name.clone(), deferred.clone());
        let failure = on_own_thread(move || mail::send_again(&target, &password, &name, &copy, &waiting)).await.err();
        deferred = outbox::after_retry(deferred, failure.as_ref(), Timestamp::now());
        record(&server, &channel, |current| outbox::record_retry(current, &deferred)).await;
    }
    if deferred.failure.is_none() {
        warn!(channel = %channel.name, title = %deferred.title, "an alert has not reached all of its recipients");
    }
}

/// An agent that stops waits for the threads of its runtime, and a mail server may take minutes.
async fn on_own_thread(send_mail: impl FnOnce() -> Result<(), Failure> + Send + 'static) -> Result<(), Failure> {
    let (sender, outcome) = oneshot::channel();
    let thread = std::thread::Builder::new().name("mail".to_owned());
    let spawned = thread.spawn(move || drop(sender.send(send_mail())));
    spawned.map_err(|error| Failure::new(format!("no thread can be started for the mail: {error}")))?;
    outcome.await.map_err(|_| Failure::new("the thread for the mail has ended without a result"))?
}

pub(super) fn send<'a>(server: &'a Server, channel: &'a AlertChannel, message: &'a Message) -> BoxFuture<'a, Result<(), Failure>> {
    async move {
        let secret = server.alert_secret(&server.store().load(), channel).ok_or_else(|| {
            Failure::new("its secret cannot be decrypted, because it was restored from another cluster's snapshot: add the channel again")
        })?;
        let request = match &channel.target {
            AlertTarget::Webhook { format, .. } => Request::message(&secret, *format, message)?,
            AlertTarget::Heartbeat { .. } => {
                // A leader that cannot write cannot report anything. Only a write shows that: a stalled disk does not end its quorum.
                let written = Box::pin(server.propose(Command::Noop)).await;
                written.map_err(|error| Failure::new(format!("it was not sent, because the servers cannot write: {error}")))?;
                Request::heartbeat(&secret)?
            }
            AlertTarget::Mail(target) => {
                let is_test = message.alerts.is_empty();
                let waiting = if is_test { Vec::new() } else { outbox::waiting_recipients(&channel.record, &message.id) };
                let (target, message) = (target.clone(), message.clone());
                return on_own_thread(move || mail::send(&target, &secret, &message, &waiting)).await;
            }
            AlertTarget::Job(key) => {
                check_creator(&server.store().load(), channel, key, Timestamp::now())?;
                let input = DispatchInput {
                    payload: message.json().into_bytes(),
                    id_prefix: "alert".to_owned(),
                    // A new leader does not start a second run for the same message.
                    idempotency_token: Some(format!("alert/{}/{}", channel.name, message.id).into()),
                    submitter: channel.creator.clone(),
                    ..DispatchInput::default()
                };
                let dispatched = Box::pin(server.dispatch_job(key.clone(), input)).await;
                return dispatched.map(drop).map_err(|error| Failure::new(format!("the job {key} could not be dispatched: {error}")));
            }
        };
        request.send().await
    }
    .boxed()
}

/// A channel that was added with a token dispatches its job only while that token may.
fn check_creator(state: &State, channel: &AlertChannel, job: &JobKey, now: Timestamp) -> Result<(), Failure> {
    let Some(accessor) = channel.creator.as_ref().and_then(|creator| creator.accessor) else { return Ok(()) };
    let token = state.tokens().find(|token| token.id == accessor && token.is_valid(now));
    if token.is_some_and(|token| authorize(&rights::of_token(state, &token), Capability::DispatchJob, Resource::Job(job))) {
        return Ok(());
    }
    Err(Failure::new(format!("the token that added the channel may no longer dispatch {job}: add the channel again with -replace")))
}
