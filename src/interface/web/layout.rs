//! The layout that all pages share: navigation, and a warning if the state is old.

use maud::{DOCTYPE, Html, html};

use crate::page_context::{PageContext, RequestError};
use crate::{assets, components, keys, navigation};

/// A whole page. `place`: the address of the menu's entry that it belongs to.
pub fn page(context: &PageContext, title: &str, place: &str, content: &Html) -> Html {
    let parent = navigation::places(context).find(|entry| entry.address == place && entry.name != title);
    let body = html! {
        a class="skip" href="#content" { "Skip to content" }
        (navigation::render(context, place))
        main id="content" class=[context.lost_contact.as_ref().map(|_| "stale")] {
            div class="top row" {
                @if let Some(parent) = parent { span { a href=(parent.link(context)) { (parent.name) } " / " (title) } }
                @else if let Some(namespace) = context.namespace() { span { "Namespace " (namespace) } }
                small class="end" id="freshness" role="status" {}
            }
            @if let Some(lost) = &context.lost_contact { (lost.warning()) }
            (content)
        }
        (keys::list(context))
    };
    document(title, Some(context.state.index()), &body)
}

/// `index` is the index of the state that the page shows. `None` for pages that are not updated.
pub fn document(title: &str, index: Option<u64>, body: &Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " · pannier" }
                link rel="stylesheet" href=(assets::STYLE.address());
                link rel="icon" href="data:,";
                @if index.is_some() {
                    script src=(assets::LIVE.address()) defer {}
                    script src=(assets::KEYS.address()) type="module" {}
                }
            }
            body data-index=[index] { (body) }
        }
    }
}

pub fn missing(context: &PageContext) -> Html {
    let content = html! {
        h1 { "Not found" }
        (components::empty("There is no such page.", &html! { p { "It may have been removed." } a class="button" href="/ui/" { "Open the overview" } }))
    };
    page(context, "Not found", "", &content)
}

/// The response to a form that was refused. The script shows the error in the form instead, and gives that these hidden fields.
pub fn refused(context: &PageContext, rejection: &RequestError) -> Html {
    let content = html! {
        h1 { "Request refused" }
        div id="refusal" { pre class="output" tabindex="0" { (rejection.message) } (context.form_fields()) }
        p { "Go back to correct the request, or open the " a href="/ui/" { "overview" } "." }
    };
    still(context, "Refused", "", &content)
}

/// A page that is not updated, such as the response to a form.
pub fn still(context: &PageContext, title: &str, place: &str, content: &Html) -> Html {
    html! { (page(context, title, place, &html! { div data-still { (content) } })) }
}

/// Reloads itself. A browser that follows a link from another site does not send the session cookie; with the reload it does.
pub fn reload_page() -> Html {
    html! { (DOCTYPE) html lang="en" { head { meta charset="utf-8"; meta http-equiv="refresh" content="0"; title { "pannier" } } body {} } }
}
