//! A Compose file and, after a NUL, its `.env`.

use pannier::jobspec::{VariableSources, parse_hcl};
use pannier_compose::{Options, Severity, load};
use std::sync::LazyLock;

static DIRECTORY: LazyLock<tempfile::TempDir> = LazyLock::new(|| tempfile::tempdir().expect("a temporary directory can be made"));

pub fn run(text: &str) {
    let (compose, env) = text.split_once('\0').unwrap_or((text, ""));
    std::fs::write(DIRECTORY.path().join(".env"), env).expect("the directory is writable");
    let options = Options {
        working_directory: DIRECTORY.path().to_owned(),
        files: vec!["-".into()],
        standard_input: Some(compose.to_owned()),
        name: Some("fuzz".to_owned()),
        ..Options::default()
    };
    match load(&options) {
        Ok(project) => assert!(project.jobspecs().iter().all(|job| parse_hcl(&job.text, "job", &VariableSources::default()).is_ok())),
        Err(problems) => {
            assert!(problems.iter().any(|problem| problem.severity == Severity::Error));
            assert!(problems.iter().all(|problem| !problem.render(false).is_empty()));
        }
    }
}
