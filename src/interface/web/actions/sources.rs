//! Actions on sources.

use axum::http::{Method, StatusCode};
use serde_json::json;

use super::{Outcome, unknown};
use crate::components::encoded_segment;
use crate::form::Form;
use crate::page_context::{PageContext, RequestError};
use crate::pages::project_variables::{self, Items};
use crate::pages::sources;
use pannier_wire::types::source::{SourceRequest, SourceSettings};

/// Waits for the first sync, so that its result is on the page.
pub async fn create(context: &PageContext, form: &Form) -> Result<Outcome, RequestError> {
    let (name, namespace, text) = (form.needed("name")?.trim(), form.needed("namespace")?, |field: &str| form.get(field).trim().to_owned());
    let (url, branch, path) = (text("url"), text("branch"), text("path"));
    let mut settings = SourceSettings { url, branch, path, namespace: namespace.to_owned(), ..SourceSettings::default() };
    let address = format!("/v1/source/{}", encoded_segment(name));
    let token = Some(text("password")).filter(|token| !token.is_empty());
    // The settings are checked before a secret is stored.
    let in_namespace = format!("{address}?namespace={}", encoded_segment(namespace));
    context
        .open(Method::PUT, &in_namespace, &SourceRequest { settings: settings.clone(), replace: false, paused: token.is_some() })
        .await?;
    if let Some(token) = token {
        settings.credentials = free_path(context, namespace, name);
        let items: Items = [("username", text("username")), ("password", token)]
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(name, value)| (name.to_owned(), value))
            .collect();
        let variable = format!("{}&cas=0", project_variables::address(namespace, &settings.credentials));
        if let Err(error) = context.open(Method::PUT, &variable, &json!({ "Items": items })).await {
            context.open(Method::DELETE, &address, &()).await?;
            // The body of a conflict is the variable, with its secrets.
            let exists = || RequestError::bad(format!("the variable {} has just been created: try again", settings.credentials));
            return Err(if error.status == StatusCode::CONFLICT { exists() } else { error });
        }
        context.open(Method::PUT, &in_namespace, &SourceRequest { settings, replace: true, paused: false }).await?;
        context.open(Method::PUT, &format!("{address}/resume"), &()).await?;
    }
    context.open(Method::PUT, &format!("{address}/sync"), &()).await?;
    Ok(Outcome::Back(sources::address(name)))
}

/// A deleted source leaves its variable, which is never overwritten.
fn free_path(context: &PageContext, namespace: &str, source: &str) -> String {
    let mut path = format!("sources/{source}");
    let mut number = 1;
    while context.unfiltered.variable(namespace, &path).is_some() {
        number += 1;
        path = format!("sources/{source}-{number}");
    }
    path
}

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
