//! The table of pages, with the capability that a viewer needs to open each one. What a page or form requests from the API is
//! authorized there.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, Query, Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::{MethodRouter, any, get, post};
use tower_http::CompressionLevel;
use tower_http::compression::CompressionLayer;
use tower_http::compression::predicate::SizeAbove;

use crate::page_context::{PageContext, Site, Viewer};
use crate::pages::{allocation, events, files, jobs, manual, node, nodes, overview, run, servers, services, topology, variables};
use crate::{Known, Search, about_job, actions, asked, assets, found, layout, login_page, next_index, other_page, output, page, terminal};
use pannier_auth::Capability;

/// The addresses that the forms for login and logout are sent to.
pub const LOGIN: &str = "/ui/login";
pub const LOGOUT: &str = "/ui/logout";

/// In bytes. Smaller responses fit into one packet.
const MIN_COMPRESSED_SIZE: u64 = 1400;

struct Page {
    path: &'static str,
    capability: Capability,
    handler: MethodRouter<Arc<Site>>,
}

impl Page {
    fn new(path: &'static str, capability: Capability, handler: MethodRouter<Arc<Site>>) -> Self {
        Self { path, capability, handler }
    }
}

fn pages() -> Vec<Page> {
    use Capability::{AgentRead, NodeRead, OperatorRead, Public, ReadJob, VariablesList};
    vec![
        Page::new("/", ReadJob, get(|| async { Redirect::temporary("/ui/") })),
        Page::new("/ui", ReadJob, get(|| async { Redirect::temporary("/ui/") })),
        // For a viewer who is logged in already.
        Page::new(LOGIN, ReadJob, get(|| async { Redirect::temporary("/ui/") })),
        Page::new("/ui/", ReadJob, get(|context: PageContext| async move { page(overview::render(&context)) })),
        Page::new(
            "/ui/jobs",
            ReadJob,
            get(|context: PageContext, Query(search): Query<Search>| async move { page(jobs::render(&context, &search)) }),
        ),
        Page::new(
            "/ui/jobs/run",
            ReadJob,
            get(|context: PageContext, Query(search): Query<Search>| async move { page(run::empty(&context, &search.from)) })
                .post(run::submit),
        ),
        Page::new("/ui/jobs/{*job}", ReadJob, get(about_job)),
        Page::new(
            "/ui/allocations/{id}",
            ReadJob,
            get(|context: PageContext, Path(id): Path<String>| async move { found(&context, allocation::render(&context, &id).await) }),
        ),
        Page::new(
            "/ui/allocations/{id}/fs",
            ReadJob,
            get(|context: PageContext, Path(id): Path<String>, Query(location)| async move {
                asked(&context, files::render(&context, &id, &location).await)
            }),
        ),
        Page::new(
            "/ui/allocations/{id}/download",
            ReadJob,
            get(|context: PageContext, Path(id): Path<String>, Query(location)| async move {
                files::download(&context, &id, &location).await.map_err(|refusal| actions::refused(&context, &refusal))
            }),
        ),
        Page::new(
            "/ui/topology",
            NodeRead,
            get(|context: PageContext, Query(search): Query<Search>| async move { page(topology::render(&context, &search.job)) }),
        ),
        Page::new(
            "/ui/docs",
            AgentRead,
            get(|context: PageContext, Query(search): Query<Search>| async move { page(manual::contents(&context, &search.q)) }),
        ),
        Page::new(
            "/ui/docs/{name}",
            AgentRead,
            get(|context: PageContext, Path(name): Path<String>| async move { found(&context, manual::render(&context, &name)) }),
        ),
        Page::new(
            "/ui/clients",
            NodeRead,
            get(|context: PageContext, Query(search): Query<Search>| async move { page(nodes::render(&context, &search)) }),
        ),
        Page::new(
            "/ui/clients/{id}",
            NodeRead,
            get(|context: PageContext, Path(id): Path<String>| async move { found(&context, node::render(&context, &id)) }),
        ),
        Page::new("/ui/services", ReadJob, get(|context: PageContext| async move { page(services::render(&context)) })),
        Page::new("/ui/events", ReadJob, get(|context: PageContext| async move { page(events::render(&context)) })),
        Page::new("/ui/variables", VariablesList, get(|context: PageContext| async move { page(variables::render(&context)) })),
        Page::new("/ui/servers", OperatorRead, get(|context: PageContext| async move { page(servers::render(&context).await) })),
        Page::new("/ui/do/{action}", ReadJob, post(actions::act)),
        Page::new("/ui/output/{id}", ReadJob, get(output::serve)),
        Page::new("/ui/terminal/{id}", ReadJob, any(terminal::connect)),
        Page::new(
            "/ui/changes",
            ReadJob,
            get(|State(site): State<Arc<Site>>, Query(known): Query<Known>| async move { next_index(&site.store, known.index).await }),
        ),
        Page::new("/ui/assets/{*name}", Public, get(|Path(name): Path<String>| async move { assets::serve(&name) })),
        Page::new("/ui/{*other}", ReadJob, get(other_page)),
    ]
}

/// The paths of all pages.
pub fn page_paths() -> impl Iterator<Item = &'static str> {
    pages().into_iter().map(|page| page.path)
}

/// Serves the paths for which [`is_page`] is true. A request carries its [`Viewer`] as an extension; without one it is anonymous.
pub fn router(site: Arc<Site>) -> Router {
    let compression = CompressionLayer::new().gzip(true).quality(CompressionLevel::Fastest);
    let compression = compression.compress_when(SizeAbove::new(MIN_COMPRESSED_SIZE));
    let add = |router: Router<Arc<Site>>, Page { path, capability, handler }| {
        router.route(path, handler.layer(from_fn(move |request, next| require(capability, request, next))))
    };
    pages().into_iter().fold(Router::new(), add).layer(compression).with_state(site)
}

/// Whether a path belongs to the web interface, and not to the API.
pub fn is_page(path: &str) -> bool {
    path == "/" || path == "/ui" || path.starts_with("/ui/")
}

/// Whether the address is a page of this site, and not `//elsewhere`.
pub fn is_own_page(address: &str) -> bool {
    address.starts_with("/ui/") && !address.contains(['\\', '\r', '\n'])
}

async fn require(capability: Capability, request: Request, next: Next) -> Response {
    if Viewer::of(request.extensions()).may(capability) { next.run(request).await } else { ask_for_login(&request) }
}

fn ask_for_login(request: &Request) -> Response {
    let has = |name: &str, value: &str| request.headers().get(name).is_some_and(|found| found == value);
    // Background requests get an error. The script then reloads its page, which leads to the login.
    if has("sec-fetch-dest", "empty") || request.method() != Method::GET {
        return (StatusCode::UNAUTHORIZED, "log in first, at /ui/login").into_response();
    }
    if has("sec-fetch-site", "cross-site") {
        return page(layout::reload_page());
    }
    let wanted = request.uri().path_and_query().map_or("/ui/", |target| target.as_str());
    login_page(if is_own_page(wanted) && !wanted.starts_with(LOGIN) { wanted } else { "/ui/" }, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_login_the_browser_stays_here() {
        for (address, expected) in
            [("/ui/jobs?q=a", true), ("//evil.example/ui/", false), ("/ui/\\evil", false), ("https://evil.example/ui/", false)]
        {
            assert_eq!(is_own_page(address), expected, "{address}");
        }
    }
}
