//! Lists, exports, adopts and discards the copies that the nodes have reported.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::ApiError;
use crate::call::{Call, HandlerResult};
use crate::framing;
use crate::node_requests::asked_node;
use pannier_auth::{Capability, Resource, authorize};
use pannier_model::volume::check_name;
use pannier_state::requests::ServerError;
use pannier_state::volume_adoption::{Adoption, CopyRefusal};
use pannier_state::volume_copies::ListedCopy;
use pannier_state::{Command, Rejection, State, Table};
use pannier_util::clock::Timestamp;
use pannier_wire::types::volume_copy::{AdoptRequest, AdoptResponse};

/// How long a change waits for instances to stop, and for other writers. It must end before a forwarded request times out.
const TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub async fn list(call: Call) -> HandlerResult {
    let namespace = call.query.namespace();
    let view = call.view_of_tables(&[Table::Volumes, Table::NodeCopies]).await?;
    call.computed(&view, move |view| Ok(view.state.volume_copies().filter(|copy| namespace.includes(&copy.namespace)).collect::<Vec<_>>()))
        .await
}

pub async fn adopt(call: Call) -> HandlerResult {
    let AdoptRequest { name } = call.json_or_default()?;
    name.as_deref().map_or(Ok(()), check_name).map_err(ApiError::bad_request)?;
    let server = &call.api.server;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let (state, has_time) = (server.store().load(), Instant::now() < deadline);
        match state.adopt_copy(find(&call, &state)?, name.as_deref().map(Into::into), Timestamp::now()) {
            Err(CopyRefusal::Stopping) if has_time => {}
            Err(refusal) => return Err(ApiError::bad_request(refusal.to_string())),
            Ok(Adoption { volume, renamed, writes }) => {
                // A block from a node's disk needs the same permission as one from a specification.
                if let Some(policy) = volume.backup.as_ref().filter(|_| state.volume(volume.id).is_none()) {
                    call.require(
                        Capability::VariablesReadByJob,
                        Resource::Variable { namespace: &volume.namespace, path: &policy.variable },
                    )?;
                }
                match server.submit(Command::WriteObjects { writes }).await {
                    Err(ServerError::Rejected(Rejection::ObjectConflict { .. })) if has_time => {}
                    result => {
                        let (index, after) = (result?, server.store().load());
                        let volume =
                            call.visible(Arc::clone(&after)).describe_volume(after.volume(volume.id).map_or(&volume, |stored| stored));
                        return call.written(index, &AdoptResponse { volume, renamed: renamed.iter().map(ToString::to_string).collect() });
                    }
                }
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

pub async fn discard(call: Call) -> HandlerResult {
    let server = &call.api.server;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let state = server.store().load();
        let write = state.discard_copy(find(&call, &state)?).map_err(|refusal| ApiError::bad_request(refusal.to_string()))?;
        match server.submit(write).await {
            // The node has reported a change of its copies meanwhile.
            Err(ServerError::Rejected(Rejection::ObjectConflict { .. })) if Instant::now() < deadline => {}
            index => return call.written(index?, &serde_json::json!({})),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// The route has authorized the namespace in the path. The node checks that the copy belongs to it.
pub async fn export(call: Call) -> HandlerResult {
    let volume = call.query.get("volume_id").and_then(|id| id.parse().ok());
    let number = call.query.get("copy_number").and_then(|number| number.parse().ok());
    let key = volume.zip(number).ok_or_else(|| ApiError::bad_request("give the volume_id and the copy_number of a copy"))?;
    let node = asked_node(&call)?;
    let archive = node.export_copy(call.parameter().to_owned(), key).await?;
    Ok(framing::bytes(archive))
}

fn find<'a>(call: &Call, state: &'a Arc<State>) -> Result<ListedCopy<'a>, ApiError> {
    let is_allowed = |listed: &ListedCopy<'_>| {
        let namespace = call.visible(Arc::clone(state)).describe_copy(*listed).namespace;
        call.query.namespace().includes(&namespace)
            && authorize(&call.principal, Capability::HostVolumeWrite, Resource::Namespace(&namespace))
    };
    state
        .listed_copies()
        .filter(|listed| listed.id() == call.parameter())
        .find(is_allowed)
        .ok_or_else(|| ApiError::not_found("copy not found"))
}
