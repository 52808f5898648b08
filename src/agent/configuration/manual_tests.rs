//! Checks the configuration files in the manual, and generates its tables of settings.

use std::path::Path;

use pannier_manual::PAGES;

use super::config::AgentConfig;
use super::config_file::load;
use pannier_cli::AgentArgs;
use pannier_util::settings::{self, Row};

/// The first words of examples that are job files or parts of them.
const PARTS_OF_JOBS: [&str; 7] = ["job", "group", "task", "service", "template", "identity", "network"];

#[test]
fn configuration_in_the_manual_is_understood() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("agent.hcl");
    let mut count = 0;
    for page in PAGES {
        for block in page.text().split("```hcl\n").skip(1).filter_map(|rest| rest.split("```").next()) {
            let is_of_job = |line: &str| PARTS_OF_JOBS.iter().any(|name| line.split([' ', '"']).next() == Some(*name));
            // Policies, namespaces and quotas have files of their own.
            if block.lines().any(is_of_job) || block.starts_with("namespace \"") || block.starts_with("name ") {
                continue;
            }
            count += 1;
            // The manual has a placeholder here.
            std::fs::write(&file, block.replace("\"SECRET\"", "\"AAAAAAAAAAAAAAAAAAAAAA==\"")).expect("the file is written");
            let args = AgentArgs { config: vec![file.clone()], data_dir: Some(directory.path().join("data")), ..Default::default() };
            let config = load(&args).unwrap_or_else(|error| panic!("{}: {error}:\n{block}", page.name));
            assert_eq!(config.unused, [""; 0], "{}: settings without an effect", page.name);
        }
    }
    assert!(count >= 5, "only {count} files were found");
}

/// The headings of the page `configuration` that are followed by a generated table, each with its block. A block that is not here is in
/// the table of the block around it.
const TABLES: [(&str, &str); 13] = [
    ("## The agent", ""),
    ("## `server`", "server."),
    ("## `audit`", "audit."),
    ("## `ingress`", "ingress."),
    ("## `certificates`", "certificates."),
    ("## `vault`", "vault."),
    ("## `client`", "client."),
    ("### `client { artifact { ... } }`", "client.artifact."),
    ("### `plugin \"docker\"`", "plugin.docker.config."),
    ("### `plugin \"exec\"` and `plugin \"java\"`", "plugin.exec.config."),
    ("### `plugin \"mock_driver\"`", "plugin.mock_driver.config."),
    ("### `plugin \"qemu\"`", "plugin.qemu.config."),
    ("### `plugin \"raw_exec\"`", "plugin.raw_exec.config."),
];

/// `PANNIER_BLESS=1` regenerates the tables.
#[test]
fn every_setting_is_in_the_manual() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../manual/configuration.md");
    let page = std::fs::read_to_string(&path).expect("the page");
    let (written, tables) = with_tables(&page);
    assert_eq!(tables, TABLES.len(), "a heading with a table is missing");
    if std::env::var_os("PANNIER_BLESS").is_some() {
        std::fs::write(&path, &written).expect("the page is written");
    }
    assert!(written == page, "src/manual/configuration.md is out of date (PANNIER_BLESS=1 writes it)");
}

/// Replaces the tables below the known headings. Also returns their number.
fn with_tables(page: &str) -> (String, usize) {
    let (mut text, mut tables, mut heading) = (String::new(), 0, "");
    let mut lines = page.lines().peekable();
    while let Some(line) = lines.next() {
        if line.starts_with('#') {
            heading = line;
        }
        match TABLES.iter().find(|(title, _)| line.starts_with('|') && *title == heading) {
            Some((_, block)) => {
                text += &table(block);
                tables += 1;
                while lines.next_if(|line| line.starts_with('|')).is_some() {}
            }
            None => text += &format!("{line}\n"),
        }
    }
    (text, tables)
}

fn table(block: &str) -> String {
    let defaults = AgentConfig::default();
    // `exec` and `java` have the same settings.
    let rows = settings::list(&defaults, &defaults).into_iter().filter(|row| !row.name.starts_with("plugin.java."));
    let is_here = |row: &Row| {
        let blocks = TABLES.iter().map(|(_, block)| *block).filter(|block| row.name.starts_with(block));
        blocks.max_by_key(|block| block.len()) == Some(block)
    };
    let code = |text: &str| if text.is_empty() { String::new() } else { format!("`{text}`") };
    let mut lines = vec![["key", "default", "meaning"].map(str::to_owned)];
    for row in rows.filter(is_here) {
        assert!(!row.about.is_empty(), "{} has no description", row.name);
        let name = row.name.strip_prefix(block).unwrap_or_default();
        lines.push([code(name), code(&row.value), row.about.trim_end_matches('.').to_owned()]);
    }
    let width = |column: usize| lines.iter().map(|line| line[column].chars().count()).max().unwrap_or(0);
    let widths = [width(0), width(1), width(2)];
    lines.insert(1, widths.map(|width| "-".repeat(width)));
    let line = |[key, default, meaning]: &[String; 3]| {
        let [first, second, third] = widths;
        format!("| {key:first$} | {default:second$} | {meaning:third$} |\n")
    };
    lines.iter().map(line).collect()
}
