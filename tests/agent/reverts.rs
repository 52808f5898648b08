//! A revert restores a release: the job, the digests of its images, and its own variables.

use std::fs;

use pannier_kit::TestAgent;
use pannier_kit::containers::can_run;
use pannier_kit::scripts::{CONTAINER, Script};
use serde_json::json;

use crate::compose_up::{PROGRAMS, Project};

/// Like most tools, the migration fails on a schema that is newer than its own.
const SHOP: &str = r#"
name: shop
services:
  migrate:
    image: IMAGE
    command: [sh, -c, "test 0$$(cat /db/schema) -le SCHEMA && echo SCHEMA > /db/schema && echo run >> /db/runs"]
    volumes: ["db:/db"]
  web:
    image: WEB
    stop_signal: SIGKILL
    command: [sleep, "600"]
    env_file: web.env
    volumes: ["db:/db"]
    depends_on: {migrate: {condition: service_completed_successfully}}
volumes: {db: {}}
"#;

fn write_shop(project: &Project, tag: &str, schema: &str, variables: &str) {
    let image = |tag: &str| format!("{}/app:{tag}", project.registry.address);
    project.write("compose.yaml", &SHOP.replace("IMAGE", &image("1")).replace("WEB", &image(tag)).replace("SCHEMA", schema));
    project.write("web.env", variables);
}

/// Returns whether the command has succeeded, and both outputs.
fn revert(project: &Project, arguments: &[&str]) -> (bool, String) {
    let output = project.agent.cli(&[&["job", "revert"], arguments].concat());
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

fn echo(project: &Project, text: &str) -> String {
    project.ok(&["exec", "web", "sh", "-c", &format!("echo {text}")]).trim().to_owned()
}

fn up(project: &Project) {
    project.ok(&["up", "--wait"]);
    until_stable(&project.agent);
}

fn until_stable(agent: &TestAgent) {
    agent.wait("a stable version", || agent.get("/v1/job/shop")["Stable"] == true);
}

#[test]
fn a_revert_restores_variables_repeats_no_migration_and_keeps_what_an_operator_has_set() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let agent = &project.agent;
    project.registry.push("app:1", &json!({}));
    let write_first = || write_shop(&project, "1", "1", "PASSWORD=good-one\nOLD_TOKEN=dropped\n");
    write_first();
    up(&project);
    write_shop(&project, "1", "2", "PASSWORD=bad-one\n");
    up(&project);

    let keys = agent.get("/v1/operator/keyring/keys");
    agent.cli_ok(&["operator", "root", "keyring", "rotate", "-full", "-now"]);
    agent.cli_ok(&["operator", "root", "keyring", "remove", keys[0]["KeyID"].as_str().expect("an ID")]);

    let (is_done, text) = revert(&project, &["shop"]);
    assert!(is_done && text.contains("values of release 1") && text.contains("\"migrate\" does not run again"), "{text}");
    assert_eq!(echo(&project, "$PASSWORD $OLD_TOKEN $(cat /db/runs)"), "good-one dropped run run");
    let history = agent.cli_ok(&["job", "history", "shop"]);
    assert!(["Reverts To", "variable PASSWORD", "migrate: config", "app:1@sha256:"].iter().all(|part| history.contains(part)), "{history}");
    assert!(!history.contains("-one"), "{history}");
    write_first();
    assert_eq!(project.replaced_by_up(), [""; 0]);

    agent.cli_ok(&["var", "put", "-force", "nomad/jobs/shop/web", "PASSWORD=rotated"]);
    let (is_done, text) = revert(&project, &["-rerun", "shop", "1"]);
    assert!(is_done && text.contains("nomad/jobs/shop/web keeps what an operator has set: PASSWORD."), "{text}");
    assert_eq!(echo(&project, "$PASSWORD $(cat /db/runs)"), "rotated run run run");
    let (is_done, text) = revert(&project, &["shop", "0"]);
    assert!(!is_done && text.contains("OLD_TOKEN"), "{text}");
    assert_eq!(agent.get("/v1/job/shop")["Version"], 3);

    agent.cli_ok(&["var", "purge", "nomad/jobs/shop/web"]);
    let (is_done, text) = revert(&project, &["shop", "0"]);
    assert!(!is_done && text.contains("PASSWORD"), "{text}");
}

#[test]
fn a_wrong_tag_stops_nothing_runs_no_migration_and_the_servers_restore_the_variables() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    project.registry.push("app:1", &json!({}));
    write_shop(&project, "1", "1", "PASSWORD=first\n");
    up(&project);
    let before = project.running();
    write_shop(&project, "typo", "2", "PASSWORD=second\n");
    for arguments in [&["up", "-d"][..], &["up", "-d", "--no-rollback"]] {
        let error = project.fails(arguments);
        assert!(error.contains("app:typo") && !error.contains("could not be undone"), "{error}");
        until_stable(&project.agent);
        assert_eq!((&project.running(), &*echo(&project, "$(cat /db/runs)")), (&before, "run"));
        assert_eq!(project.agent.get("/v1/var/nomad/jobs/shop/web")["Items"]["PASSWORD"], "first");
    }
    let history: serde_json::Value = serde_json::from_str(&project.agent.cli_ok(&["job", "history", "-json", "shop"])).expect("JSON");
    let release = &history[0]["Release"];
    assert!(release["Images"].to_string().contains("app:1@sha256:") && release["Changes"].to_string().contains("app:typo"), "{release}");
    let (is_done, text) = revert(&project, &["shop"]);
    assert!(is_done && text.contains("already been rolled back"), "{text}");
}

#[test]
fn a_revert_gets_the_former_image_of_a_moved_tag_without_the_registry() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let mut project = Project::with(|| {
        let mut agent = TestAgent::new(&[]);
        let file = agent.dir.path().join("images.hcl");
        fs::write(&file, "plugin \"docker\" {\n config {\n gc {\n image_delay = \"5s\"\n }\n }\n}\n").expect("a file");
        agent.add_arguments(&["-config", file.to_str().expect("UTF-8")]);
        agent.launch();
        agent
    });
    for build in ["0", "1", "2"] {
        let image = project.registry.push("app:latest", &json!({"Env": [format!("BUILD={build}")]}));
        let web = json!({"image": image, "stop_signal": "SIGKILL", "command": ["sleep", format!("60{build}")]});
        project.write("compose.yaml", &json!({"name": "shop", "services": {"web": web}}).to_string());
        project.ok(&["pull"]);
        up(&project);
        assert_eq!(echo(&project, "$BUILD"), build);
    }
    // This image is used last, so all other unused ones are gone before it.
    project.agent.cli_ok(&["image", "pull", &project.registry.push("unused:1", &json!({}))]);
    project.registry.stop();
    project.agent.wait("the removal of images", || !project.agent.cli_ok(&["image", "list"]).contains("unused:1"));
    let (is_done, text) = revert(&project, &["shop", "1"]);
    assert!(is_done, "{text}");
    let before = project.running();
    assert_eq!(echo(&project, "$BUILD"), "1");
    project.ok(&["restart"]);
    assert_eq!((project.running(), &*echo(&project, "$BUILD")), (before, "1"));
}

#[test]
fn a_stop_and_start_follows_the_tag_again_after_a_rollback() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let write = |image: &str| {
        let web = json!({"image": image, "stop_signal": "SIGKILL", "command": ["sleep", "600"]});
        // With Docker's defaults, only a pull moves `latest`.
        project.write("compose.yaml", &json!({"name": "shop", "services": {"web": web}, "x-pannier": {"defaults": "legacy"}}).to_string());
    };
    let image = project.registry.push("app:latest", &json!({"Env": ["BUILD=old"]}));
    write(&image);
    up(&project);
    write(&image.replace("latest", "typo"));
    project.fails(&["up", "-d"]);
    write(&project.registry.push("app:latest", &json!({"Env": ["BUILD=new"]})));
    project.ok(&["down"]);
    up(&project);
    assert_eq!(echo(&project, "$BUILD"), "new");
}

#[test]
fn a_rotated_password_survives_failed_updates_and_a_revert_of_the_other_items() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    project.registry.push("app:1", &json!({}));
    for variables in ["PASSWORD=old\nTOKEN=good\n", "PASSWORD=old\nTOKEN=bad\n"] {
        write_shop(&project, "1", "1", variables);
        up(&project);
    }
    let before = project.running();
    // The file has the old password, or already the new one.
    for (rotated, in_file, flag) in [("one", "old", "--wait"), ("two", "old", "--no-rollback"), ("three", "three", "--wait")] {
        project.agent.cli_ok(&["var", "put", "-force", "nomad/jobs/shop/web", &format!("PASSWORD={rotated}"), "TOKEN=bad"]);
        write_shop(&project, "typo", "1", &format!("PASSWORD={in_file}\nTOKEN=bad\n"));
        let error = project.fails(&["up", "-d", flag]);
        assert!(!error.contains("could not be undone"), "{error}");
        until_stable(&project.agent);
        assert_eq!(project.agent.get("/v1/var/nomad/jobs/shop/web")["Items"]["PASSWORD"], rotated);
        assert_eq!(project.running(), before);
    }
    let keys = project.agent.get("/v1/operator/keyring/keys");
    project.agent.cli_ok(&["operator", "root", "keyring", "rotate", "-full", "-now"]);
    project.agent.cli_ok(&["operator", "root", "keyring", "remove", keys[0]["KeyID"].as_str().expect("an ID")]);
    let (is_done, text) = revert(&project, &["shop", "0"]);
    assert!(is_done && text.contains("again: TOKEN.") && text.contains("has set: PASSWORD.") && !text.contains("three"), "{text}");
    assert_eq!(echo(&project, "$PASSWORD $TOKEN"), "three good");
}

#[test]
fn each_revert_goes_further_back_and_settings_repeat_no_superseded_migration() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    project.registry.push("app:1", &json!({}));
    let deploy = |schema: &str, token: &str| {
        write_shop(&project, "1", schema, &format!("TOKEN={token}\n"));
        up(&project);
        echo(&project, "$TOKEN $(cat /db/schema)")
    };
    for schema in ["1", "2", "3"] {
        deploy(schema, schema);
    }
    for expected in ["2", "1"] {
        let (is_done, text) = revert(&project, &["shop"]);
        assert!(is_done && echo(&project, "$TOKEN") == expected, "{text}");
    }
    let (is_done, text) = revert(&project, &["shop"]);
    assert!(!is_done && text.contains("no earlier stable version"), "{text}");
    assert_eq!([deploy("1", "a"), deploy("1", "b"), deploy("4", "b")], ["a 3", "b 3", "b 4"]);
}

/// The migration refuses the password `wrong`, and notes each other run. Only version 1 of `web` becomes healthy.
fn write_version(project: &Project, version: &str) {
    let service = |script: &str| {
        let image = format!("{}/app:1", project.registry.address);
        json!({"image": image, "stop_signal": "SIGKILL", "volumes": ["db:/db"], "command": ["sh", "-c", script]})
    };
    let mut migrate = service(&format!("test $$PASSWORD != wrong && echo {version}-$$PASSWORD >> /db/runs"));
    migrate["environment"] = json!({"PASSWORD": "${PASSWORD:?}"});
    let mut web = service("sleep 600");
    web["depends_on"] = json!({"migrate": {"condition": "service_completed_successfully"}});
    web["healthcheck"] = json!({"test": format!("test {version} = 1"), "interval": "200ms", "retries": 2});
    let file = json!({"name": "shop", "services": {"migrate": migrate, "web": web}, "volumes": {"db": {}}});
    project.write("compose.yaml", &file.to_string());
}

fn at_first_version() -> Project {
    let project = Project::new();
    project.registry.push("app:1", &json!({}));
    write_version(&project, "1");
    project.ok(&["env", "set", "PASSWORD=first"]);
    up(&project);
    project
}

fn last_release(project: &Project) -> String {
    project.ok(&["history"]).lines().nth(1).expect("a release").to_owned()
}

#[test]
fn a_superseded_migration_runs_with_new_values() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = at_first_version();
    write_version(&project, "2");
    assert!(project.fails(&["up", "--wait"]).contains("The previous version runs again"));
    assert!(project.fails(&["env", "set", "PASSWORD=wrong"]).contains("\"migrate\" has failed"));
    project.ok(&["env", "set", "PASSWORD=second"]);
    assert_eq!(echo(&project, "$(cat /db/runs)"), "1-first 2-first 1-second");
    assert!(last_release(&project).contains("migrate repeated"));
}

#[test]
fn after_down_a_superseded_migration_runs_only_if_it_is_changed_or_forced() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = at_first_version();
    project.ok(&["down"]);
    up(&project);
    write_version(&project, "2");
    project.fails(&["up", "--wait"]);
    write_version(&project, "1");
    project.ok(&["down"]);
    up(&project);
    assert_eq!(echo(&project, "$(cat /db/runs)"), "1-first 1-first 2-first");

    project.ok(&["down"]);
    project.ok(&["env", "set", "PASSWORD=second"]);
    up(&project);
    assert_eq!(echo(&project, "$(cat /db/runs)"), "1-first 1-first 2-first 1-second");

    write_version(&project, "2");
    project.fails(&["up", "--wait"]);
    write_version(&project, "1");
    project.ok(&["down"]);
    project.ok(&["up", "--wait", "--force-recreate"]);
    assert_eq!(echo(&project, "$(cat /db/runs)"), "1-first 1-first 2-first 1-second 2-second 1-second");
}

#[test]
fn the_history_does_not_call_a_skipped_migration_repeated() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = at_first_version();
    write_version(&project, "2");
    project.fails(&["up", "--wait", "--no-rollback"]);
    write_version(&project, "1");
    up(&project);
    assert_eq!(echo(&project, "$(cat /db/runs)"), "1-first 2-first");
    let release = last_release(&project);
    assert!(release.contains("migrate updated"), "{release}");
}

#[test]
fn a_tag_has_one_digest_within_a_release() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let push = |build: &str| project.registry.push("app:stable", &json!({"Env": [format!("BUILD={build}")]}));
    let image = push("1");
    let service = |script: &str| json!({"image": image, "stop_signal": "SIGKILL", "volumes": ["db:/db"], "command": ["sh", "-c", script]});
    let mut services = json!({"migrate": service("echo $$BUILD >> /db/runs"), "web": service("echo $$BUILD >> /db/web; sleep 600")});
    services["web"]["depends_on"] = json!({"migrate": {"condition": "service_completed_successfully"}});
    // Adding `deploy` later would also change the restart policy.
    services["web"]["deploy"] = json!({"replicas": 1});
    // `compose up` would pull the tag, as Docker does.
    let mut change = |name: &str, key: &str, value: serde_json::Value| {
        services[name][key] = value;
        project.write("compose.yaml", &format!("name: shop\nservices: {services}\nvolumes: {{db: }}\n"));
        project.agent.cli_ok(&["job", "run", &project.path("compose.yaml").display().to_string()]);
    };
    let assert_starts = |runs: &str, web: &str| {
        project.agent.wait("all starts", || echo(&project, "$(cat /db/web)").len() >= web.len());
        assert_eq!(echo(&project, "$(cat /db/runs), $(cat /db/web)"), format!("{runs}, {web}"));
    };
    change("web", "pull_policy", json!("always"));
    push("2");
    change("web", "deploy", json!({"replicas": 2}));
    change("migrate", "mem_limit", json!("99m"));
    assert_starts("1 1", "1 1");
    project.ok(&["restart", "web"]);
    assert_starts("1 1", "1 1 2 2");
    push("3");
    change("web", "mem_limit", json!("99m"));
    assert_starts("1 1 3", "1 1 2 2 3 3");
    let (is_done, text) = revert(&project, &["-rerun", "shop", "0"]);
    assert!(is_done, "{text}");
    assert_starts("1 1 3 1", "1 1 2 2 3 3 1");
}

#[test]
fn a_wrong_tag_stops_nothing_in_an_update_of_all_instances_at_once() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let agent = &project.agent;
    let run = |image: &str| {
        let script = Script { kind: "service", group: "count = 2\nupdate {\nmax_parallel = 0\nmin_healthy_time = \"0s\"\n}", ..CONTAINER };
        let file = agent.dir.path().join("app.hcl");
        fs::write(&file, script.job("app", "exec sleep 600").replace("example/shell:1", image)).expect("a file");
        agent.cli(&["job", "run", "-wait", "-timeout", "60s", file.to_str().expect("UTF-8")])
    };
    let [first, second] = ["app:1", "app:2"].map(|name| project.registry.push(name, &json!({})));
    assert!(run(&first).status.success());
    agent.wait_count("app", "running", 2);

    let refused = run(&first.replace("app:1", "app:typo"));
    let text = String::from_utf8_lossy(&refused.stdout);
    assert!(!refused.status.success() && text.contains("app:typo") && text.contains("rolling back to job version 0"), "{text}");
    assert_eq!((agent.allocations("app").len(), agent.count("app", "running")), (2, 2));

    assert!(run(&second).status.success());
    assert_eq!(agent.allocations("app").iter().filter(|row| row["JobVersion"] == 3 && row["ClientStatus"] == "running").count(), 2);
}

#[test]
fn a_revert_needs_no_registry_although_the_service_always_pulls() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let mut project = Project::new();
    for build in ["0", "1"] {
        let image = project.registry.push("app:1", &json!({"Env": [format!("BUILD={build}")]}));
        let web = json!({"image": image, "pull_policy": "always", "stop_signal": "SIGKILL", "command": ["sleep", format!("60{build}")]});
        project.write("compose.yaml", &json!({"name": "shop", "services": {"web": web}}).to_string());
        up(&project);
    }
    project.registry.stop();
    let (is_done, text) = revert(&project, &["shop"]);
    assert!(is_done && echo(&project, "$BUILD") == "0", "{text}");
}

#[test]
fn an_update_warns_that_a_shared_tag_keeps_its_image() {
    let agent = TestAgent::start();
    let warnings = |web: &str, worker: &str| {
        let group = |name: &str, release: &str| {
            let task = json!({"Name": "t", "Driver": "docker", "Config": {"image": "app"}, "Env": {"RELEASE": release}});
            json!({"Name": name, "Tasks": [task]})
        };
        let job = json!({"ID": "shop", "Datacenters": ["elsewhere"], "TaskGroups": [group("web", web), group("worker", worker)]});
        agent.put("/v1/jobs", &json!({"Job": job}))["Warnings"].to_string()
    };
    let is_warned = [("1", "1"), ("2", "1"), ("3", "3")].map(|(web, worker)| warnings(web, worker).contains("even if app has moved"));
    assert_eq!(is_warned, [false, true, false]);
}
