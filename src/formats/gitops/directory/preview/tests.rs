use std::fs;

use pannier_model::{ConfigValue, Job};

use super::*;
use crate::apply::line_of;
use crate::directory::read;

fn preview() -> Preview {
    let [project, host, template] = ["preview-try-a", "a.try.test", "previews-try"].map(str::to_owned);
    Preview { project, host, template, environment: BTreeMap::new() }
}

/// Reads a branch whose one service has `keys`, and whose `.env` is that of production.
fn branch(keys: &str, stored: &[(&str, &str)]) -> Directory {
    let root = tempfile::tempdir().unwrap();
    let shared = "volumes: {data: {external: true}}\nnetworks: {default: {name: shop}}\n";
    fs::write(root.path().join("compose.yaml"), format!("services:\n  web: {{image: web, {keys}}}\n{shared}")).unwrap();
    fs::write(root.path().join(".env"), "DATABASE=production\nURL=db/${DATABASE}\n").unwrap();
    let mut options = Options { root: root.path().to_owned(), preview: Some(preview()), ..Options::default() };
    let items = stored.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    options.note_variable(&Options::variable_path("preview-try-a"), items);
    read(&options)
}

fn messages(directory: &Directory) -> String {
    directory.problems.iter().map(line_of).collect()
}

fn job(directory: &Directory) -> Job {
    assert!(!directory.has_errors(), "{}", messages(directory));
    directory.objects[0].model().unwrap().clone()
}

#[test]
fn stored_values_win_over_the_files_of_the_branch() {
    for keys in ["environment: {A: '${DATABASE}', B: '${URL}'}", "env_file: .env"] {
        let directory = branch(keys, &[("DATABASE", "scratch")]);
        assert!(!directory.has_errors(), "{}", messages(&directory));
        let mut values: Vec<_> = directory.objects[0].content.variables["nomad/jobs/preview-try-a/web"].values().cloned().collect();
        values.sort();
        assert_eq!(values, ["db/scratch", "scratch"], "{keys}");
        assert!(messages(&directory).contains("takes URL from `.env`"));
        assert!(messages(&directory).contains("env set -p previews-try`"));
    }
}

#[test]
fn memory_and_processes_always_have_a_limit() {
    for (keys, memory, processes) in [
        ("init: true", 1024, 1024),
        ("mem_limit: 0, pids_limit: -1", 1024, 1024),
        ("mem_reservation: 2g", 2048, 1024),
        ("mem_limit: 3g, pids_limit: 50", 3072, 50),
    ] {
        let job = job(&branch(keys, &[]));
        let config = &job.groups[0].tasks[0].config;
        assert_eq!(config.get("memory_hard_limit"), Some(&ConfigValue::Int(memory)), "{keys}");
        assert_eq!(config.get("pids_limit"), Some(&ConfigValue::Int(processes)), "{keys}");
    }
}

#[test]
fn forward_auth_names_only_an_own_or_shared_service() {
    let keys =
        |login: &str| format!("x-pannier: {{hosts: [shop.test], port: 80, ingress: {{forward_auth: {{service: {login}, path: /a}}}}}}");
    let shared = [(FORWARD_AUTH_VARIABLE, "login")];
    job(&branch(&keys("preview-try-a-web"), &[]));
    job(&branch(&keys("login"), &shared));
    assert!(messages(&branch(&keys("shop-web"), &shared)).contains("-p previews-try PREVIEW_FORWARD_AUTH=shop-web"));
}

#[test]
fn a_port_at_all_addresses_is_refused() {
    let mut job = job(&branch("ports: ['80:80']", &[]));
    let port = pannier_model::Port {
        label: "open".into(),
        static_port: None,
        to: 80,
        host_network: "@all".into(),
        ignore_collision: false,
        range: None,
    };
    job.groups[0].networks[0].ports.push(port);
    let problems = allowed::problems(&preview(), None, &job);
    assert!(problems.iter().any(|problem| problem.what.starts_with("choose the addresses of a port")));
}

#[test]
fn what_is_not_listed_is_refused() {
    assert!(messages(&branch("x-pannier: {future: true}", &[])).contains("a preview cannot have the key `future`"));

    let mut job = job(&branch("volumes: ['data:/data'], ports: ['80:80'], scale: 3, x-other: 1", &[]));
    let task = &mut job.groups[0].tasks[0];
    task.other.insert("Future".into(), ConfigValue::Bool(true));
    let ConfigValue::Map(config) = &mut task.config else { panic!("the config is a map") };
    config.insert("future".to_owned(), ConfigValue::Bool(true));
    let refused: Vec<String> = allowed::problems(&preview(), None, &job).into_iter().map(|problem| problem.what).collect();
    assert_eq!(refused, ["have `future` (service web)", "have `Future` (service web)"]);
}
