//! The manual: the same pages as `pannier docs` shows.

use maud::{Html, html};
use pulldown_cmark::{Alignment, Event, Options, Parser, Tag, TagEnd};

use crate::page_context::PageContext;
use crate::{components, layout};
use pannier_manual::{PAGES, Section};

const ADDRESS: &str = "/ui/docs";

/// The number of words that a result shows of its section.
const EXCERPT_WORDS: usize = 40;

/// The list of all pages, or the sections that fit `query`.
pub fn contents(context: &PageContext, query: &str) -> Html {
    let content = html! {
        h1 { "Manual" }
        form class="filter" action=(ADDRESS) { input type="search" name="q" value=(query) placeholder="Text in the manual" aria-label="Text in the manual"; button { "Find" } }
        @if query.trim().is_empty() { (all_pages()) } @else { (results(&pannier_manual::search(query))) }
    };
    layout::still(context, "Manual", ADDRESS, &content)
}

fn all_pages() -> Html {
    html! {
        @for (topic, pages) in pannier_manual::topics() {
            (components::section(topic, "", &html! {}, &html! {
                ul class="card cells contents" { @for page in pages { li { a class="name" href={ (ADDRESS) "/" (page.name) } { (page.title()) } small { "pannier docs " (page.name) } } } }
            }))
        }
    }
}

fn results(sections: &[Section]) -> Html {
    if sections.is_empty() {
        return components::empty("No page contains this text.", &html! {});
    }
    html! {
        ul class="card cells results" {
            @for section in sections {
                li {
                    a class="name" href={ (ADDRESS) "/" (section.page.name) "#" (anchor(&section.heading)) } { (section.heading.replace('`', "")) }
                    small { (section.page.title()) ": " (excerpt(&section.text)) }
                }
            }
        }
    }
}

/// The first words, without markup.
fn excerpt(markdown: &str) -> String {
    let mut text = String::new();
    for event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
        match event {
            Event::Text(part) | Event::Code(part) => text += &part,
            Event::End(TagEnd::Link | TagEnd::Strong | TagEnd::Emphasis) | Event::Start(Tag::Link { .. }) => {}
            _ => text.push(' '),
        }
    }
    let words: Vec<&str> = text.split_whitespace().collect();
    if words.len() > EXCERPT_WORDS { words[..EXCERPT_WORDS].join(" ") + " …" } else { words.join(" ") }
}

/// `None`: there is no such page.
pub fn render(context: &PageContext, name: &str) -> Option<Html> {
    let page = PAGES.iter().find(|page| page.name == name)?;
    let title = page.title();
    let markdown = page.text();
    let text = to_html(&markdown);
    // Examples contain comments that look like headings. Those have no anchor.
    let headings = markdown.lines().filter_map(|line| line.strip_prefix("## ")).filter(|heading| text.contains(&anchor(heading)));
    let contents = html! { @for heading in headings { a href={ "#" (anchor(heading)) } { (heading.replace('`', "")) } } };
    let content = html! {
        div class="book" {
            article class="card manual" { (Html::from_already_escaped(text)) }
            @if !components::is_empty(&contents) { nav aria-label="On this page" { b { "On this page" } (contents) } }
        }
    };
    Some(layout::still(context, &title, ADDRESS, &content))
}

/// Pictures are left out, because they show the web interface itself. Links to files of the repository become text.
fn to_html(markdown: &str) -> String {
    let mut parser = Parser::new_ext(markdown, Options::ENABLE_TABLES).into_offset_iter();
    let mut events = Vec::new();
    let mut anchors = Vec::new();
    let mut is_linked = false;
    while let Some((mut event, range)) = parser.next() {
        match &mut event {
            Event::Start(Tag::Image { .. }) => {
                parser.find(|(event, _)| *event == Event::End(TagEnd::Image));
                continue;
            }
            Event::Start(Tag::Link { dest_url, .. }) => {
                let address = link_address(dest_url);
                is_linked = address.is_some();
                let Some(address) = address else { continue };
                *dest_url = address.into();
            }
            Event::End(TagEnd::Link) if !is_linked => continue,
            Event::Start(Tag::Heading { id, .. }) => {
                let anchor = anchor(&markdown[range]);
                *id = (!anchors.contains(&anchor)).then(|| anchor.clone().into());
                anchors.push(anchor);
            }
            // Aligned columns would get `style` attributes, which the content security policy forbids.
            Event::Start(Tag::Table(columns)) => columns.fill(Alignment::None),
            Event::Html(text) | Event::InlineHtml(text) if text.starts_with("<!--") => continue,
            Event::Html(text) | Event::InlineHtml(text) => event = Event::Text(text.clone()),
            _ => {}
        }
        events.push(event);
    }
    let mut html = String::new();
    pulldown_cmark::html::push_html(&mut html, events.into_iter());
    // Wide content scrolls, also by keyboard.
    html.replace("<pre>", "<pre tabindex=\"0\">").replace("<table>", "<table tabindex=\"0\">")
}

/// The address for a link such as `jobs.md#artifacts`. `None` if it leads out of the manual.
fn link_address(target: &str) -> Option<String> {
    if target.starts_with('#') {
        return Some(format!("#{}", anchor(target)));
    }
    let (name, section) = target.split_once(".md").filter(|(name, _)| !name.contains('/'))?;
    Some(if section.is_empty() { format!("{ADDRESS}/{name}") } else { format!("{ADDRESS}/{name}#{}", anchor(section)) })
}

/// The prefix prevents collisions with the ids of the layout.
fn anchor(heading: &str) -> String {
    // Links leave out the apostrophes of headings.
    let heading = heading.replace('\'', "");
    let words = heading.split(|character: char| !character.is_alphanumeric()).filter(|word| !word.is_empty());
    format!("section-{}", words.collect::<Vec<_>>().join("-").to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excerpt_has_the_first_words_without_markup() {
        assert_eq!(excerpt("A [**job**](jobs.md), and\n`count`.\n\n```sh\nls\n```"), "A job, and count. ls");
        assert_eq!(excerpt(&"a ".repeat(EXCERPT_WORDS + 1)), "a ".repeat(EXCERPT_WORDS) + "…");
    }

    #[test]
    fn links_stay_in_the_manual_and_markup_is_text() {
        assert_eq!(
            to_html("## Two words\n\n[a](jobs.md#two-words) [b](../../jobspecs) ![c](c.webp)<name>"),
            "<h2 id=\"section-two-words\">Two words</h2>\n<p><a href=\"/ui/docs/jobs#section-two-words\">a</a> b &lt;name&gt;</p>\n"
        );
        assert_eq!(
            to_html("## A node's disk\n\n[a](#a-nodes-disk)"),
            "<h2 id=\"section-a-nodes-disk\">A node's disk</h2>\n<p><a href=\"#section-a-nodes-disk\">a</a></p>\n"
        );
    }
}
