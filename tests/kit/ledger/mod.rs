//! A server and two nodes run a job that appends rows to a volume, while a client writes to it on both nodes.
//!
//! Two rules are checked. Every acknowledged write is in a directory that `volume status` names. No task runs on an empty or older copy,
//! unless the operator asked for that.

mod random;

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use serde_json::Value;

use crate::client::Client;
use crate::cluster::Cluster;
use crate::containers::can_run;
use crate::http::Endpoint;
use crate::wait::{comes_true, observe};
use crate::{crash, program};

pub use random::run_seed;

pub const NODES: [&str; 2] = ["c1", "c2"];

/// Each write starts three processes.
const WRITE_INTERVAL: Duration = Duration::from_millis(200);

/// A web server that appends the query to a file of its volume, and answers after a sync.
pub const STORE: &str = r##"
job "store" {
  group "g" {
    volume "v" {
      type   = "host"
      source = "rows"
      create = true
    }
    task "t" {
      driver = "exec"
      user   = "root"
      volume_mount {
        volume      = "v"
        destination = "/data"
      }
      template {
        data        = "#!/bin/sh\necho $QUERY_STRING >>/data/rows && sync /data/rows /data || exit\nprintf '\\r\\n'\ncat /data/rows\n"
        destination = "local/cgi-bin/add"
        perms       = "755"
      }
      config {
        command = "/bin/busybox"
        args    = ["httpd", "-f", "-p", "8080", "-h", "/local"]
      }
    }
  }
}
"##;

pub struct Ledger {
    clients: Vec<Client>,
    pub cluster: Cluster,
    /// The name of the job.
    pub job: String,
    history: Arc<Mutex<History>>,
    /// Has the backups and the snapshots. No fault reaches it.
    files: tempfile::TempDir,
}

#[derive(Default)]
struct History {
    acknowledged: BTreeSet<String>,
    /// The rows in the last response.
    live: BTreeSet<String>,
    /// The operator has asked for older or empty data.
    may_go_back: bool,
    violation: Option<String>,
}

impl History {
    fn add(&mut self, value: &str, response: &str) {
        // A power cut may end a response early.
        if response.lines().all(|row| row != value) {
            return;
        }
        let rows: BTreeSet<String> = response.lines().map(str::to_owned).collect();
        let missing = self.live.difference(&rows).count();
        if missing > 0 && !self.may_go_back {
            let kind = if missing == self.live.len() { "an empty volume" } else { "an older copy" };
            self.violation.get_or_insert(format!("{value} was written to {kind}, which lacks {missing} of {} rows", self.live.len()));
        }
        self.acknowledged.insert(value.to_owned());
        self.live = rows;
    }
}

impl Ledger {
    /// The job does not run yet. With `hastens_time`, clocks can be set, and a fault of a few seconds takes a node down.
    pub fn start(test: &str, hastens_time: bool) -> Option<Self> {
        let mut cluster = Cluster::new(test, &["s1", "c1", "c2"]).filter(|_| can_run(&["busybox"]))?;
        let files = tempfile::tempdir().expect("a directory");
        if hastens_time {
            cluster.preload();
            cluster.shorten_heartbeats();
        }
        cluster.configure(&format!("client {{\n backup_dirs = [{:?}]\n}}\n", files.path()));
        cluster.bootstrap("s1");
        cluster.join_clients(&NODES);
        let mut ledger = Self { clients: Vec::new(), cluster, job: "store".to_owned(), history: Arc::default(), files };
        // A restored state must have the password of all backups.
        ledger.must(&["var", "put", "backup", "password=correct-horse"]);
        ledger.cluster.add("visitor");
        ledger.clients = NODES.map(|node| ledger.client(node)).into();
        Some(ledger)
    }

    fn client(&self, node: &str) -> Client {
        let store = Endpoint::new(&format!("{}:8080", self.cluster.agent(node).ip), Duration::from_secs(3));
        let (network, history) = (self.cluster.agent("visitor").network(), Arc::clone(&self.history));
        Client::start(node, move |value| {
            observe(WRITE_INTERVAL);
            let response = network.run(|| store.request("GET", &format!("/cgi-bin/add?{value}"), ""));
            history.lock().expect("not poisoned").add(value, &response.text);
            response
        })
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("not poisoned")
    }

    /// A path that all machines share.
    pub fn file(&self, name: &str) -> String {
        self.files.path().join(name).to_string_lossy().into_owned()
    }

    /// Runs a command on the server. Both cases have all its output.
    pub fn attempt(&self, arguments: &[&str]) -> Result<String, String> {
        let output = crash::output(self.cluster.agent("s1").within("timeout").args(["60", program()]).args(arguments));
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    pub fn must(&self, arguments: &[&str]) -> String {
        self.attempt(arguments).unwrap_or_else(|text| panic!("{arguments:?}: {text}"))
    }

    pub fn submit(&self) {
        let backup = format!("create = true\nbackup {{\n target = {:?}\n cron = \"@yearly\"\n}}", self.files.path());
        let text = STORE.replace("\"store\"", &format!("{:?}", self.job)).replace("create = true", &backup);
        let text = text.replace("driver =", "kill_signal = \"SIGKILL\"\ndriver =");
        let text = text.replace("group \"g\" {", "group \"g\" {\nupdate { max_parallel = 0 }\nrestart { delay = \"1s\" }");
        fs::write(self.file("job.hcl"), text).expect("a file");
        self.must(&["job", "run", "-detach", &self.file("job.hcl")]);
    }

    /// Null if the state has no live volume of the job.
    pub fn volume(&self) -> Value {
        self.list("/v1/volumes").into_iter().find(|volume| volume["Name"] == "rows").unwrap_or_default()
    }

    /// Empty after an error.
    pub fn list(&self, path: &str) -> Vec<Value> {
        self.cluster.agent("s1").try_get(path).and_then(|(_, rows)| rows.as_array().cloned()).unwrap_or_default()
    }

    /// The volume's node, and the other one.
    pub fn nodes(&self) -> [&'static str; 2] {
        if self.volume()["NodeName"] == NODES[1] { [NODES[1], NODES[0]] } else { NODES }
    }

    /// Allows tasks to run on older or empty data, until the end of the next [`Self::wait_for_writes`].
    pub fn allow_older_data(&self) {
        self.history().may_go_back = true;
    }

    /// Waits until the job takes writes on the volume's copy, and checks the rules.
    pub fn wait_for_writes(&self) {
        self.wait_for_writes_with(|| {});
    }

    /// Calls `repair` while it waits.
    fn wait_for_writes_with(&self, mut repair: impl FnMut()) {
        let mut first: Option<(Value, usize)> = None;
        let takes_writes = comes_true(|| {
            self.check_no_task_went_back();
            repair();
            let volume = self.volume();
            let path = &volume["HostPath"];
            let rows = fs::read_to_string(format!("{}/rows", path.as_str().unwrap_or_default())).unwrap_or_default().lines().count();
            let is_settled = volume["State"] == "ready" && volume["Operation"] == "" && self.cluster.running(&self.job).len() == 1;
            let tasks: usize = NODES.iter().map(|node| usize::from(self.serves(node))).sum();
            first = first.take().filter(|(earlier, _)| earlier == path).or(Some((path.clone(), rows))).filter(|_| is_settled && tasks == 1);
            observe(WRITE_INTERVAL);
            first.as_ref().is_some_and(|(_, before)| rows >= before + 5)
        });
        assert!(takes_writes, "the job takes no writes:\n{}\n{}", self.status(), self.texts(&[&["status"], &["job", "status", &self.job]]));
        self.history().may_go_back = false;
        self.check();
    }

    /// Whether the last request to the node was acknowledged.
    fn serves(&self, node: &str) -> bool {
        let record = self.clients[usize::from(node == NODES[1])].record();
        record.acknowledged.last().map(|request| request.sent) > record.failed.last().map(|request| request.sent)
    }

    /// Waits until `status` has the text and no task runs, and checks the rules.
    pub fn wait_for_problem(&self, text: &str) {
        let is_shown = comes_true(|| {
            self.check_no_task_went_back();
            self.texts(&[&["status"]]).contains(text) && !NODES.iter().any(|node| self.serves(node))
        });
        assert!(is_shown, "no {text:?} in:\n{}", self.texts(&[&["status"]]));
        self.check();
    }

    pub fn check(&self) {
        self.check_no_task_went_back();
        let mut hidden = BTreeSet::new();
        // A node reports a renamed copy a moment later.
        let are_named = comes_true(|| {
            hidden = self.history().acknowledged.clone();
            let status = self.status();
            let named: BTreeSet<&str> = status.split([' ', '\n', '"']).map(|word| word.trim_end_matches(['.', ','])).collect();
            for directory in named.into_iter().filter(|word| word.contains("/_mkdir/")) {
                fs::read_to_string(format!("{directory}/rows")).unwrap_or_default().lines().for_each(|row| _ = hidden.remove(row));
            }
            hidden.is_empty()
        });
        assert!(are_named, "{} acknowledged writes, such as {:?}, are in no named copy:\n{}", hidden.len(), hidden.first(), self.status());
    }

    fn check_no_task_went_back(&self) {
        let violation = self.history().violation.clone();
        assert!(violation.is_none(), "{}:\n{}", violation.unwrap_or_default(), self.status());
    }

    fn status(&self) -> String {
        let deleted = self.list("/v1/volumes?deleted=true");
        let by_id =
            deleted.iter().map(|volume| self.texts(&[&["volume", "status", "-deleted", volume["ID"].as_str().unwrap_or_default()]]));
        by_id.chain([self.texts(&[&["volume", "status", "rows"]])]).collect()
    }

    fn texts(&self, commands: &[&[&str]]) -> String {
        commands.iter().map(|arguments| self.attempt(arguments).unwrap_or_else(|text| text)).collect()
    }

    /// Boots a node with an empty directory in the place of its volumes.
    pub fn boot_without_disk(&mut self, node: &str) {
        let directory = self.volumes_dir(node);
        let machine = self.cluster.machine(node);
        machine.shut_down();
        machine.power_on();
        machine.shell(&format!("mkdir -p {directory:?} && mount -t tmpfs none {directory:?}"));
        self.cluster.start(node);
    }

    pub fn volumes_dir(&self, node: &str) -> PathBuf {
        self.cluster.agent(node).data_dir().join("host_volumes")
    }
}
