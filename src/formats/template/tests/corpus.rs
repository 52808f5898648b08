//! Parses the templates of real jobs.

use std::fs;
use std::path::Path;

use crate::{Options, Template};

/// The heredocs in a job file that contain an action.
fn heredocs(jobspec: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut lines = jobspec.lines();
    while let Some(line) = lines.next() {
        let Some((_, marker)) = line.split_once("<<") else { continue };
        let marker = marker.trim_start_matches('-').trim();
        let text: Vec<&str> = lines.by_ref().take_while(|line| line.trim() != marker).collect();
        found.push(text.join("\n"));
    }
    found.retain(|text| text.contains("{{"));
    found
}

#[test]
fn templates_of_real_jobs_parse() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let mut templates = 0;
    let mut problems = Vec::new();
    for directory in ["jobspecs", "tests/jobspecs-wild"] {
        for path in fs::read_dir(root.join(directory)).unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_file()) {
            for template in heredocs(&fs::read_to_string(&path).unwrap()) {
                templates += 1;
                if let Err(error) = Template::parse(&template, &Options::default()) {
                    problems.push(format!("{}: {error}", path.display()));
                }
            }
        }
    }
    assert!(templates > 5, "only {templates} templates found");
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}
