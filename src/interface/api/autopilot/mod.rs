//! Settings of the autopilot, and the health of the servers.

pub(crate) mod convert;

use axum::http::StatusCode;

use super::ApiError;
use super::call::{Call, HandlerResult};
use super::handles::ServerError;
use pannier_state::Rejection;
use pannier_wire::types::operator::AutopilotConfiguration;

pub async fn read(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[]).await?;
    call.plain(&AutopilotConfiguration::from(view.state.unfiltered().autopilot()))
}

/// With `cas=N`, only if N is the settings' modify index. The response says whether they were changed.
pub async fn set(call: Call) -> HandlerResult {
    let request: AutopilotConfiguration = call.json()?;
    let config = crate::autopilot::convert::from_request(&request).map_err(ApiError::bad_request)?;
    let check_index = call.query.number("cas")?;
    match call.api.cluster.set_autopilot_config(config, check_index).await {
        Ok(index) => call.written(index, &true),
        Err(ServerError::Rejected(Rejection::AutopilotConfigConflict { found, .. })) => call.written(found, &false),
        Err(error) => Err(error.into()),
    }
}

/// The status is 429 if a server is unhealthy, as in Nomad, because some monitoring checks only the status.
pub async fn health(call: Call) -> HandlerResult {
    let health = call.api.cluster.health()?;
    let health = crate::autopilot::convert::health(health, &call.api.cluster.builds().await);
    let mut response = call.plain(&health)?;
    if !health.healthy {
        *response.status_mut() = StatusCode::TOO_MANY_REQUESTS;
    }
    Ok(response)
}
