//! Three machines that run the example `patroni.nomad.hcl`, and a visitor's machine that writes to the primary.

use std::time::Duration;

use crate::client::Client;
use crate::cluster::Cluster;
use crate::http::HttpResponse;
use crate::namespace::Namespace;
use crate::servers::{overlay_usr, postgres, unpacked};
use crate::wait::{comes_true_within, observe};

pub const PORT: u16 = 5433;
pub const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
pub const PASSWORD: &str = "it's a \"secret\"";

/// The time limit for connecting to one of several machines. It is short, because a dead machine delays the attempt at the next one.
const SEARCH_SECONDS: u32 = 2;

/// The time limit for connecting to the known primary, which may be busy.
const CONNECT_SECONDS: u32 = 15;

pub struct Patroni {
    pub cluster: Cluster,
    /// The directory with the programs of Postgres.
    pub programs: String,
}

/// Runs SQL on the first of `hosts` that accepts writes. Returns its output, or why it has failed.
fn sql(network: &Namespace, programs: &str, hosts: &str, port: u16, connect_seconds: u32, statement: &str) -> Result<String, String> {
    let target = format!("host={hosts} port={port} user=postgres connect_timeout={connect_seconds} target_session_attrs=read-write");
    let total_seconds = (4 * connect_seconds).to_string();
    let mut command = network.command("timeout");
    command.args(["--verbose", &total_seconds, &format!("{programs}/psql"), "-XAtq", &target, "-c", statement]);
    let output = command.env("PGPASSWORD", PASSWORD).output().expect("psql runs");
    if !output.status.success() {
        return Err(format!("psql to {hosts} failed ({}): {}", output.status, String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

impl Patroni {
    /// Returns `None` if this machine lacks something, which is reported.
    pub fn start(test: &str) -> Option<Self> {
        let programs = postgres()?;
        overlay_usr(&unpacked("patroni")?);
        let mut cluster = Cluster::new(test, &[&SERVERS[..], &["visitor"]].concat())?;
        cluster.configure("server { enabled = true }\nclient { enabled = true }\ningress { enabled = true }\nports { consul = 8500 }");
        cluster.form();
        cluster.wait("the nodes", |cluster| SERVERS.iter().all(|name| cluster.node_status(name) == "ready"));
        cluster.cli("s1", &["var", "put", "nomad/jobs/patroni", &format!("password={PASSWORD}"), "replication_password=other"]);
        cluster.cli("s1", &["job", "run", "-detach", "-var", &format!("programs={programs}"), "jobspecs/patroni.nomad.hcl"]);
        let site = Self { cluster, programs };
        site.wait_for_replicas();
        site.or_fail(site.sql("create table rows (value text)"));
        Some(site)
    }

    /// The machine to which the service's name leads. The test fails unless there is exactly one.
    pub fn primary(&self) -> String {
        self.or_fail(self.resolve_primary())
    }

    fn resolve_primary(&self) -> Result<String, String> {
        let server = self.running_server();
        // With a second try, dig would print a warning before the address.
        let found = self.cluster.agent(server).shell("dig +short +time=15 +tries=1 -p 8600 @127.0.0.1 postgres.service.consul || true");
        let primary = SERVERS.into_iter().find(|name| self.cluster.agent(name).ip == found.trim());
        primary.map(str::to_owned).ok_or_else(|| format!("{server} resolves postgres.service.consul to {found:?}"))
    }

    fn sql(&self, statement: &str) -> Result<String, String> {
        let primary = self.resolve_primary()?;
        let network = self.cluster.agent("visitor").network();
        sql(&network, &self.programs, &self.cluster.agent(&primary).ip, PORT, CONNECT_SECONDS, statement)
    }

    fn or_fail(&self, result: Result<String, String>) -> String {
        result.unwrap_or_else(|reason| panic!("{reason}\n{}", self.logs()))
    }

    /// Waits until the service's name leads to another machine than `old`.
    pub fn wait_for_successor(&self, old: &str) {
        let has_moved = comes_true_within(Duration::from_secs(120), || self.resolve_primary().is_ok_and(|new| new != old));
        assert!(has_moved, "{old} has no successor: {:?}\n{}", self.resolve_primary(), self.logs());
    }

    /// Waits until both replicas follow the primary, one of them synchronously.
    pub fn wait_for_replicas(&self) {
        let states = || self.sql("select sync_state from pg_stat_replication where state = 'streaming' order by 1");
        let both_follow = comes_true_within(Duration::from_secs(240), || states().is_ok_and(|found| found == "async\nsync\n"));
        assert!(both_follow, "the replicas: {:?}\n{}", states(), self.logs());
    }

    /// Runs SQL on whichever machine accepts writes at this port. So it would also find a second primary.
    pub fn connection(&self, port: u16) -> impl Fn(&str) -> Option<String> + use<> {
        let (network, programs) = (self.cluster.agent("visitor").network(), self.programs.clone());
        let hosts = SERVERS.map(|name| self.cluster.agent(name).ip.clone()).join(",");
        move |statement| sql(&network, &programs, &hosts, port, SEARCH_SECONDS, statement).ok()
    }

    pub fn writer(&self, port: u16) -> Client {
        let connection = self.connection(port);
        Client::start("row", move |value| {
            // Each connection starts two processes.
            observe(Duration::from_millis(200));
            let is_confirmed = connection(&format!("insert into rows values ('{value}')")).is_some();
            HttpResponse { status: if is_confirmed { 200 } else { 0 }, text: String::new(), took: Duration::ZERO, retry_after: None }
        })
    }

    pub fn stored(&self) -> String {
        self.or_fail(self.sql("select value from rows"))
    }

    fn running_server(&self) -> &'static str {
        SERVERS.into_iter().find(|name| self.cluster.agent(name).service_pid().is_some()).expect("a server")
    }

    pub fn logs(&self) -> String {
        let server = self.running_server();
        self.cluster.cli(server, &["job", "logs", "-tail", "80", "patroni"]) + &self.cluster.cli(server, &["job", "status", "patroni"])
    }
}
