//! Sends plain values as messages.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use pannier_codec::Persisted;

/// One value on the wire. The request path determines its type, so all messages share one kind of envelope.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound = "T: Serialize + DeserializeOwned")]
pub struct Message<T>(pub T);

impl<T: Serialize + DeserializeOwned> Persisted for Message<T> {
    const KIND: u8 = 64;
    const VERSION: u16 = 1;
}
