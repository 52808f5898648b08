//! The side navigation: namespace, search, the pages in groups with counts of what fails, and the viewer.
//!
//! Pages that are rarely needed, and those of features that the cluster does not use, are folded away below the others.
//!
//! "Jobs" is among them, unless a job fails or belongs to no Compose project.

use maud::{Html, html};

use crate::components::{self, Severity};
use crate::features::Feature;
use crate::page_context::PageContext;
use crate::pages::{ANY_VIEWER, alerts, audit, events, ingress, namespaces, nodes, projects, search, sites, sources, volumes};
use pannier_auth::Capability::{self, AclManage, AuditRead, HostVolumeRead, NodeRead, OperatorRead, ReadJob, SourceRead, VariablesList};
use pannier_auth::Resource;
use pannier_wire::types::namespace::Namespace;

/// An entry of the menu.
pub struct Place {
    pub address: &'static str,
    pub name: &'static str,
    /// Opens the page after `g`. It is Nomad's key where Nomad has such a page.
    pub key: &'static str,
    capability: Capability,
    feature: Feature,
    /// A path in a square of 16 units.
    icon: &'static str,
}

const fn place(
    address: &'static str,
    name: &'static str,
    key: &'static str,
    capability: Capability,
    feature: Feature,
    icon: &'static str,
) -> Place {
    Place { address, name, key, capability, feature, icon }
}

const JOBS: &str = "/ui/jobs";

#[rustfmt::skip]
const GROUPS: [&[Place]; 5] = [
    &[
        place("/ui/", "Overview", "o", ANY_VIEWER, Feature::Core, "M2.5 2.5h11v11h-11zM2.5 6.5h11M7 6.5v7"),
        place(alerts::ADDRESS, "Alerts", "l", ANY_VIEWER, Feature::Core, "M2.5 11.5h11L12 9.5V6.5a4 4 0 0 0-8 0v3zM6.8 13.8h2.4"),
    ],
    &[
        place(projects::ADDRESS, "Projects", "w", ReadJob, Feature::Projects, "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3"),
        place(JOBS, "Jobs", "j", ReadJob, Feature::Jobs, "M2.5 5.5h8v8h-8zM5.5 2.5h8v8"),
        place(sources::ADDRESS, "Sources", "d", SourceRead, Feature::Sources, "M4.5 2v8.5M3 12a1.5 1.5 0 1 0 3 0 1.5 1.5 0 0 0-3 0M10 4a1.5 1.5 0 1 0 3 0 1.5 1.5 0 0 0-3 0M11.5 5.5c0 3-7 1.5-7 5"),
        place("/ui/services", "Services", "p", ReadJob, Feature::Rare, "M8 2l5.2 3v6L8 14l-5.2-3V5zM6.5 8a1.5 1.5 0 1 0 3 0 1.5 1.5 0 0 0-3 0"),
        place(ingress::ADDRESS, "Routes", "i", ReadJob, Feature::Routes, "M2 8h4l3-4h5M6 8l3 4h5M12.3 2.3 14 4l-1.7 1.7M12.3 10.3 14 12l-1.7 1.7"),
        place(volumes::ADDRESS, "Volumes", "r", HostVolumeRead, Feature::Volumes, "M3 4.2c0-2.4 10-2.4 10 0s-10 2.4-10 0v7.6c0 2.4 10 2.4 10 0V4.2"),
        place("/ui/variables", "Variables", "v", VariablesList, Feature::Variables, "M5 2.5H3v11h2M11 2.5h2v11h-2M6.2 6.7h3.6M6.2 9.5h3.6"),
    ],
    &[
        place(sites::ADDRESS, "Sites", "f", NodeRead, Feature::Sites, "M2.5 7 8 2.5 13.5 7v6.5h-11zM6.5 13.5v-4h3v4"),
        place(nodes::ADDRESS, "Nodes", "c", NodeRead, Feature::Core, "M2 4.5h12v7H2zM4.5 8h3M11.3 8h.2"),
        place("/ui/topology", "Topology", "t", NodeRead, Feature::SeveralNodes, "M2.5 2.5h4v4h-4zM9.5 2.5h4v4h-4zM2.5 9.5h4v4h-4zM9.5 9.5h4v4h-4z"),
        place("/ui/servers", "Servers", "s", OperatorRead, Feature::SeveralNodes, "M6.2 2h3.6v3.6H6.2zM2 10h3.6v3.6H2zM10.4 10H14v3.6h-3.6zM7 5.6 4.3 10M9 5.6l2.7 4.4M5.6 12h4.8"),
    ],
    &[
        place(events::ADDRESS, "Events", "e", ReadJob, Feature::Core, "M2.5 4h.5M6 4h7.5M2.5 8h.5M6 8h5M2.5 12h.5M6 12h6.5"),
        place(audit::ADDRESS, "Audit", "u", AuditRead, Feature::Rare, "M8 2l5 2v4c0 3-2 5-5 6-3-1-5-3-5-6V4zM6 8l1.5 1.5L10 6.5"),
        place(namespaces::ADDRESS, "Namespaces", "n", ANY_VIEWER, Feature::Namespaces, "M2 3.5h4.5L8 5.5h6v7H2z"),
        place(crate::pages::acl::TOKENS, "Access", "a", AclManage, Feature::Rare, "M2 8a2.6 2.6 0 1 0 5.2 0A2.6 2.6 0 0 0 2 8M7.2 8H14v2.6M11.3 8v1.8"),
    ],
    &[place("/ui/docs", "Manual", "m", ANY_VIEWER, Feature::Core, "M3.5 2.5h9v11h-9zM6 2.5v11M8.3 5.5h2")],
];

/// The pages that can be limited to one namespace.
const NAMESPACED: [&str; 8] =
    [projects::ADDRESS, JOBS, sources::ADDRESS, "/ui/services", ingress::ADDRESS, volumes::ADDRESS, "/ui/variables", events::ADDRESS];

impl Place {
    fn is_allowed(&self, context: &PageContext) -> bool {
        context.state.allows(self.capability, Resource::Any)
    }

    /// The address, with the namespace that the viewer has chosen.
    pub fn link(&self, context: &PageContext) -> String {
        match context.namespace().filter(|_| NAMESPACED.contains(&self.address)) {
            Some(namespace) => format!("{}?namespace={}", self.address, components::encoded_segment(namespace)),
            None => self.address.to_owned(),
        }
    }
}

/// The entries for one viewer and one page.
struct Menu {
    /// No group is empty.
    groups: Vec<Vec<&'static Place>>,
    folded: Vec<&'static Place>,
}

impl Menu {
    /// An entry is never folded if `stays` is true for its address.
    fn of(context: &PageContext, stays: impl Fn(&str) -> bool) -> Self {
        let mut menu = Self { groups: Vec::new(), folded: Vec::new() };
        for group in GROUPS {
            let allowed = group.iter().filter(|place| place.is_allowed(context));
            let (shown, folded): (Vec<&Place>, Vec<&Place>) =
                allowed.partition(|place| stays(place.address) || place.feature.is_used(context));
            if !shown.is_empty() {
                menu.groups.push(shown);
            }
            menu.folded.extend(folded);
        }
        menu
    }
}

/// The pages that the viewer may open.
pub fn places(context: &PageContext) -> impl Iterator<Item = &'static Place> {
    GROUPS.into_iter().flatten().filter(|place| place.is_allowed(context))
}

pub fn brand() -> Html {
    html! { a class="brand" href="/ui/" { (icon("M2 6h12l-1.5 7.5h-9zM5 6a3 3.5 0 0 1 6 0M6.3 8.7l.3 2.3M9.7 8.7l-.3 2.3")) "pannier" } }
}

fn icon(path: &str) -> Html {
    html! { svg class="icon" viewBox="0 0 16 16" aria-hidden="true" { path d=(path) {} } }
}

/// `current` is the address of the entry that the page belongs to.
pub fn render(context: &PageContext, current: &str) -> Html {
    let failing = context.site.failing_jobs.count(context);
    let silent = context.state.nodes().filter(|node| nodes::is_silent(node)).count();
    let is_down = context.state.nodes().any(|node| nodes::is_silent(node) && !node.is_suspect);
    let (severity, word) = if is_down { (Severity::Bad, "down") } else { (Severity::Attention, "suspect") };
    let count = |address: &str| match address {
        JOBS if failing > 0 => Some(Severity::Bad.label(&format!("{failing} failing"))),
        nodes::ADDRESS if silent > 0 => Some(severity.label(&format!("{silent} {word}"))),
        _ => None,
    };
    let entry = |place: &Place| {
        html! {
            li id={ "menu-" (place.key) } {
                a href=(place.link(context)) data-key={ "g " (place.key) } aria-current=[(place.address == current).then_some("page")] {
                    (icon(place.icon)) (place.name)
                    @if let Some(count) = count(place.address) { span class="end" { (count) } }
                }
            }
        }
    };
    let menu = Menu::of(context, |address| address == current || count(address).is_some());
    html! {
        header class="side" {
            div {
                (brand())
                details class="menu" {
                    summary {
                        @if silent > 0 { (severity.label(&format!("{} {word}", components::count(silent, "node")))) }
                        @else if failing > 0 { (Severity::Bad.label(&format!("{} failing", components::count(failing, "job")))) }
                        span class="row" { "Menu" (icon("M2 4h12M2 8h12M2 12h12")) }
                    }
                }
                nav aria-label="Pages" {
                    (namespace_choice(context, current))
                    form action=(search::ADDRESS) role="search" {
                        label class="field" {
                            (icon("M2.5 7a4.5 4.5 0 1 0 9 0 4.5 4.5 0 0 0-9 0M10.4 10.4l3.1 3.1"))
                            input type="search" name="q" placeholder="Search" aria-label="Search" data-key="/";
                            kbd aria-hidden="true" { "/" }
                        }
                    }
                    @for group in &menu.groups {
                        ul { @for place in group { (entry(place)) } }
                    }
                    @if !menu.folded.is_empty() {
                        details id="more" {
                            summary { "More" }
                            ul { @for place in &menu.folded { (entry(place)) } }
                        }
                    }
                    (viewer(context))
                }
            }
        }
    }
}

/// Empty if there is only one namespace. On a page that has no namespace, a choice opens the jobs.
fn namespace_choice(context: &PageContext, current: &str) -> Html {
    let names = context.state.objects::<Namespace>();
    let is_namespaced = NAMESPACED.contains(&current);
    html! {
        @if (names.len() > 1 || context.namespace().is_some()) && (is_namespaced || context.state.allows(ReadJob, Resource::Any)) {
            form action=(if is_namespaced { current } else { JOBS }) {
                label class="field" {
                    "Namespace"
                    select name="namespace" data-submits {
                        option value="" { "all" }
                        @for name in names.keys() { option value=(name) selected[context.namespace() == Some(name.as_str())] { (name) } }
                    }
                }
                noscript { button { "Show" } }
            }
        }
    }
}

fn viewer(context: &PageContext) -> Html {
    let holder = context.viewer.token.as_deref().and_then(|token| context.state.holder_of(token));
    html! {
        div class="viewer" id="viewer" {
            @if let Some(holder) = holder { span { "Logged in as " (holder.to_string()) } }
            @if context.viewer.has_session {
                form method="post" action="/ui/logout" { input type="hidden" name="proof" value=(context.form_proof()); button { "Log out" } }
            } @else if context.viewer.has_anonymous_policy() {
                a href="/ui/login" { "Log in" }
            }
            button id="show-keys" type="button" { "Keyboard shortcuts" }
        }
    }
}
