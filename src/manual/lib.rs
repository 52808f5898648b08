//! The manual: one Markdown page per topic. The pages are part of the program, because edge sites are offline.
//!
//! Pages state what is true now. The tests of `cli::docs` check the job files and commands in them.

mod search;

use std::sync::{LazyLock, OnceLock};

pub use self::search::{Section, search};

/// The name and the text of each page, from [`embed!`].
pub static TEXTS: OnceLock<&[(&str, &str)]> = OnceLock::new();

/// Generates the text of the page `commands` from the help. The command line sets this.
pub static COMMAND_REFERENCE: OnceLock<fn() -> String> = OnceLock::new();

/// The only page without a file.
const COMMANDS: Page = Page { name: "commands", topic: "Reference" };
const COMMANDS_TITLE: &str = "Commands and their flags";

/// A page of the manual.
#[derive(Debug, PartialEq, Eq)]
pub struct Page {
    /// The file's name without `.md`.
    pub name: &'static str,
    /// The heading under which it is listed.
    pub topic: &'static str,
}

macro_rules! pages {
    ($($topic:literal: $($name:literal)+;)+) => {
        /// All pages, in the order in which a newcomer would read them.
        pub const PAGES: &[Page] = &[$($(Page { name: $name, topic: $topic },)+)+ COMMANDS];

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
    "A script with runs and batches": "first-batch" "runs" "http-api";
    "For all of them": "concepts" "installation" "failures" "troubleshooting";
    "Coming from other tools": "from-nomad" "from-docker";
    "Jobs": "jobs" "compose" "containers" "virtual-machines" "variables" "gitops" "autoscaling";
    "Data": "volumes" "standby" "backup";
    "Traffic": "networking" "ingress" "certificates" "addresses";
    "Operation": "logs" "monitoring" "alerts" "upgrades" "changelog";
    "Security and teams": "security" "access" "namespaces";
    "Reference": "limits" "measurements" "jobspec" "configuration";
}

/// Each topic with its pages.
pub fn topics() -> impl Iterator<Item = (&'static str, &'static [Page])> {
    PAGES.chunk_by(|first, second| first.topic == second.topic).map(|pages| (pages[0].topic, pages))
}

impl Page {
    /// Markdown. The first line is the title. Tests and other programs without embedded pages read the sources.
    pub fn text(&self) -> String {
        static COMMANDS_TEXT: LazyLock<String> = LazyLock::new(|| COMMAND_REFERENCE.get().map(|generate| generate()).unwrap_or_default());
        if *self == COMMANDS {
            return format!("# {COMMANDS_TITLE}\n\n{}", *COMMANDS_TEXT);
        }
        match TEXTS.get().and_then(|texts| texts.iter().find(|(name, _)| *name == self.name)) {
            Some((_, text)) => (*text).to_owned(),
            None => std::fs::read_to_string(format!("{}/{}.md", env!("CARGO_MANIFEST_DIR"), self.name))
                .unwrap_or_else(|error| format!("# {}\n\nThis program lacks the page: {error}\n", self.name)),
        }
    }

    pub fn title(&self) -> String {
        if *self == COMMANDS {
            return COMMANDS_TITLE.to_owned();
        }
        self.text().lines().next().unwrap_or_default().trim_start_matches("# ").to_owned()
    }
}

/// The page with this name or its plural, or the only one whose name contains this text or begins with it.
pub fn find(name: &str) -> Option<&'static Page> {
    let name = name.to_lowercase();
    let name = name.trim().trim_end_matches(".md");
    if let Some(page) = PAGES.iter().find(|page| page.name == name || page.name.strip_suffix('s') == Some(name)) {
        return Some(page);
    }
    let containing = pages_where(|page| page.name.contains(name));
    let beginning = pages_where(|page| page.name.starts_with(name));
    if let ([page], _) | (_, [page]) = (&containing[..], &beginning[..]) { Some(*page) } else { None }
}

/// The pages whose name may be meant by one with typing mistakes.
pub fn similar(name: &str) -> Vec<&'static Page> {
    pages_where(|page| is_similar(page.name, &name.to_lowercase()))
}

fn pages_where(matches: impl Fn(&Page) -> bool) -> Vec<&'static Page> {
    PAGES.iter().filter(|page| matches(page)).collect()
}

/// Whether a word of `name`, or its beginning, is `typed` with typing mistakes.
fn is_similar(name: &str, typed: &str) -> bool {
    let near = |text: &str| strsim::normalized_damerau_levenshtein(text, typed) > 0.6;
    let beginning = |word: &str| word.chars().take(typed.chars().count()).collect::<String>();
    name.split('-').chain([name]).any(|word| near(word) || near(&beginning(word)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    fn near(topic: &str) -> Vec<&'static str> {
        similar(topic).iter().map(|page| page.name).collect()
    }

    #[test]
    fn pages_are_found_by_part_of_their_name() {
        assert_eq!(find("jobs").unwrap().name, "jobs");
        assert_eq!(find("Start").unwrap().name, "getting-started");
        assert_eq!(near("jbos"), ["jobs", "jobspec"]);
        assert_eq!(find("job").unwrap().name, "jobs");
        assert_eq!(near("netwrok"), ["networking"]);
        assert_eq!(find("network").unwrap().name, "networking");
        assert_eq!(find("from"), None);
        assert_eq!(near("xyzzy"), [""; 0]);
    }

    #[test]
    fn every_file_is_a_page_and_reads_well_in_a_terminal() {
        let files = std::fs::read_dir(env!("CARGO_MANIFEST_DIR")).unwrap().map(|entry| entry.unwrap().path());
        let names: BTreeSet<String> = files
            .filter(|file| file.extension().is_some_and(|extension| extension == "md"))
            .map(|file| file.file_stem().unwrap().to_str().unwrap().to_owned())
            .collect();
        assert_eq!(names, PAGES.iter().filter(|page| **page != COMMANDS).map(|page| page.name.to_owned()).collect());
        for page in PAGES {
            assert!(page.text().starts_with("# "), "{} has no title", page.name);
            // A row of a table cannot be wrapped.
            for (number, line) in page.text().lines().enumerate().filter(|(_, line)| !line.starts_with('|')) {
                assert!(line.chars().count() <= 120, "{}.md:{}: over 120 columns", page.name, number + 1);
            }
        }
    }

    /// A new fact belongs on a page only if it changes what a reader does. See "A page of the manual" in `src/CONTRIBUTING.md`.
    #[test]
    fn the_manual_stays_short() {
        let written = PAGES.iter().filter(|page| !["commands", "jobspec", "configuration"].contains(&page.name));
        let words: usize = written.map(|page| page.text().split_whitespace().count()).sum();
        assert!(words <= 74_000, "the manual has {words} words");
    }

    #[test]
    fn each_guarantee_names_tests_that_exist() {
        let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests");
        let page = std::fs::read_to_string(tests.join("GUARANTEES.md")).unwrap();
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
        let pages = PAGES.iter().filter(|page| **page != COMMANDS).map(|page| format!("{}.md", page.name));
        let others = ["../../README.md", "../../SECURITY.md", "../ARCHITECTURE.md", "../CONTRIBUTING.md", "../../tests/GUARANTEES.md"];
        for name in pages.chain(others.map(str::to_owned)) {
            let path = directory.join(&name);
            let text = std::fs::read_to_string(&path).unwrap();
            let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
            for target in targets.filter(|target| !target.contains("://")) {
                let (file, section) = target.split_once('#').unwrap_or((target, ""));
                let linked = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
                assert!(linked.exists(), "{name} links to {target}");
                if !section.is_empty() {
                    let exists =
                        std::fs::read_to_string(linked).unwrap().lines().any(|line| line.starts_with('#') && anchor(line) == section);
                    assert!(exists, "{name} links to {target}, which is no heading");
                }
            }
        }
    }
}
