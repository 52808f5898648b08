//! The table of sites, and one site.

use maud::{Html, html};

use crate::components::{self, Severity, encoded_segment};
use crate::layout;
use crate::order::Order;
use crate::page_context::PageContext;
use pannier_api::Contact;
use pannier_model::JobKey;
use pannier_util::clock::Timestamp;
use pannier_wire::types::site::{BackupState, BoxState, SiteHealth, SiteStatus};

pub const ADDRESS: &str = "/ui/sites";

pub async fn list(context: &PageContext, page: usize) -> Html {
    // Without a leader, only the heartbeats and the transfers are missing.
    let asked = context.get_soon::<Vec<SiteStatus>>("/v1/sites").await;
    let sites = asked.unwrap_or_else(|_| context.state.sites(&|_| Contact::default(), Timestamp::now()));
    let (shown, parts) = Order::new(ADDRESS, &[], "").part(&sites, page);
    let headings = html! {
        th { "Site" } th { "Health" } th class="extra" { "Nodes" } th class="wide" { "Release" }
        th class="wide" { "Last contact" } th class="wide" { "Last backup" }
    };
    let help = html! { p { "A node belongs to the site in its metadata. See " a href="/ui/docs/sites" { "Fleets" } "." } };
    let content = html! {
        (components::title("Sites", &html! {}, &html! {}))
        @if sites.is_empty() { (components::empty("There are no sites.", &help)) }
        @else { (components::table(&headings, &html! { @for site in shown { (row(site)) } })) }
        (parts)
    };
    layout::page(context, "Sites", ADDRESS, &content)
}

fn row(site: &SiteStatus) -> Html {
    let problem = site.problem_summary();
    let transfer = site.transfer_summary();
    html! {
        tr {
            td class="wraps" { a class="name" href=(address(&site.name)) { (site.name) } }
            td { (health(site.health)) }
            td class="extra" { (site.box_summary()) }
            td class="wide wraps" { (site.release_summary()) }
            td class="wide" { (contact(site.last_contact.as_deref())) }
            td class="wide" { (backup(site.backup_state, site.last_backup.as_deref())) }
        }
        @if !problem.is_empty() { tr.continued { td colspan="6" { (problem) } } }
        @if !transfer.is_empty() { tr.continued { td colspan="6" { "Transfer: " (transfer) } } }
    }
}

pub async fn one(context: &PageContext, name: &str) -> Option<Html> {
    let known = context.state.site(name, &|_| Contact::default(), Timestamp::now())?;
    let asked = context.get_soon::<SiteStatus>(&format!("/v1/site/{}", encoded_segment(name))).await;
    let site = asked.unwrap_or(known);
    let facts =
        [("Last contact", contact(site.last_contact.as_deref())), ("Last backup", backup(site.backup_state, site.last_backup.as_deref()))];
    let content = html! {
        (components::title(name, &health(site.health), &html! {}))
        (components::facts(&facts))
        @if !site.problems.is_empty() { (components::section("Problems", "", &html! {}, &problems(&site))) }
        @if !site.notes.is_empty() { (components::section("Notes", "", &html! {}, &notes(&site))) }
        @if !site.boxes.is_empty() { (components::section("Nodes", "", &html! {}, &boxes(&site))) }
        @if !site.releases.is_empty() { (components::section("Releases", "", &html! {}, &releases(&site))) }
        @if !site.volumes.is_empty() { (components::section("Volumes", "", &html! {}, &volumes(&site))) }
        @if !site.settings.is_empty() { (components::section("Settings", "", &html! {}, &settings(&site))) }
    };
    Some(layout::page(context, name, ADDRESS, &content))
}

fn problems(site: &SiteStatus) -> Html {
    html! {
        div class="card pad" {
            @for problem in &site.problems {
                p { (health(problem.health)) " " (problem.message) }
                @if !problem.command.is_empty() { (components::command(&problem.command)) }
            }
        }
    }
}

fn notes(site: &SiteStatus) -> Html {
    html! {
        div class="card pad" {
            @for note in &site.notes {
                p { (note.message) }
                (components::command(&note.command))
            }
        }
    }
}

fn boxes(site: &SiteStatus) -> Html {
    let severity = |state: BoxState| match state {
        BoxState::Ready => Severity::Good,
        BoxState::Offline | BoxState::Revoked => Severity::Bad,
        BoxState::WaitingForData => Severity::Attention,
        BoxState::Retired => Severity::Over,
    };
    let rows = html! {
        @for node in &site.boxes {
            tr {
                td class="wraps" { a href={ "/ui/clients/" (node.node_id) } { (node.node_name) } }
                td { (severity(node.state).label(node.state.name())) }
                td { (contact(node.last_contact.as_deref())) }
            }
            @if let Some(transfer) = node.transfer_summary() { tr.continued { td colspan="3" { "Transfer: " (transfer) } } }
        }
    };
    components::table(&html! { th { "Node" } th { "State" } th { "Last contact" } }, &rows)
}

fn releases(site: &SiteStatus) -> Html {
    let rows = html! {
        @for release in &site.releases {
            @let job = components::job_address(&JobKey::new(release.namespace.as_str(), release.job_id.as_str()));
            tr {
                td class="wraps" { a href=(job) { (release.name()) } }
                td { (release.version_name) @if release.behind { span class="quiet" { " · behind" } } }
            }
            @if !release.behind_reason.is_empty() { tr.continued { td colspan="2" { (release.explanation()) } } }
        }
    };
    components::table(&html! { th { "Project or job" } th { "Version" } }, &rows)
}

fn volumes(site: &SiteStatus) -> Html {
    let rows = html! {
        @for volume in &site.volumes {
            tr {
                td class="wraps" { a href={ "/ui/volumes/" (volume.id) } { (volume.name) } }
                td class="wide" { (volume.namespace) }
                td { (backup(volume.backup_state, volume.last_backup.as_deref())) }
            }
        }
    };
    components::table(&html! { th { "Volume" } th class="wide" { "Namespace" } th { "Last backup" } }, &rows)
}

fn settings(site: &SiteStatus) -> Html {
    let rows = html! { @for setting in &site.settings { tr { td class="wraps" { code { (setting.path) } } td { (setting.namespace) } } } };
    components::table(&html! { th { "Variable" } th { "Namespace" } }, &rows)
}

fn address(site: &str) -> String {
    format!("{ADDRESS}/{}", encoded_segment(site))
}

pub fn health(health: SiteHealth) -> Html {
    let severity = match health {
        SiteHealth::Failing => Severity::Bad,
        SiteHealth::Unknown | SiteHealth::Warning => Severity::Attention,
        SiteHealth::Starting => Severity::Busy,
        SiteHealth::Stopped | SiteHealth::Idle | SiteHealth::Closed => Severity::Over,
        SiteHealth::Healthy => Severity::Good,
    };
    severity.label(health.name())
}

fn time(at: Option<&str>) -> Html {
    html! { @if let Some(at) = at.and_then(Timestamp::from_rfc3339) { (components::time(at)) } }
}

fn contact(at: Option<&str>) -> Html {
    html! { @if at.is_some() { (time(at)) } @else { span class="quiet" { "unknown" } } }
}

fn backup(state: BackupState, at: Option<&str>) -> Html {
    match state {
        BackupState::Saved => time(at),
        BackupState::Never => Severity::Attention.label(state.name()),
        BackupState::NoneConfigured => html! { span class="quiet" { (state.name()) } },
    }
}
