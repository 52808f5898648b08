//! Actions on alert channels and silences.

use axum::http::Method;
use maud::html;
use serde_json::{Value, json};

use super::{Outcome, unknown};
use crate::components::encoded_segment;
use crate::form::Form;
use crate::page_context::{PageContext, RequestError};
use crate::{layout, pages};

pub async fn change(context: &PageContext, name: &str, form: &Form) -> Result<Outcome, RequestError> {
    let channel = || form.needed("name").map(|name| format!("/v1/alerts/channel/{}", encoded_segment(name.trim())));
    let list = |field: &str| Vec::from_iter(Some(form.get(field)).filter(|value| !value.is_empty()));
    let filter = json!({"Namespace": form.get("namespace").trim(), "Jobs": list("job"), "Nodes": list("node"), "Kinds": list("kind")});
    let (method, path, body) = match name {
        "add-channel" => {
            let body = json!({
                "Webhook": form.needed("url")?.trim(),
                "Format": form.get("format"),
                "Chat": form.get("chat").trim(),
                "RoutingKey": form.get("routing-key").trim(),
                "Filter": filter,
            });
            (Method::PUT, channel()?, body)
        }
        "test-channel" => (Method::PUT, format!("{}/test", channel()?), Value::Null),
        "remove-channel" => (Method::DELETE, channel()?, Value::Null),
        "add-silence" => {
            let body = json!({"Filter": filter, "Duration": form.needed("for")?.trim(), "Comment": form.get("comment")});
            (Method::PUT, "/v1/alerts/silences".to_owned(), body)
        }
        "remove-silence" => (Method::DELETE, format!("/v1/alerts/silence/{}", encoded_segment(form.needed("id")?)), Value::Null),
        _ => return Err(unknown(name)),
    };
    context.call::<Value>(method, &path, &body).await?;
    if name == "test-channel" {
        let content = html! { h1 { "The test message was delivered" } p { a href=(pages::alerts::ADDRESS) { "Alerts" } } };
        return Ok(Outcome::Shown(layout::still(context, "Test", pages::alerts::ADDRESS, &content)));
    }
    Ok(Outcome::Back(pages::alerts::ADDRESS.to_owned()))
}
