//! The handlers of alert channels.

use std::time::Duration;

use axum::http::StatusCode;

use super::{YEAR, duration, filter, only_namespace, short};
use crate::ApiError;
use crate::call::{Call, HandlerResult, done};
use pannier_alerts::targets;
use pannier_auth::{Capability, Principal, Resource};
use pannier_model::JobKey;
use pannier_model::alert::{AlertChannel, AlertFilter, AlertRecord, AlertTarget};
use pannier_state::objects::Write;
use pannier_state::requests::alerts::{PutAlertChannel, TestAlertChannel};
use pannier_state::{Command, Table};
use pannier_util::clock::Timestamp;
use pannier_wire::types::actor::Actor;
use pannier_wire::types::alert as api;
use pannier_wire::types::alert::AlertChannelRequest;

const MAX_NAME: usize = 64;
const MAX_PASSWORD: usize = 1024;
const MAX_LIMIT: u32 = 1000;

const SECOND: Duration = Duration::from_secs(1);

/// The shortest time between reminders.
const MIN_REPEAT: Duration = Duration::from_secs(60);

pub async fn list(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[Table::AlertChannels]).await?;
    call.found(&view, &view.state.alert_channels())
}

pub async fn put(call: Call) -> HandlerResult {
    let request = channel(&call, call.json()?)?;
    // The channel learns what its creator could read.
    let scope = only_namespace(&request.channel.filter).map_or(Resource::Cluster, Resource::Namespace);
    call.require(Capability::ReadJob, scope)?;
    call.require(Capability::NodeRead, Resource::Cluster)?;
    if let AlertTarget::Job(key) = &request.channel.target {
        check_job(&call, key)?;
    }
    let mut shown = describe(&request.channel);
    let saved = call.api.server.submit(request).await?;
    shown.abandoned_incidents = saved.abandoned_incidents as u64;
    call.written(saved.index, &shown)
}

pub async fn delete(call: Call) -> HandlerResult {
    call.api.server.submit(Command::from(Write::<AlertChannel>::delete(call.parameter().into()))).await?;
    Ok(done())
}

pub async fn test(call: Call) -> HandlerResult {
    let channel = call.api.server.store().load().named::<AlertChannel>(call.parameter()).cloned();
    if let Some(AlertTarget::Job(key)) = channel.as_ref().map(|channel| &channel.target) {
        call.require(Capability::DispatchJob, Resource::Job(key))?;
    }
    match call.api.server.submit(TestAlertChannel { name: call.parameter().into() }).await? {
        Some(error) => Err(ApiError::new(StatusCode::FAILED_DEPENDENCY, error)),
        None => Ok(done()),
    }
}

fn check_job(call: &Call, key: &JobKey) -> Result<(), ApiError> {
    call.require(Capability::DispatchJob, Resource::Job(key))?;
    // The rights of a token are checked again at each dispatch. These callers could not be.
    if matches!(&call.principal, Principal::Workload(_)) || matches!(&call.principal, Principal::Client(client) if client.is_anonymous) {
        return Err(ApiError::bad_request("a channel that dispatches a job must be added with a token"));
    }
    let state = call.api.server.store().load();
    let job = state.job(key).ok_or_else(|| ApiError::bad_request(format!("there is no job {key}: run it first")))?;
    let rules = job.parameterized.as_ref().filter(|_| !job.dispatched && job.periodic.is_none());
    if rules.is_none_or(|rules| &*rules.payload == "forbidden" || !rules.meta_required.is_empty()) {
        return Err(ApiError::bad_request(format!(
            "the job {key} cannot get alerts: it needs a `parameterized` block that allows a payload, no `meta_required`, and no `periodic`"
        )));
    }
    Ok(())
}

fn channel(call: &Call, asked: AlertChannelRequest) -> Result<PutAlertChannel, ApiError> {
    let name = call.parameter();
    if name.is_empty() || name.len() > MAX_NAME || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
        return Err(ApiError::bad_request(format!("the name of a channel has 1 to {MAX_NAME} letters, digits, - and _")));
    }
    let (target, secret) = target(&asked).map_err(ApiError::bad_request)?;
    let filter = filter(&asked.filter)?;
    let is_heartbeat = matches!(target, AlertTarget::Heartbeat { .. });
    if is_heartbeat && !(filter == AlertFilter::default() && asked.wait.is_empty() && asked.limit.is_empty()) {
        return Err(ApiError::bad_request("a heartbeat gets no alerts, so it has no filter, no waiting time and no limit"));
    }
    let or = |text: &str, default: &str| if text.is_empty() { default } else { text }.to_owned();
    let (repeat, least_repeat) = if is_heartbeat { ("1m", SECOND) } else { ("4h", Duration::ZERO) };
    let usual_limit = match &target {
        AlertTarget::Job(_) => "5/1h",
        // Each alert is a message there, and PagerDuty accepts 120 in a minute.
        target if target.has_incidents() => "100/1m",
        _ => "10/10m",
    };
    let limit = or(&asked.limit, usual_limit);
    let parts = limit.split_once('/').and_then(|(count, period)| Some((count.parse::<u32>().ok()?, period)));
    let (limit, period) = parts.filter(|(count, _)| (1..=MAX_LIMIT).contains(count)).ok_or_else(|| {
        ApiError::bad_request(format!("the limit must be 1 to {MAX_LIMIT} messages in a time, such as 10/10m, not {limit:?}"))
    })?;
    let channel = AlertChannel {
        name: name.into(),
        target,
        secret: None,
        filter,
        wait: duration("the waiting time", &or(&asked.wait, "30s"), Duration::ZERO..=YEAR)?,
        repeat: duration("the time between repetitions", &or(&asked.repeat, repeat), least_repeat..=YEAR)?,
        limit,
        limit_period: duration("the time of the limit", period, SECOND..=YEAR)?,
        creator: call.submitter(),
        configured_at: Timestamp::now(),
        record: AlertRecord::default(),
        create_index: 0,
        modify_index: 0,
    };
    if !is_heartbeat && !channel.repeat.is_zero() && channel.repeat < MIN_REPEAT {
        return Err(ApiError::bad_request(format!(
            "the time between repetitions must be at least 1m, or 0 for none, not {:?}",
            asked.repeat
        )));
    }
    Ok(PutAlertChannel { channel, secret, replace: asked.replace })
}

/// The target, and its secret.
fn target(asked: &AlertChannelRequest) -> Result<(AlertTarget, String), String> {
    let AlertChannelRequest {
        webhook,
        format,
        chat,
        routing_key,
        mail_to,
        mail_from,
        mail_server,
        mail_user,
        mail_password,
        job,
        job_namespace,
        heartbeat,
        ..
    } = asked;
    let is_given = |fields: &[&String]| fields.iter().any(|field| !field.is_empty());
    let is_mail = !mail_to.is_empty() || is_given(&[mail_from, mail_server, mail_user, mail_password]);
    match (is_given(&[webhook, format, chat, routing_key]), is_mail, is_given(&[job, job_namespace]), is_given(&[heartbeat])) {
        (true, false, false, false) => {
            let url = targets::webhook_url(webhook, format, chat, routing_key)?;
            Ok((targets::webhook(&url, format)?, url))
        }
        (false, true, false, false) if mail_user.is_empty() != mail_password.is_empty() || mail_password.len() > MAX_PASSWORD => {
            Err(format!("a login at the mail server needs both a user and a password of at most {MAX_PASSWORD} bytes"))
        }
        (false, true, false, false) => Ok((targets::mail(mail_server, mail_user, mail_from, mail_to)?, mail_password.clone())),
        (false, false, true, false) => {
            let namespace = if job_namespace.is_empty() { "default" } else { job_namespace.as_str() };
            Ok((AlertTarget::Job(JobKey::new(namespace, job.as_str())), String::new()))
        }
        (false, false, false, true) => Ok((targets::heartbeat(heartbeat)?, heartbeat.clone())),
        _ => Err("a channel needs exactly one target, with only that target's settings: a webhook, mail, a job or a heartbeat".to_owned()),
    }
}

pub(crate) fn describe(channel: &AlertChannel) -> api::AlertChannel {
    let (kind, target) = targets::describe(&channel.target);
    let record = &channel.record;
    let unsent_alerts = record.alerts.iter().filter(|alert| alert.sent_at.is_none() || alert.end.is_some()).count();
    api::AlertChannel {
        name: channel.name.to_string(),
        kind: kind.to_owned(),
        target,
        filter: (&channel.filter).into(),
        wait: short(channel.wait),
        repeat: short(channel.repeat),
        limit: format!("{}/{}", channel.limit, short(channel.limit_period)),
        creator: channel.creator.as_deref().map(Actor::from),
        sent_time: record.sent.last().map_or(0, |at| at.0),
        unsent: (unsent_alerts + record.deferred.len()) as u64,
        error: record.failure.as_deref().unwrap_or_default().to_owned(),
        open_incidents: channel.open_incidents().count() as u64,
        abandoned_incidents: 0,
    }
}
