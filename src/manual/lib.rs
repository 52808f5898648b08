//! The manual: one Markdown page per topic. The pages are part of the program, because edge sites are offline.
//!
//! Pages state what is true now. The tests of `cli::docs` check the job files and commands in them.

use std::sync::OnceLock;

/// The name and the text of each page, from [`embed!`].
pub static TEXTS: OnceLock<&[(&str, &str)]> = OnceLock::new();

/// A page of the manual.
#[derive(Debug, PartialEq, Eq)]
pub struct Page {
    /// The file's name without `.md`.
    pub name: &'static str,
    /// The heading under which it is listed.
    pub section: &'static str,
}

macro_rules! pages {
    ($($section:literal: $($name:literal)+;)+) => {
        /// All pages, in the order in which a newcomer would read them.
        pub const PAGES: &[Page] = &[$($(Page { name: $name, section: $section },)+)+];

        /// Puts the pages into the program. `main` calls this, so that an edit of a page compiles no library again.
        #[macro_export]
        macro_rules! embed {
            () => {
                $crate::TEXTS.get_or_init(|| &[$($(($name, include_str!(concat!("manual/", $name, ".md"))),)+)+])
            };
        }
    };
}

pages! {
    "An operator with job files": "getting-started" "processes" "cluster" "placement";
    "A team with a Compose file": "first-site" "releases" "after-first-site";
    "A fleet of sites": "first-fleet" "sites";
    "A script with runs and batches": "first-batch";
    "For all of them": "failures" "troubleshooting";
    "Setting up": "concepts" "installation" "production";
    "Guides": "staging" "postgres-upgrade" "colleagues";
    "Coming from other tools": "from-nomad" "from-docker" "from-kubernetes";
    "Jobs": "jobs" "compose" "containers" "downloads" "virtual-machines" "variables" "vault" "volumes" "standby" "runs" "workflows";
    "Traffic": "networking" "cluster-network" "ingress" "addresses" "certificates" "ingress-tags";
    "Deployment and scaling": "release-rules" "gitops" "developing" "autoscaling" "scale-to-zero";
    "Operation": "web" "logs" "monitoring" "alerts" "backup" "upgrades" "changelog" "edge" "fleets" "health";
    "Security and teams": "security" "access" "login" "audit" "namespaces" "quotas";
    "Reference": "commands" "jobspec" "configuration" "http-api" "guarantees" "limits" "glossary" "measurements";
    "For contributors": "architecture" "contributing";
}

/// The heading and the pages of each section.
pub fn sections() -> impl Iterator<Item = (&'static str, &'static [Page])> {
    PAGES.chunk_by(|first, second| first.section == second.section).map(|pages| (pages[0].section, pages))
}

impl Page {
    /// Markdown. The first line is the title. Tests and other programs without embedded pages read the sources.
    pub fn text(&self) -> String {
        match TEXTS.get().and_then(|texts| texts.iter().find(|(name, _)| *name == self.name)) {
            Some((_, text)) => (*text).to_owned(),
            None => std::fs::read_to_string(format!("{}/{}.md", env!("CARGO_MANIFEST_DIR"), self.name))
                .unwrap_or_else(|error| format!("# {}\n\nThis program lacks the page: {error}\n", self.name)),
        }
    }

    pub fn title(&self) -> String {
        self.text().lines().next().unwrap_or_default().trim_start_matches("# ").to_owned()
    }
}

/// No page has this name, or several have it in theirs.
#[derive(Debug, PartialEq, Eq)]
pub struct NotFound {
    /// Pages that may be meant, the most likely first.
    pub near: Vec<&'static Page>,
}

/// The page with this name or its plural, or the only one whose name contains this text or begins with it.
///
/// # Errors
/// With pages of a similar name, else with those that mention the topic.
pub fn find(topic: &str) -> Result<&'static Page, NotFound> {
    let topic = topic.to_lowercase();
    let topic = topic.trim().trim_end_matches(".md");
    if let Some(page) = PAGES.iter().find(|page| page.name == topic || page.name.strip_suffix('s') == Some(topic)) {
        return Ok(page);
    }
    let named = pages_where(|page| page.name.contains(topic));
    let beginning = pages_where(|page| page.name.starts_with(topic));
    if let ([page], _) | (_, [page]) = (&named[..], &beginning[..]) {
        return Ok(*page);
    }
    let alternatives = [named, pages_where(|page| is_similar(page.name, topic)), pages_where(|page| mentions(page, topic))];
    Err(NotFound { near: alternatives.into_iter().find(|pages| !pages.is_empty()).unwrap_or_default() })
}

fn pages_where(matches: impl Fn(&Page) -> bool) -> Vec<&'static Page> {
    PAGES.iter().filter(|page| matches(page)).collect()
}

/// Whether a word of `name`, or its beginning, is `topic` with typing mistakes.
fn is_similar(name: &str, topic: &str) -> bool {
    let near = |text: &str| strsim::normalized_damerau_levenshtein(text, topic) > 0.6;
    let beginning = |word: &str| word.chars().take(topic.chars().count()).collect::<String>();
    name.split('-').chain([name]).any(|word| near(word) || near(&beginning(word)))
}

fn mentions(page: &Page, topic: &str) -> bool {
    page.text().to_lowercase().contains(topic)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    fn near(topic: &str) -> Vec<&'static str> {
        find(topic).unwrap_err().near.iter().map(|page| page.name).collect()
    }

    #[test]
    fn pages_are_found_by_part_of_their_name() {
        assert_eq!(find("jobs").unwrap().name, "jobs");
        assert_eq!(find("Start").unwrap().name, "getting-started");
        assert_eq!(near("jbos"), ["jobs", "jobspec"]);
        assert_eq!(find("job").unwrap().name, "jobs");
        assert_eq!(near("netwrok"), ["networking", "cluster-network"]);
        assert_eq!(find("network").unwrap().name, "networking");
        assert_eq!(near("from"), ["from-nomad", "from-docker", "from-kubernetes"]);
        assert!(near("restart").contains(&"jobs"), "a page that mentions it");
        assert_eq!(near("xyzzy"), [""; 0]);
    }

    #[test]
    fn every_file_is_a_page_and_reads_well_in_a_terminal() {
        let files = std::fs::read_dir(env!("CARGO_MANIFEST_DIR")).unwrap().map(|entry| entry.unwrap().path());
        let names: BTreeSet<String> = files
            .filter(|file| file.extension().is_some_and(|extension| extension == "md"))
            .map(|file| file.file_stem().unwrap().to_str().unwrap().to_owned())
            .collect();
        assert_eq!(names, PAGES.iter().map(|page| page.name.to_owned()).collect());
        for page in PAGES {
            assert!(page.text().starts_with("# "), "{} has no title", page.name);
            // A row of a table cannot be wrapped.
            for (number, line) in page.text().lines().enumerate().filter(|(_, line)| !line.starts_with('|')) {
                assert!(line.chars().count() <= 120, "{}.md:{}: over 120 columns", page.name, number + 1);
            }
        }
    }

    #[test]
    fn each_guarantee_names_tests_that_exist() {
        let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests");
        let page = find("guarantees").unwrap().text();
        for section in page.split("\n## ").skip(1) {
            assert!(section.contains("\n| `"), "no test is named in: {section}");
            for row in section.lines().filter(|line| line.starts_with("| `")) {
                let cells: Vec<&str> = row.split('`').collect();
                let (file, name) = (cells[1], cells[3]);
                let source = std::fs::read_to_string(tests.join(file)).unwrap_or_default();
                assert!(source.contains(&format!("#[test]\nfn {name}(")), "tests/{file} has no test {name}");
            }
        }
    }

    /// The anchor that a site such as GitHub gives to a heading.
    fn anchor(heading: &str) -> String {
        let is_kept = |letter: &char| letter.is_alphanumeric() || "-_ ".contains(*letter);
        heading.trim_start_matches('#').trim().chars().filter(is_kept).collect::<String>().replace(' ', "-").to_lowercase()
    }

    #[test]
    fn links_lead_somewhere() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR"));
        for page in PAGES {
            let text = page.text();
            let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
            for target in targets.filter(|target| !target.contains("://")) {
                let (file, section) = target.split_once('#').unwrap_or((target, ""));
                assert!(directory.join(file).exists(), "{}.md links to {target}", page.name);
                if !section.is_empty() {
                    let linked = if file.is_empty() { text.clone() } else { std::fs::read_to_string(directory.join(file)).unwrap() };
                    let exists = linked.lines().any(|line| line.starts_with('#') && anchor(line) == section);
                    assert!(exists, "{}.md links to {target}, which is no heading", page.name);
                }
            }
        }
    }
}
