//! Sends one message to its channel, and records the outcome.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tracing::{info, warn};

use crate::{DispatchInput, Server, rights};
use pannier_alerts::webhook::Request;
use pannier_alerts::{Failure, Message, mail, outbox};
use pannier_auth::{Capability, Resource, authorize};
use pannier_model::JobKey;
use pannier_model::alert::{AlertChannel, AlertTarget};
use pannier_state::{Command, State};
use pannier_util::blocking;
use pannier_util::clock::Timestamp;

const WRITE_RETRY: Duration = Duration::from_millis(500);

/// Ends only when the outcome is in the state. So a leader that cannot write does not send the message again and again.
pub(super) async fn send_and_record(server: Arc<Server>, channel: Arc<AlertChannel>, message: Message) -> Result<(), Failure> {
    let outcome = send(&server, &channel, &message).await;
    match &outcome {
        Ok(()) if !message.alerts.is_empty() => info!(channel = %channel.name, title = %message.title(), "an alert was sent"),
        Err(failure) if channel.record.failure.is_none() => warn!(channel = %channel.name, %failure, "an alert channel fails"),
        _ => {}
    }
    let now = Timestamp::now();
    loop {
        let current = server.store().load().named::<AlertChannel>(&channel.name).cloned();
        let Some(current) = current.filter(|current| current.configured_at == channel.configured_at) else { return outcome };
        let Some(record) = outbox::record_attempt(&current, &message, outcome.as_ref().err(), now) else { return outcome };
        if server.write_alert_channel(AlertChannel { record, ..AlertChannel::clone(&current) }, current.modify_index).await.is_ok() {
            return outcome;
        }
        tokio::time::sleep(WRITE_RETRY).await;
    }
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
                let (target, message) = (target.clone(), message.clone());
                return blocking::run(move || mail::send(&target, &secret, &message))
                    .await
                    .map_err(|error| Failure::new(error.to_string()))?;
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
