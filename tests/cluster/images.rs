//! An instance that changes its node keeps its image, and stays where it is if the next node cannot download.

use std::fs;

use pannier_kit::cluster::Cluster;
use pannier_kit::containers::{Registry, can_run, write_image_with};
use pannier_kit::disk::SmallDisk;
use pannier_kit::scripts::{CONTAINER, Script};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde_json::{Value, json};

struct Site {
    registry: Registry,
    cluster: Cluster,
}

impl Site {
    /// Runs `count` instances of build 1 on the node `c1`.
    fn start(test: &str, count: u32) -> Option<Self> {
        let mut cluster = can_run(&["busybox", "docker-registry", "skopeo", "nft"]).then(|| Cluster::new(test, &["s1", "c1"]))??;
        cluster.bootstrap("s1");
        let server = cluster.agent("s1");
        server.network().enter();
        let registry = Registry::start_at(format!("{}:5000", server.ip));
        cluster.configure(&format!("plugin \"docker\" {{\nconfig {{\nregistry {:?} {{ plain_http = true }}\n}}\n}}", registry.address));
        cluster.join_clients(&["c1"]);
        let site = Self { registry, cluster };
        let image = site.push("1");
        let group = format!("count = {count}\nupdate {{ min_healthy_time = \"0s\" }}\nmigrate {{ min_healthy_time = \"0s\" }}");
        let job = Script { kind: "service", group: &group, ..CONTAINER }.job("app", "echo $BUILD; exec sleep 600");
        let job = job.replace("attempts = 0\n      mode", "attempts = 1\n delay = \"100ms\"\n mode");
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(&file, job.replace("example/shell:1", &image)).expect("the job is written");
        site.cluster.cli("s1", &["job", "run", file.path().to_str().expect("UTF-8")]);
        Some(site)
    }

    fn push(&self, build: &str) -> String {
        self.registry.push("app:latest", &json!({"Env": [format!("BUILD={build}")]}))
    }

    fn add_node(&mut self, name: &str) {
        self.cluster.add(name);
        self.cluster.join_clients(&[name]);
    }

    fn ids(&self) -> Vec<String> {
        self.cluster.running("app").iter().map(|row| row["ID"].as_str().expect("an id").to_owned()).collect()
    }

    /// The build of the only instance, once another one runs than before the act.
    fn build_after(&mut self, act: impl FnOnce(&mut Cluster, &str)) -> String {
        let before = self.ids();
        act(&mut self.cluster, &before[0]);
        let mut build = String::new();
        self.cluster.wait("the output of a new instance", |cluster| {
            let Some(new) = cluster.running("app").into_iter().find(|row| row["ID"] != before[0]) else { return false };
            build = cluster.cli("s1", &["alloc", "logs", new["ID"].as_str().expect("an id")]);
            build.ends_with('\n')
        });
        build.trim().to_owned()
    }
}

#[test]
fn only_a_requested_stop_or_a_deleted_image_deploys_a_moved_tag() {
    let Some(mut site) = Site::start("moved-tag", 1) else { return };
    site.push("2");
    let (id, logs) = (site.ids().remove(0), |cluster: &Cluster, id: &str| cluster.cli("s1", &["alloc", "logs", id]));
    site.cluster.wait("the first output", |cluster| logs(cluster, &id) == "1\n");
    site.cluster.reboot("c1");
    let statistics = format!("/v1/client/allocation/{id}/stats");
    site.cluster.wait("the node", |cluster| cluster.agent("s1").try_get(&statistics).is_some_and(|(status, _)| status == 200));
    site.cluster.wait("the restart", |cluster| logs(cluster, &id).lines().count() == 2 && cluster.running("app").len() == 1);
    assert_eq!(logs(&site.cluster, &id), "1\n1\n");

    site.add_node("c2");
    assert_eq!(site.build_after(|cluster, _| drop(cluster.cli("s1", &["node", "maintenance", "c1"]))), "1");
    site.add_node("c3");
    assert_eq!(site.build_after(|cluster, _| cluster.cut_power("c2")), "1");
    assert_eq!(site.build_after(|cluster, id| drop(cluster.cli("s1", &["alloc", "stop", id]))), "2");

    site.registry.delete("app");
    site.push("3");
    site.cluster.cli("s1", &["node", "maintenance", "-end", "c1"]);
    site.cluster.cli("s1", &["node", "drain", "-enable", "-detach", "-yes", "c3"]);
    let report = format!("/v1/node/{}/maintenance", site.cluster.node_id("c3"));
    site.cluster.wait("the failed download", |cluster| cluster.get(&report).to_string().contains("the image that the job has run"));
    assert_eq!(site.build_after(|cluster, _| cluster.cut_power("c3")), "3");
    let instance = site.cluster.running("app").remove(0);
    assert!(instance["TaskStates"].to_string().contains("the image of the earlier instances is not available"), "{instance}");
}

#[test]
fn the_end_of_a_maintenance_interrupts_no_service() {
    let Some(mut site) = Site::start("no-registry", 2) else { return };
    for job in ["one", "two"] {
        site.cluster.run_job(job, 1);
        site.cluster.wait("a single instance", |cluster| cluster.get(&format!("/v1/job/{job}"))["Stable"] == true);
    }
    site.add_node("c2");
    let before = site.ids();
    let end = |site: &Site| -> Value {
        serde_json::from_str(&site.cluster.cli("s1", &["node", "maintenance", "-end", "-json", "c2"])).expect("JSON")
    };
    site.registry.stop();
    let run = end(&site);
    let cause = run["Moves"][0]["StatusDescription"].as_str().expect("a description");
    assert!(cause.contains("download on the target has failed") && cause.contains(&site.registry.address), "{run}");
    assert_eq!((site.ids(), run["Pinned"].to_string().matches("its only instance").count()), (before, 2), "{run}");

    site.registry.launch();
    let run = end(&site);
    assert!(run["Moves"].as_array().is_some_and(|moves| moves.len() == 1 && moves[0]["Status"] == "done"), "{run}");
}

#[test]
fn a_push_goes_to_another_node_if_the_first_has_no_room() {
    let Some(mut cluster) = can_run(&["busybox"]).then(|| Cluster::of_servers("full-holder", &["s1", "c1", "c2"])).flatten() else {
        return;
    };
    let small = SmallDisk::at(cluster.agent("c1").data_dir());
    cluster.join_clients(&["c1"]);
    let push = |cluster: &Cluster, name: &str, bytes: usize| {
        let mut noise = vec![0; bytes];
        SystemRandom::new().fill(&mut noise).unwrap();
        let archive = cluster.agent("s1").data_dir().join("image.tar");
        write_image_with(&archive, name, &[("noise", &noise)]);
        cluster.cli("s1", &["image", "push", archive.to_str().expect("UTF-8")])
    };
    cluster.join_clients(&["c2"]);
    // An eligible node is asked first.
    cluster.cli("s1", &["node", "eligibility", "-disable", "c2"]);
    small.leave_mib(10);

    let pushed = push(&cluster, "till:1", 6 << 20);
    assert!(pushed.contains("to c2:"), "{pushed}");
    let node = format!("/v1/node/{}", cluster.node_id("c1"));
    cluster.wait("the report of the full node", |cluster| cluster.get(&node).to_string().contains("has no space for"));
}
