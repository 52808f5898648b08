//! What the JSON of a request may cost. Parsed JSON can take eighty times the memory of its text, so a first pass checks the syntax and
//! counts the values without storing them.

use std::fmt;

use axum::http::StatusCode;
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use crate::ApiError;
use crate::routes::Route;
use pannier_jobspec::MAX_SOURCE;
use pannier_wire::MAX_BODY;

/// Largest number of dispatches in one batch.
pub const MAX_DISPATCHES: usize = 10_000;

/// A parsed value takes about 130 bytes, and an object five times as much.
const VALUES_PER_OBJECT: usize = 5;

/// The routes that do not have [`Budget::DEFAULT`].
const BUDGETS: &[(&str, Budget)] = &[
    ("/v1/jobs", Budget::JOB),
    ("/v1/job/{*id}", Budget::JOB),
    ("/v1/job/{*id}/plan", Budget::JOB),
    ("/v1/validate/job", Budget::JOB),
    ("/v1/project/{name}/releases", Budget::RELEASE),
    ("/v1/apply/plan", Budget::MANY_JOBS),
    ("/v1/job/{*id}/dispatch/batch", Budget::BATCH),
    ("/v1/batches", Budget::RUNS),
];

/// The limits for one body.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    /// What errors call the body.
    noun: &'static str,
    bytes: usize,
    /// A body of any size may have this many values.
    values: usize,
    /// A body with more values must have this many bytes for each.
    bytes_per_value: usize,
    /// For a batch: the limit of its list.
    dispatches: Option<usize>,
}

#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    #[error("the {noun} has {found} bytes, more than the {allowed} allowed")]
    TooLarge { noun: &'static str, found: usize, allowed: usize },
    #[error("the {noun} has more than {allowed} JSON values, where an object counts as {VALUES_PER_OBJECT}: send it in smaller parts")]
    TooManyValues { noun: &'static str, allowed: usize },
    #[error("{found} dispatches are more than the {allowed} of one request")]
    TooManyDispatches { found: usize, allowed: usize },
    #[error("failed to decode the request body: {0}")]
    Undecodable(#[from] serde_json::Error),
}

#[derive(Default)]
struct Counter {
    values: usize,
    longest_list: usize,
}

impl Budget {
    pub const DEFAULT: Self = Self { noun: "request", bytes: MAX_BODY, values: 100_000, bytes_per_value: 128, dispatches: None };
    /// Most fields of a job are null or short.
    const MANY_JOBS: Self = Self { bytes_per_value: 8, ..Self::DEFAULT };
    /// Twice the limit of `jobspec` for JSON, because the submission contains the source.
    pub const JOB: Self = Self { noun: "job", bytes: 4 * MAX_SOURCE, ..Self::MANY_JOBS };
    /// One entry of the log holds the whole release.
    const RELEASE: Self = Self { noun: "release", bytes: 8 * MAX_SOURCE, ..Self::MANY_JOBS };
    /// Each dispatch of a full batch can have more than eighty parameters.
    const BATCH: Self = Self { noun: "batch", values: 100 * MAX_DISPATCHES, dispatches: Some(MAX_DISPATCHES), ..Self::DEFAULT };
    /// The handler limits the number of runs.
    const RUNS: Self = Self { dispatches: None, ..Self::BATCH };

    pub fn of(route: &Route) -> Self {
        BUDGETS.iter().find(|(template, _)| *template == route.template).map_or(Self::DEFAULT, |(_, budget)| *budget)
    }

    /// Parses JSON that is within the budget.
    pub fn parse<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, BodyError> {
        self.check_size(body)?;
        self.check_values(body)?;
        Ok(serde_json::from_slice(body)?)
    }

    /// Checks a body that need not be JSON.
    pub fn check_size(&self, body: &[u8]) -> Result<(), BodyError> {
        if body.len() > self.bytes {
            return Err(BodyError::TooLarge { noun: self.noun, found: body.len(), allowed: self.bytes });
        }
        Ok(())
    }

    fn check_values(&self, body: &[u8]) -> Result<(), BodyError> {
        let mut counter = Counter::default();
        let mut parser = serde_json::Deserializer::from_slice(body);
        DeserializeSeed::deserialize(&mut counter, &mut parser)?;
        parser.end()?;
        if let Some(allowed) = self.dispatches
            && counter.longest_list > allowed
        {
            return Err(BodyError::TooManyDispatches { found: counter.longest_list, allowed });
        }
        let allowed = self.values.max(body.len() / self.bytes_per_value);
        if counter.values > allowed {
            return Err(BodyError::TooManyValues { noun: self.noun, allowed });
        }
        Ok(())
    }
}

impl From<BodyError> for ApiError {
    fn from(error: BodyError) -> Self {
        let status = match error {
            BodyError::TooLarge { .. } | BodyError::TooManyValues { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            BodyError::TooManyDispatches { .. } | BodyError::Undecodable(_) => StatusCode::BAD_REQUEST,
        };
        Self::new(status, error.to_string())
    }
}

impl<'de> DeserializeSeed<'de> for &mut Counter {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        self.values += 1;
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Counter {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let mut length = 0;
        while items.next_element_seed(&mut *self)?.is_some() {
            length += 1;
        }
        self.longest_list = self.longest_list.max(length);
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        self.values += VALUES_PER_OBJECT - 1;
        while fields.next_key::<IgnoredAny>()?.is_some() {
            fields.next_value_seed(&mut *self)?;
        }
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::{JobType, fixtures};

    fn list(item: &str, count: usize) -> Vec<u8> {
        format!("[{}]", vec![item; count].join(",")).into_bytes()
    }

    #[test]
    fn each_budget_names_a_route() {
        for (template, _) in BUDGETS {
            assert!(crate::routes::all().any(|route| route.template == *template), "{template}");
        }
    }

    #[test]
    fn a_full_batch_and_many_jobs_are_within_their_budgets() {
        let dispatch = r#"{"Meta":{"N":"1"},"Other":[null,true,-1,1,0.5]}"#;
        Budget::BATCH.check_values(&list(dispatch, MAX_DISPATCHES)).unwrap();
        let job = pannier_jobspec::json::job_to_value(&fixtures::job("web", JobType::Service, 1));
        Budget::MANY_JOBS.check_values(&list(&job.to_string(), 2000)).unwrap();
    }

    #[test]
    fn long_batches_and_wrong_syntax_are_refused_in_the_first_pass() {
        let error = Budget::BATCH.check_values(&list("{}", MAX_DISPATCHES + 1)).unwrap_err();
        assert_eq!(error.to_string(), "10001 dispatches are more than the 10000 of one request");
        for body in ["[1,2", "[1] 2", &"[".repeat(100_000)] {
            assert!(matches!(Budget::DEFAULT.check_values(body.as_bytes()), Err(BodyError::Undecodable(_))));
        }
    }
}
