//! Alerts: the controller, the delivery of messages, and the secrets of channels. The decisions are in `pannier_alerts`.

mod controller;
mod delivery;
mod restore;

use std::time::Duration;

use super::{Server, ServerError};
use pannier_alerts::replacement::Replacement;
use pannier_alerts::{Failure, Message, outbox};
use pannier_model::alert::AlertChannel;
use pannier_model::variable::{Items, VariableKey};
use pannier_state::State;
use pannier_state::objects::Write;
use pannier_state::requests::alerts::{PutAlertChannel, SavedAlertChannel};
use pannier_util::clock::Timestamp;

pub(super) use controller::Alerts;

const MAX_CHANNELS: usize = 100;

/// A test must end before a forwarded request times out.
const TEST_TIMEOUT: Duration = Duration::from_secs(25);

/// The only item of a channel's sealed secret.
const ITEM: &str = "secret";

impl Server {
    pub(super) async fn put_alert_channel(&self, request: PutAlertChannel) -> Result<SavedAlertChannel, ServerError> {
        let PutAlertChannel { mut channel, secret, replace } = request;
        if !secret.is_empty() {
            let mut items = Items::new();
            items.insert(ITEM.to_owned(), secret.clone());
            channel.secret = Some(self.sealed(&key_of(&channel), &items).await?);
        }
        let state = self.store().load();
        let earlier = state.named::<AlertChannel>(&channel.name);
        let invalid = |problem| Err(ServerError::Invalid(vec![problem]));
        let mut abandoned_incidents = 0;
        match earlier {
            Some(earlier) if replace => {
                let has_same_secret = self.alert_secret(&state, earlier).is_some_and(|known| known == secret);
                let replacement = Replacement { earlier, channel: &channel, has_same_secret };
                abandoned_incidents = replacement.abandoned_incidents();
                channel.record = replacement.record();
            }
            Some(_) => return invalid(format!("the channel {} exists: choose another name, or add -replace", channel.name)),
            None if state.objects::<AlertChannel>().count() >= MAX_CHANNELS => {
                return invalid(format!("a cluster has at most {MAX_CHANNELS} channels: remove one first"));
            }
            None => {}
        }
        let index = self.write_alert_channel(channel, earlier.map_or(0, |earlier| earlier.modify_index)).await?;
        Ok(SavedAlertChannel { index, abandoned_incidents })
    }

    /// Returns the error if a receiver has not got the message.
    pub(super) async fn test_alert_channel(&self, name: &str) -> Result<Option<String>, ServerError> {
        let channel =
            self.store().load().named::<AlertChannel>(name).cloned().ok_or(ServerError::NotFound("alert channel not found".into()))?;
        let message = Message::test(channel.name.clone(), Timestamp::now());
        let Ok(outcome) = tokio::time::timeout(TEST_TIMEOUT, delivery::send(self, &channel, &message)).await else {
            let seconds = TEST_TIMEOUT.as_secs();
            let reason = format!("the receiver has not answered within {seconds} s; a mail may still arrive, so check the mailbox");
            return Ok(Some(Failure::new(reason).describe_test()));
        };
        if let Err(failure) = outcome {
            return Ok(Some(failure.describe_test()));
        }
        // This ends the back-off. If the record has changed meanwhile, the next attempt clears the failure.
        if let Some(record) = outbox::record_attempt(&channel, &message, None, Timestamp::now()) {
            drop(self.write_alert_channel(AlertChannel { record, ..AlertChannel::clone(&channel) }, channel.modify_index).await);
        }
        Ok(None)
    }

    /// Encrypts the secrets again that were not encrypted with the newest key.
    pub(super) async fn reencrypt_alert_secrets(&self) -> Result<(), ServerError> {
        let state = self.store().load();
        let newest = state.root_keys().next_back().map(|key| key.id);
        for channel in state.objects::<AlertChannel>().cloned().collect::<Vec<_>>() {
            let Some(sealed) = channel.secret.as_ref().filter(|sealed| Some(sealed.key) != newest) else { continue };
            let key = key_of(&channel);
            let secret = Some(self.seal_items(&state, &key, &self.unseal_items(&state, &key, sealed)?)?);
            self.write_alert_channel(AlertChannel { secret, ..AlertChannel::clone(&channel) }, channel.modify_index).await?;
        }
        Ok(())
    }

    async fn write_alert_channel(&self, channel: AlertChannel, check_index: u64) -> Result<u64, ServerError> {
        Ok(Box::pin(self.propose(Write::put(channel).if_index(Some(check_index)).into())).await?.index)
    }

    /// Empty for a channel without a secret. `None` if this cluster lacks the key.
    fn alert_secret(&self, state: &State, channel: &AlertChannel) -> Option<String> {
        let Some(sealed) = &channel.secret else { return Some(String::new()) };
        self.unseal_items(state, &key_of(channel), sealed).ok()?.remove(ITEM)
    }
}

/// No variable has this key, because no namespace has such a name.
fn key_of(channel: &AlertChannel) -> VariableKey {
    VariableKey { namespace: "alert channel".into(), path: channel.name.clone() }
}
