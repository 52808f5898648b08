//! Tests a Compose project with `sites`.

use std::fs;
use std::os::unix::net::UnixStream;

use pannier_kit::TestAgent;
use pannier_kit::containers::write_image;
use pannier_kit::hosts::Host;
use pannier_kit::http::exchange;
use pannier_util::clock::Timestamp;
use serde_json::json;

const AGENT: &str = "server {\n enabled = true\n}\nclient {\n enabled = true\n meta {\n site = \"north\"\n }\n}\n";

const FILE: &str = r#"
name: shop
x-pannier:
  sites: all
  stages: [{name: pilot, sites: [south]}]
services:
  stock:
    image: web:1
    stop_signal: SIGKILL
    healthcheck: {test: "wget -qO- 127.0.0.1:81", interval: 1s, retries: 60}
    deploy: {update_config: {monitor: 1s}}
  counter:
    image: web:1
    stop_signal: SIGKILL
    command: [sh, -c, "echo $$(wget -qO- stock:81) $$PASSWORD; exec sleep 600"]
    environment: {PASSWORD: "${PASSWORD}"}
    depends_on: {stock: {condition: service_healthy}}
    deploy: {update_config: {monitor: 1s}}
"#;

#[test]
fn a_missing_value_is_refused_and_a_crash_loop_goes_back() {
    let Some(_host) = Host::enter() else { return };
    let agent = TestAgent::start_persistent(AGENT);
    let directory = tempfile::tempdir().expect("a directory");
    let image = directory.path().join("image.tar");
    write_image(&image, "till:1", &json!({"Cmd": ["sh"]}));
    agent.cli_ok(&["image", "import", image.to_str().expect("UTF-8")]);
    let up = |script: &str, monitor: &str, names: &[&str]| {
        let till = json!({
            "image": "till:1",
            "stop_signal": "SIGKILL",
            "command": ["sh", "-c", script],
            "deploy": {"update_config": {"monitor": monitor}},
            "x-pannier": {"site_env": names},
        });
        let file = format!("name: shop\nx-pannier: {{sites: all}}\nservices:\n  till: {till}\n");
        fs::write(directory.path().join("compose.yaml"), file).expect("the file is written");
        let output = agent.cli(&["compose", "--project-directory", directory.path().to_str().expect("UTF-8"), "up", "--wait"]);
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    let assert_refused = |command: &str| {
        let error = up("exec sleep 600", "1s", &["PRINTER", "SCALE"]);
        assert!(error.contains(command), "{error}");
        assert_eq!(agent.get("/v1/project/shop")["LatestRelease"]["Number"], 1);
    };

    up("exec sleep 600", "1s", &[]);
    agent.wait("a stable version", || agent.get("/v1/job/shop-global")["Stable"] == true);

    assert_refused("pannier node site -set");
    agent.cli_ok(&["node", "site", "-set", "north", agent.allocations("shop-global")[0]["NodeID"].as_str().expect("an id")]);
    assert_refused("nomad/sites/north/shop PRINTER=VALUE SCALE=VALUE");
    agent.cli_ok(&["var", "put", "nomad/sites/north/shop", "PRINTER=lp0"]);
    assert_refused("pannier var put -merge -namespace default nomad/sites/north/shop SCALE=VALUE");

    up("echo broken-till; exit 1", "60s", &["PRINTER"]);
    agent.wait("the rollback", || agent.get("/v1/project/shop")["LatestRelease"]["Status"] == "rolled-back");
    assert_eq!(agent.get("/v1/sites")[0]["Releases"][0]["VersionName"], "release 1");
    assert_eq!(agent.get("/v1/job/shop-global/fleet")["Nodes"][0]["Release"], 1);
    let logs = agent.cli(&["compose", "-p", "shop", "logs", "--site", "north", "till"]);
    let notes = String::from_utf8_lossy(&logs.stderr);
    let advice = notes.split('`').find_map(|part| part.strip_prefix("pannier ")).expect("a command");
    let advice: Vec<&str> = advice.split(' ').collect();
    agent.wait("the output of the failed container", || agent.cli_ok(&advice).contains("broken-till"));
    agent.cli_ok(&["compose", "-p", "shop", "down"]);
}

#[test]
fn a_site_starts_in_order_and_keeps_its_secrets_while_a_release_waits() {
    let Some(_host) = Host::enter() else { return };
    let agent = TestAgent::start_persistent(AGENT);
    let directory = tempfile::tempdir().expect("a directory");
    let image = directory.path().join("image.tar");
    write_image(&image, "web:1", &json!({"Cmd": ["sh", "-c", "echo page > /tmp/index.html; exec httpd -f -p 81 -h /tmp"]}));
    agent.cli_ok(&["image", "import", image.to_str().expect("UTF-8")]);
    fs::write(directory.path().join("compose.yaml"), FILE).expect("the file is written");
    let up = |password: &str| {
        fs::write(directory.path().join(".env"), format!("PASSWORD={password}\n")).expect("the file is written");
        agent.cli_ok(&["compose", "--project-directory", directory.path().to_str().expect("UTF-8"), "up", "--wait"]);
    };
    let starts = || agent.cli_ok(&["compose", "-p", "shop", "logs", "counter"]).matches("page first-1").count();

    up("first-1");
    agent.wait("the answer of the dependency", || starts() == 1);
    agent.wait("a stable version", || agent.get("/v1/job/shop-global")["Stable"] == true);

    up("second-2");
    assert_eq!(agent.get("/v1/project/shop")["LatestRelease"]["Waiting"], true);
    let request = json!({"Compose": FILE, "Environment": {"PASSWORD": "third-3"}});
    // Only root may replace a secret.
    let socket = UnixStream::connect(agent.data_dir().join("api.sock")).expect("the agent listens");
    let response = exchange(socket, "localhost", "", "PUT", "/v1/project/shop/releases?wait=5m", &request.to_string()).expect("a response");
    assert_eq!(response.status, 202, "{}", response.text);
    assert!(response.text.contains("pannier site list"), "{}", response.text);
    let counter = agent.allocations("shop-global").into_iter().find(|row| row["TaskGroup"] == "counter").expect("a container");
    agent.cli_ok(&["alloc", "restart", counter["ID"].as_str().expect("an id")]);
    agent.wait("a start with the old secret", || starts() == 2);

    agent.cli_ok(&[
        "compose",
        "-p",
        "shop",
        "exec",
        "-T",
        "--node",
        counter["NodeName"].as_str().expect("a name"),
        "stock",
        "sh",
        "-c",
        ":",
    ]);
    assert!(!agent.cli(&["compose", "-p", "shop", "exec", "-T", "--node", "other", "stock", "sh", "-c", ":"]).status.success());

    fs::write(directory.path().join("compose.yaml"), FILE.replace("sites: all", "sites: [west]")).expect("the file is written");
    let refused = agent.cli(&["compose", "--project-directory", directory.path().to_str().expect("UTF-8"), "up", "--wait"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("would stop everywhere"));
    agent.cli_ok(&["compose", "-p", "shop", "down"]);
}

#[test]
fn a_declared_value_applies_until_the_site_has_its_own() {
    let Some(_host) = Host::enter() else { return };
    let agent = TestAgent::start_persistent(AGENT);
    let directory = tempfile::tempdir().expect("a directory");
    let image = directory.path().join("image.tar");
    write_image(&image, "till:1", &json!({"Cmd": ["sh"]}));
    agent.cli_ok(&["image", "import", image.to_str().expect("UTF-8")]);
    agent.wait("the node", || agent.get("/v1/nodes")[0]["Status"] == "ready");
    agent.cli_ok(&["node", "site", "-set", "north", agent.get("/v1/nodes")[0]["ID"].as_str().expect("an id")]);
    let up = |names: &[&str]| {
        let till = json!({
            "image": "till:1",
            "stop_signal": "SIGKILL",
            "command": ["sh", "-c", "echo uses $$PRINTER $$PAYKEY; exec sleep 600"],
            "environment": {"PRINTER": "default", "PAYKEY": "none"},
            "deploy": {"update_config": {"monitor": "1s"}},
            "x-pannier": {"site_env": names},
        });
        let file = format!("name: shop\nx-pannier: {{sites: all}}\nservices:\n  till: {till}\n");
        fs::write(directory.path().join("compose.yaml"), file).expect("the file is written");
        agent.cli(&["compose", "--project-directory", directory.path().to_str().expect("UTF-8"), "up", "--wait"])
    };
    let has_printed = |text: &str| String::from_utf8_lossy(&agent.cli(&["compose", "-p", "shop", "logs", "till"]).stdout).contains(text);

    let first = up(&["PRINTER", "PAYKEY"]);
    assert!(first.status.success(), "{first:?}");
    agent.wait("the declared values", || has_printed("uses default none"));
    agent.wait("a stable version", || agent.get("/v1/job/shop-global")["Stable"] == true);

    agent.cli_ok(&["var", "put", "-merge", "nomad/sites/north/shop", "PRINTER=back"]);
    agent.wait("the value of the site", || has_printed("uses back none"));

    let refused = up(&["PRINTER", "PAYKEY", "SCALE"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("nomad/sites/north/shop SCALE=VALUE"), "{refused:?}");
    agent.cli_ok(&["compose", "-p", "shop", "down"]);
}

#[test]
fn what_waits_for_a_window_names_the_command_that_ends_the_wait() {
    let Some(_host) = Host::enter() else { return };
    let agent = TestAgent::start_persistent(&AGENT.replace("meta {", "meta {\n timezone = \"UTC\""));
    let directory = tempfile::tempdir().expect("a directory");
    let image = directory.path().join("image.tar");
    write_image(&image, "till:1", &json!({"Cmd": ["sh"]}));
    agent.cli_ok(&["image", "import", image.to_str().expect("UTF-8")]);
    agent.wait("the node", || agent.get("/v1/nodes")[0]["Status"] == "ready");
    let node = agent.get("/v1/nodes")[0]["ID"].as_str().expect("an id").to_owned();
    agent.cli_ok(&["node", "site", "-set", "north", &node]);
    let closed_hour = (Timestamp::now().seconds() / 3600 + 12) % 24;
    let window = format!("{closed_hour:02}:00-{closed_hour:02}:30");
    let up = |version: &str| {
        let till = json!({
            "image": "till:1",
            "stop_signal": "SIGKILL",
            "command": ["sh", "-c", format!("echo {version} uses $$PRINTER; exec sleep 600")],
            "deploy": {"update_config": {"monitor": "1s"}},
            "x-pannier": {"site_env": ["PRINTER"]},
        });
        let file = format!("name: shop\nx-pannier: {{sites: all, windows: [{window:?}]}}\nservices:\n  till: {till}\n");
        fs::write(directory.path().join("compose.yaml"), file).expect("the file is written");
        agent.cli_ok(&["compose", "--project-directory", directory.path().to_str().expect("UTF-8"), "up", "--wait"]);
    };
    let put = |item: &str| {
        let output = agent.cli(&["var", "put", "-merge", "nomad/sites/north/shop", item]);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    let has_printed = |text: &str| String::from_utf8_lossy(&agent.cli(&["compose", "-p", "shop", "logs", "till"]).stdout).contains(text);
    let status_has = |text: &str| agent.cli_ok(&["site", "status", "north"]).contains(text);
    let restart = "pannier compose -p shop restart --site north till";

    put("PRINTER=p1");
    up("first");
    agent.wait("a stable version", || agent.get("/v1/job/shop-global")["Stable"] == true);

    let notes = put("PRINTER=p2");
    assert!(notes.contains(&window), "{notes}");
    assert!(notes.contains(restart), "{notes}");
    agent.wait("the note of the site", || status_has("a new value waits for the window") && status_has(restart));
    agent.cli_ok(&["compose", "-p", "shop", "restart", "--site", "north", "till"]);
    agent.wait("the new value", || has_printed("first uses p2"));
    agent.wait("the end of the note", || !status_has(restart));

    up("second");
    let deployment = agent.get("/v1/job/shop-global/deployment")["ID"].as_str().expect("an id").to_owned();
    agent.wait("the command", || status_has(&format!("pannier deployment skip-windows -site north {}", &deployment[..8])));
    agent.cli_ok(&["deployment", "skip-windows", "-detach", "-site", "north", &deployment]);
    agent.wait("the new version", || has_printed("second uses p2"));

    agent.cli_ok(&["node", "hold", "-for", "1h", "-reason", "sale", &node]);
    let notes = put("PRINTER=p3");
    assert!(notes.contains("after the hold ends"), "{notes}");
    agent.cli_ok(&["node", "hold", "-end", &node]);
    agent.cli_ok(&["compose", "-p", "shop", "down"]);
}
