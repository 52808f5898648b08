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

pub struct Patroni {
    pub cluster: Cluster,
    /// The directory with the programs of Postgres.
    pub programs: String,
}

/// Runs SQL on the first of `hosts` that accepts writes. Returns its output if it has succeeded.
fn sql(network: &Namespace, programs: &str, hosts: &str, port: u16, statement: &str) -> Option<String> {
    let target = format!("host={hosts} port={port} user=postgres connect_timeout=2 target_session_attrs=read-write");
    let mut command = network.command("timeout");
    let output = command.args(["8", &format!("{programs}/psql"), "-XAtq", &target, "-c", statement]).env("PGPASSWORD", PASSWORD).output();
    output.ok().filter(|output| output.status.success()).map(|output| String::from_utf8_lossy(&output.stdout).into_owned())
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
        site.sql("create table rows (value text)").expect("a table");
        Some(site)
    }

    /// The machine to which the service's name leads.
    pub fn primary(&self) -> Option<String> {
        let asked = SERVERS.iter().map(|name| self.cluster.agent(name)).find(|agent| agent.service_pid().is_some())?;
        let found = asked.shell("dig +short +time=1 -p 8600 @127.0.0.1 postgres.service.consul || true");
        SERVERS.iter().find(|name| self.cluster.agent(name).ip == found.trim()).map(|name| (*name).to_owned())
    }

    fn sql(&self, statement: &str) -> Option<String> {
        sql(&self.cluster.agent("visitor").network(), &self.programs, &self.cluster.agent(&self.primary()?).ip, PORT, statement)
    }

    /// Waits until both replicas follow the primary, one of them synchronously.
    pub fn wait_for_replicas(&self) {
        let states = || self.sql("select sync_state from pg_stat_replication where state = 'streaming' order by 1");
        assert!(comes_true_within(Duration::from_secs(240), || states().as_deref() == Some("async\nsync\n")), "{}", self.logs());
    }

    /// Runs SQL on whichever machine accepts writes at this port. So it would also find a second primary.
    pub fn connection(&self, port: u16) -> impl Fn(&str) -> Option<String> + use<> {
        let (network, programs) = (self.cluster.agent("visitor").network(), self.programs.clone());
        let hosts = SERVERS.map(|name| self.cluster.agent(name).ip.clone()).join(",");
        move |statement| sql(&network, &programs, &hosts, port, statement)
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
        self.sql("select value from rows").expect("the rows")
    }

    pub fn logs(&self) -> String {
        let server = SERVERS.iter().find(|name| self.cluster.agent(name).service_pid().is_some()).expect("a server");
        self.cluster.cli(server, &["job", "logs", "-tail", "80", "patroni"]) + &self.cluster.cli(server, &["job", "status", "patroni"])
    }
}
