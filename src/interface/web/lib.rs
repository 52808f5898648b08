//! The web interface: pages that are rendered from the state, and a script that keeps them up to date.
//!
//! A page is a function of the state, so every server can show it, even without a leader. The browser waits for a new state, and then loads
//! its page again; see `assets/live.js`. The forms of the pages send requests to the HTTP API; see [`actions`].

mod action;
mod actions;
mod assets;
mod charts;
#[cfg(test)]
mod cluster_tests;
mod command_line;
mod components;
mod failing_jobs;
mod features;
mod form;
#[cfg(test)]
mod job_tests;
mod keys;
mod layout;
mod log_window;
mod login;
mod navigation;
mod node_maintenance;
mod order;
mod output;
mod page_context;
mod pages;
mod project_api;
mod quorum;
mod restarts;
mod routes;
mod sent_forms;
mod subject;
mod terminal;
#[cfg(test)]
mod test_states;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod visibility_tests;

use std::time::Duration;

use axum::extract::{Path, Query};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use maud::Html;
use serde::Deserialize;

pub use actions::NAMES as ACTIONS;
pub use login::{forwarding_page, login_page, one_time_token_page};
pub use page_context::{ApiHandler, Site, Viewer};
pub use routes::{DeniedByApi, LOGIN, LOGOUT, OIDC_CALLBACK, SessionRoute, is_own_page, is_page, page_paths, router};

use crate::page_context::{PageContext, RequestError};

/// How long a request for changes waits. Then the page is updated anyway, because the states of jobs also depend on the time.
const WAIT: Duration = Duration::from_secs(10);

/// How often a request for changes looks whether the leader is lost.
const CONTACT_INTERVAL: Duration = Duration::from_secs(1);

/// Headers of all pages. They forbid frames, and scripts and styles within the page.
const HEADERS: [(HeaderName, HeaderValue); 5] = [
    (
        header::CONTENT_SECURITY_POLICY,
        HeaderValue::from_static(
            "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; form-action 'self'; base-uri 'none'; \
             frame-ancestors 'none'",
        ),
    ),
    (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
    (header::X_FRAME_OPTIONS, HeaderValue::from_static("DENY")),
    // Not `no-referrer`: browsers would send forms without their origin.
    (header::REFERRER_POLICY, HeaderValue::from_static("same-origin")),
    (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
];

#[derive(Default, Deserialize)]
#[serde(default)]
struct Search {
    /// A part of the name.
    q: String,
    /// The state of a job.
    status: String,
    /// The namespace of the jobs; empty for all.
    namespace: String,
    /// The job to edit, or the first version of a comparison.
    from: String,
    /// The second version of a comparison.
    to: String,
    /// The job to mark in the topology.
    job: String,
    /// See [`order::Order`].
    sort: String,
    /// The page of a long table, from 1.
    page: usize,
    /// See [`charts::Range`].
    range: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ShownIndex {
    /// The index of the state that the page shows.
    index: u64,
}

/// The page of a job, of its versions, its steps or its output. The id may contain slashes, the namespace may not.
async fn about_job(
    context: PageContext,
    Path(name): Path<String>,
    Query(search): Query<Search>,
    Query(filter): Query<pages::allocations::logs::Filter>,
) -> Response {
    let is_job = |name: &str| context.state.job(&pages::jobs::job::key_of(name)).is_some();
    let tab = name.rsplit_once('/').filter(|(job, _)| is_job(job) && !is_job(&name));
    let job = context.state.job(&pages::jobs::job::key_of(tab.map_or(&name, |(job, _)| job)));
    let context = match tab {
        // That page gets the conditions by itself.
        Some((_, "project")) => context.clone(),
        Some(_) => context.for_states(job.is_some_and(|job| job.is_routed())).await,
        // The conditions of a run are those of its parent.
        None if job.is_some_and(|job| job.parent_id.is_none()) => context.with_conditions().await,
        None => context.clone(),
    };
    match tab {
        Some((job, "versions")) => asked(&context, pages::jobs::versions::render(&context, job, &search).await),
        Some((job, "sites")) => asked(&context, Box::pin(pages::jobs::fleet::render(&context, job, &search)).await),
        Some((job, "logs")) => found(&context, pages::allocations::logs::render(&context, job, &filter).await),
        Some((job, "project")) => found(&context, Box::pin(pages::projects::project::of_job(&context, job, &search)).await),
        Some((job, "steps")) => found(&context, pages::jobs::steps::render(&context, job, search.page)),
        // Nomad has separate pages for these.
        Some((job, "" | "allocations" | "clients" | "definition" | "deployments" | "evaluations" | "services")) => {
            Redirect::temporary(&components::job_address(&pages::jobs::job::key_of(job))).into_response()
        }
        _ => found(&context, pages::jobs::job::render(&context, &name, &search).await),
    }
}

/// Redirects other URLs of Nomad's web interface to the equivalent page.
async fn other_page(context: PageContext, Path(path): Path<String>) -> Response {
    let target = match path.split('/').collect::<Vec<_>>()[..] {
        [kind @ ("allocations" | "clients"), id, _, ..] if !id.is_empty() => format!("/ui/{kind}/{}", components::encoded_segment(id)),
        [kind @ ("clients" | "docs" | "jobs" | "servers" | "variables"), ..] => format!("/ui/{kind}"),
        ["administration", ..] => pages::acl::TOKENS.to_owned(),
        ["evaluations", ..] => "/ui/events".to_owned(),
        _ => return found(&context, None),
    };
    Redirect::temporary(&target).into_response()
}

fn page(markup: Html) -> Response {
    (HEADERS, axum::response::Html(markup.into_string())).into_response()
}

/// `None` results in a page with status 404.
fn found(context: &PageContext, rendered: Option<Html>) -> Response {
    match rendered {
        Some(markup) => page(markup),
        None => (StatusCode::NOT_FOUND, page(layout::missing(context))).into_response(),
    }
}

/// For pages that request data from the API.
fn asked(context: &PageContext, rendered: Result<Html, RequestError>) -> Response {
    match rendered {
        Ok(markup) => page(markup),
        Err(rejection) if rejection.status == StatusCode::NOT_FOUND => found(context, None),
        Err(rejection) => actions::refused(context, &rejection),
    }
}

/// Returns the state's index as soon as it differs from `known` or the leader is lost, or after [`WAIT`].
async fn next_index(site: &Site, known: u64) -> Response {
    let store = &site.store;
    let mut applied = store.watch_applied();
    let lost_contact = async {
        while !quorum::is_stale(site) {
            tokio::time::sleep(CONTACT_INTERVAL).await;
        }
    };
    tokio::select! {
        // The sender lives as long as the store.
        _ = applied.wait_for(|_| store.load().index() != known) => {}
        () = lost_contact => {}
        () = tokio::time::sleep(WAIT) => {}
    }
    (HEADERS, store.load().index().to_string()).into_response()
}
