//! Tests that a release waits for the running migration of another one.

use std::fs::{self, File};
use std::process::{Child, Command};

use pannier_kit::containers::can_run;
use pannier_kit::git::Repository;
use pannier_kit::program;
use serde_json::json;

use crate::compose_up::{PROGRAMS, Project};

/// The migration of each release notes its beginning and its end in a volume. A blocked one goes on when `/log/go` exists.
fn file(image: &str, release: &str, is_blocked: bool) -> String {
    let wait = if is_blocked { "until [ -e /log/go ]; do sleep 0.1; done; rm /log/go;" } else { "" };
    let script = format!("echo {release}-begins >> /log/steps; {wait} echo {release}-ends >> /log/steps");
    let db = json!({"image": image, "command": ["sleep", "600"], "stop_signal": "SIGKILL", "volumes": ["log:/log"]});
    let mut migrate = db.clone();
    migrate["command"] = json!(["sh", "-c", script]);
    migrate["depends_on"] = json!(["db"]);
    let after_migration = json!({"migrate": {"condition": "service_completed_successfully"}});
    let web = json!({"image": image, "command": ["sleep", "600"], "stop_signal": "SIGKILL", "depends_on": after_migration});
    json!({"name": "shop", "services": {"db": db, "migrate": migrate, "web": web}, "volumes": {"log": {}}}).to_string()
}

/// Starts `up`, whose messages go to the file `RELEASE.log`.
fn spawn_up(project: &Project, release: &str, text: &str) -> Child {
    let name = format!("{release}.yaml");
    project.write(&name, text);
    let mut command = Command::new(program());
    command.args(["compose", "-f"]).arg(project.path(&name)).args(["up", "-d"]).env("NOMAD_ADDR", project.agent.address());
    command.stderr(File::create(project.path(&format!("{release}.log"))).expect("a file")).spawn().expect("the CLI runs")
}

fn wait_for_message(project: &Project, release: &str, text: &str) {
    project.agent.wait(text, || fs::read_to_string(project.path(&format!("{release}.log"))).is_ok_and(|log| log.contains(text)));
}

fn steps(project: &Project) -> String {
    let output = project.agent.cli(&["compose", "-p", "shop", "exec", "-T", "db", "cat", "/log/steps"]);
    String::from_utf8_lossy(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" ")
}

fn unblock(project: &Project) {
    project.agent.cli_ok(&["compose", "-p", "shop", "exec", "-T", "db", "sh", "-c", "echo > /log/go"]);
}

/// The first release of a project, whose command is killed during its migration.
fn migrating() -> (Project, String) {
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({}));
    let mut first = spawn_up(&project, "first", &file(&image, "first", true));
    project.agent.wait("the migration", || steps(&project) == "first-begins");
    first.kill().expect("the command runs");
    first.wait().expect("it ends");
    (project, image)
}

#[test]
fn commands_and_requests_wait_for_a_migration_in_their_order() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let (project, image) = migrating();
    let mut second = spawn_up(&project, "second", &file(&image, "second", true));
    wait_for_message(&project, "second", "the step \"migrate\" of release 1 by ");
    let request = json!({"Compose": file(&image, "third", false)}).to_string();
    let (status, reason) = project.agent.try_request("PUT", "/v1/project/shop/releases", &request).expect("a response");
    assert_eq!(status, 423, "{reason}");

    std::thread::scope(|scope| {
        let third = scope.spawn(|| project.agent.try_request("PUT", "/v1/project/shop/releases?wait=2m", &request));
        unblock(&project);
        project.agent.wait("the second migration", || steps(&project).ends_with("second-begins"));
        unblock(&project);
        let (status, response) = third.join().expect("no panic").expect("a response");
        assert_eq!(status, 200, "{response}");
    });
    second.wait().expect("it ends");
    assert_eq!(steps(&project), "first-begins first-ends second-begins second-ends third-begins third-ends");
}

#[test]
fn the_command_in_the_message_ends_the_wait_for_a_migration_that_hangs() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let (project, image) = migrating();
    project.write("compose.yaml", &file(&image, "impatient", false));
    assert!(project.fails(&["up", "-d", "--wait-timeout", "1"]).contains("nothing was deployed"));
    let mut second = spawn_up(&project, "second", &file(&image, "second", false));
    wait_for_message(&project, "second", "`pannier compose -p shop stop migrate`");
    project.agent.cli_ok(&["compose", "-p", "shop", "stop", "migrate"]);
    assert!(second.wait().expect("it ends").success());
    assert_eq!(steps(&project), "first-begins second-begins second-ends");
}

#[test]
fn a_source_waits_for_a_migration_and_says_so() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let (project, image) = migrating();
    let repository = Repository::create();
    let host = repository.serve_http();
    repository.commit("Migrate again", &[("compose.yaml", &file(&image, "second", false))]);
    project.agent.cli_ok(&["source", "create", "shop", "-url", &host.url, "-detach"]);
    let source = || project.agent.get("/v1/source/shop");
    project.agent.wait("the note", || source()["Notes"].to_string().contains("of release 1"));
    assert!(source()["Failure"].is_null());
    unblock(&project);
    project.agent.wait("both migrations", || steps(&project) == "first-begins first-ends second-begins second-ends");
    project.agent.wait("the end of the note", || !source()["Notes"].to_string().contains("has to wait"));
}
