//! The tables of alert channels and of silences.

use super::Object;
use crate::State;
use pannier_model::Text;
use pannier_model::alert::{AlertChannel, Silence};
use pannier_model::condition::Condition;
use pannier_util::clock::Timestamp;

impl Object for AlertChannel {
    type Key = Text;

    const NOUN: &str = "alert channel";
    const SINCE: u32 = 8;

    fn key(&self) -> Text {
        self.name.clone()
    }

    #[cfg(test)]
    fn sample() -> Self {
        use pannier_model::alert::*;
        use pannier_model::condition::{ConditionKind, Importance, Subject};
        use pannier_model::{AllocId, JobKey};
        use std::time::Duration;

        let condition = Condition {
            kind: ConditionKind::RestartLoop,
            subject: Subject::Job(JobKey::new("default", "web")),
            name: "web".into(),
            title: "title".into(),
            cause: "cause".into(),
            commands: vec!["command".into()],
            jobs: vec![JobKey::new("default", "db")],
            instance: Some((AllocId(1), "task".into())),
            since: Some(Timestamp(2)),
            importance: Importance::Serious,
        };
        let end = Some(AlertEnd { at: Timestamp(5), note: "note".into() });
        let alerts = vec![Alert { condition, began_at: Timestamp(3), sent_at: Some(Timestamp(4)), end }];
        Self {
            name: "ops".into(),
            target: AlertTarget::Mail(MailTarget {
                host: "mail.example.org".into(),
                port: 465,
                security: MailSecurity::Tls,
                user: "user".into(),
                from: "a@example.org".into(),
                to: vec!["b@example.org".into()],
            }),
            secret: Some(pannier_model::variable::SealedItems { key: pannier_model::signing_key::KeyId(1), bytes: vec![2] }),
            filter: Silence::sample().filter,
            wait: Duration::from_secs(6),
            repeat: Duration::from_secs(7),
            limit: 8,
            limit_period: Duration::from_secs(9),
            creator: None,
            configured_at: Timestamp(1),
            record: AlertRecord {
                alerts,
                changed_at: Timestamp(5),
                sent: vec![Timestamp(4)],
                failure: Some("no".into()),
                deferred: Vec::new(),
            },
            create_index: 0,
            modify_index: 0,
        }
    }
}

impl Object for Silence {
    type Key = Text;

    const NOUN: &str = "silence";
    const SINCE: u32 = 8;

    fn key(&self) -> Text {
        self.id.clone()
    }

    #[cfg(test)]
    fn sample() -> Self {
        let filter = pannier_model::alert::AlertFilter {
            namespace: "shop".into(),
            jobs: vec!["web*".into()],
            nodes: vec!["n1".into()],
            kinds: vec![pannier_model::condition::ConditionKind::NoCapacity],
        };
        Self {
            id: "0a".into(),
            filter,
            until: Timestamp(1),
            comment: "known".into(),
            creator: None,
            created_at: None,
            create_index: 0,
            modify_index: 0,
        }
    }
}

impl State {
    pub fn is_silenced(&self, condition: &Condition, now: Timestamp) -> bool {
        self.objects::<Silence>().any(|silence| silence.is_active(now) && silence.filter.covers(condition))
    }
}
