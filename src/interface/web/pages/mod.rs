//! The pages, one file each, with their routes. Most pages are functions of the state alone.

pub mod acl;
pub mod alerts;
pub mod allocations;
pub mod audit;
mod backups;
pub mod events;
pub mod ingress;
pub mod jobs;
pub mod manual;
mod migrations;
pub mod namespaces;
pub mod nodes;
pub mod overview;
mod overview_figures;
mod problems;
pub mod project_variables;
pub mod projects;
pub mod search;
pub mod servers;
mod service_access;
pub mod services;
pub mod sites;
pub mod sources;
pub mod variables;
mod volume_actions;
mod volume_operations;
pub(crate) mod volumes;

use std::sync::Arc;

use axum::extract::{Path, Query, State};
use axum::response::Redirect;
use axum::routing::{MethodRouter, any, get, post};

use crate::page_context::{PageContext, Site};
use crate::routes::LOGIN;
use crate::{Search, ShownIndex, about_job, actions, asked, assets, found, next_index, other_page, output, page, terminal};
use pannier_auth::Capability;

/// Every holder of a policy has this for some resource, whatever the policy says.
pub const ANY_VIEWER: Capability = Capability::NamespaceRead;

/// A route, with the capability that a viewer needs to open it. What a page or form requests from the API is authorized there.
pub struct Page {
    pub path: &'static str,
    pub capability: Capability,
    pub handler: MethodRouter<Arc<Site>>,
    /// Whether the [`Renderer`](pannier_api::renderer::Renderer) makes it.
    pub is_rendered: bool,
}

impl Page {
    fn new(path: &'static str, capability: Capability, handler: MethodRouter<Arc<Site>>) -> Self {
        Self { path, capability, handler, is_rendered: true }
    }

    /// For a stream, or a response that does not depend on the cluster's size.
    fn direct(path: &'static str, capability: Capability, handler: MethodRouter<Arc<Site>>) -> Self {
        Self { is_rendered: false, ..Self::new(path, capability, handler) }
    }
}

pub fn all() -> Vec<Page> {
    use Capability::{AclManage, AuditRead, HostVolumeRead, NodeRead, OperatorRead, Public, ReadJob, SourceRead, VariablesList};
    vec![
        Page::new("/", ANY_VIEWER, get(|| async { Redirect::temporary("/ui/") })),
        Page::new("/ui", ANY_VIEWER, get(|| async { Redirect::temporary("/ui/") })),
        // For a viewer who is logged in already.
        Page::new(LOGIN, ReadJob, get(|| async { Redirect::temporary("/ui/") })),
        Page::new("/ui/", ANY_VIEWER, get(|context: PageContext| async move { page(overview::render(&context).await) })),
        Page::new(
            "/ui/jobs",
            ReadJob,
            get(|context: PageContext, Query(search): Query<Search>| async move { page(jobs::render(&context, &search).await) }),
        ),
        Page::new(
            "/ui/jobs/run",
            ReadJob,
            get(|context: PageContext, Query(search): Query<Search>| async move {
                asked(&context, jobs::run::render(&context, &search.from, &search.namespace).await)
            })
            .post(jobs::run::submit),
        ),
        Page::new("/ui/jobs/{*job}", ReadJob, get(about_job)),
        Page::new(
            "/ui/batches/{id}",
            ReadJob,
            get(|context: PageContext, Path(id): Path<String>| async move {
                found(&context, Box::pin(jobs::batch::render(&context, &id)).await)
            }),
        ),
        Page::new(
            projects::ADDRESS,
            ReadJob,
            get(|context: PageContext, Query(search): Query<Search>| async move { page(projects::render(&context, search.page).await) }),
        ),
        Page::new(
            "/ui/projects/{name}",
            ReadJob,
            get(|context: PageContext, Path(name): Path<String>, Query(search): Query<Search>| async move {
                found(&context, Box::pin(projects::project::render(&context, &jobs::job::key_of(&name), &search)).await)
            }),
        ),
        Page::new(
            "/ui/projects/{name}/releases/{number}",
            ReadJob,
            get(|context: PageContext, Path((name, number)): Path<(String, String)>| async move {
                let Ok(number) = number.parse() else { return found(&context, None) };
                asked(&context, Box::pin(projects::release::render(&context, &jobs::job::key_of(&name), number)).await)
            }),
        ),
        Page::new(
            "/ui/allocations/{id}",
            ReadJob,
            get(|context: PageContext, Path(id): Path<String>| async move { found(&context, allocations::render(&context, &id).await) }),
        ),
        Page::new(
            "/ui/allocations/{id}/fs",
            ReadJob,
            get(|context: PageContext, Path(id): Path<String>, Query(location)| async move {
                asked(&context, allocations::files::render(&context, &id, &location).await)
            }),
        ),
        Page::direct(
            "/ui/allocations/{id}/download",
            ReadJob,
            get(|context: PageContext, Path(id): Path<String>, Query(location)| async move {
                allocations::files::download(&context, &id, &location).await.map_err(|rejection| actions::refused(&context, &rejection))
            }),
        ),
        Page::new(
            "/ui/topology",
            NodeRead,
            get(|context: PageContext, Query(search): Query<Search>| async move { page(nodes::topology::render(&context, &search.job)) }),
        ),
        Page::new(
            "/ui/docs",
            ANY_VIEWER,
            get(|context: PageContext, Query(search): Query<Search>| async move { page(manual::contents(&context, &search.q)) }),
        ),
        Page::new(
            "/ui/docs/{name}",
            ANY_VIEWER,
            get(|context: PageContext, Path(name): Path<String>| async move { found(&context, manual::render(&context, &name)) }),
        ),
        Page::new(
            "/ui/clients",
            NodeRead,
            get(|context: PageContext, Query(search): Query<Search>| async move { page(nodes::render(&context, &search).await) }),
        ),
        Page::new(
            "/ui/clients/{id}",
            NodeRead,
            get(|context: PageContext, Path(id): Path<String>| async move { found(&context, nodes::node::render(&context, &id).await) }),
        ),
        Page::new(
            sites::ADDRESS,
            NodeRead,
            get(|context: PageContext, Query(search): Query<Search>| async move { page(sites::list(&context, search.page).await) }),
        ),
        Page::new(
            "/ui/sites/{name}",
            NodeRead,
            get(|context: PageContext, Path(name): Path<String>| async move { found(&context, sites::one(&context, &name).await) }),
        ),
        Page::new("/ui/services", ReadJob, get(|context: PageContext| async move { page(services::render(&context)) })),
        Page::new(ingress::ADDRESS, ReadJob, get(|context: PageContext| async move { page(ingress::render(&context).await) })),
        Page::new(volumes::ADDRESS, HostVolumeRead, get(|context: PageContext| async move { page(volumes::list(&context).await) })),
        Page::new(
            "/ui/volumes/{id}",
            HostVolumeRead,
            get(|context: PageContext, Path(id): Path<String>| async move { found(&context, volumes::one(&context, &id).await) }),
        ),
        Page::new(sources::ADDRESS, SourceRead, get(|context: PageContext| async move { page(sources::list(&context)) })),
        Page::new(
            "/ui/sources/{name}",
            SourceRead,
            get(|context: PageContext, Path(name): Path<String>| async move { found(&context, sources::one(&context, &name)) }),
        ),
        Page::new(search::ADDRESS, ANY_VIEWER, get(|context: PageContext| async move { page(search::render(&context)) })),
        Page::new(events::ADDRESS, ReadJob, get(|context: PageContext| async move { page(events::render(&context)) })),
        Page::new(
            variables::ADDRESS,
            VariablesList,
            get(|context: PageContext, Query(search): Query<Search>| async move { page(variables::render(&context, &search)) }),
        ),
        Page::new(
            variables::NEW,
            VariablesList,
            get(|context: PageContext| async move { page(variables::form::render(&context, &variables::form::Draft::new(&context), "")) }),
        ),
        Page::new("/ui/servers", OperatorRead, get(|context: PageContext| async move { page(servers::render(&context).await) })),
        Page::new(namespaces::ADDRESS, ANY_VIEWER, get(|context: PageContext| async move { page(namespaces::render(&context)) })),
        Page::new(
            acl::TOKENS,
            AclManage,
            get(|context: PageContext, Query(search): Query<Search>| async move {
                asked(&context, acl::tokens::render(&context, &search).await)
            }),
        ),
        Page::new(
            acl::POLICIES,
            AclManage,
            get(|context: PageContext| async move { asked(&context, acl::policies::list(&context).await) }),
        ),
        Page::new(acl::policies::NEW, AclManage, get(|context: PageContext| async move { page(acl::policies::new(&context)) })),
        Page::new(
            "/ui/administration/policies/{name}",
            AclManage,
            get(|context: PageContext, Path(name): Path<String>| async move { asked(&context, acl::policies::one(&context, &name).await) }),
        ),
        Page::new(acl::ROLES, AclManage, get(|context: PageContext| async move { asked(&context, acl::roles::list(&context).await) })),
        Page::new(
            "/ui/administration/roles/{id}",
            AclManage,
            get(|context: PageContext, Path(id): Path<String>| async move { asked(&context, acl::roles::one(&context, &id).await) }),
        ),
        Page::new(
            audit::ADDRESS,
            AuditRead,
            get(|context: PageContext, Query(filter): Query<audit::Filter>| async move { page(audit::render(&context, &filter).await) }),
        ),
        Page::new(alerts::ADDRESS, ANY_VIEWER, get(|context: PageContext| async move { page(alerts::render(&context).await) })),
        Page::new("/ui/do/{action}", ANY_VIEWER, post(actions::act)),
        Page::direct("/ui/output/{id}", ReadJob, get(output::serve)),
        Page::direct("/ui/terminal/{id}", ReadJob, any(terminal::connect)),
        Page::direct(
            "/ui/changes",
            ANY_VIEWER,
            get(|State(site): State<Arc<Site>>, Query(known): Query<ShownIndex>| async move { next_index(&site, known.index).await }),
        ),
        Page::direct("/ui/assets/{*name}", Public, get(|Path(name): Path<String>| async move { assets::serve(&name) })),
        Page::new("/ui/{*other}", ANY_VIEWER, get(other_page)),
    ]
}
