//! What a session holds, and which of it is due.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::client::{Request, Response, Token};
use super::lease::Due;
use pannier_util::clock::Timestamp;

/// What needs secrets. Each has its own set of requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Reader {
    Templates,
    SecretBlocks,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Held<T> {
    pub value: T,
    pub due: Due,
}

/// The offline cache keeps it as JSON, without the skipped fields.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    pub token: Option<Held<Token>>,
    /// The token before the current one. It may still be valid.
    pub replaced_token: Option<String>,
    /// The token that the running task knows.
    pub delivered_token: Option<String>,
    #[serde(with = "pairs")]
    pub secrets: BTreeMap<Request, Held<Arc<Response>>>,
    pub wanted: BTreeMap<Reader, BTreeSet<Request>>,
    #[serde(skip)]
    pub token_problem: Option<String>,
    #[serde(skip)]
    pub problems: BTreeMap<Request, String>,
    /// It is 0 while the task has ended and its allocation goes on.
    #[serde(skip)]
    pub users: usize,
    /// Each start of the task and each new token wants another round of requests.
    #[serde(skip)]
    pub wanted_round: u64,
    #[serde(skip)]
    pub checked_round: u64,
}

impl State {
    pub fn decode(stored: Option<&str>) -> Self {
        stored.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    pub fn encode(&self) -> Option<String> {
        serde_json::to_string(self).ok()
    }

    pub fn token(&self) -> Option<String> {
        self.token.as_ref().map(|token| token.value.client_token.clone())
    }

    pub fn is_checked(&self) -> bool {
        self.checked_round == self.wanted_round
    }

    pub fn requests(&self) -> BTreeSet<Request> {
        self.wanted.values().flatten().cloned().collect()
    }

    pub fn keep_only(&mut self, reader: Reader, requests: BTreeSet<Request>) {
        self.wanted.insert(reader, requests);
        let wanted = self.requests();
        self.secrets.retain(|request, _| wanted.contains(request));
        self.problems.retain(|request, _| wanted.contains(request));
    }

    /// A start reads the stored secrets again. Leases and certificates stay.
    pub fn begin_use(&mut self) {
        self.users += 1;
        self.wanted_round += 1;
        for (request, held) in &mut self.secrets {
            if held.value.lease_id.is_empty() && !matches!(request, Request::Write(..)) {
                held.due = Due::AT_ONCE;
            }
        }
    }

    /// The leases of the old token end with it, so the task gets the new token only together with new secrets.
    pub fn take_token(&mut self, token: Held<Token>) {
        self.replaced_token = self.token();
        (self.token, self.token_problem) = (Some(token), None);
        self.wanted_round += 1;
        for held in self.secrets.values_mut().filter(|held| !held.value.lease_id.is_empty()) {
            held.due = Due::AT_ONCE;
        }
    }

    /// An ended task gets nothing new. Its leases are renewed, because it may have passed them on to other tasks.
    fn time_of<T>(&self, held: Option<&Held<T>>) -> Option<Timestamp> {
        match held.map_or(Due::AT_ONCE, |held| held.due) {
            Due::Renewal(time) => Some(time),
            Due::Replacement(time) if self.users > 0 => Some(time),
            Due::Replacement(_) | Due::Never => None,
        }
    }

    pub fn is_due<T>(&self, held: Option<&Held<T>>, now: Timestamp) -> bool {
        self.time_of(held).is_some_and(|time| time <= now)
    }

    /// A step that has failed stays in the past.
    pub fn next_steps(&self) -> Vec<Timestamp> {
        let of_secrets = self.wanted.values().flatten().map(|request| self.time_of(self.secrets.get(request)));
        of_secrets.chain([self.time_of(self.token.as_ref())]).flatten().collect()
    }
}

/// The keys of a JSON object can only be texts.
mod pairs {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<K: Serialize, V: Serialize, S: Serializer>(map: &BTreeMap<K, V>, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(map)
    }

    pub fn deserialize<'de, K, V, D>(deserializer: D) -> Result<BTreeMap<K, V>, D::Error>
    where
        K: Deserialize<'de> + Ord,
        V: Deserialize<'de>,
        D: Deserializer<'de>,
    {
        Ok(Vec::<(K, V)>::deserialize(deserializer)?.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leased(due: Due) -> Held<Arc<Response>> {
        Held { value: Arc::new(Response { lease_id: "database/creds/admin/1".to_owned(), ..Response::default() }), due }
    }

    #[test]
    fn an_ended_task_keeps_its_leases_and_gets_no_new_ones() {
        let (mut state, now) = (State::default(), Timestamp(5));
        let are_due = |state: &State| [Due::Renewal(now), Due::Replacement(now)].map(|due| state.is_due(Some(&leased(due)), now));
        assert_eq!(are_due(&state), [true, false]);
        state.begin_use();
        assert_eq!(are_due(&state), [true, true]);
    }

    #[test]
    fn a_new_token_needs_new_leases_and_a_start_does_not() {
        let request = Request::Read("database/creds/admin".to_owned());
        let mut state = State { secrets: [(request.clone(), leased(Due::Never))].into(), ..State::default() };
        state.begin_use();
        assert_eq!(State::decode(state.encode().as_deref()).secrets[&request].due, Due::Never);
        state.take_token(Held { value: Token::default(), due: Due::Never });
        assert_eq!(state.secrets[&request].due, Due::AT_ONCE);
    }
}
