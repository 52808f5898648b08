//! The cluster's certificate authorities and the operator's token.

use crate::call::{Call, HandlerResult};
use pannier_wire::types::operator::{AuthorityStep, OperatorToken};

/// Performs the next step of a rotation. `force=true` does not wait for members that do not know of the previous step.
pub async fn rotate(call: Call) -> HandlerResult {
    let force = call.query.flag("force", false)?;
    let step = call.api.cluster.rotate_authority(force).await?;
    call.plain(&AuthorityStep { step: step.to_owned() })
}

pub async fn rotate_token(call: Call) -> HandlerResult {
    let token = call.api.cluster.rotate_operator_token().await?;
    call.plain(&OperatorToken { token })
}
