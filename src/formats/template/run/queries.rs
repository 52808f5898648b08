//! Records the queries of a run, and those without a response.

use std::collections::BTreeSet;

use super::Run;
use crate::responses::{Query, QueryResponse};

#[derive(Default)]
pub(crate) struct Queries {
    pub all: BTreeSet<Query>,
    pub missing: BTreeSet<Query>,
}

impl Run<'_> {
    /// Returns the response, or `None` if it is not known yet. The run then continues with an empty value, and its text is not used. With
    /// `must_exist`, the same applies if the subject does not exist.
    pub fn ask(&mut self, query: Query, must_exist: bool) -> Result<Option<QueryResponse>, String> {
        let response = self.responses.response(&query);
        if let Some(QueryResponse::Refused(reason)) = response {
            self.queries.all.insert(query);
            return Err(reason);
        }
        if response.is_none() || (must_exist && matches!(response, Some(QueryResponse::Nothing))) {
            self.queries.missing.insert(query.clone());
        }
        self.queries.all.insert(query);
        self.spend(response.as_ref().map_or(0, QueryResponse::size))?;
        Ok(response)
    }

    /// Marks a query as missing although it has a response, because the response lacks what the template needs.
    pub fn miss(&mut self, query: Query) {
        self.queries.missing.insert(query);
    }
}
