//! Pushes images without a registry, builds them for Compose, and lets nodes take layers from each other.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use pannier_kit::containers::{Registry, can_run, write_image};
use pannier_kit::namespace::enter_own_network;
use pannier_kit::{TestAgent, crash, program};
use serde_json::{Value, json};

use crate::access::{NODE, start_server};

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

/// An archive of `docker save` whose container prints `word`. All have the same layer.
fn archive(agent: &TestAgent, name: &str, word: &str) -> PathBuf {
    let path = agent.dir.path().join(format!("{word}.tar"));
    write_image(&path, name, &json!({"Cmd": ["echo", word]}));
    path
}

fn skopeo(from: &Path, to: &str) {
    let output = Command::new("skopeo").args(["copy", &format!("docker-archive:{}", from.display()), to]).output().expect("skopeo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

pub fn command(agent: &TestAgent, arguments: &[&str]) -> Command {
    let mut command = Command::new(program());
    command.args(arguments).env("NOMAD_ADDR", agent.address()).env("NOMAD_TOKEN", &agent.token).stdin(Stdio::null());
    command
}

#[track_caller]
pub fn succeeded(output: &Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[track_caller]
pub fn assert_refused(output: &Output, reason: &str) {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && errors.contains(reason), "{errors}");
}

fn push(agent: &TestAgent, arguments: &[&str]) -> Value {
    let printed = succeeded(&crash::output(command(agent, &["image", "push", "-json"]).args(arguments)));
    serde_json::from_str::<Value>(&printed).expect("JSON")[0].clone()
}

fn job(id: &str, datacenter: &str, image: &str) -> Value {
    let config = json!({"image": image, "network_mode": "host"});
    let task = json!({"Name": "t", "Driver": "docker", "Config": config, "Resources": {"CPU": 20, "MemoryMB": 32}});
    let group = json!({"Name": "g", "Tasks": [task], "RestartPolicy": {"Attempts": 0}, "ReschedulePolicy": {"Attempts": 0}});
    json!({"Job": {"ID": id, "Type": "batch", "Datacenters": [datacenter], "TaskGroups": [group]}})
}

/// Submits a job, and returns the output of its new version.
fn run(agent: &TestAgent, job: &Value) -> String {
    let id = job["Job"]["ID"].as_str().expect("an id");
    agent.put("/v1/jobs", job);
    let version = agent.get(&format!("/v1/job/{id}"))["Version"].clone();
    let has_ended = |row: &Value| row["JobVersion"] == version && (row["ClientStatus"] == "complete" || row["ClientStatus"] == "failed");
    agent.wait(&format!("{id} to end"), || agent.allocations(id).iter().any(has_ended));
    let row = agent.allocations(id).into_iter().find(has_ended).expect("an allocation");
    assert_eq!(row["ClientStatus"], "complete", "{row:#}");
    agent.cli_ok(&["alloc", "logs", row["ID"].as_str().expect("an id")]).trim().to_owned()
}

fn held_images(agent: &TestAgent) -> usize {
    let namespaces = fs::read_dir(agent.data_dir().join("client/images/blobs/held")).into_iter().flatten().flatten();
    namespaces.map(|namespace| fs::read_dir(namespace.path()).map_or(0, Iterator::count)).sum()
}

/// Starts a node without a server. Its name is `name`.
fn join(server: &TestAgent, address: &str, name: &str, datacenter: &str) -> TestAgent {
    join_with(server, address, name, datacenter, NODE)
}

fn join_with(server: &TestAgent, address: &str, name: &str, datacenter: &str, client: &str) -> TestAgent {
    let token = server.put("/v1/operator/join-tokens", &json!({"Role": "client"}))["Token"].as_str().expect("a token").to_owned();
    let configuration = format!("name = \"{name}\"\ndatacenter = \"{datacenter}\"\n{client}");
    let mut node = TestAgent::persistent(&configuration, &["-join", address, "-token", &token]);
    node.token.clone_from(&server.token);
    node.launch();
    server.wait("the node", || node_named(server, name)["Status"] == "ready");
    node
}

fn node_named(server: &TestAgent, name: &str) -> Value {
    server.get("/v1/nodes").as_array().into_iter().flatten().find(|node| node["Name"] == name).cloned().unwrap_or_default()
}

#[test]
fn a_job_runs_what_was_last_pushed_in_any_format_and_keeps_its_earlier_images() {
    if !can_run(&["busybox", "skopeo", "ip"]) {
        return;
    }
    enter_own_network();
    let agent = TestAgent::start();
    let first = archive(&agent, "localhost/app:1", "one");
    let pushed = push(&agent, &[text(&first)]);
    assert_eq!((&pushed["Names"], &pushed["SentLayers"]), (&json!(["app:1"]), &json!(1)));
    assert!(pushed["SentBytes"].as_u64().unwrap() < fs::metadata(&first).unwrap().len() * 3 / 4, "the layer is compressed");
    assert_eq!(run(&agent, &job("app", "*", "app:1")), "one");

    let (layout, oci) = (agent.dir.path().join("layout"), agent.dir.path().join("oci.tar"));
    skopeo(&archive(&agent, "x:1", "two"), &format!("oci:{}:1", layout.display()));
    assert_refused(&agent.cli(&["image", "push", text(&layout)]), "-name");
    assert_eq!(push(&agent, &["-name", "app:1", text(&layout)])["SentLayers"], 0);
    assert_eq!(run(&agent, &job("app", "*", "docker.io/library/app:1")), "two");

    skopeo(&archive(&agent, "x:1", "three"), &format!("oci-archive:{}:tool:3", oci.display()));
    succeeded(&crash::output(command(&agent, &["image", "push", "-"]).stdin(File::open(&oci).unwrap())));
    let saved = agent.dir.path().join("saved.tar");
    skopeo(&first, &format!("docker-archive:{}:tool:4", saved.display()));
    assert_eq!(push(&agent, &[text(&saved)])["Names"], json!(["tool:4"]));
    assert_eq!(held_images(&agent), 3);

    // The first image stays for the job's first version, the third one for nobody.
    for name in ["tool:4", "tool:3"] {
        agent.cli_ok(&["image", "delete", name]);
    }
    agent.wait("the removal", || held_images(&agent) == 2);
    let listed = agent.cli_ok(&["image", "list", "-pushed"]);
    assert!(listed.contains("app:1") && !listed.contains("tool"), "{listed}");
    assert_refused(&agent.cli(&["image", "delete", "tool:3"]), "no pushed image");
}

#[test]
fn a_bad_push_changes_nothing_and_names_stay_in_their_namespace() {
    if !can_run(&["busybox", "ip"]) {
        return;
    }
    enter_own_network();
    let agent = TestAgent::start();
    let good = archive(&agent, "app:1", "one");
    let bytes = fs::read(&good).unwrap();
    let changed = |from: &str, to: &str| {
        let mut changed = bytes.clone();
        let at = bytes.windows(from.len()).rposition(|window| window == from.as_bytes()).unwrap();
        changed[at..at + to.len()].copy_from_slice(to.as_bytes());
        changed
    };
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    for (content, reason) in [
        (bytes[..bytes.len() / 2].to_vec(), "incomplete"),
        (b"no archive".to_vec(), "no tar archive"),
        (changed("of the image", "of the enemy"), "has content with the digest"),
        (changed(architecture, "s390x"), "no node has that processor"),
    ] {
        let path = agent.dir.path().join("bad.tar");
        fs::write(&path, content).unwrap();
        assert_refused(&agent.cli(&["image", "push", text(&path)]), reason);
    }
    assert_eq!(agent.get("/v1/images"), json!([]));

    agent.cli_ok(&["namespace", "apply", "team"]);
    let id = push(&agent, &[text(&good)])["ID"].as_str().unwrap().to_owned();
    assert_eq!(push(&agent, &["-namespace", "team", text(&archive(&agent, "app:1", "two"))])["SentLayers"], 1);
    assert_eq!(run(&agent, &job("app", "*", "app:1")), "one");
    let foreign = job("app", "*", &format!("pushed.invalid/app:1@{id}")).to_string();
    let (status, reason) = agent.try_request("PUT", "/v1/jobs?namespace=team", &foreign).unwrap();
    assert!(status == 400 && reason.contains("has no pushed image"), "{status} {reason}");
}

#[test]
fn two_nodes_hold_an_image_others_fetch_it_and_a_lost_copy_is_replaced() {
    if !can_run(&["busybox", "ip"]) {
        return;
    }
    enter_own_network();
    let (server, address) = start_server();
    let own = server.get("/v1/nodes")[0]["ID"].as_str().unwrap().to_owned();
    server.cli_ok(&["node", "eligibility", "-disable", &own]);
    let [mut a, b] = ["a", "b"].map(|name| join(&server, &address, name, name));
    // Through an agent without a server.
    push(&b, &[text(&archive(&server, "app:1", "one"))]);
    assert_eq!([&server, &a, &b].map(held_images), [0, 1, 1]);

    let c = join(&server, &address, "c", "c");
    assert_eq!(run(&server, &job("app", "c", "app:1")), "one");
    assert_eq!(held_images(&c), 0);

    a.kill_agent();
    server.put(&format!("/v1/node/{}/purge", node_named(&server, "a")["ID"].as_str().unwrap()), &json!({}));
    server.wait("a new copy", || {
        let copies = server.get("/v1/images")[0]["Copies"].as_array().cloned().unwrap_or_default();
        copies.iter().any(|copy| copy["NodeName"] == "c" && copy["Status"] == "complete")
    });
    assert_eq!(held_images(&c), 1);
}

#[test]
fn a_node_takes_layers_from_its_neighbour_and_from_the_registry_if_those_are_wrong() {
    if !can_run(&["busybox", "docker-registry", "skopeo", "ip"]) {
        return;
    }
    enter_own_network();
    let registry = Registry::start();
    let image = registry.push("app:1", &json!({"Cmd": ["echo", "one"]}));
    let (server, address) = start_server();
    let nodes = ["a", "b", "c"].map(|name| join(&server, &address, name, "edge"));
    let run_on = |name: &str| {
        let mut job = job(name, "edge", &image);
        job["Job"]["Constraints"] = json!([{"LTarget": "${node.unique.name}", "Operand": "=", "RTarget": name}]);
        assert_eq!(run(&server, &job), "one");
    };
    let cached =
        |node: &TestAgent| fs::read_dir(node.data_dir().join("client/images/blobs/cache")).unwrap().next().unwrap().unwrap().path();
    run_on("a");
    let layer = fs::read(cached(&nodes[0])).unwrap();

    fs::write(cached(&nodes[0]), vec![0; layer.len()]).unwrap();
    run_on("b");
    assert!(nodes[1].log().contains("cannot take a part of an image from another node"));

    registry.damage_blob(&layer);
    run_on("c");
}

/// Forwards connections to the registry. Returns its own address, and the number of bytes that the registry has sent.
fn count_bytes(registry: &Registry) -> (String, Arc<AtomicU64>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let (address, target) = (listener.local_addr().expect("an address").to_string(), registry.address.clone());
    let total = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&total);
    std::thread::spawn(move || {
        for mut node in listener.incoming().flatten() {
            let Ok(mut registry) = TcpStream::connect(&target) else { continue };
            let (mut requests, mut forwarded) = (node.try_clone().expect("a socket"), registry.try_clone().expect("a socket"));
            std::thread::spawn(move || io::copy(&mut requests, &mut forwarded).and_then(|_| forwarded.shutdown(Shutdown::Both)));
            let counted = Arc::clone(&counted);
            std::thread::spawn(move || {
                let mut buffer = [0; 8192];
                while let Ok(count @ 1..) = registry.read(&mut buffer) {
                    counted.fetch_add(count as u64, Ordering::Relaxed);
                    if node.write_all(&buffer[..count]).is_err() {
                        break;
                    }
                }
            });
        }
    });
    (address, total)
}

#[test]
fn the_nodes_of_a_site_download_an_image_once() {
    if !can_run(&["busybox", "docker-registry", "skopeo", "ip"]) {
        return;
    }
    enter_own_network();
    let registry = Registry::start();
    registry.push("app:1", &json!({"Cmd": ["echo", "one"]}));
    let (counter, served) = count_bytes(&registry);
    let (server, address) = start_server();
    // At this rate the layer takes seconds, so all nodes need it at the same time.
    let client = "client {\n  enabled = true\n  max_download_rate = \"300kB\"\n  meta {\n    site = \"shop\"\n  }\n}\n";
    let nodes = ["a", "b", "c", "d", "e"].map(|name| join_with(&server, &address, name, "edge", client));

    let mut job = job("app", "edge", &format!("{counter}/app:1"));
    job["Job"]["Type"] = json!("sysbatch");
    job["Job"]["TaskGroups"][0]["ReschedulePolicy"] = Value::Null;
    server.put("/v1/jobs", &job);
    server.wait("all nodes to run it", || {
        server.allocations("app").iter().filter(|row| row["ClientStatus"] == "complete").count() == nodes.len()
    });

    let layer = fs::read_dir(nodes[0].data_dir().join("client/images/blobs/cache")).unwrap().next().unwrap().unwrap();
    let (size, served) = (layer.metadata().unwrap().len(), served.load(Ordering::Relaxed));
    assert!((size..=size + size / 10).contains(&served), "the registry has sent {served} bytes for a layer of {size}");
}

#[test]
fn compose_builds_an_image_when_it_is_missing_or_asked_for() {
    if !can_run(&["busybox", "buildah", "ip"]) {
        return;
    }
    enter_own_network();
    let agent = TestAgent::start();
    let project = agent.dir.path().join("shop");
    fs::create_dir_all(project.join("web")).unwrap();
    fs::copy("/bin/busybox", project.join("web/busybox")).unwrap();
    let dockerfile = "FROM scratch AS wanted\nCOPY busybox /busybox\nARG WORD\nENV WORD=$WORD\n\
        CMD [\"/busybox\", \"sleep\", \"600\"]\nFROM scratch\nCOPY missing /\n";
    fs::write(project.join("web/Recipe"), dockerfile).unwrap();
    let file = "services:\n  web:\n    init: true\n    build: {context: web, dockerfile: Recipe, target: wanted, args: [WORD]}\n";
    fs::write(project.join("compose.yaml"), file).unwrap();
    let storage = agent.dir.path().join("storage.conf");
    fs::write(&storage, format!("[storage]\ndriver = \"vfs\"\ngraphroot = \"{0}/graph\"\nrunroot = \"{0}/run\"\n", text(agent.dir.path())))
        .unwrap();
    let compose = |word: &str, arguments: &[&str]| {
        let mut command = command(&agent, &["compose"]);
        command.args(arguments).current_dir(&project).env("WORD", word);
        command.env("CONTAINERS_STORAGE_CONF", &storage).env("PANNIER_BUILDER", "buildah");
        command
    };
    let word = || succeeded(&crash::output(&mut compose("", &["exec", "-T", "web", "/busybox", "env"])));

    assert_refused(
        &crash::output(compose("one", &["up", "-d"]).env("PANNIER_BUILDER", "").env("PATH", "")),
        "needs docker, podman or buildah",
    );
    assert_refused(&crash::output(&mut compose("one", &["up", "-d", "--no-build"])), "pannier compose build");
    succeeded(&crash::output(&mut compose("one", &["up", "-d"])));
    // The cache of buildah 1.28 does not notice another value of the argument.
    fs::write(project.join("web/Recipe"), dockerfile.replace("$WORD", "two")).unwrap();
    succeeded(&crash::output(&mut compose("two", &["up", "-d"])));
    assert!(word().contains("WORD=one"));
    let new_machine = agent.dir.path().join("new-storage.conf");
    fs::write(&new_machine, fs::read_to_string(&storage).unwrap().replace("/graph\"", "/new-graph\"").replace("/run\"", "/new-run\""))
        .unwrap();
    succeeded(&crash::output(compose("two", &["up", "-d"]).env("CONTAINERS_STORAGE_CONF", &new_machine)));
    assert!(word().contains("WORD=two"));
    succeeded(&crash::output(&mut compose("", &["rollback"])));
    succeeded(&crash::output(compose("two", &["up", "-d"]).env("CONTAINERS_STORAGE_CONF", &new_machine)));
    assert!(word().contains("WORD=one"));
    assert!(succeeded(&crash::output(&mut compose("two", &["run", "-T", "--build", "web", "/busybox", "env"]))).contains("WORD=two"));
    succeeded(&crash::output(&mut compose("two", &["up", "-d"])));
    assert!(word().contains("WORD=one"), "the build of a command has made `up` build");
    succeeded(&crash::output(&mut compose("two", &["up", "-d", "--build"])));
    assert!(word().contains("WORD=two"));

    assert!(succeeded(&crash::output(&mut compose("", &["ps"]))).contains(" shop-web "));

    // Stand-ins for a docker without a daemon, and for a buildah without the image.
    for name in ["docker", "buildah"] {
        std::os::unix::fs::symlink("/bin/false", project.join(name)).unwrap();
    }
    let mut absent = command(&agent, &["image", "push", "absent"]);
    absent.env("PANNIER_BUILDER", "").env("PATH", &project);
    assert_refused(&crash::output(&mut absent), &format!("no such image is in {}/buildah", text(&project)));

    let mut by_name = command(&agent, &["image", "push", "-name", "other", "shop-web"]);
    let printed = succeeded(&crash::output(by_name.env("CONTAINERS_STORAGE_CONF", &storage).env("PANNIER_BUILDER", "buildah")));
    assert!(printed.contains("sent 0 of 1 layers"), "{printed}");
}

#[test]
fn a_used_image_is_uploaded_once_and_returns_from_the_backup_of_the_cluster() {
    if !can_run(&["busybox", "ip"]) {
        return;
    }
    enter_own_network();
    let configuration = "server {\n enabled = true\n bootstrap_expect = 1\n}\nclient {\n enabled = true\n}\n";
    let target = tempfile::tempdir().unwrap();
    let password = target.path().join("password");
    fs::write(&password, "correct-horse").unwrap();
    let source = ["-password-file", text(&password), text(target.path())];
    let saved_bytes = || -> u64 {
        let directories = fs::read_dir(target.path().join("cluster-images/data")).unwrap().flatten();
        let packs = directories.flat_map(|directory| fs::read_dir(directory.path()).unwrap().flatten());
        packs.map(|pack| pack.metadata().unwrap().len()).sum()
    };

    let old = TestAgent::start_persistent(configuration);
    push(&old, &[text(&archive(&old, "app:1", "one"))]);
    assert_eq!(run(&old, &job("before", "dc1", "app:1")), "one");
    old.cli_ok(&[&["operator", "backup", "enable"], &source[..]].concat());
    old.cli_ok(&["operator", "backup", "run"]);
    let first = saved_bytes();
    old.cli_ok(&["operator", "backup", "run"]);
    assert!(saved_bytes() < first + first / 10);
    drop(old);

    let mut new = TestAgent::persistent(configuration, &["-rpc-port", &pannier_kit::free_port().to_string()]);
    let data_dir = new.data_dir();
    let recovered = new.cli_ok(&[&["operator", "recover", "-data-dir", text(&data_dir)], &source[..]].concat());
    assert!(!recovered.contains("was not recovered"), "{recovered}");
    new.launch();
    new.wait("the image to return", || held_images(&new) == 1 && !data_dir.join("server/recovered-images").exists());
}
