//! The pages, one file each, with their routes and the menu. Most pages are functions of the state alone.

pub mod allocation;
mod allocation_details;
mod difference;
pub mod events;
pub mod files;
pub mod job;
mod job_actions;
pub mod jobs;
pub mod logs;
pub mod manual;
mod migrations;
pub mod node;
pub mod nodes;
pub mod overview;
mod problems;
pub mod run;
pub mod servers;
pub mod services;
pub mod topology;
pub mod variables;
pub mod versions;

use std::sync::Arc;

use axum::extract::{Path, Query, State};
use axum::response::Redirect;
use axum::routing::{MethodRouter, any, get, post};

use crate::page_context::{PageContext, Site};
use crate::routes::LOGIN;
use crate::{Search, ShownIndex, about_job, actions, asked, assets, found, next_index, other_page, output, page, terminal};
use pannier_auth::Capability;

/// Addresses, names, and the keys that open the page after `g`. The keys are Nomad's where it has such a page.
pub const PLACES: [(&str, &str, &str); 9] = [
    ("/ui/", "Overview", "o"),
    ("/ui/jobs", "Jobs", "j"),
    ("/ui/clients", "Nodes", "c"),
    ("/ui/topology", "Topology", "t"),
    ("/ui/services", "Services", "p"),
    ("/ui/events", "Events", "e"),
    ("/ui/variables", "Variables", "v"),
    ("/ui/servers", "Servers", "s"),
    ("/ui/docs", "Manual", "m"),
];

/// A route, with the capability that a viewer needs to open it. What a page or form requests from the API is authorized there.
pub struct Page {
    pub path: &'static str,
    pub capability: Capability,
    pub handler: MethodRouter<Arc<Site>>,
}

impl Page {
    fn new(path: &'static str, capability: Capability, handler: MethodRouter<Arc<Site>>) -> Self {
        Self { path, capability, handler }
    }
}

pub fn all() -> Vec<Page> {
    use Capability::{NodeRead, OperatorRead, Public, ReadJob, VariablesList};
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
                files::download(&context, &id, &location).await.map_err(|rejection| actions::refused(&context, &rejection))
            }),
        ),
        Page::new(
            "/ui/topology",
            NodeRead,
            get(|context: PageContext, Query(search): Query<Search>| async move { page(topology::render(&context, &search.job)) }),
        ),
        Page::new(
            "/ui/docs",
            ReadJob,
            get(|context: PageContext, Query(search): Query<Search>| async move { page(manual::contents(&context, &search.q)) }),
        ),
        Page::new(
            "/ui/docs/{name}",
            ReadJob,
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
            get(|State(site): State<Arc<Site>>, Query(known): Query<ShownIndex>| async move { next_index(&site.store, known.index).await }),
        ),
        Page::new("/ui/assets/{*name}", Public, get(|Path(name): Path<String>| async move { assets::serve(&name) })),
        Page::new("/ui/{*other}", ReadJob, get(other_page)),
    ]
}
