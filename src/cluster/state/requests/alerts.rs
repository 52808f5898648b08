//! The requests about alert channels.

use pannier_model::Text;
use pannier_model::alert::AlertChannel;

/// Stores the settings of a channel, and encrypts its secret.
#[derive(Clone)]
pub struct PutAlertChannel {
    pub channel: AlertChannel,
    /// Empty if the channel has none.
    pub secret: String,
    /// A channel with this name may exist. What its receivers were told is kept.
    pub replace: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct SavedAlertChannel {
    pub index: u64,
    /// The number of incidents that the earlier settings have opened, and that the new ones will not resolve.
    pub abandoned_incidents: usize,
}

/// Sends a test message now. The response is the error if a receiver has not got it.
#[derive(Clone, Debug)]
pub struct TestAlertChannel {
    pub name: Text,
}
