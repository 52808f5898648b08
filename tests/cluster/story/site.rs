//! What the guide expects to be there: three empty machines, and the services outside of them.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;

use pannier_kit::acme::{self, TestCa};
use pannier_kit::builders::Builder;
use pannier_kit::cluster::Cluster;
use pannier_kit::comes_true;
use pannier_kit::containers::{Registry, can_run, postgres_files};
use pannier_kit::git::Repository;
use pannier_kit::webhook::Webhook;
use serde_json::{Value, json};

use super::terminal::{SCRIPTS, Terminal};
use crate::network;

const NAMES: [&str; 3] = ["m1", "m2", "m3"];

/// The address of the machine with the CA, the name server, the registry, the bucket, the webhook, the pipeline and the visitors.
const OUTSIDE: &str = "10.77.0.4";

/// The application's images, without their tags.
pub const IMAGES: &str = "10.77.0.4:5000/shop";

/// An image that has a shell and no entry point.
pub const ALPINE: &str = "10.77.0.4:5000/alpine:3";

/// What differs from the first guides of a team and of a fleet. Beside these, [`agent_settings`] are added, and `systemctl.py` stands
/// in for systemd.
pub const SUBSTITUTIONS: [(&str, &str); 4] = [
    ("10.0.0.", "10.77.0."),
    ("s3://", "http://10.77.0.4:9000/"),
    ("-webhook https://hooks.slack.com/", "-format slack -webhook http://10.77.0.4:8000/"),
    // The bad release would take this much longer.
    ("start_period: 1m", "start_period: 0s"),
];

/// What else differs from the first guide of a team.
pub const DATABASE_SUBSTITUTIONS: [(&str, &str); 2] = [("postgres:17", "10.77.0.4:5000/postgres:17"), ("=PASSWORD", "=Xk39fq2z")];

/// The password of the database in [`DATABASE_SUBSTITUTIONS`].
pub const DB_PASSWORD: &str = "Xk39fq2z";

/// The image of a release of the application. The project's Dockerfile only names it.
pub fn image(release: &str) -> String {
    format!("{IMAGES}:{release}")
}

/// The test's CA, its registry without TLS, and a control group for each machine, since they share a kernel.
fn agent_settings(ca: &TestCa, cgroup: &str) -> String {
    let registry = format!("plugin \"docker\" {{\nconfig {{\nregistry \"{OUTSIDE}:5000\" {{ plain_http = true }}\n}}\n}}\n");
    ca.settings("").replace("accept_terms = true", "") + &registry + &format!("client {{ cgroup_parent = {cgroup:?} }}\n")
}

pub struct Site {
    pub repository: Repository,
    pub webhook: Webhook,
    pub registry: Registry,
    /// All machines share it.
    _builder: Builder,
    _ca: TestCa,
    /// Only the machines: the guide starts their agents. It is dropped last.
    pub cluster: Cluster,
}

impl Site {
    /// `None`: a program is missing, which is reported.
    pub fn new() -> Option<Self> {
        Self::with_builder(Builder::docker)
    }

    pub fn with_builder(builder: fn(&str) -> Option<Builder>) -> Option<Self> {
        let programs = ["busybox", "docker-registry", "git", "mkfs.btrfs", "nft", "python3", "rclone", "skopeo", "unshare"];
        if !can_run(&programs) || !acme::is_installed() || !network::is_possible() {
            return None;
        }
        let programs = pannier_kit::servers::postgres()?;
        let (server_files, client_files) = (postgres_files(&programs, true), postgres_files(&programs, false));
        let cluster = Cluster::new("story", &["m1", "m2", "m3", "outside"])?;
        cluster.agent("outside").network().enter();

        // In a zone file, a line that begins with a space is another record of the same name.
        let addresses = NAMES.map(|name| cluster.agent(name).ip.clone()).join("\n A ");
        let within = |program: &str| cluster.agent("outside").within(program);
        let mut ca = TestCa::new(&within, OUTSIDE, &addresses);
        ca.start(&within, false);

        let registry = Registry::start_at(format!("{OUTSIDE}:5000"));
        let script = |name: &str| fs::read_to_string(format!("{SCRIPTS}/{name}")).expect("a script");
        let (path, postgres) = (format!("PATH=/bin:{programs}"), script("postgres.sh"));
        let environment = [path.clone(), "PGHOST=/tmp".to_owned(), format!("ENTRYPOINT={postgres}")];
        let config = json!({"Env": environment, "Entrypoint": ["sh", "-c", postgres], "StopSignal": "SIGINT"});
        registry.push_with("postgres:17-trixie", &config, &server_files);
        registry.push_with("alpine:3", &json!({"Env": ["PATH=/bin"]}), &[]);
        for release in ["1.0", "1.1", "1.2"] {
            // It ends at once, so a request in flight would fail.
            let (environment, shop) = ([path.clone(), format!("RELEASE={release}")], script("shop.sh"));
            let config = json!({"Env": environment, "Entrypoint": ["sh", "-c", shop, "sh"], "StopSignal": "SIGKILL"});
            registry.push_with(&format!("shop:{release}"), &config, &client_files);
        }

        let builder = builder(&registry.address)?;
        let outside = Terminal(cluster.agent("outside"));
        outside.prepare(OUTSIDE, &builder);
        fs::copy(ca.path("root.pem"), outside.0.dir().join("roots.pem")).expect("the CA's root");
        outside.run("git config --global user.name Ann\ngit config --global user.email ann@example.org\nmkdir -p s3/acme-backups");
        outside.run(&format!("rclone serve s3 --config '' --auth-key KEY_ID,KEY_SECRET --addr {OUTSIDE}:9000 s3 >s3.log 2>&1 &"));
        assert!(comes_true(|| TcpStream::connect((OUTSIDE, 9000)).is_ok()));
        let webhook = Webhook::default();
        webhook.listen_on(&format!("{OUTSIDE}:8000"));

        for machine in NAMES.map(|name| cluster.agent(name)) {
            Terminal(machine).prepare(OUTSIDE, &builder);
            fs::write(machine.dir().join("site.hcl"), agent_settings(&ca, &machine.cgroup)).expect("the settings");
            Terminal(machine).run("mv site.hcl /etc/pannier.d");
        }
        Some(Self { repository: Repository::create(), webhook, registry, _builder: builder, _ca: ca, cluster })
    }

    /// After each push, the Git server runs the step in a new clone. `git push` waits for it, and prints
    /// its output and exit code.
    pub fn add_pipeline(&self, variables: &str, step: &str) {
        let hook = self.repository.work().join("../shop.git/hooks/post-receive");
        let checkout = "unset GIT_DIR\nclone=$(mktemp -d)\ngit clone -q . \"$clone\"\ncd \"$clone\"\nHOME=$(mktemp -d)";
        fs::create_dir_all(hook.parent().expect("a directory")).expect("the directory of hooks");
        fs::write(&hook, format!("#!/bin/sh\n{checkout}\nset -a\n{variables}{step}echo \"exit code $?\"\n")).expect("the hook");
        fs::set_permissions(hook, fs::Permissions::from_mode(0o755)).expect("the mode is set");
    }

    /// The allocations of the project `shop` that run, and are not being stopped.
    pub fn running(&self) -> Vec<Value> {
        let (_, list) = self.machines()[0].1.try_run("pannier operator api /v1/job/shop/allocations");
        let allocations: Vec<Value> = serde_json::from_str(&list).expect("a list of allocations");
        allocations.into_iter().filter(|row| row["ClientStatus"] == "running" && row["DesiredStatus"] == "run").collect()
    }

    /// The name of the machine that runs the database.
    pub fn database_machine(&self) -> String {
        let database = self.running().into_iter().find(|row| row["TaskGroup"] == "db").expect("the database runs");
        database["NodeName"].as_str().expect("a name").to_owned()
    }

    pub fn outside(&self) -> Terminal<'_> {
        Terminal(self.cluster.agent("outside"))
    }

    /// Those that are switched on, with their names.
    pub fn machines(&self) -> Vec<(&'static str, Terminal<'_>)> {
        NAMES.into_iter().map(|name| (name, Terminal(self.cluster.agent(name)))).filter(|(_, terminal)| terminal.0.is_on()).collect()
    }
}
