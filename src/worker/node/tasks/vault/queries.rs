//! Answers the queries of templates from a task's session.

use std::sync::Arc;

use serde_json::Value;

use super::session::MAX_REQUESTS;
use super::{Request, Session};
use pannier_template::{Query, QueryResponse, Secret};

/// `None` if the query is not for Vault.
pub fn request_of(query: &Query) -> Option<Request> {
    match query {
        Query::Secret { path, parameters } if parameters.0.is_empty() => Some(Request::Read(path.clone())),
        Query::Secret { path, parameters } | Query::Certificate { path, parameters } => {
            Some(Request::Write(path.clone(), parameters.0.clone()))
        }
        Query::Secrets { path } => Some(Request::List(path.clone())),
        _ => None,
    }
}

impl Session {
    /// `None` until Vault has responded.
    pub fn answer(&self, request: &Request) -> Option<QueryResponse> {
        let Some(response) = self.response(request) else {
            return self.is_full().then(|| QueryResponse::Refused(format!("a task can use at most {MAX_REQUESTS} secrets of Vault")));
        };
        if response.auth.is_some() && response.data.is_none() {
            return Some(QueryResponse::Refused(format!("{} gives a token, which a template cannot use", request.path())));
        }
        let data = response.data.clone().unwrap_or_default();
        if matches!(request, Request::List(_)) {
            let keys = data.get("keys").and_then(Value::as_array).into_iter().flatten();
            return Some(QueryResponse::Names(keys.filter_map(Value::as_str).map(str::to_owned).collect()));
        }
        let lease_id = response.lease_id.clone();
        Some(QueryResponse::Secret(Arc::new(Secret {
            lease_id,
            lease_duration: response.lease_duration,
            renewable: response.renewable,
            data,
        })))
    }
}
