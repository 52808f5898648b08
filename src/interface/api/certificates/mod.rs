//! The certificates of the ingress: the private root, retries, and metrics.

pub(crate) mod routes;

use super::ApiError;
use super::call::{Call, HandlerResult, done};
use pannier_model::Text;
use pannier_model::certificate::{Certificate, CertificateIssuer, IssuerId};
use pannier_state::objects::Write;
use pannier_state::{State, Table};
use pannier_util::clock::Timestamp;
use pannier_util::metrics::MetricKey;
use pannier_wire::types::certificate::PrivateRoot;

pub async fn root(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[Table::CertificateIssuers]).await?;
    let root = view.state.unfiltered().object::<CertificateIssuer>(&IssuerId::Private).ok_or_else(|| {
        ApiError::not_found("there is no private root yet: it is created for the first route with a private name, such as shop.internal")
    })?;
    call.found(&view, &PrivateRoot { certificate: root.identity.to_string() })
}

/// Ends the back-off. Only operators may: the CA's rate limits apply to the whole cluster.
pub async fn retry(call: Call) -> HandlerResult {
    let host = call.parameter().to_ascii_lowercase();
    let row = call.api.server.store().load().named::<Certificate>(&host).filter(|row| row.unused_since.is_none()).cloned();
    let row = row.ok_or_else(|| ApiError::not_found(format!("no route with TLS has the host {host:?}: see `pannier ingress list`")))?;
    let mut next = Certificate::clone(&row);
    let failure = next.failure.as_mut().ok_or_else(|| ApiError::bad_request(format!("no order for {host} has failed")))?;
    if failure.retry_at.is_none() {
        return Err(ApiError::bad_request(format!("another attempt cannot help: {}", failure.message)));
    }
    failure.retry_at = Some(Timestamp::now());
    call.api.server.submit(Write::put(next).if_index(Some(row.modify_index))).await?;
    Ok(done())
}

/// The labels name a job with the host, so that only those who may list it see the series. The hosts of the API have no job.
pub(crate) fn gauges(state: &State, api_hosts: &[Text], now: Timestamp) -> Vec<(MetricKey, f64)> {
    let mut gauges = Vec::new();
    let mut add = |host: &str, labels: &[(&str, &str)]| {
        let status = state.certificate_status(host, now);
        let left = status.expires_at.map_or(0, |at| at.since(now).as_secs());
        gauges.push((MetricKey::new("nomad.certificate.expiry_seconds", labels), left as f64));
        gauges.push((MetricKey::new("nomad.certificate.failed", labels), f64::from(u8::from(status.error.is_some()))));
    };
    for host in api_hosts {
        add(host, &[("host", &**host)]);
    }
    for job in state.routed_jobs() {
        for host in job.ingresses().flat_map(|routed| routed.ingress.certified_hosts()) {
            add(host, &[("host", &**host), ("namespace", &*job.key.namespace), ("job", &*job.key.id)]);
        }
    }
    gauges
}
