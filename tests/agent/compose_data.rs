//! Tests what Docker has no counterpart of: binds that are sent to a node, and the import and export of volumes.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};

use pannier_kit::TestAgent;
use pannier_kit::containers::can_run;
use serde_json::{Value, json};

use crate::compose_up::{PROGRAMS, Project};

/// A project with the service `app`, whose binds are not paths of the node.
fn sent(mounts: &[&str], volumes: &Value) -> Project {
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({}));
    let app = json!({"image": image, "stop_signal": "SIGKILL", "command": ["sleep", "600"], "volumes": mounts});
    let file = json!({"name": "shop", "services": {"app": app}, "volumes": volumes, "x-pannier": {"binds": "volumes"}});
    project.write("compose.yaml", &file.to_string());
    project
}

fn shell(project: &Project, script: &str) -> String {
    project.ok(&["exec", "-T", "app", "sh", "-c", script])
}

#[test]
fn the_data_of_a_bind_outlasts_down_with_volumes_and_is_not_hidden_by_a_new_file() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = sent(&["./data:/library", "bind-zones:/zones"], &json!({"bind-zones": {}}));
    project.ok(&["up", "-d"]);
    shell(&project, "echo kept > /library/row; echo deleted > /zones/row");
    assert!(project.ok(&["down", "-v", "--yes"]).contains("Kept volume shop_bind-data"));
    project.ok(&["up", "-d"]);
    assert_eq!(shell(&project, "cat /library/*; ls /zones"), "kept\n");

    fs::create_dir(project.path("data")).expect("a directory");
    project.write("data/settings", "new\n");
    project.ok(&["up", "-d"]);
    assert_eq!(shell(&project, "cat /library/*"), "kept\nnew\n");

    shell(&project, "echo container > /library/settings");
    project.write("data/settings", "local\n");
    let said = String::from_utf8_lossy(&project.run(&["up", "-d"]).stderr).into_owned();
    assert!(said.contains("keeps its own version of settings"), "{said}");
    assert_eq!(shell(&project, "cat /library/settings"), "container\n");
}

#[test]
fn a_large_bind_is_not_part_of_the_job_and_goes_back_with_a_revert() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = sent(&["./site:/site:ro"], &json!({}));
    fs::create_dir(project.path("site")).expect("a directory");
    project.write("site/large", &"x".repeat(3 << 20));
    project.write("site/page", "first\n");
    project.ok(&["up", "-d"]);
    assert_eq!(shell(&project, "wc -c < /site/large").trim(), (3 << 20).to_string());
    assert!(project.agent.get("/v1/job/shop").to_string().len() < 20_000);
    assert!(project.replaced_by_up().is_empty());

    project.write("site/page", "second\n");
    assert_eq!(project.replaced_by_up(), ["app"]);
    assert_eq!(shell(&project, "cat /site/page"), "second\n");
    project.agent.cli_ok(&["job", "revert", "shop", "0"]);
    project.agent.wait("the first page", || project.run(&["exec", "-T", "app", "cat", "/site/page"]).stdout == b"first\n");
}

#[test]
fn files_pass_through_a_volume_with_their_owners() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = sent(&["data:/data"], &json!({"data": {}}));
    let path = |name: &str| project.path(name).display().to_string();
    let refusal = |arguments: &[&str]| String::from_utf8_lossy(&project.agent.cli(arguments).stderr).into_owned();
    fs::create_dir_all(path("old/empty")).expect("a directory");
    project.write("old/row", "kept\n");
    symlink("row", path("old/link")).expect("a link");
    chown(path("old/row"), Some(70), Some(71)).expect("an owner");
    fs::set_permissions(path("old/row"), Permissions::from_mode(0o640)).expect("a mode");

    project.agent.cli_ok(&["volume", "import", "shop_data", &path("old")]);
    project.ok(&["up", "-d"]);
    assert_eq!(shell(&project, "cd /data; ls -A; cat link; busybox stat -c '%u:%g %a' row"), "empty\nlink\nrow\nkept\n70:71 640\n");
    assert!(refusal(&["volume", "import", "-replace", "shop_data", &path("old")]).contains("uses the volume"));
    project.agent.cli_ok(&["volume", "export", "shop_data", &path("saved.tar.gz")]);
    shell(&project, "echo later > /data/later");
    project.ok(&["stop"]);

    let archive = fs::read(path("saved.tar.gz")).expect("an archive");
    fs::write(path("cut.tar.gz"), &archive[..archive.len() - 20]).expect("written");
    assert!(refusal(&["volume", "import", "shop_data", &path("saved.tar.gz")]).contains("-replace"));
    assert!(!project.agent.cli(&["volume", "import", "-replace", "shop_data", &path("cut.tar.gz")]).status.success());
    project.agent.cli_ok(&["volume", "export", "shop_data", &path("unchanged")]);
    assert!(project.path("unchanged/later").exists());

    project.write("quota.hcl", "name = \"small\"\nlimit {\nregion = \"global\"\nregion_limit {\nmemory = 1000\n}\n}\n");
    project.agent.cli_ok(&["quota", "apply", &path("quota.hcl")]);
    project.agent.cli_ok(&["namespace", "apply", "-quota", "small", "default"]);
    project.agent.cli_ok(&["volume", "import", "-replace", "shop_data", &path("saved.tar.gz")]);
    project.agent.cli_ok(&["volume", "export", "shop_data", &path("new")]);
    let row = fs::metadata(path("new/row")).expect("the file");
    assert_eq!((row.uid(), row.gid(), row.mode() & 0o7777), (70, 71, 0o640));
    assert!(!project.path("new/later").exists());
    assert_eq!(project.agent.get("/v1/jobs").as_array().map(Vec::len), Some(1), "the temporary jobs are gone");
}

#[test]
fn a_migration_waits_while_its_database_is_away() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({"Volumes": {"/data": {}}}));
    let write = |release: u32| {
        let server = |more: Value| {
            let mut service =
                json!({"image": image, "stop_signal": "SIGKILL", "command": "httpd -f -p 8080 -h /data", "volumes": ["log:/log"]});
            service.as_object_mut().expect("an object").extend(more.as_object().cloned().expect("an object"));
            service
        };
        let services = json!({
            "db": server(json!({})),
            "migrate": server(json!({"command": ["sh", "-c", "echo run >> /log/runs"], "depends_on": ["db"]})),
            "web": server(json!({"depends_on": {"migrate": {"condition": "service_completed_successfully"}}})),
            "app": server(json!({"environment": {"RELEASE": release}})),
        });
        project.write("compose.yaml", &json!({"name": "shop", "services": services, "volumes": {"log": {}}}).to_string());
    };
    let runs_after = |commands: &[&[&str]]| {
        commands.iter().for_each(|command| drop(project.ok(command)));
        shell(&project, "cat /log/runs").lines().count()
    };
    write(1);
    assert_eq!(runs_after(&[&["up", "--wait"], &["down", "db"]]), 1);
    assert_eq!(runs_after(&[&["up", "--wait"]]), 2);
    write(2);
    assert_eq!(runs_after(&[&["stop", "db"], &["up", "--wait", "app"]]), 2);
    project.agent.wait("the deployment", || project.agent.get("/v1/job/shop/deployment")["Status"] == "successful");
    assert_eq!(runs_after(&[&["up", "--wait"]]), 3);
    assert_eq!(runs_after(&[&["down"], &["up", "--wait"]]), 4, "the volume of the image is new");
    assert_eq!(runs_after(&[&["up", "--wait"]]), 4);
}

/// Updates a service with `start-first`. The old container writes its first data when it is told to stop. The new one runs `start`.
fn update_with_a_late_write(start: &str) -> Project {
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({"Volumes": {"/data": {}}}));
    let late = "mkdir -m 750 /data/uploads; busybox chown 7:8 /data/uploads; echo old > /data/uploads/a; echo old > /data/@row; echo old > /data/kept; exit";
    for script in [format!("trap '{late}' TERM; echo > /tmp/up; sleep 600 & wait"), format!("{start}; echo > /tmp/up; sleep 600")] {
        let app = json!({
            "image": image, "init": true, "command": ["sh", "-c", script], "deploy": {"update_config": {"order": "start-first"}},
            "healthcheck": {"test": "test -e /tmp/up", "interval": "200ms", "retries": 300},
        });
        project.write("compose.yaml", &json!({"name": "shop", "services": {"app": app}}).to_string());
        project.ok(&["up", "--wait"]);
    }
    project.agent.wait("the warning", || project.agent.get("/v1/job/shop/allocations").to_string().contains("Warning: during"));
    project.agent.wait("one container", || project.ok(&["ps", "-q"]).lines().count() == 1);
    project
}

/// Waits until the nodes report so many copies.
fn copies(project: &Project, count: usize) -> Vec<Value> {
    let listed = || project.agent.get("/v1/volumes/copies").as_array().cloned().expect("a list");
    project.agent.wait("the copies", || listed().len() == count);
    listed()
}

/// Reads a file in the copy that `status` refers to.
fn kept_upload(project: &Project) -> String {
    project.agent.wait("the problem", || project.agent.cli_ok(&["status"]).contains("may lack data"));
    assert!(project.agent.cli_ok(&["status"]).contains("pannier volume copies"));
    fs::read_to_string(format!("{}/uploads/a", copies(project, 1)[0]["Path"].as_str().expect("a path"))).expect("the kept file")
}

#[test]
fn down_sets_the_volume_of_an_image_aside_and_deletes_it_only_on_request() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({"Volumes": {"/data": {}, "/tmp": {}}}));
    let service = json!({"image": image, "stop_signal": "SIGKILL", "command": ["sleep", "600"]});
    let mut file = json!({"name": "shop", "services": {"app": service, "idle": service}});
    project.write("compose.yaml", &file.to_string());
    let write_row = |text: &str| {
        project.ok(&["up", "-d"]);
        shell(&project, &format!("echo {text} > /data/row; echo {text} > /tmp/row"));
        let containers = || project.agent.get("/v1/job/shop/allocations").as_array().cloned().expect("a list");
        let is_reported = |row: &Value| row["ClientStatus"] == "running" && row.to_string().contains("image_volume_written");
        project.agent.wait("the report of the write", || containers().iter().any(is_reported));
    };
    write_row("first");
    project.ok(&["run", "--rm", "-T", "app", "sh", "-c", "echo command > /data/row"]);
    project.ok(&["down"]);
    let first = copies(&project, 1).remove(0);
    assert_eq!(first["Name"], "shop.app.0.data");
    let id = first["ID"].as_str().expect("an id");
    assert!(String::from_utf8_lossy(&project.agent.cli(&["volume", "status"]).stderr).contains(id));
    project.agent.cli_ok(&["system", "gc"]);

    write_row("second");
    project.ok(&["down", "-v", "--yes"]);
    for copy in copies(&project, 2) {
        assert_eq!(copy["State"], if copy["ID"] == id { "unused" } else { "retired" });
    }
    project.agent.cli_ok(&["volume", "export", id, &project.path("saved").display().to_string()]);
    assert_eq!(fs::read_to_string(project.path("saved/row")).expect("the file"), "first\n");
    project.agent.cli_ok(&["volume", "adopt", "-as", "shop_data", id]);
    file["services"]["app"]["volumes"] = json!(["data:/data"]);
    file["volumes"] = json!({"data": {}});
    project.write("compose.yaml", &file.to_string());
    project.ok(&["up", "-d"]);
    assert_eq!(shell(&project, "cat /data/row"), "first\n");
}

#[test]
fn a_job_keeps_the_volume_of_its_image_through_a_restart_and_leaves_it_with_its_sticky_disk() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let agent = &project.agent;
    let image = project.registry.push("app:1", &json!({"Volumes": {"/data": {}}}));
    let script = "echo run >> /data/runs; echo page > /alloc/data/page; busybox wc -l < /data/runs; exec sleep 600";
    let config = json!({"image": image, "network_mode": "none", "command": "sh", "args": ["-c", script]});
    let template = json!({"DestPath": "local/settings", "EmbeddedTmpl": "rendered"});
    let task = json!({"Name": "db", "Driver": "docker", "KillSignal": "SIGKILL", "Config": config, "Templates": [template]});
    let group = json!({"Name": "db", "Tasks": [task], "EphemeralDisk": {"Sticky": true}});
    project.write("job.json", &json!({"Job": {"ID": "wiki", "TaskGroups": [group]}}).to_string());
    agent.cli_ok(&["job", "run", "-detach", "-json", &project.path("job.json").display().to_string()]);
    agent.wait_count("wiki", "running", 1);
    let id = agent.get("/v1/job/wiki/allocations")[0]["ID"].as_str().expect("an id").to_owned();
    let printed = || agent.cli_ok(&["alloc", "logs", &id]);
    agent.wait("the first run", || printed().lines().count() == 1);
    agent.cli_ok(&["alloc", "restart", &id]);
    agent.wait("the second run", || printed().lines().count() == 2);
    assert_eq!(printed(), "1\n2\n");

    agent.cli_ok(&["job", "stop", "wiki"]);
    agent.wait_count("wiki", "complete", 1);
    agent.cli_ok(&["system", "gc"]);
    let mut kept = copies(&project, 2);
    kept.sort_by_key(|copy| copy["Name"].to_string());
    for (copy, (name, file)) in kept.iter().zip([("wiki.db.0.alloc-data", "page"), ("wiki.db.0.data", "runs")]) {
        assert_eq!(copy["Name"], name);
        assert!(std::path::Path::new(copy["Path"].as_str().expect("a path")).join(file).exists(), "{copy}");
    }
}

#[test]
fn what_the_old_container_writes_during_start_first_reaches_the_new_one() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = update_with_a_late_write("echo new > /data/own");
    let found = shell(&project, "cat /data/uploads/a /data/@row /data/kept /data/own; busybox stat -c %u:%g:%a /data/uploads");
    assert_eq!(found, "old\nold\nold\nnew\n7:8:750\n");
    shell(&project, "echo overwritten > /data/uploads/a");
    assert_eq!(kept_upload(&project), "old\n");
}

#[test]
fn files_that_both_containers_write_during_start_first_are_not_mixed_but_kept_and_reported() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = update_with_a_late_write("echo new > /data/@row");
    assert_eq!(shell(&project, "ls /data; cat /data/@row"), "@row\nkept\nnew\n");
    assert_eq!(kept_upload(&project), "old\n");
}

#[test]
fn start_first_is_refused_if_it_would_lose_the_volume_of_the_image() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({"Volumes": {"/data": {}}}));
    let write = |release: u32, order: &str| {
        let app = json!({
            "image": image, "stop_signal": "SIGKILL", "command": ["sleep", "600"], "environment": {"RELEASE": release},
            "deploy": {"update_config": {"order": order}},
        });
        project.write("compose.yaml", &json!({"name": "shop", "services": {"app": app}}).to_string());
    };
    for release in [1, 2] {
        write(release, "start-first");
        project.ok(&["up", "--wait"]);
    }
    project.agent.wait("one container", || project.ok(&["ps", "-q"]).lines().count() == 1);
    shell(&project, "echo kept > /data/row; busybox touch -t 200101010000 /data/row");
    write(5, "stop-first");
    project.ok(&["up", "--wait"]);
    write(5, "start-first");
    project.ok(&["up", "--wait"]);
    write(3, "start-first");
    for words in [["up", "--wait"], ["up", "-d"]] {
        let error = project.fails(&words);
        assert!(error.contains("has written to the image's VOLUME /data"), "{error}");
    }
    write(3, "stop-first");
    project.ok(&["up", "--wait"]);
    assert_eq!(shell(&project, "echo $RELEASE; cat /data/row"), "3\nkept\n");
    write(4, "start-first");
    project.ok(&["stop"]);
    project.ok(&["up", "--wait"]);
    assert_eq!(shell(&project, "echo $RELEASE; cat /data/row"), "4\nkept\n");

    let mut file: Value = serde_json::from_str(&fs::read_to_string(project.path("compose.yaml")).expect("the file")).expect("JSON");
    project.ok(&["up", "--wait"]);
    let app = &mut file["services"]["app"];
    (app["deploy"], app["healthcheck"]) = (json!({}), json!({"test": "exit 1", "interval": "1s", "retries": 1}));
    app["command"] = json!(["sleep", "700"]);
    project.write("compose.yaml", &file.to_string());
    assert!(project.fails(&["up", "--wait"]).contains("previous version runs again"));
    assert_eq!(shell(&project, "cat /data/row"), "kept\n");

    file["services"]["app"]["healthcheck"]["test"] = json!("exit 0");
    (file["services"]["app"]["volumes"], file["volumes"]) = (json!(["data:/data"]), json!({"data": {}}));
    project.write("compose.yaml", &file.to_string());
    let output = project.run(&["up", "--wait"]);
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(said.contains("VOLUME /data is no longer mounted"), "{said}");
}

#[test]
fn edits_to_the_copy_of_a_bind_from_an_earlier_release_are_not_lost() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = sent(&["./conf:/conf:ro"], &json!({}));
    fs::create_dir(project.path("conf")).expect("a directory");
    project.write("conf/settings", "sent\n");
    project.ok(&["up", "--wait"]);
    // Releases before 0.12 had none of these keys, and made a writable bind a copy, too.
    let mut job = project.agent.get("/v1/job/shop");
    let config = job["TaskGroups"][0]["Tasks"][0]["Config"].as_object_mut().expect("a config");
    config.retain(|key, _| !matches!(key.as_str(), "docker_network" | "keep_volumes" | "network" | "stop_on_success" | "task_directories"));
    config["volumes"] = json!(["local/binds/conf:/conf"]);
    project.write("earlier.json", &json!({"Job": job}).to_string());
    project.agent.cli_ok(&["job", "run", "-json", &project.path("earlier.json").display().to_string()]);
    shell(&project, "echo edited > /conf/settings");
    project.ok(&["restart"]);
    assert_eq!(shell(&project, "cat /conf/settings"), "edited\n");

    let file = fs::read_to_string(project.path("compose.yaml")).expect("the file");
    project.write("compose.yaml", &file.replace(":ro", "").replace("600", "700"));
    let error = project.fails(&["up", "--wait"]);
    assert!(error.contains("app has written /conf/settings") && error.contains("compose cp"), "{error}");
    project.ok(&["cp", "app:/conf/.", &project.path("conf").display().to_string()]);
    project.ok(&["up", "--wait"]);
    assert_eq!(shell(&project, "cat /conf/settings"), "edited\n");
}

#[test]
fn the_status_is_true_after_a_stop_and_after_a_rollback_that_does_not_help() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({}));
    let write = |migration: &str, script: &str| {
        let service = |script: &str, depends_on: Value| {
            let command = ["sh", "-c", script];
            json!({"image": image, "stop_signal": "SIGKILL", "command": command, "volumes": ["data:/data"], "depends_on": depends_on})
        };
        let mut app = service(script, json!({"migrate": {"condition": "service_completed_successfully"}}));
        app["healthcheck"] = json!({"test": "test -e /tmp/up", "interval": "1s", "retries": 30});
        let file = json!({"name": "shop", "services": {"migrate": service(migration, json!({})), "app": app}, "volumes": {"data": {}}});
        project.write("compose.yaml", &file.to_string());
    };
    let server = "test ! -e /data/newer && echo > /tmp/up && exec sleep 600";
    write("true", server);
    project.ok(&["up", "--wait"]);
    project.ok(&["stop"]);
    let status = project.agent.cli_ok(&["job", "status", "shop"]);
    assert!(status.contains("0 of 1 running") && !status.contains("1 of 1 running"), "{status}");

    write("false", server);
    assert!(project.fails(&["up", "--wait"]).contains("previous version runs again"));
    assert!(project.ok(&["ps", "-a"]).contains("in an earlier release"));
    let page = crate::steps::page(&project.agent, "/ui/projects/shop@default");
    let mut rows = page.split("<tr>").filter(|row| row.contains("runs to its end"));
    assert!(rows.next().is_some_and(|row| row.contains("succeeded") && !row.contains("failed")), "{page}");
    assert!(project.running().contains_key("app"));
    write("true", "echo > /data/newer; exit 1");
    let error = project.fails(&["up", "--wait"]);
    assert!(error.contains("registered again, but does not run"), "{error}");
}

#[test]
fn an_unhealthy_release_of_stopped_replicas_is_rolled_back() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({}));
    let write = |check: &str| {
        let check = json!({"test": check, "interval": "1s", "retries": 1});
        let app = json!({"image": image, "stop_signal": "SIGKILL", "command": ["sleep", "600"], "scale": 2, "healthcheck": check});
        project.write("compose.yaml", &json!({"name": "shop", "services": {"app": app}}).to_string());
    };
    write("exit 0");
    project.ok(&["up", "--wait"]);
    project.ok(&["stop"]);
    write("exit 1");
    let error = project.fails(&["up", "--wait", "--wait-timeout", "60"]);
    assert!(error.contains("is unhealthy") && error.contains("previous version runs again"), "{error}");
    assert_eq!(project.ok(&["ps", "-q"]).lines().count(), 2);
}

#[test]
fn a_rollback_to_a_version_that_does_not_pass_its_health_check_says_so() {
    if !can_run(&PROGRAMS) {
        return;
    }
    // With many retries, the check has no result yet when `up` ends.
    for (retries, state) in [(3, "(unhealthy)"), (100, "(health: starting)")] {
        let project = Project::new();
        let image = project.registry.push("app:1", &json!({}));
        let write = |script: &str| {
            let app = json!({
                "image": image, "stop_signal": "SIGKILL", "command": ["sh", "-c", script], "volumes": ["data:/data"],
                "healthcheck": {"test": "test -e /tmp/up", "interval": "1s", "retries": retries},
            });
            project.write("compose.yaml", &json!({"name": "shop", "services": {"app": app}, "volumes": {"data": {}}}).to_string());
        };
        write("test -e /data/newer || echo > /tmp/up; exec sleep 600");
        project.ok(&["up", "--wait"]);
        write("echo > /data/newer; exit 1");
        let error = project.fails(&["up", "--wait"]);
        assert!(error.contains(&format!("has not passed its health check: app-1 is running {state}")), "{error}");
    }
}

#[test]
fn a_missing_disk_does_not_become_an_empty_directory() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({}));
    let disks = tempfile::tempdir().expect("a directory");
    let [absolute, device] = ["absolute", "device"].map(|name| disks.path().join(name));
    let volumes = json!({"data": {"driver_opts": {"type": "none", "o": "bind", "device": device}}});
    let bind = |source: Value| json!({"type": "bind", "source": source, "target": "/data", "bind": {"create_host_path": false}});
    let cases = [
        ("absolute", bind(json!(absolute)), absolute),
        ("device", json!("data:/data"), device),
        ("relative", bind(json!("./relative")), project.path("relative")),
    ];
    for (name, mount, path) in cases {
        let mounts = json!([mount, format!("{}/logs:/logs", path.display())]);
        let app = json!({"image": image, "stop_signal": "SIGKILL", "command": ["sleep", "600"], "volumes": mounts});
        project.write("compose.yaml", &json!({"name": name, "services": {"app": app}, "volumes": volumes}).to_string());
        let refusal = project.fails(&["up", "-d"]);
        assert!(refusal.contains("does not exist"), "{refusal}");
        assert!(!path.exists(), "{name}");

        fs::create_dir(&path).expect("the disk is mounted");
        fs::write(path.join("rows"), "3").expect("written");
        project.ok(&["up", "--wait"]);
        assert_eq!(project.ok(&["exec", "-T", "app", "cat", "/data/rows"]), "3");

        // As after a reboot, the node starts the container without a command that reads the file.
        fs::rename(&path, path.with_extension("gone")).expect("the disk is gone");
        let agent = &project.agent;
        let running = agent.allocations(name).into_iter().find(|row| row["ClientStatus"] == "running").expect("a container");
        let address = format!("/v1/allocation/{}", running["ID"].as_str().expect("an id"));
        project.run(&["restart", "app"]);
        agent.wait("the start to fail", || agent.get(&address)["TaskStates"].to_string().contains("mount its disk"));
        assert!(!path.exists(), "{name}");
    }
}

#[test]
fn the_updates_of_a_job_leave_the_largest_and_the_newest_volume_and_no_more_than_fits_into_its_disk() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let agent = &project.agent;
    let image = project.registry.push("app:1", &json!({"Volumes": {"/data": {}}}));
    let release = |name: &str, mebibytes: u32| {
        let script = format!("busybox dd if=/dev/zero of=/data/{name} bs=1M count={mebibytes}; echo written; exec sleep 600");
        let config = json!({"image": image, "network_mode": "none", "command": "sh", "args": ["-c", script]});
        let logs = json!({"MaxFiles": 1, "MaxFileSizeMB": 1});
        let task = json!({"Name": "db", "Driver": "docker", "KillSignal": "SIGKILL", "Config": config, "LogConfig": logs});
        let group = json!({"Name": "db", "Tasks": [task], "EphemeralDisk": {"SizeMB": 12}, "Update": {"MinHealthyTime": 0}});
        project.write("job.json", &json!({"Job": {"ID": "wiki", "TaskGroups": [group]}}).to_string());
        agent.cli_ok(&["job", "run", "-json", &project.path("job.json").display().to_string()]);
        let allocations = agent.get("/v1/job/wiki/allocations");
        let running = allocations.as_array().and_then(|all| all.iter().find(|row| row["DesiredStatus"] == "run")).expect("an instance");
        let id = running["ID"].as_str().expect("an id");
        agent.wait("the write", || agent.cli_ok(&["alloc", "logs", id]).contains("written"));
    };
    for (name, mebibytes) in [("small", 3), ("largest", 5), ("older", 3), ("newer", 3), ("newest", 3), ("running", 3)] {
        release(name, mebibytes);
    }
    let kept_files = || {
        let copies = agent.get("/v1/volumes/copies").as_array().cloned().expect("a list");
        let files = copies.iter().flat_map(|copy| fs::read_dir(copy["Path"].as_str().expect("a path")).into_iter().flatten().flatten());
        let mut names: Vec<_> = files.map(|file| file.file_name()).filter(|name| name != "kept").collect();
        names.sort();
        names
    };
    agent.wait("three copies", || kept_files() == ["largest", "newer", "newest"]);
}

#[test]
fn the_volume_of_a_container_from_the_previous_release_is_set_aside() {
    let Some(release) = std::env::var_os("PANNIER_RELEASE") else {
        return pannier::util::skipped::skipped("a container of the previous release: `scripts/test --from COMMIT` builds that");
    };
    if !can_run(&PROGRAMS) {
        return;
    }
    let mut project = Project::with(|| TestAgent::new(&[]));
    project.agent.link = Some(release.into());
    project.agent.launch();
    let image = project.registry.push("app:1", &json!({"Volumes": {"/data": {}}}));
    let config = json!({"image": image, "network_mode": "none", "command": "sleep", "args": ["600"]});
    let task = json!({"Name": "db", "Driver": "docker", "KillSignal": "SIGKILL", "Config": config});
    project.agent.put("/v1/jobs", &json!({"Job": {"ID": "wiki", "TaskGroups": [{"Name": "db", "Tasks": [task]}]}}));
    project.agent.wait_count("wiki", "running", 1);
    let write = |agent: &TestAgent, row: &str| {
        let script = format!("echo {row} >> /data/rows");
        agent.cli_ok(&["alloc", "exec", "-job", "wiki", "sh", "-c", &script]);
    };
    write(&project.agent, "before");

    project.agent.kill_agent();
    project.agent.link = None;
    project.agent.launch();
    write(&project.agent, "after");
    project.agent.cli_ok(&["job", "stop", "wiki"]);
    let copy = copies(&project, 1).remove(0);
    assert_eq!(copy["Name"], "wiki.db.0.data");
    assert_eq!(fs::read_to_string(format!("{}/rows", copy["Path"].as_str().expect("a path"))).expect("the file"), "before\nafter\n");
}
