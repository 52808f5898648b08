//! `/v1/openapi.json`. A test generates the document from the list of routes and the types, and stores it as a file. So the program does
//! not need the generator, which has 2 MB.

use serde_json::Value;

use super::ApiError;
use super::call::{Call, HandlerResult};

#[cfg(test)]
mod describe;
#[cfg(test)]
pub mod documented;
#[cfg(test)]
mod parameters;

const DOCUMENT: &str = include_str!("document.json");

pub async fn document(call: Call) -> HandlerResult {
    let document: Value = serde_json::from_str(DOCUMENT).map_err(|error| ApiError::internal(error.to_string()))?;
    call.plain(&document)
}
