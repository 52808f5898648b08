//! Machines that shut down in order, and boot again.

use std::fs;
use std::path::Path;
use std::time::Duration;

use pannier_kit::client::Client;
use pannier_kit::cluster::Cluster;
use pannier_kit::http::Endpoint;
use pannier_kit::scripts::{CONTAINER, Script};
use pannier_kit::site::{plain, site};
use pannier_kit::uptime::{MACHINE, MACHINES};
use serde_json::Value;

use crate::network;

fn machines(test: &str, names: &[&str]) -> Option<Cluster> {
    let mut cluster = Cluster::new(test, names)?;
    cluster.configure(MACHINE);
    match names {
        [only] => cluster.bootstrap(only),
        _ => cluster.form(),
    }
    cluster.wait("the nodes to be ready", |cluster| names.iter().all(|name| cluster.node_status(name) == "ready"));
    Some(cluster)
}

fn submit(cluster: &Cluster, job: &str) {
    let file = cluster.agent("s1").dir().join("job.hcl");
    fs::write(&file, job).expect("the job is written");
    cluster.cli("s1", &["job", "run", "-detach", file.to_str().expect("UTF-8")]);
}

fn has_event(cluster: &Cluster, job: &str, text: &str) -> bool {
    cluster.get(&format!("/v1/job/{job}/allocations")).to_string().contains(text)
}

/// The results of the calls from a machine to the service's address: `+` or `-` for each.
fn calls(cluster: &Cluster, name: &str) -> String {
    let allocations = fs::read_dir(cluster.agent(name).data_dir().join("alloc")).into_iter().flatten().flatten();
    let mut files: Vec<_> = allocations.map(|entry| entry.path().join("t/local/calls")).filter(|file| file.exists()).collect();
    files.sort_by_key(|file| fs::metadata(file).and_then(|file| file.modified()).ok());
    files.last().and_then(|file| fs::read_to_string(file).ok()).unwrap_or_default()
}

/// Waits until both instances have the status `passing`, and every machine reaches the service.
fn wait_for_service(cluster: &mut Cluster) {
    for name in MACHINES {
        cluster.wait("two instances", |cluster| {
            let found = cluster.agent(name).within("dig").args(["@127.0.0.1", "-p", "8600", "+short", "shop.service.consul"]).output();
            found.is_ok_and(|found| found.status.success() && String::from_utf8_lossy(&found.stdout).lines().count() == 2)
        });
        cluster.wait("the site", |cluster| cluster.curl(name, &["-s", "-H", "Host: shop.test", "http://127.0.0.1/"]) == "one");
        let before = calls(cluster, name).len();
        cluster.wait("calls that succeed", |cluster| {
            let calls = calls(cluster, name);
            calls.len().abs_diff(before) >= 5 && calls.ends_with("+++++")
        });
    }
    network::wait_for_paths(cluster);
}

#[test]
fn the_reboot_of_any_machine_fails_no_request_through_the_others() {
    let Some(mut cluster) = machines("reboots", &MACHINES).filter(|_| network::is_possible()) else { return };
    network::enable(&mut cluster);
    let job = site("shop", "one", &plain("shop.test"), "count = 2\n constraint { distinct_hosts = true }");
    let job = job.replace("port \"http\" {}", "mode = \"bridge\"\n port \"http\" { to = 8080 }");
    // The lookup of its own name would delay the server until the tunnels are long since up.
    let job = job.replace("import http.server", "import socket; socket.getfqdn = str; import http.server");
    let check = "allow = [\"caller\"]\n check {\n type = \"tcp\"\n interval = \"1s\"\n timeout = \"10s\"\n }\n ingress {";
    submit(&cluster, &job.replace("ingress {", check).replace("sleep(0.02)", "sleep(0.1)"));
    let script = "while busybox usleep 20000; do busybox timeout 30 busybox wget -qO /dev/null http://shop:8080/ && printf + || printf -; done >> /local/calls";
    let caller = Script { kind: "system", driver: "exec", group: network::CLIENT, ..CONTAINER }.job("caller", script);
    submit(&cluster, &caller.replace("reschedule {\n      attempts  = 0\n      unlimited = false\n    }", ""));
    wait_for_service(&mut cluster);

    let (leader, mut instances) = (cluster.leader(), 0);
    for rebooted in [leader.clone()].into_iter().chain(cluster.other_servers(&leader)) {
        let visit = |name: String| {
            let machine = cluster.agent(&name).network();
            let ingress = Endpoint { host: "shop.test".to_owned(), ..Endpoint::new("127.0.0.1:80", Duration::from_secs(60)) };
            let client = Client::start("visit", move |body| machine.run(|| ingress.request("POST", "/", body)));
            (client, calls(&cluster, &name).len(), name)
        };
        let visitors: Vec<_> = cluster.other_servers(&rebooted).into_iter().map(visit).collect();
        let is_here = |row: &Value| row["NodeName"] == *rebooted;
        let had_instance = cluster.running("shop").iter().any(is_here);
        cluster.machine(&rebooted).shut_down();
        instances += usize::from(had_instance);
        // The second instance stays away until it is replaced.
        if had_instance && instances == 2 {
            cluster.wait("a replacement", |cluster| cluster.running("shop").iter().filter(|row| !is_here(row)).count() == 2);
        }
        cluster.start(&rebooted);
        wait_for_service(&mut cluster);
        for (client, earlier_calls, name) in visitors {
            client.wait_acknowledged(5);
            let (failed, calls) = (client.stop().failed, calls(&cluster, &name).split_off(earlier_calls));
            assert!(failed.is_empty() && !calls.contains('-'), "through {name} at the reboot of {rebooted}: {failed:?} {calls}");
        }
    }
    assert!(cluster.agent(&leader).log().contains("handed over the leadership"));
}

/// `db` on the machine `of_db`, a migration, and `web` on `s1`. They write to the file `trace`. `db` is healthy while `healthy` exists.
fn run_shop(cluster: &mut Cluster, dir: &Path, of_db: &str) {
    let group = |name: &str, node: &str, blocks: &str, script: &str| {
        let script = format!("cd {}; {script}", dir.display());
        format!(
            r#"group "{name}" {{
  {blocks}
  constraint {{
    attribute = "${{node.unique.name}}"
    value     = "{node}"
  }}
  disconnect {{
    lost_after = "1h"
    replace    = false
  }}
  task "t" {{
    driver       = "raw_exec"
    kill_signal  = "SIGUSR1"
    kill_timeout = "2m"
    config {{
      command = "/bin/sh"
      args    = ["-c", {script:?}]
    }}
  }}
}}
"#
        )
    };
    let service = "network {\n port \"db\" {}\n }\n service {\n name = \"db\"\n port = \"db\"\n \
                   check {\n type = \"http\"\n path = \"/healthy\"\n interval = \"1s\"\n timeout = \"10s\"\n }\n }";
    let groups = [
        group("db", of_db, service, "trap 'echo -db >>trace; exit' USR1; echo db >>trace; busybox httpd -f -p $NOMAD_PORT_db & wait"),
        group("migrate", "s1", "run_once = true\n depends_on \"db\" {}", "echo migrate >>trace"),
        group("web", "s1", "depends_on \"migrate\" {}", "trap 'sleep 1; echo -web >>trace; exit' USR1; echo web >>trace; sleep 999 & wait"),
    ];
    fs::write(dir.join("healthy"), "").expect("a file");
    submit(cluster, &format!("job \"shop\" {{\n update {{ min_healthy_time = \"0s\" }}\n{}}}", groups.concat()));
    cluster.wait("the deployment", |cluster| {
        trace(dir) == "db migrate web" && cluster.get("/v1/job/shop/deployment")["Status"] == "successful"
    });
    fs::remove_file(dir.join("trace")).expect("it exists");
}

fn trace(dir: &Path) -> String {
    fs::read_to_string(dir.join("trace")).unwrap_or_default().trim().replace('\n', " ")
}

/// Boots the machines, and lets `db` become healthy only when `web` waits for that.
fn boot_in_order(cluster: &mut Cluster, dir: &Path, names: &[&str]) {
    for file in ["trace", "healthy"] {
        fs::remove_file(dir.join(file)).expect("it exists");
    }
    names.iter().for_each(|name| cluster.start(name));
    cluster.wait("db", |_| trace(dir).contains("db"));
    cluster.wait("web", |cluster| trace(dir).contains("web") || has_event(cluster, "shop", r#"for \"db\" to be healthy"#));
    assert_eq!(trace(dir), "db");
    fs::write(dir.join("healthy"), "").expect("a file");
    assert!(pannier_kit::wait::comes_true_within(Duration::from_secs(90), || trace(dir) == "db web"), "{}", trace(dir));
}

#[test]
fn groups_stop_and_start_in_order_across_a_migration_although_systemd_is_slow() {
    let Some(mut cluster) = machines("order", &["s1"]) else { return };
    let dir = tempfile::tempdir().unwrap();
    run_shop(&mut cluster, dir.path(), "s1");
    let systemctl = "#!/bin/sh\nif mkdir /run/asked; then echo unknown; else sleep 6; echo stopping; fi";
    cluster
        .agent("s1")
        .shell(&format!("mkdir -p /run/systemd/system /run/bin; cd /run/bin; echo '{systemctl}' >systemctl; chmod 755 systemctl"));
    cluster.signal("s1", "TERM");
    cluster.wait("the agent to end", |cluster| cluster.machine("s1").has_service_ended());
    assert_eq!(trace(dir.path()), "-web -db");
    cluster.machine("s1").shut_down();
    boot_in_order(&mut cluster, dir.path(), &["s1"]);

    cluster.cli("s1", &["job", "stop", "-detach", "shop"]);
    cluster.wait("the whole grace period to be granted", |cluster| has_event(cluster, "shop", "Waiting 2m0s before force killing"));
}

#[test]
fn after_a_boot_a_group_waits_for_its_database_on_another_machine() {
    let Some(mut cluster) = machines("apart", &["s1"]) else { return };
    cluster.add("c1");
    cluster.configure("");
    cluster.join_clients(&["c1"]);
    let dir = tempfile::tempdir().unwrap();
    run_shop(&mut cluster, dir.path(), "c1");
    for name in ["c1", "s1"] {
        cluster.machine(name).shut_down();
    }
    cluster.configure("client { enabled = true }");
    boot_in_order(&mut cluster, dir.path(), &["s1", "c1"]);
}

#[test]
fn a_card_whose_driver_is_loaded_late_is_found_and_its_task_waits_for_it() {
    let Some(mut cluster) = machines("card", &["s1"]) else { return };
    let load_driver = "mount -t tmpfs tmpfs /proc/driver; mkdir -p /proc/driver/nvidia/gpus/0000:01:00.0; cd /proc/driver/nvidia/gpus/*
                       printf 'Model: Tesla T4\\nGPU UUID: GPU-1\\n' >information";
    let script = Script { kind: "service", driver: "raw_exec", task: "resources {\n device \"nvidia/gpu\" {}\n }", ..CONTAINER };
    submit(&cluster, &script.job("model", "exec sleep 999"));
    cluster.agent("s1").shell(load_driver);
    // A change of the metadata spares the wait for the next periodic look at the machine.
    cluster.cli("s1", &["node", "meta", "apply", "driver=loaded"]);
    cluster.wait("the task", |cluster| cluster.running("model").len() == 1);

    cluster.reboot("s1");
    cluster.wait("the task to wait", |cluster| has_event(cluster, "model", "Waiting for the device GPU-1"));
    assert!(cluster.agent("s1").task_pids().is_empty());
    let wants = "/run/systemd/system/multi-user.target.wants";
    cluster.agent("s1").shell(&format!("mkdir -p {wants}; ln -s ../nvidia-cdi-refresh.service {wants}; {load_driver}"));
    cluster.wait("the task to wait again", |cluster| has_event(cluster, "model", "Waiting for nvidia-cdi-refresh"));
    assert!(cluster.agent("s1").task_pids().is_empty());
    cluster.agent("s1").shell("mkdir /run/cdi; echo 'kind: nvidia.com/gpu' >/run/nvidia.yaml; mv /run/nvidia.yaml /run/cdi");
    cluster.wait("the task", |cluster| !cluster.agent("s1").task_pids().is_empty());
}
