//! The table with the settings for logs.

use super::Object;
use pannier_model::log_settings::LogSettings;

impl Object for LogSettings {
    type Key = ();

    const NOUN: &str = "log settings";
    const SINCE: u32 = 13;

    fn key(&self) {}

    #[cfg(test)]
    fn sample() -> Self {
        use pannier_util::clock::Timestamp;

        let sink = pannier_model::log_settings::LogSink {
            name: "loki".into(),
            address: "https://logs.example.org".into(),
            target: pannier_model::variable::SealedItems { key: pannier_model::signing_key::KeyId(1), bytes: vec![2] },
            ca: "ca".into(),
            namespace: "shop".into(),
            added_at: Timestamp(3),
            failure: Some("no".into()),
            dropped: [(pannier_model::NodeId(4), 5)].into(),
            dropped_at: Some(Timestamp(6)),
        };
        Self { has_copies: true, copy_failure: Some("away".into()), sinks: vec![sink], create_index: 0, modify_index: 0 }
    }
}
