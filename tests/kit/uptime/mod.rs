//! Three machines are servers, nodes and ingresses. A service has two instances, and a visitor sends requests through each machine.
//!
//! Two rules are checked. A planned act fails no request. Requests never fail for a minute without a condition that names the cause.

mod random;

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::client::{Client, Request};
use crate::cluster::Cluster;
use crate::http::Endpoint;
use crate::site::{plain, site};
use crate::wait::{comes_true, observe};
use crate::{crash, program};

pub use random::run_seed;

pub const MACHINES: [&str; 3] = ["s1", "s2", "s3"];

/// The configuration of a machine with all three roles.
pub const MACHINE: &str = r#"
server { enabled = true }
client { enabled = true }
ingress { enabled = true }
"#;

const HOST: &str = "shop.test";
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const UNEXPLAINED_LIMIT: Duration = Duration::from_secs(60);

pub struct Shop {
    visitors: BTreeMap<&'static str, Client>,
    pub cluster: Cluster,
    /// No fault reaches it.
    files: tempfile::TempDir,
}

impl Shop {
    /// Returns when version 0 answers.
    pub fn open(test: &str) -> Option<Self> {
        let mut cluster = Cluster::new(test, &MACHINES)?;
        cluster.configure(MACHINE);
        cluster.form();
        cluster.add("visitor");
        cluster.wait("the nodes", |cluster| MACHINES.iter().all(|name| cluster.node_status(name) == "ready"));
        let mut shop = Self { visitors: BTreeMap::new(), cluster, files: tempfile::tempdir().expect("a directory") };
        shop.must(&["job", "run", &shop.write_job(&shop.job(0))]);
        MACHINES.into_iter().for_each(|machine| shop.visit(machine));
        Some(shop)
    }

    /// The instances answer with 500 while the file `broken` exists.
    fn job(&self, version: usize) -> String {
        let status = format!(r#"(500 if os.path.exists('{}') else 200, len(body)"#, self.files.path().join("broken").display());
        let text = site("shop", &version.to_string(), &plain(HOST), "count = 2\nmigrate { min_healthy_time = \"1s\" }");
        text.replace("200 OK", "%d OK").replace("(len(body)", &status)
    }

    /// Returns the path.
    pub fn write_job(&self, text: &str) -> String {
        let path = self.files.path().join("job.hcl");
        fs::write(&path, text).expect("a file");
        path.to_string_lossy().into_owned()
    }

    /// Runs a command on the first machine that is on. Both cases have all its output.
    pub fn attempt(&self, arguments: &[&str]) -> Result<String, String> {
        let agent = MACHINES.iter().map(|name| self.cluster.agent(name)).find(|agent| agent.is_on()).expect("a machine");
        let output = crash::output(agent.within("timeout").args(["150", program()]).args(arguments));
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    pub fn must(&self, arguments: &[&str]) -> String {
        self.attempt(arguments).unwrap_or_else(|text| panic!("{arguments:?}: {text}\n{}", self.report()))
    }

    /// Sends requests through a machine from the moment that it answers, as a load balancer would.
    pub fn visit(&mut self, machine: &'static str) {
        let ingress =
            Endpoint { host: HOST.to_owned(), ..Endpoint::new(&format!("{}:80", self.cluster.agent(machine).ip), REQUEST_TIMEOUT) };
        let network = self.cluster.agent("visitor").network();
        // The ingress does not repeat a POST that it has sent.
        let send = move |_: &str| {
            observe(REQUEST_INTERVAL);
            network.run(|| ingress.request("POST", "/", "order"))
        };
        assert!(comes_true(|| send("").status == 200), "{machine} does not answer:\n{}", self.report());
        self.visitors.insert(machine, Client::start(machine, send));
    }

    /// Sends no further requests through a machine. None may have failed.
    pub fn leave(&mut self, machine: &str) {
        let failed = self.visitors.remove(machine).expect("a visitor").stop().failed;
        self.assert_none(&failed);
    }

    /// Waits until the site is healthy, and checks that no request has failed.
    pub fn check_no_request_failed(&self) {
        self.wait_until_healthy();
        self.visitors.values().for_each(|visitor| self.assert_none(&visitor.record().failed));
    }

    fn assert_none(&self, failed: &[Request]) {
        if let Some(first) = failed.first() {
            panic!("{} requests have failed, the first {:?} ago: {first:?}\n{}", failed.len(), first.sent.elapsed(), self.report());
        }
    }

    fn wait_until_healthy(&self) {
        let is_healthy = || {
            let (servers, nodes) = (self.cluster.get("/v1/operator/autopilot/health"), self.cluster.get("/v1/nodes"));
            let allocations = self.cluster.get("/v1/job/shop/allocations");
            servers["FailureTolerance"] == 1
                && rows(&nodes).iter().all(|node| node["Status"] == "ready" && node["Suspect"] != true)
                && rows(&allocations).iter().filter(|row| row["ClientStatus"] == "running" || row["ClientStatus"] == "pending").count() == 2
                && self.cluster.running("shop").len() == 2
                && rows(&self.cluster.get("/v1/ingress/routes")[0]["Instances"]).len() == 2
                && self.cluster.get("/v1/job/shop/deployment")["Status"] != "running"
        };
        let stays_healthy = || is_healthy() && self.serves_for(Duration::from_secs(2)) && is_healthy();
        assert!(comes_true(stays_healthy), "the site is not healthy:\n{}", self.report());
    }

    /// Whether all visitors are served during the next `time`.
    fn serves_for(&self, time: Duration) -> bool {
        let began = Instant::now();
        observe(time);
        self.has_served_since(began)
    }

    fn has_served_since(&self, began: Instant) -> bool {
        self.visitors.values().map(Client::record).all(|record| {
            record.failed.iter().all(|request| request.sent + request.response.took < began)
                && record.acknowledged.iter().any(|request| request.sent > began)
        })
    }

    /// Waits until requests succeed in spite of a fault, or until a condition has one of the `causes`.
    fn check_failures_are_explained(&self, causes: &[&str]) {
        let began = Instant::now();
        // A node is declared down later than its requests begin to fail.
        let calm = Duration::from_secs(30);
        loop {
            let (asked, serves) = (began.elapsed(), self.serves_for(Duration::from_secs(2)));
            let conditions = self.conditions();
            let has_recovered = began.elapsed() > calm && self.has_served_since(began + began.elapsed().saturating_sub(calm / 2));
            if has_recovered || (!serves && causes.iter().any(|cause| conditions.contains(cause))) {
                println!("  after {asked:.0?}, served {has_recovered}: {conditions}");
                return;
            }
            assert!(serves || asked < UNEXPLAINED_LIMIT, "requests fail, and none of {causes:?} is named:\n{}", self.report());
        }
    }

    fn conditions(&self) -> String {
        let conditions = self.cluster.get("/v1/alerts");
        rows(&conditions).iter().map(|row| format!("{} {}", row["Title"], row["Cause"])).collect::<Vec<_>>().join("; ")
    }

    fn report(&self) -> String {
        let commands = [&["status"][..], &["job", "status", "shop"]].map(|arguments| self.attempt(arguments).unwrap_or_else(|text| text));
        let logs = MACHINES.map(|name| format!("--- {name}\n{}", self.cluster.agent(name).log()));
        commands.concat() + &logs.concat()
    }
}

fn rows(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
