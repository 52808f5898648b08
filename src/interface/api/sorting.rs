//! Sorts a list by a field of its rows: `sort=ModifyIndex`, or `sort=-ModifyIndex` for descending order.

use std::cmp::Ordering;

use serde::Serialize;
use serde_json::Value;

use super::ApiError;
use super::page::Page;
use super::query::Query;

/// An order and the requested page. The token of a page is the number of rows before it, because rows have no key in this order.
pub struct Sorting {
    field: String,
    is_descending: bool,
    per_page: usize,
    first: usize,
}

impl Sorting {
    pub fn of(query: &Query) -> Result<Option<Self>, ApiError> {
        let Some(field) = query.get("sort") else { return Ok(None) };
        let (field, is_descending) = field.strip_prefix('-').map_or((field, false), |field| (field, true));
        let bad_token = |text: &str| ApiError::bad_request(format!("invalid next_token {text:?}"));
        let token = query.get("next_token");
        Ok(Some(Self {
            field: field.to_owned(),
            is_descending: is_descending != query.flag("reverse", false)?,
            per_page: query.per_page()?,
            first: token.map_or(Ok(0), |text| text.parse().map_err(|_| bad_token(text)))?,
        }))
    }

    pub fn paginate(&self, rows: &[impl Serialize]) -> Result<Page<Value>, ApiError> {
        let encoded = rows.iter().map(serde_json::to_value).collect::<Result<Vec<_>, _>>();
        self.paginate_values(encoded.map_err(|error| ApiError::internal(format!("the answer could not be encoded: {error}")))?)
    }

    /// This part is not generic, so that all types of rows share one sort.
    fn paginate_values(&self, mut rows: Vec<Value>) -> Result<Page<Value>, ApiError> {
        if !rows.is_empty() && rows.iter().all(|row| self.value_of(row).is_none()) {
            return Err(ApiError::bad_request(format!("cannot sort: no row has the field {:?}", self.field)));
        }
        rows.sort_by(|a, b| {
            let order = compare(self.value_of(a), self.value_of(b));
            if self.is_descending { order.reverse() } else { order }
        });
        let end = if self.per_page == 0 { rows.len() } else { self.first.saturating_add(self.per_page) };
        let next_token = (end < rows.len()).then(|| end.to_string());
        Ok(Page { rows: rows.into_iter().take(end).skip(self.first).collect(), next_token })
    }

    fn value_of<'a>(&self, row: &'a Value) -> Option<&'a Value> {
        self.field.split('.').try_fold(row, |value, name| value.get(name))
    }
}

/// Compares numbers as numbers. Missing values come first. The order is total, even if the values have different types.
fn compare(a: Option<&Value>, b: Option<&Value>) -> Ordering {
    match (a, b) {
        (Some(Value::Number(a)), Some(Value::Number(b))) => match (a.as_i128(), b.as_i128()) {
            (Some(a), Some(b)) => a.cmp(&b),
            _ => a.as_f64().unwrap_or_default().total_cmp(&b.as_f64().unwrap_or_default()),
        },
        (Some(Value::String(a)), Some(Value::String(b))) => a.cmp(b),
        (Some(Value::Bool(a)), Some(Value::Bool(b))) => a.cmp(b),
        _ => rank(a).cmp(&rank(b)),
    }
}

fn rank(value: Option<&Value>) -> u8 {
    match value {
        None | Some(Value::Null) => 0,
        Some(Value::Bool(_)) => 1,
        Some(Value::Number(_)) => 2,
        Some(Value::String(_)) => 3,
        Some(Value::Array(_) | Value::Object(_)) => 4,
    }
}
