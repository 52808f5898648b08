//! A deploy token covers the schedules, volumes and images of its project, and nothing of its neighbours.

use pannier_kit::{TestAgent, crash, program};
use serde_json::{Value, json};

/// No container starts, so nothing is downloaded.
const WEB: &str = "services:\n  web:\n    image: shop-web\n    pull_policy: never\n    scale: 0\n";

fn with_schedule(service: &str) -> String {
    format!(
        "{WEB}  {service}:\n    image: shop-web\n    pull_policy: never\n    environment:\n      DB_PASSWORD: Very-secret-1\n    \
         x-pannier:\n      schedule: \"0 3 29 2 *\"\n"
    )
}

fn with_volume(name: &str) -> String {
    format!("{WEB}    volumes:\n      - data:/data\nvolumes:\n  data:\n    name: {name}\n")
}

#[track_caller]
fn send(agent: &TestAgent, method: &str, path: &str, body: &str, expected: u16) -> String {
    let (status, text) = agent.try_request(method, path, body).expect("a response");
    assert_eq!(status, expected, "{method} {path}: {text}");
    text
}

#[track_caller]
fn deploy(agent: &TestAgent, project: &str, file: &str, expected: u16) -> Value {
    serde_json::from_str(&send(agent, "PUT", &format!("/v1/project/{project}/releases"), file, expected)).unwrap_or_default()
}

fn deploy_token(agent: &TestAgent) -> String {
    token_with(agent, &[])
}

fn token_with(agent: &TestAgent, flags: &[&str]) -> String {
    let mut command = std::process::Command::new(program());
    command
        .args(["acl", "token", "create", "-deploy", "shop"])
        .args(flags)
        .env("NOMAD_ADDR", agent.address())
        .env("NOMAD_TOKEN", &agent.token);
    let text = String::from_utf8(crash::output(&mut command).stdout).expect("UTF-8");
    text.lines().find_map(|line| line.strip_prefix("Secret ID")?.split_whitespace().last()).expect("a secret").to_owned()
}

#[test]
fn a_deploy_token_reaches_its_project_and_no_neighbour() {
    let mut agent = crate::acl::start();
    for neighbour in ["shop-run-x", "shop_eu", "shop-admin"] {
        deploy(&agent, neighbour, &WEB.replace("shop-web", "shop-tools"), 200);
    }
    deploy(&agent, "bank", &with_volume("shop_ledger").replace("shop-web", "bank-web"), 200);
    agent.put("/v1/var/nomad/jobs/shop-run-later/later", &json!({"Items": {"key": "theirs"}}));
    agent.token = deploy_token(&agent);

    assert_eq!(deploy(&agent, "shop", &with_schedule("report"), 200)["Created"], true);
    assert_eq!(deploy(&agent, "shop", &with_schedule("report"), 200)["Created"], false);
    agent.get("/v1/job/shop-run-report");
    agent.get("/v1/var/nomad/jobs/shop-run-report/report");
    assert!(!send(&agent, "GET", "/v1/project/shop/release/1", "", 200).contains("Very-secret-1"));
    deploy(&agent, "shop", &with_volume("shop_data"), 200);
    assert_eq!(agent.get("/v1/job/shop-run-report")["Stop"], true);

    assert_eq!(agent.get("/v1/projects").as_array().map(Vec::len), Some(1));
    for path in ["/v1/job/shop-run-x", "/v1/project/shop-run-x", "/v1/var/nomad/jobs/shop-run-later/later"] {
        send(&agent, "GET", path, "", 403);
    }
    let with_volumes = ["shop_eu_data", "shop_ledger", "other"].map(with_volume);
    for file in ["x", "later"].map(with_schedule).iter().chain(&with_volumes) {
        send(&agent, "PUT", "/v1/project/shop/releases?switch_volumes", file, 403);
    }
    deploy(&agent, "shop", r#"{"Remove": ["web"]}"#, 403);

    let may_push = |name: &str| {
        let image = json!({"ID": format!("sha256:{}", "0".repeat(64)), "Names": [name]});
        agent.try_request("PUT", "/v1/images/target", &image.to_string()).expect("a response").0 != 403
    };
    assert_eq!(["shop-web", "shop-files-site1a2b"].map(may_push), [true; 2]);
    assert_eq!(["shop-tools:2", "shop-admin-web", "shop-inc/app", "postgres"].map(may_push), [false; 4]);
}

#[test]
fn a_deploy_token_with_exec_has_the_commands_of_its_project() {
    let mut agent = crate::acl::start();
    for project in ["shop", "shop-run-x", "shop2"] {
        deploy(&agent, project, WEB, 200);
    }
    let register = |agent: &TestAgent, id: &str, project: &str, expected: u16| {
        let task = json!({"Name": "web", "Driver": "docker", "Config": {"image": "shop-web"}});
        let group = json!({"Name": "web", "Count": 0, "Networks": [{"Mode": "bridge"}], "Tasks": [task]});
        let job = json!({"ID": id, "Type": "batch", "Meta": {"compose_one_off": project}, "TaskGroups": [group]});
        send(agent, "PUT", "/v1/jobs", &json!({"Job": job}).to_string(), expected);
    };
    let with_exec = token_with(&agent, &["-allow", "alloc-exec"]);
    agent.token = deploy_token(&agent);
    register(&agent, "shop-run-1", "shop", 403);
    assert_eq!(agent.get("/v1/acl/explain?capability=alloc-lifecycle&job=shop")["Allowed"], true);

    agent.token = with_exec;
    for (id, project) in
        [("shop-run-x", "shop"), ("shop-run-x-run-1", "shop"), ("shop-run-x-run-1", "shop-run-x"), ("shop2-run-1", "shop2")]
    {
        register(&agent, id, project, 403);
    }
    let variable = "/v1/var/nomad/jobs/shop-run-1/web";
    send(&agent, "GET", variable, "", 403);
    register(&agent, "shop-run-1", "shop", 200);
    agent.put(variable, &json!({"Items": {"key": "own"}}));
    send(&agent, "DELETE", variable, "", 204);
    send(&agent, "DELETE", "/v1/job/shop-run-1?purge=true", "", 200);
    for path in ["/v1/job/shop", "/v1/job/shop-run-x", "/v1/var/nomad/jobs/shop/web"] {
        send(&agent, "DELETE", path, "", 403);
    }
}

#[test]
fn a_deploy_token_keeps_the_mounts_that_an_operator_has_deployed() {
    let mut agent = crate::acl::start();
    let file = |mounts: &str| format!("{WEB}    volumes: [{mounts}]\nvolumes:\n  data:\n  prices:\n  unused:\n");
    let files = tempfile::tempdir().expect("a directory");
    std::fs::write(files.path().join("schema"), "1").expect("a file");
    for name in ["shop_data", "shop_prices", "shop_unused"] {
        let mut command = std::process::Command::new(program());
        command.args(["volume", "import", name]).arg(files.path()).env("NOMAD_ADDR", agent.address()).env("NOMAD_TOKEN", &agent.token);
        let output = crash::output(&mut command);
        assert!(output.status.success(), "{output:?}");
    }
    deploy(&agent, "shop", &file("'data:/data', 'prices:/prices:ro'"), 200);
    agent.token = deploy_token(&agent);

    deploy(&agent, "shop", &file("'data:/moved', 'prices:/prices:ro'"), 200);
    deploy(&agent, "shop", &file("'data:/moved', 'prices:/prices'"), 403);
    deploy(&agent, "shop", &file("'data:/moved', 'prices:/prices:ro', 'unused:/unused'"), 403);
}

#[test]
fn readers_dry_runs_and_misspelt_options_deploy_nothing() {
    let mut agent = crate::acl::start();
    send(&agent, "PUT", "/v1/project/shop/releases?dryrun", WEB, 400);
    send(&agent, "PUT", "/v1/project/shop/releases?new_project=stops", WEB, 400);
    deploy(&agent, "shop", &json!({"Compose": WEB, "Dry": true}).to_string(), 400);
    let planned = deploy(&agent, "shop", &json!({"Compose": WEB, "DryRun": true}).to_string(), 200);
    assert_eq!(planned["Plan"]["Changes"][0]["Action"], "added");

    let reader = agent.put("/v1/acl/token", &json!({"Policies": ["read"]}));
    reader["SecretID"].as_str().expect("a secret").clone_into(&mut agent.token);
    for body in [WEB, r#"{"Values": {"A": "b"}}"#, r#"{"Start": ["web"]}"#, r#"{"Rollback": {}}"#] {
        deploy(&agent, "shop", body, 403);
    }
    send(&agent, "GET", "/v1/project/shop", "", 404);
}

#[test]
fn a_deploy_token_mounts_a_volume_in_more_services_and_cannot_change_its_backup() {
    let file = |nightly_mounts: &str, volume: &str| {
        let web = format!("{WEB}    volumes: [data:/data]\n");
        let nightly = format!("  nightly: {{image: shop-web, volumes: [{nightly_mounts}], x-pannier: {{schedule: 0 3 29 2 *}}}}\n");
        format!("{web}{nightly}volumes:\n  data: {{x-pannier: {{{volume}}}}}\n")
    };
    let ours = "backup: /backups/ours";
    let mut agent = crate::acl::start();
    deploy(&agent, "shop", &file("", ours), 200);
    agent.token = token_with(&agent, &["-allow", "alloc-exec", "-volume", "shop_data"]);

    for mounts in ["data:/data", "data:/data:ro", "", "data:/data"] {
        let response = deploy(&agent, "shop", &file(mounts, ours), 200);
        assert!(!response.to_string().contains("no longer backs up"), "{response}");
    }
    for volume in ["backup: /backups/theirs", ""] {
        let refusal = send(&agent, "PUT", "/v1/project/shop/releases", &file("data:/data", volume), 403);
        assert!(refusal.contains("volume[data].backup"), "{refusal}");
    }

    // `compose run` registers a single job.
    let mut one_off = agent.get("/v1/job/shop-run-nightly");
    one_off["ID"] = "shop-run-1".into();
    one_off["Periodic"] = Value::Null;
    one_off["TaskGroups"][0]["Count"] = 0.into();
    send(&agent, "PUT", "/v1/jobs", &json!({"Job": one_off}).to_string(), 200);
    one_off["TaskGroups"][0]["Volumes"]["data"]["Backup"]["Target"] = "/backups/theirs".into();
    let refusal = send(&agent, "PUT", "/v1/jobs", &json!({"Job": one_off}).to_string(), 403);
    assert!(refusal.contains("volume[data].backup"), "{refusal}");
}
