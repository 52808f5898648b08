//! Tests what a team adds to a Compose project: variables in the cluster, services with a schedule, and a private registry.

use std::process::Command;

use pannier_kit::TestAgent;
use pannier_kit::containers::{Registry, can_run};
use pannier_kit::sleepers::sleeper;
use serde_json::{Value, json};

use crate::compose_up::{PROGRAMS, Project};

fn write(project: &Project, mut services: Value) {
    let image = project.registry.push("app:1", &json!({}));
    for service in services.as_object_mut().into_iter().flat_map(|services| services.values_mut()) {
        (service["image"], service["stop_signal"]) = (image.clone().into(), "SIGKILL".into());
    }
    project.write("compose.yaml", &json!({"name": "shop", "services": services, "volumes": {"data": {}}}).to_string());
}

#[test]
fn a_changed_variable_replaces_its_users_and_goes_back_if_they_fail() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let environment = json!({"API_TOKEN": "${KEY:?}", "DB_DSN": "db://me:${KEY}@db"});
    let check = json!({"test": ["CMD", "sh", "-c", "test $$API_TOKEN != bad"], "interval": "200ms", "retries": 2});
    write(
        &project,
        json!({"web": {"command": "sleep 600", "environment": environment, "healthcheck": check}, "other": {"command": "sleep 600"}}),
    );
    let seen = || project.ok(&["exec", "-T", "web", "sh", "-c", "echo $API_TOKEN $DB_DSN"]);
    assert!(project.fails(&["up", "-d"]).contains("compose env set"));
    assert!(project.ok(&["env", "set", "KEY=first-key"]).contains("No service was updated"));
    project.ok(&["up", "--wait"]);
    assert_eq!(seen(), "first-key db://me:first-key@db\n");

    let before = project.running();
    project.write("key.txt", "second-key\r\n");
    let set = project.agent.cli_ok(&["compose", "-p", "shop", "env", "set", &format!("KEY=@{}", project.path("key.txt").display())]);
    assert!(set.contains("updated web."), "{set}");
    assert_eq!((seen(), &project.running()["other"]), ("second-key db://me:second-key@db\n".to_owned(), &before["other"]));
    assert!(project.replaced_by_up().is_empty());
    assert!(!format!("{}{}", project.ok(&["env", "list"]), project.agent.get("/v1/job/shop")).contains("second-key"));

    assert!(project.fails(&["env", "set", "KEY=bad"]).contains("The previous version runs again"));
    assert!(project.ok(&["env", "list", "--values"]).contains("second-key") && seen().starts_with("second-key"));

    project.ok(&["stop", "web"]);
    assert!(project.ok(&["env", "set", "KEY=third-key"]).contains("No service was updated") && !project.running().contains_key("web"));

    project.write(".env", "KEY=local-key\n");
    assert!(project.fails(&["up", "-d"]).contains("KEY of `.env` differs"));
    assert!(!project.running().contains_key("web"));
    project.ok(&["up", "--wait", "--env-file", &project.path(".env").display().to_string()]);
    assert_eq!(project.running()["other"], before["other"]);
    assert!(seen().starts_with("local-key"));
    project.ok(&["env", "unset", "KEY"]);
    assert_eq!(project.ok(&["env", "list", "--json"]).trim(), "[]");
}

#[test]
fn a_scheduled_service_has_the_network_volumes_and_secrets_of_its_project() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let db = json!({"command": "httpd -f -p 80 -h /data", "volumes": ["data:/data"]});
    let script = "echo $$TOKEN > /data/page; busybox wget -qO- http://db/page";
    let schedule = json!({"schedule": {"cron": "30 2 29 2 *", "time_zone": "UTC"}});
    let nightly = json!({"command": ["sh", "-c", script], "environment": {"TOKEN": "${KEY}"}, "volumes": ["data:/data"], "depends_on": ["db"], "x-pannier": schedule});
    project.ok(&["env", "set", "-p", "shop", "KEY=first-key"]);
    write(&project, json!({"db": db}));
    project.ok(&["up", "-d"]);
    write(&project, json!({"db": db, "nightly": nightly}));
    assert!(project.replaced_by_up().is_empty());
    let run = |expected: &str| {
        project.agent.cli_ok(&["job", "periodic", "force", "shop-run-nightly"]);
        project.agent.wait(expected, || String::from_utf8_lossy(&project.run(&["logs", "nightly"]).stdout).contains(expected));
        project.agent.wait("its end", || {
            project
                .agent
                .get("/v1/jobs?prefix=shop-run-nightly/")
                .as_array()
                .is_some_and(|runs| runs.iter().all(|run| run["Status"] == "dead"))
        });
    };
    run("first-key");
    assert!(project.ok(&["env", "set", "KEY=second-key"]).contains("updated nightly."));
    run("second-key");
    assert_eq!(project.ok(&["run", "--rm", "-T", "nightly"]), "second-key\n");
    assert!(project.fails(&["pause", "nightly"]).contains("runs on a schedule"));

    let is_stopped = || project.agent.get("/v1/job/shop-run-nightly")["Stop"] == true;
    write(&project, json!({"db": db}));
    assert!(String::from_utf8_lossy(&project.run(&["up", "-d"]).stderr).contains("also has nightly") && !is_stopped());
    project.ok(&["up", "-d", "--remove-orphans"]);
    let has_secrets = || project.agent.get("/v1/vars").to_string().contains("shop-run-nightly");
    assert!(is_stopped() && has_secrets(), "a rollback needs them");
    write(&project, json!({"db": db, "nightly": nightly}));
    project.ok(&["up", "-d"]);
    assert!(!is_stopped() && has_secrets());
    write(&project, json!({"db": db, "renamed": nightly}));
    project.ok(&["up", "-d", "--remove-orphans"]);
    assert!(is_stopped() && has_secrets(), "a rollback needs them");
    project.ok(&["down"]);
    project.ok(&["up", "-d"]);
    project.ok(&["rollback"]);
    assert!(!is_stopped());

    let image = project.registry.push("app:1", &json!({}));
    let guest = json!({"image": image, "networks": ["shop_default"], "x-pannier": {"schedule": "30 2 29 2 *"}});
    let blog = json!({"name": "blog", "services": {"guest": guest}, "networks": {"shop_default": {"external": true}}});
    project.write("blog.yaml", &blog.to_string());
    project.agent.cli_ok(&["compose", "-f", &project.path("blog.yaml").display().to_string(), "up", "-d"]);
    let down = project.run(&["down", "-v", "--yes", "--remove-orphans"]);
    assert!(down.status.success() && String::from_utf8_lossy(&down.stderr).contains("blog-run-guest is in the network shop_default"));
    project.agent.cli_ok(&["compose", "-p", "blog", "down"]);
    assert_eq!(project.agent.get("/v1/jobs"), json!([]));
    assert!(!has_secrets());
}

#[test]
fn a_dry_run_fails_for_a_lack_of_room_unless_batch_runs_have_it() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::with(|| TestAgent::start_with(&["-memory-total-mb", "4000"]));
    write(&project, json!({"web": {"command": "sleep 600", "mem_reservation": "2500m"}}));
    let take_room = |id: &str, job_type: &str| {
        let mut job = sleeper(id, 1);
        job["Job"]["Type"] = job_type.into();
        job["Job"]["TaskGroups"][0]["Tasks"][0]["Resources"]["MemoryMB"] = 2000.into();
        project.agent.put("/v1/jobs", &job);
        project.agent.wait_count(id, "running", 1);
    };
    let warning = "no node can run the service \"web\" now";

    take_room("cache", "service");
    let refusal = project.fails(&["--dry-run", "up"]);
    assert!(refusal.contains(warning), "{refusal}");
    project.agent.cli_ok(&["job", "stop", "-detach", "cache"]);

    take_room("report", "batch");
    let planned = project.run(&["--dry-run", "up"]);
    let notes = String::from_utf8_lossy(&planned.stderr);
    assert!(planned.status.success() && notes.contains(warning), "{notes}");
}

#[test]
fn a_project_is_planned_with_its_files_and_operated_without_them() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let write_version = |version: &str| {
        let environment = json!({"VERSION": version, "PASSWORD": format!("secret-{version}")});
        let check = json!({"test": "exit 0", "interval": "200ms"});
        write(&project, json!({"web": {"command": "sleep 600", "environment": environment, "healthcheck": check}}));
    };
    write_version("1");
    project.ok(&["up", "--wait"]);
    write_version("2");
    let plan = project.ok(&["--dry-run", "up"]);
    assert!(plan.contains("compose.yaml") && plan.contains("replaced") && !plan.contains("secret-"), "{plan}");
    assert!(project.fails(&["--dry-run", "down"]).contains("nothing was done"));
    assert_eq!(project.agent.get("/v1/job/shop")["Version"], 0);
    project.ok(&["up", "--wait"]);

    std::fs::remove_file(project.path("compose.yaml")).unwrap();
    let by_name = |arguments: &[&str]| project.ok(&[&["-p", "shop"], arguments].concat());
    let seen = || by_name(&["run", "-T", "-e", "API_TOKEN=given", "web", "sh", "-c", "echo $VERSION $PASSWORD $API_TOKEN"]);
    assert_eq!(seen(), "2 secret-2 given\n");
    by_name(&["rollback"]);
    assert_eq!(seen(), "1 secret-1 given\n");
    assert!(by_name(&["history"]).contains("rollback to 1"));
    let details = by_name(&["history", "2"]);
    assert!(details.contains("sleep 600") && !details.contains("secret-"), "{details}");
    by_name(&["scale", "web=2"]);
    assert_eq!(by_name(&["ps", "-q"]).lines().count(), 2);
    by_name(&["down"]);
    write_version("3");
    assert!(project.fails(&["scale", "web=1"]).contains("does not run"));
}

#[test]
fn run_and_scale_release_nothing_from_another_checkout() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let service = |version: &str, dependencies: Value| json!({"command": "sleep 600", "environment": {"VERSION": version}, "depends_on": dependencies});
    write(&project, json!({"db": service("live", json!([])), "web": service("live", json!(["db"]))}));
    project.ok(&["up", "--wait"]);
    let before = project.running();
    project.ok(&["stop", "db"]);

    let started = json!({"condition": "service_started"});
    let web = service("branch", json!({"db": started, "cache": started, "migrate": {"condition": "service_completed_successfully"}}));
    let other = service("branch", json!([]));
    write(&project, json!({"db": other, "cache": other, "migrate": {"command": "sh -c 'exit 1'"}, "web": web}));
    assert_eq!(project.ok(&["run", "--rm", "-T", "web", "sh", "-c", "echo $VERSION"]), "branch\n");
    let mut after = project.running();
    assert!(after.remove("cache").is_some());
    assert_eq!(after, before);

    project.ok(&["scale", "web=2"]);
    assert_eq!(project.ok(&["exec", "-T", "--index", "2", "web", "sh", "-c", "echo $VERSION"]), "live\n");
    assert_eq!(project.running()["db"], before["db"]);
}

#[test]
fn another_volume_under_a_service_needs_a_flag() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({}));
    let mount = |volume: &str| {
        let db = json!({"image": image, "command": "sleep 600", "stop_signal": "SIGKILL", "volumes": [format!("{volume}:/data")]});
        project.write("compose.yaml", &format!("name: shop\nservices:\n  db: {db}\n"));
    };
    let files = || project.ok(&["exec", "-T", "db", "sh", "-c", "echo /data/order*"]);
    mount("data");
    project.ok(&["up", "-d"]);
    project.ok(&["exec", "-T", "db", "sh", "-c", "echo >/data/orders"]);
    mount("renamed");
    assert!(project.fails(&["run", "-T", "db", "sh", "-c", ":"]).contains("name: shop_data"));
    assert!(project.fails(&["up", "-d"]).contains("name: shop_data"));
    let as_job = project.agent.cli(&["job", "run", &project.path("compose.yaml").display().to_string()]);
    assert!(String::from_utf8_lossy(&as_job.stderr).contains("--switch-volumes"), "{as_job:?}");
    assert_eq!(files(), "/data/orders\n");
    project.ok(&["up", "-d", "--switch-volumes"]);
    assert_eq!(files(), "/data/order*\n");
}

#[test]
fn a_stopped_project_has_no_runs_until_it_starts_again() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    write(&project, json!({"db": {"command": "sleep 600"}, "tidy": {"command": "sleep 600", "x-pannier": {"schedule": "* * * * * * *"}}}));
    let has_run = || project.agent.get("/v1/jobs?prefix=shop-run-tidy/").as_array().unwrap().iter().any(|run| run["Status"] != "dead");
    project.ok(&["up", "-d"]);
    project.agent.wait("the first run", has_run);
    for command in [&["start"][..], &["restart"], &["up", "-d"]] {
        project.ok(&["stop"]);
        assert!(project.ok(&["up", "-d", "db"]).contains("The schedule of tidy is paused"));
        assert!(!has_run());
        project.ok(command);
        project.agent.wait("the next run", has_run);
    }
}

#[test]
fn a_login_for_a_registry_serves_its_namespace_or_all() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let mut project = Project::new();
    project.registry = Registry::start_private();
    let image = project.registry.push("app:1", &json!({}));
    let host = image.split('/').next().unwrap();
    write(&project, json!({"web": {"command": "sleep 600", "pull_policy": "always", "x-pannier": {"follow_image": true}}}));
    let log_in = |password: &str, flags: &[&str]| {
        project.write("password", password);
        let mut command = Command::new(pannier_kit::program());
        command.args(["registry", "login", "-u", "me"]).args(flags).arg(host).env("NOMAD_ADDR", project.agent.address());
        assert!(command.stdin(std::fs::File::open(project.path("password")).unwrap()).status().unwrap().success());
    };
    project.agent.cli_ok(&["namespace", "apply", "other"]);
    log_in("secret\r\n", &["-namespace", "other"]);
    let refused = project.agent.cli(&["namespace", "delete", "other"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains(&format!("registry logout -namespace other {host}")));
    assert!(project.fails(&["up", "-d"]).contains("credentials"));
    log_in("wrong", &["-cluster"]);
    project.ok(&["up", "-d", "--namespace", "other"]);
    assert!(project.agent.get("/v1/job/shop?namespace=other").to_string().contains("@sha256:"));
    log_in("secret", &["-cluster"]);
    project.ok(&["up", "-d"]);
    project.ok(&["pull"]);
    assert!(project.agent.cli_ok(&["registry", "list"]).contains(host));
    project.agent.cli_ok(&["registry", "logout", "-cluster", host]);
    assert_eq!(project.agent.cli_ok(&["registry", "list", "-json"]).trim(), "[]");
}
