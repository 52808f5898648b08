//! The requests about alert channels.

use pannier_model::Text;
use pannier_model::alert::AlertChannel;

/// Stores the settings of a channel, and encrypts its secret.
#[derive(Clone)]
pub struct PutAlertChannel {
    pub channel: AlertChannel,
    /// Empty if the channel has none.
    pub secret: String,
    /// A channel with this name may exist. What it was told is kept.
    pub replace: bool,
}

/// Sends a test message now. The response says why it could not be delivered.
#[derive(Clone, Debug)]
pub struct TestAlertChannel {
    pub name: Text,
}
