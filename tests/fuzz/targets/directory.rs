//! A file of a directory that is applied. Its length selects its name.

use pannier_gitops::directory::{Options, read};

const NAMES: [&str; 5] = ["a.hcl", "a.json", "a.nomad", "a.yaml", "vars.hcl"];

pub fn run(text: &str) {
    let directory = tempfile::tempdir().expect("a temporary directory can be made");
    std::fs::write(directory.path().join(NAMES[text.len() % NAMES.len()]), text).expect("the directory is writable");
    let found = read(&Options { root: directory.path().to_owned(), root_name: Some("fuzz".to_owned()), ..Options::default() });
    assert!(found.problems.iter().all(|problem| !problem.render(false).is_empty()));
}
