//! How the values of `compose env` reach services with `env_file`.

use std::path::Path;

use serde_json::json;

use super::*;

const FILE: &str = "services:\n  web: {image: web, env_file: .env}\n  db: {image: db, env_file: db.env}\n";

fn with_stored(mut directory: Directory, pairs: &[(&str, &str)]) -> Directory {
    directory.options.target.variables.0.extend(pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    directory
}

#[test]
fn stored_values_are_lines_of_the_env_file_of_the_project() {
    let directory = Directory::new(FILE).with("db.env", "OWN=db\nBARE\n");
    assert!(directory.errors()[0].contains(".env does not exist"));
    let directory = with_stored(directory, &[("MODE", "of-cluster"), ("BARE", "bare")]);
    let project = directory.project();
    assert_eq!(task(&project, "web")["Env"], json!({"BARE": "bare", "MODE": "of-cluster"}));
    assert_eq!(task(&project, "db")["Env"], json!({"BARE": "bare", "OWN": "db"}));
    assert_eq!(group(&project, "web")["Tasks"][0]["Env"]["MODE"], "${secret.env.project_MODE}");
    assert!(!warnings(&project).contains("stored value"));

    let same = directory.with(".env", "MODE=of-cluster\n").with_variable("BARE", "bare");
    assert!(same.project().variables == project.variables);
    let mut other = same.with(".env", "MODE=of-file\n");
    assert!(other.errors()[0].contains("MODE of `.env` differs"));
    other.options.env_files.push(".env".into());
    assert_eq!(task(&other.project(), "web")["Env"]["MODE"], "of-file");
}

#[test]
fn a_stored_value_that_reaches_no_service_gets_a_warning() {
    let file = "services:\n  web: {image: 'web:${TAG}', env_file: web.env, environment: [BARE]}\n";
    let directory = Directory::new(file).with("web.env", "MODE=old\n");
    let project = with_stored(directory, &[("TAG", "1"), ("BARE", "bare"), ("MODE", "new")]).project();
    assert!(warnings(&project).contains("the stored value of MODE"), "{}", warnings(&project));
}

#[test]
fn a_whole_file_is_read_as_compose_reads_it() {
    let directory = Directory::new(FILE).with(".env", "# Comment\nexport A='$x'\nSAME=1\nURL=db/${HOST} # Comment\n");
    let directory = with_stored(directory, &[("SAME", "1"), ("HOST", "main")]);
    let changes_in = |file: &str| directory.options.target.variables.changes_in(Path::new(file), &directory.options);
    assert_eq!(json!(changes_in(".env").unwrap().0.0), json!({"A": "$x", "URL": "db/main"}));
    assert!(changes_in("missing.env").is_err());
}
