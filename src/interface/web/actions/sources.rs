//! Actions on sources.

use axum::http::Method;

use super::{Outcome, unknown};
use crate::components::encoded_segment;
use crate::form::Form;
use crate::page_context::{PageContext, RequestError};
use crate::pages::sources;

pub async fn change(context: &PageContext, name: &str, form: &Form) -> Result<Outcome, RequestError> {
    let source = form.needed("name")?;
    let (method, suffix) = match name {
        "sync-source" => (Method::PUT, "/sync"),
        "force-source" => (Method::PUT, "/sync?force=true"),
        "pause-source" => (Method::PUT, "/pause"),
        "resume-source" => (Method::PUT, "/resume"),
        "delete-source" => (Method::DELETE, ""),
        _ => return Err(unknown(name)),
    };
    let back = if method == Method::DELETE { sources::ADDRESS.to_owned() } else { sources::address(source) };
    context.open(method, &format!("/v1/source/{}{suffix}", encoded_segment(source)), &()).await?;
    Ok(Outcome::Back(back))
}
