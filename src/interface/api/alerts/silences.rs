//! The handlers of silences.

use std::time::Duration;

use super::{duration, filter, only_namespace};
use crate::ApiError;
use crate::call::{Call, HandlerResult, done};
use pannier_auth::{Capability, Resource};
use pannier_model::JobKey;
use pannier_model::alert::{AlertFilter, Silence};
use pannier_state::objects::{AnyWrite, Write};
use pannier_state::requests::request_id;
use pannier_state::{Command, Table};
use pannier_util::clock::Timestamp;
use pannier_wire::types::alert as api;
use pannier_wire::types::alert::SilenceRequest;

const MAX_SILENCES: usize = 1000;
/// So the users of one namespace cannot use up those of the cluster.
const MAX_IN_NAMESPACE: usize = 100;
const MAX_COMMENT: usize = 500;

pub async fn list(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[Table::Silences]).await?;
    call.found(&view, &view.state.silences())
}

/// Also deletes the silences that have ended.
pub async fn add(call: Call) -> HandlerResult {
    let asked: SilenceRequest = call.json()?;
    let (filter, now) = (filter(&asked.filter)?, Timestamp::now());
    require_rights(&call, &filter)?;
    let until = now + duration("the time of a silence", &asked.duration, Duration::from_secs(1)..=Silence::LONGEST)?;
    if asked.comment.len() > MAX_COMMENT {
        return Err(ApiError::bad_request(format!("the comment is longer than {MAX_COMMENT} bytes")));
    }
    let state = call.api.server.store().load();
    let ended = state.objects::<Silence>().filter(|silence| !silence.is_active(now));
    let mut writes: Vec<AnyWrite> = ended.map(|silence| Write::<Silence>::delete(silence.id.clone()).into()).collect();
    let active = state.objects::<Silence>().filter(|silence| silence.is_active(now));
    check_room(&active.map(|silence| only_namespace(&silence.filter)).collect::<Vec<_>>(), only_namespace(&filter))
        .map_err(ApiError::bad_request)?;
    let (id, comment) = (format!("{:08x}", request_id::new_object() as u32).into(), asked.comment.into());
    let silence =
        Silence { id, filter, until, created_at: Some(now), comment, creator: call.submitter(), create_index: 0, modify_index: 0 };
    let shown = api::Silence::from(&silence);
    writes.push(Write::put(silence).if_index(Some(0)).into());
    let index = call.api.server.submit(Command::WriteObjects { writes }).await?;
    call.written(index, &shown)
}

pub async fn delete(call: Call) -> HandlerResult {
    let silence = call.api.server.store().load().named::<Silence>(call.parameter()).cloned();
    let silence = silence.ok_or_else(|| ApiError::not_found("silence not found"))?;
    require_rights(&call, &silence.filter)?;
    call.api.server.submit(Command::from(Write::<Silence>::delete(silence.id.clone()))).await?;
    Ok(done())
}

/// Each silence is given by its namespace, if it has only one.
fn check_room(active: &[Option<&str>], new: Option<&str>) -> Result<(), String> {
    match new {
        Some(name) if active.iter().filter(|other| **other == new).count() >= MAX_IN_NAMESPACE => {
            Err(format!("a namespace has at most {MAX_IN_NAMESPACE} silences: remove one of {name:?} first"))
        }
        _ if active.len() >= MAX_SILENCES => Err(format!("a cluster has at most {MAX_SILENCES} silences: remove one first")),
        _ => Ok(()),
    }
}

/// Whoever may submit a job may silence it. Everything else is for operators.
fn require_rights(call: &Call, filter: &AlertFilter) -> Result<(), ApiError> {
    let as_operator = call.require(Capability::OperatorWrite, Resource::Cluster);
    let Some(namespace) = only_namespace(filter).filter(|_| as_operator.is_err()) else { return as_operator };
    if filter.jobs.is_empty() || filter.jobs.iter().any(|job| job.contains('*')) {
        return call.require(Capability::SubmitJob, Resource::Namespace(namespace));
    }
    filter.jobs.iter().try_for_each(|job| call.require(Capability::SubmitJob, Resource::Job(&JobKey::new(namespace, job.clone()))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_leaves_silences_for_the_others() {
        let full = [Some("shop"); MAX_IN_NAMESPACE];
        assert_eq!([Some("shop"), Some("other"), None].map(|new| check_room(&full, new).is_ok()), [false, true, true]);
        assert!(check_room(&full[1..], Some("shop")).is_ok() && check_room(&[None; MAX_SILENCES], None).is_err());
    }
}
