//! Actions on the cluster, and pages that are shown once.

use axum::http::Method;
use maud::html;
use serde_json::Value;

use super::Outcome;
use crate::components;
use crate::form::Form;
use crate::page_context::{PageContext, RequestError};
use crate::{layout, pages};
use pannier_util::shell::quoted;
use pannier_wire::types::operator::{JoinTokenInfo, JoinTokenRequest};

pub async fn collect_garbage(context: &PageContext) -> Result<Outcome, RequestError> {
    context.call::<Value>(Method::PUT, "/v1/system/gc", &()).await?;
    Ok(Outcome::Back("/ui/servers".to_owned()))
}

/// The token is only in this response, because the cluster stores its hash.
pub async fn join(context: &PageContext, form: &Form) -> Result<Outcome, RequestError> {
    let role = form.needed("role")?;
    let uses = u32::try_from(form.number("uses")?).map_err(|_| RequestError::bad("the number of machines is too large"))?;
    let request = JoinTokenRequest { role: role.to_owned(), ttl: "1h".to_owned(), uses: Some(uses), site: None };
    let made: JoinTokenInfo = with_token(context, form).call(Method::PUT, "/v1/operator/join-tokens", &request).await?;
    let address = pages::servers::leader_address(context).await.unwrap_or_else(|| "SERVER".to_owned());
    let flags = if role == "server" { " -server -client" } else { "" };
    let command =
        format!("sudo ./pannier install{flags} -join {} -token {}", quoted(&address), quoted(made.token.as_deref().unwrap_or_default()));
    let content = html! {
        h1 { "Add a " (role) }
        p { "Run this command on the new machine. It is shown only once. It is valid until " (made.expires_at) " for " (made.uses_left) @if made.uses_left == 1 { " machine." } @else { " machines." } }
        (components::command(&command))
        p { a href="/ui/servers" { "Servers" } " · " a href="/ui/clients" { "Nodes" } }
    };
    Ok(Outcome::Shown(layout::still(context, "Add a machine", "/ui/servers", &content)))
}

/// On the agent's own machine, pages need no token, but secrets do.
pub fn with_token(context: &PageContext, form: &Form) -> PageContext {
    let mut asking = context.clone();
    if !form.get("token").is_empty() {
        asking.viewer.token = Some(form.get("token").trim().to_owned());
    }
    asking
}
