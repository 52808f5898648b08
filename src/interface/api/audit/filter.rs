//! Selects records of the audit log.

use serde::{Deserialize, Serialize};

use crate::ApiError;
use crate::query::Query;
use pannier_util::clock::Timestamp;
use pannier_wire::types::audit::{AuditRecord, AuditResult};

const DEFAULT_LIMIT: usize = 100;

/// Each server holds this many records in memory for one request.
const MAX_LIMIT: usize = 1000;

/// An accessor may be shortened to this many characters.
const SHORT_ID: usize = 8;

/// Servers send it to each other as JSON. An empty text selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditFilter {
    pub since: Option<Timestamp>,
    /// Only records that are older.
    pub before: Option<Timestamp>,
    pub caller: String,
    pub job: String,
    pub object: String,
    pub namespace: String,
    pub only_denied: bool,
    pub limit: usize,
}

impl AuditFilter {
    pub(super) fn of(query: &Query, now: Timestamp) -> Result<Self, ApiError> {
        let text = |value: Option<&str>| value.unwrap_or_default().to_owned();
        let limit = match query.per_page()? {
            0 => DEFAULT_LIMIT,
            limit @ ..=MAX_LIMIT => limit,
            _ => return Err(ApiError::bad_request(format!("a page has at most {MAX_LIMIT} records: get the others with the next pages"))),
        };
        let token = |text: &str| text.parse().map(Timestamp).map_err(|_| ApiError::bad_request("the page token is not from the audit log"));
        Ok(Self {
            since: query.get("since").map(|text| moment(text, now)).transpose()?,
            before: query.get("next_token").map(token).transpose()?,
            caller: text(query.get("caller")),
            job: text(query.get("job")),
            object: text(query.get("object")),
            namespace: text(query.get("namespace").filter(|name| *name != "*")),
            only_denied: query.flag("denied", false)?,
            limit,
        })
    }

    /// Checks everything but the time.
    pub fn selects(&self, record: &AuditRecord) -> bool {
        let caller = &record.caller;
        let is_caller = [&caller.kind, &caller.name].contains(&&self.caller)
            || (self.caller.len() >= SHORT_ID && caller.accessor_id.starts_with(&self.caller));
        // The runs of a job belong to it.
        let is_job = record.job.strip_prefix(&self.job).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        (self.caller.is_empty() || is_caller)
            && (self.job.is_empty() || is_job)
            && record.object.starts_with(&self.object)
            && (self.namespace.is_empty() || record.namespace == self.namespace)
            && (!self.only_denied || record.result == AuditResult::Denied)
    }
}

fn moment(text: &str, now: Timestamp) -> Result<Timestamp, ApiError> {
    let by_age = || pannier_wire::days::parse(text).map(|age| now - age);
    let by_date = || Timestamp::from_rfc3339(&format!("{text}T00:00:00Z"));
    Timestamp::from_rfc3339(text).or_else(by_age).or_else(by_date).ok_or_else(|| {
        ApiError::bad_request(format!(
            "since: {text:?} is neither an age such as 24h or 7d, nor a time such as 2026-03-01 or 2026-03-01T08:30:00Z"
        ))
    })
}
