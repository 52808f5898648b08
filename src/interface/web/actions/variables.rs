//! Shows, saves and deletes variables. Values appear only in the responses to forms, never at an address.

use axum::http::{Method, StatusCode};
use maud::html;
use serde_json::{Value, json};

use super::cluster::with_token;
use super::{Outcome, unknown};
use crate::components::{self, encoded, encoded_segment};
use crate::form::Form;
use crate::layout;
use crate::page_context::{PageContext, RequestError};
use crate::pages::variables::ADDRESS;
use crate::pages::variables::form::{Draft, Row};
use pannier_model::variable::{self, Items};
use pannier_wire::types::variable::Variable;

const CHANGED: &str = "The variable has changed since you opened it, or it is locked. Open it again from the list of variables.";

pub async fn change(context: &PageContext, name: &str, form: &Form) -> Result<Outcome, RequestError> {
    let asking = with_token(context, form);
    if name == "save-variable" {
        let mut draft = Draft::of_form(form)?;
        if !form.get("more").is_empty() {
            draft.rows.push(Row::default());
            return Ok(Outcome::Shown(crate::pages::variables::form::render(context, &draft, "")));
        }
        return Ok(match save(&asking, &draft).await {
            Ok(()) => Outcome::Back(ADDRESS.to_owned()),
            Err(error) => Outcome::Shown(crate::pages::variables::form::render(context, &draft, &error.into_refusal()?.message)),
        });
    }
    let address = api_path(form.needed("namespace")?, form.needed("path")?);
    if name == "delete-variable" {
        let deleted = asking.open(Method::DELETE, &format!("{address}&cas={}", form.number("index")?), &()).await;
        return deleted.map(|_| Outcome::Back(ADDRESS.to_owned())).map_err(|error| explained(context, error, CHANGED));
    }
    let found: Variable = asking.get(&address).await.map_err(|error| explained(context, error, CHANGED))?;
    match name {
        "edit-variable" => Ok(Outcome::Shown(crate::pages::variables::form::render(context, &Draft::of_variable(found), ""))),
        "show-variable" => {
            let content = html! {
                (components::title(&found.path, &html! {}, &html! { a class="button" href=(ADDRESS) { "All variables" } }))
                (components::section("Values", &format!("namespace {}; this page is shown only once", found.namespace), &html! {}, &html! {
                    dl class="card pairs items" { @for (name, value) in found.items.iter().flatten() { div { dt { (name) } dd { pre { "\n" (value) } } } } }
                }))
            };
            Ok(Outcome::Shown(layout::still(context, &found.path, ADDRESS, &content)))
        }
        _ => Err(unknown(name)),
    }
}

async fn save(context: &PageContext, draft: &Draft) -> Result<(), RequestError> {
    variable::check_path(&draft.path).map_err(|problem| RequestError::bad(problem.to_string()))?;
    let address = api_path(&draft.namespace, &draft.path);
    let explain = |error| explained(context, error, if draft.index == 0 { "A variable with this path exists." } else { CHANGED });
    // If it has changed, the rows do not match, but then the write fails.
    let stored =
        if draft.index == 0 { Items::new() } else { context.get::<Variable>(&address).await.map_err(explain)?.items.unwrap_or_default() };
    let body: Value = json!({ "Items": draft.items(&stored)? });
    let written = context.open(Method::PUT, &format!("{address}&cas={}", draft.index), &body).await;
    written.map(drop).map_err(explain)
}

fn api_path(namespace: &str, path: &str) -> String {
    format!("/v1/var/{}?namespace={}", encoded(path), encoded_segment(namespace))
}

/// The API answers a conflict with the stored variable and its values, so `conflict` replaces that answer.
fn explained(context: &PageContext, error: RequestError, conflict: &str) -> RequestError {
    let message = match error.status {
        StatusCode::CONFLICT => conflict.to_owned(),
        StatusCode::FORBIDDEN if !context.viewer.has_token() => {
            format!("{}. You can also enter a token in the form.", error.message)
        }
        _ => error.message,
    };
    RequestError { status: error.status, message }
}
