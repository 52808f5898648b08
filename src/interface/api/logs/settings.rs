//! The handlers of the cluster's settings for logs. An error never repeats a URL or a header: they may have secrets.

use axum::http::{HeaderName, HeaderValue};
use url::Url;

use crate::ApiError;
use crate::call::{Call, HandlerResult, done};
use pannier_auth::{Capability, Resource};
use pannier_logs::SinkTarget;
use pannier_model::log_settings::{LogSettings, REQUESTS_NAMESPACE};
use pannier_model::namespace::Namespace;
use pannier_state::requests::ChangeLogSettings;
use pannier_state::{State, Table};
use pannier_wire::types::logs::{self as api, LogCopiesRequest, LogSinkRequest};

const MAX_NAME: usize = 64;
const MAX_REQUEST: usize = 64 << 10;
const SYSLOG_PORT: u16 = 514;
const SYSLOG_TLS_PORT: u16 = 6514;

fn describe(state: &State) -> api::LogSettings {
    let Some(row) = state.object::<LogSettings>(&()) else { return api::LogSettings::default() };
    let sinks = row.sinks.iter().map(|sink| api::LogSink {
        name: sink.name.to_string(),
        address: sink.address.to_string(),
        namespace: sink.namespace.to_string(),
        error: sink.failure.as_deref().unwrap_or_default().to_owned(),
        dropped: sink.dropped.values().sum(),
    });
    api::LogSettings {
        copies: row.has_copies,
        copy_error: row.copy_failure.as_deref().unwrap_or_default().to_owned(),
        sinks: sinks.collect(),
    }
}

pub async fn read(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[Table::LogSettings]).await?;
    call.found(&view, &describe(&call.api.server.store().load()))
}

pub async fn set_copies(call: Call) -> HandlerResult {
    let LogCopiesRequest { enabled } = call.json()?;
    let index = call.api.server.submit(ChangeLogSettings::Copies(enabled)).await?;
    call.written(index, &describe(&call.api.server.store().load()))
}

pub async fn put_sink(call: Call) -> HandlerResult {
    let (name, mut request): (_, LogSinkRequest) = (call.parameter(), call.json()?);
    if request.namespace == "*" {
        request.namespace.clear();
    }
    if name.is_empty() || name.len() > MAX_NAME || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
        return Err(ApiError::bad_request(format!("the name of a sink has 1 to {MAX_NAME} letters, digits, - and _")));
    }
    if call.body.len() > MAX_REQUEST {
        return Err(ApiError::bad_request(format!("the settings of a sink may have {MAX_REQUEST} bytes")));
    }
    // The receiver learns what its creator could read.
    call.require(
        Capability::ReadLogs,
        if request.namespace.is_empty() { Resource::Cluster } else { Resource::Namespace(&request.namespace) },
    )?;
    let is_built_in = ["", "default", REQUESTS_NAMESPACE].contains(&&*request.namespace);
    if !is_built_in && call.api.server.store().load().named::<Namespace>(&request.namespace).is_none() {
        return Err(ApiError::bad_request(format!("there is no namespace {:?}", request.namespace)));
    }
    let (target, address) = target(&request).map_err(ApiError::bad_request)?;
    let target = serde_json::to_string(&target).map_err(|error| ApiError::internal(error.to_string()))?;
    let [name, address, ca, namespace] = [name, &address, &request.ca, &request.namespace].map(Into::into);
    let change = ChangeLogSettings::PutSink { name, address, target, ca, namespace, replace: request.replace };
    let index = call.api.server.submit(change).await?;
    let stored = describe(&call.api.server.store().load()).sinks.into_iter().find(|sink| sink.name == call.parameter());
    call.written(index, &stored.unwrap_or_default())
}

pub async fn delete_sink(call: Call) -> HandlerResult {
    call.api.server.submit(ChangeLogSettings::RemoveSink(call.parameter().into())).await?;
    Ok(done())
}

/// The target, and its address without secrets.
fn target(request: &LogSinkRequest) -> Result<(SinkTarget, String), &'static str> {
    const EXPECTED: &str = "the URL must be https:// or http:// for OTLP, syslog+tls://HOST[:PORT] or syslog://HOST[:PORT]";
    let mut url = Url::parse(&request.url).map_err(|_| EXPECTED)?;
    let host = url.host_str().filter(|host| !host.is_empty()).ok_or(EXPECTED)?.to_owned();
    let uses_tls = matches!(url.scheme(), "https" | "syslog+tls");
    let is_usable = uses_tls && request.ca.contains("-----BEGIN CERTIFICATE-----");
    if !request.ca.is_empty() && !is_usable {
        return Err("the CA must be certificates in PEM, and needs https:// or syslog+tls://");
    }
    match url.scheme() {
        "http" | "https" => {
            if request.headers.iter().any(|(name, value)| HeaderName::try_from(name).is_err() || HeaderValue::try_from(value).is_err()) {
                return Err("a header has characters that HTTP does not allow");
            }
            if url.path() == "/" {
                url.set_path("/v1/logs");
            }
            Ok((SinkTarget::Otlp { url: url.to_string(), headers: request.headers.clone() }, url.origin().ascii_serialization()))
        }
        "syslog" | "syslog+tls" => {
            if !(request.headers.is_empty() && url.username().is_empty() && matches!(url.path(), "" | "/") && url.query().is_none()) {
                return Err("syslog has no headers, no user and no path");
            }
            let port = url.port().unwrap_or(if uses_tls { SYSLOG_TLS_PORT } else { SYSLOG_PORT });
            let address = format!("{}://{host}:{port}", url.scheme());
            Ok((SinkTarget::Syslog { host: host.trim_matches(['[', ']']).to_owned(), port, uses_tls }, address))
        }
        _ => Err(EXPECTED),
    }
}
