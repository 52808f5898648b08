//! Builds requests: method, path, query and body.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use serde::Serialize;

use pannier_util::{go_duration, percent, query_string};

/// The requested rows of a list. The default is all rows; a text converts to the rows whose ids begin with it.
#[derive(Debug, Clone, Copy, Default)]
pub struct Rows<'a> {
    pub prefix: &'a str,
    /// A filter expression.
    pub filter: &'a str,
    /// Largest number of rows. 0 means no limit.
    pub per_page: u64,
    /// The start of the page, from the response with the previous page.
    pub next_token: &'a str,
}

impl<'a> From<&'a str> for Rows<'a> {
    fn from(prefix: &'a str) -> Self {
        Self { prefix, ..Self::default() }
    }
}

/// A request that has not been sent. It escapes path segments and query values.
#[derive(Debug, Clone)]
pub struct ApiRequest {
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) query: String,
    pub(super) body: Bytes,
    pub(super) headers: Vec<(String, String)>,
}

impl ApiRequest {
    /// `segments` follow `/v1/`.
    pub fn new(method: Method, segments: &[&str]) -> Self {
        let mut path = "/v1".to_owned();
        for segment in segments {
            path.push('/');
            path.push_str(&percent::encode(segment));
        }
        Self::raw(method, path)
    }

    pub fn get(segments: &[&str]) -> Self {
        Self::new(Method::GET, segments)
    }

    /// A request with an escaped path, which can contain a query.
    pub fn raw(method: Method, path: impl Into<String>) -> Self {
        let path = path.into();
        let (path, query) = match path.split_once('?') {
            Some((path, query)) => (path.to_owned(), query.to_owned()),
            None => (path, String::new()),
        };
        Self { method, path, query, body: Bytes::new(), headers: Vec::new() }
    }

    pub fn query(mut self, name: &str, value: impl AsRef<str>) -> Self {
        if !self.query.is_empty() {
            self.query.push('&');
        }
        self.query.push_str(&percent::encode(name));
        self.query.push('=');
        self.query.push_str(&percent::encode(value.as_ref()));
        self
    }

    /// Adds `name=true` if `value` is true.
    pub fn flag(self, name: &str, value: bool) -> Self {
        if value { self.query(name, "true") } else { self }
    }

    /// Selects rows of a list.
    pub fn rows(self, rows: &Rows<'_>) -> Self {
        let per_page = if rows.per_page == 0 { String::new() } else { rows.per_page.to_string() };
        let narrowing =
            [("prefix", rows.prefix), ("filter", rows.filter), ("per_page", per_page.as_str()), ("next_token", rows.next_token)];
        narrowing.into_iter().filter(|(_, value)| !value.is_empty()).fold(self, |request, (name, value)| request.query(name, value))
    }

    /// Waits until the result is newer than `index`. 0 does not wait.
    pub fn wait_beyond(self, index: u64, wait: Duration) -> Self {
        if index == 0 {
            return self;
        }
        self.query("index", index.to_string()).query("wait", go_duration::format(wait))
    }

    pub fn bytes(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }

    /// # Errors
    /// When the value has no JSON form, because a key is not a string.
    pub fn json(self, body: &impl Serialize) -> Result<Self, serde_json::Error> {
        let bytes = serde_json::to_vec(body)?;
        Ok(self.bytes(bytes))
    }

    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    pub(super) fn has_query(&self, name: &str) -> bool {
        query_string::raw_pairs(&self.query).any(|(key, _)| key == name)
    }

    /// Path and query, escaped.
    pub fn target(&self) -> String {
        if self.query.is_empty() { self.path.clone() } else { format!("{}?{}", self.path, self.query) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_and_values_are_escaped() {
        let request = ApiRequest::get(&["job", "batch/periodic-1", "plan"]).query("namespace", "*").flag("purge", false);
        assert_eq!(request.target(), "/v1/job/batch%2Fperiodic-1/plan?namespace=%2A");
        assert!(request.has_query("namespace") && !request.has_query("name"));
    }

    #[test]
    fn a_list_is_narrowed_by_what_is_given() {
        assert_eq!(ApiRequest::get(&["jobs"]).rows(&"".into()).target(), "/v1/jobs");
        let rows = Rows { prefix: "a", filter: "Stop == true", per_page: 5, next_token: "9.x" };
        assert_eq!(
            ApiRequest::get(&["jobs"]).rows(&rows).target(),
            "/v1/jobs?prefix=a&filter=Stop%20%3D%3D%20true&per_page=5&next_token=9.x"
        );
    }

    #[test]
    fn waiting_starts_with_a_known_index() {
        let wait = Duration::from_secs(60);
        assert_eq!(ApiRequest::get(&["jobs"]).wait_beyond(0, wait).target(), "/v1/jobs");
        assert_eq!(ApiRequest::get(&["jobs"]).wait_beyond(7, wait).target(), "/v1/jobs?index=7&wait=1m0s");
    }

    #[test]
    fn raw_paths_keep_their_query() {
        let request = ApiRequest::raw(Method::GET, "/v1/jobs?prefix=a%20b").query("stale", "true");
        assert_eq!(request.target(), "/v1/jobs?prefix=a%20b&stale=true");
    }
}
