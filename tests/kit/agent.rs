//! Starts real agents for tests: the built binary on a free loopback port, with its own directories and cgroups. They are removed
//! afterwards, even if the test fails.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use serde_json::Value;

use crate::http::exchange;
use crate::process::{last_lines, parent_of};
use crate::wait::{TIMEOUT, comes_true, comes_true_within, poll};
use crate::{cgroups, crash, free_port, program, program_for, signal};

/// An agent whose data directory survives its restarts.
pub struct TestAgent {
    child: Option<Child>,
    pub port: u16,
    pub dir: tempfile::TempDir,
    pub cgroup_parent: String,
    /// Whether the agent gets a data directory. It then leaves its tasks running when it stops.
    keeps_data: bool,
    /// The arguments `-dev`, or those for a configuration file.
    mode: Vec<String>,
    extra: Vec<String>,
    /// Variables for the agent's process.
    pub env: Vec<(String, String)>,
    /// The token for requests. Servers require it if a node forwards a request to them.
    pub token: String,
    /// A link to the program, to start it under another name.
    pub link: Option<PathBuf>,
    /// A data directory outside of `dir`.
    pub other_data_dir: Option<PathBuf>,
}

impl TestAgent {
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a dev agent with additional arguments. Its data survives a restart.
    pub fn start_with(extra: &[&str]) -> Self {
        let mut agent = Self::new(extra);
        agent.launch();
        agent
    }

    /// Starts a dev agent that stores nothing. Its tasks end with it.
    pub fn start_temporary() -> Self {
        let mut agent = Self::new(&[]);
        agent.keeps_data = false;
        agent.launch();
        agent
    }

    /// Starts an agent from a configuration file, as in production.
    pub fn start_persistent(configuration: &str) -> Self {
        let mut agent = Self::persistent(configuration, &[]);
        agent.launch();
        agent
    }

    /// Prepares such an agent with additional arguments, without starting it.
    pub fn persistent(configuration: &str, extra: &[&str]) -> Self {
        let mut agent = Self::new(extra);
        let path = agent.dir.path().join("agent.hcl");
        fs::write(&path, configuration).expect("the configuration is written");
        agent.mode = vec!["-config".to_owned(), path.to_str().expect("UTF-8").to_owned()];
        agent
    }

    /// Prepares a dev agent without starting it; see [`Self::start_with`].
    pub fn new(extra: &[&str]) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let ordinal = COUNT.fetch_add(1, Ordering::Relaxed);
        Self {
            child: None,
            port: free_port(),
            dir: tempfile::Builder::new().prefix("pannier-test-").tempdir().expect("a temporary directory"),
            cgroup_parent: format!("pannier-test-{}-{ordinal}", std::process::id()),
            keeps_data: true,
            mode: vec!["-dev".to_owned()],
            extra: extra.iter().map(|arg| (*arg).to_owned()).collect(),
            env: Vec::new(),
            token: String::new(),
            link: None,
            other_data_dir: None,
        }
    }

    /// Adds arguments for the next start.
    pub fn add_arguments(&mut self, extra: &[&str]) {
        self.extra.extend(extra.iter().map(|arg| (*arg).to_owned()));
    }

    /// Starts the process, with the same directory and port as before.
    pub fn launch(&mut self) {
        if let Some(status) = self.launch_or_end() {
            panic!("the agent ended with {status}:\n{}", self.log());
        }
    }

    /// Like [`Self::launch`], but the process may exit before it is ready. Returns its exit status in that case.
    pub fn launch_or_end(&mut self) -> Option<ExitStatus> {
        assert!(self.child.is_none(), "the agent runs already");
        self.child = Some(self.command().spawn().expect("the agent starts"));
        let mut status = None;
        let is_ready = |nodes: Value| nodes.as_array().is_some_and(|nodes| nodes.iter().any(|node| node["Status"] == "ready"));
        let has_settled = comes_true(|| {
            status = self.ended();
            status.is_some() || self.try_get("/v1/nodes").is_ok_and(|(code, nodes)| code == 200 && is_ready(nodes))
        });
        assert!(has_settled, "the agent did not become ready:\n{}", self.log());
        status
    }

    /// The exit status, if the process has ended by itself.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().expect("the agent can be waited for")?;
        self.child = None;
        crash::check_status(status, || self.log());
        Some(status)
    }

    /// Whether the agent was started and its end has not been noticed.
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// The agent's command line, for tests that want it to fail.
    pub fn command(&self) -> Command {
        let log = File::options().create(true).append(true).open(self.log_path()).expect("the log opens");
        let mut command = Command::new(self.link.as_deref().unwrap_or(Path::new(program_for(&self.env))));
        command
            .arg("agent")
            .args(&self.mode)
            .args(["-http-port", &self.port.to_string()])
            .args(["-cgroup-parent", &self.cgroup_parent])
            .args(&self.extra)
            // The agent's temporary directories are below that of the test.
            .env("TMPDIR", self.dir.path())
            .envs(self.env.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("the log opens"))
            .stderr(log);
        if self.keeps_data {
            command.arg("-data-dir").arg(self.data_dir());
        }
        command
    }

    pub fn data_dir(&self) -> PathBuf {
        self.other_data_dir.clone().unwrap_or_else(|| self.dir.path().join("data"))
    }

    pub fn log_path(&self) -> PathBuf {
        self.dir.path().join("agent.log")
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the agent runs").id()
    }

    /// Sends SIGKILL to the agent only. Tasks and shims continue.
    pub fn kill_agent(&mut self) {
        let mut child = self.child.take().expect("the agent runs");
        child.kill().expect("SIGKILL");
        crash::check_status(child.wait().expect("the agent is reaped"), || self.log());
    }

    /// Ends the agent, its shims and tasks at once, removes their cgroups and mounts, and makes the records of the tasks those of an earlier
    /// boot. [`Self::launch`] starts it again. Unlike a [`crate::machine::Machine`], it keeps unsynced data.
    #[cfg(feature = "product")]
    pub fn cut_power(&mut self) {
        self.kill_agent();
        sweep(&self.cgroup_parent, self.dir.path());
        for run_dir in fs::read_dir(self.data_dir().join("client/run")).into_iter().flatten().flatten() {
            let path = run_dir.path().join(pannier_runtime::shim::record::STATE_FILE);
            let Ok(text) = fs::read_to_string(&path) else { continue };
            let mut state: Value = serde_json::from_str(&text).expect("the shim's record is JSON");
            state["boot_id"] = "an earlier boot".into();
            fs::write(path, state.to_string()).expect("the record is written");
        }
    }

    /// Sends SIGINT, like Ctrl-C.
    pub fn interrupt(&mut self) -> ExitStatus {
        signal(self.pid(), "INT");
        poll(TIMEOUT, || self.ended()).unwrap_or_else(|| panic!("the agent does not stop:\n{}", self.log()))
    }

    pub fn address(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Runs the CLI against this agent.
    pub fn cli(&self, args: &[&str]) -> Output {
        crash::output(Command::new(program()).args(args).env("NOMAD_ADDR", self.address()).stdin(Stdio::null()))
    }

    /// Runs the CLI and returns its standard output; it must succeed.
    pub fn cli_ok(&self, args: &[&str]) -> String {
        let output = self.cli(args);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{args:?}: {}\n{text}{}", output.status, String::from_utf8_lossy(&output.stderr));
        text
    }

    pub fn try_request(&self, method: &str, path: &str, body: &str) -> std::io::Result<(u16, String)> {
        self.try_request_with("", method, path, body)
    }

    /// Sends a request with additional `headers`. Each header must end with a line break.
    pub fn try_request_with(&self, headers: &str, method: &str, path: &str, body: &str) -> std::io::Result<(u16, String)> {
        let stream = TcpStream::connect(("127.0.0.1", self.port))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let headers = format!("x-nomad-token: {}\r\n{headers}", self.token);
        exchange(stream, "localhost", &headers, method, path, body).map(|response| (response.status, response.text))
    }

    pub fn try_get(&self, path: &str) -> std::io::Result<(u16, Value)> {
        let (status, body) = self.try_request("GET", path, "")?;
        Ok((status, serde_json::from_str(&body).unwrap_or(Value::String(body))))
    }

    pub fn get(&self, path: &str) -> Value {
        let (status, value) = self.try_get(path).expect("the agent answers");
        assert_eq!(status, 200, "GET {path}: {value}");
        value
    }

    pub fn put(&self, path: &str, body: &Value) -> Value {
        let (status, text) = self.try_request("PUT", path, &body.to_string()).expect("the agent answers");
        assert_eq!(status, 200, "PUT {path}: {text}");
        serde_json::from_str(&text).unwrap_or(Value::Null)
    }

    /// Writes a jobspec and runs it without waiting for its allocations.
    pub fn run_job(&self, hcl: &str) {
        let path = self.dir.path().join("job.nomad.hcl");
        fs::write(&path, hcl).expect("the jobspec is written");
        self.cli_ok(&["job", "run", "-detach", path.to_str().expect("UTF-8")]);
    }

    /// The allocations of a job, in the form of the API's lists.
    pub fn allocations(&self, job: &str) -> Vec<Value> {
        self.get(&format!("/v1/job/{job}/allocations")).as_array().cloned().unwrap_or_default()
    }

    pub fn count(&self, job: &str, status: &str) -> usize {
        self.allocations(job).iter().filter(|row| row["ClientStatus"] == status).count()
    }

    /// Waits until `job` has exactly `count` allocations in `status`.
    pub fn wait_count(&self, job: &str, status: &str, count: usize) {
        self.wait(&format!("{count} x {status} of {job}"), || self.count(job, status) == count);
    }

    /// Waits for a condition. Shows the agent's log if it does not come true.
    pub fn wait(&self, what: &str, condition: impl FnMut() -> bool) {
        assert!(comes_true(condition), "waited in vain for: {what}\n{}", last_lines(&self.log(), 40));
    }

    /// All processes in the cgroups of this agent's tasks. Reads them from the kernel, not from the agent.
    pub fn task_pids(&self) -> Vec<u32> {
        cgroups::task_pids(&self.cgroup_parent)
    }

    /// The first process of each task: those in [`Self::task_pids`] whose parent is not.
    pub fn main_pids(&self) -> Vec<u32> {
        let pids = self.task_pids();
        pids.iter().copied().filter(|pid| parent_of(*pid).is_some_and(|parent| !pids.contains(&parent))).collect()
    }

    /// The agent's cgroups in all hierarchies.
    pub fn cgroups(&self) -> Vec<PathBuf> {
        cgroups::of_agent(&self.cgroup_parent)
    }
}

impl Drop for TestAgent {
    fn drop(&mut self) {
        let status = self.child.take().and_then(|mut child| {
            signal(child.id(), "INT");
            let _ = comes_true_within(Duration::from_secs(20), || !matches!(child.try_wait(), Ok(None)));
            let _ = child.kill();
            child.wait().ok()
        });
        sweep(&self.cgroup_parent, self.dir.path());
        self.other_data_dir.iter().for_each(|dir| sweep(&self.cgroup_parent, dir));
        crash::check_log(&self.log());
        if let Some(status) = status {
            crash::check_status(status, || self.log());
        }
    }
}

/// Removes what a killed agent left behind: processes in its cgroups, shims with its directory, the cgroups and the mounts.
fn sweep(cgroup_parent: &str, dir: &Path) {
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
        // Shims have the directory in their arguments, tasks in their environment. The proxy of the ingress has a socket in it.
        let texts = ["cmdline", "environ"].map(|file| fs::read(entry.path().join(file)).unwrap_or_default());
        let is_ours = texts.iter().any(|text| String::from_utf8_lossy(text).contains(&*dir.to_string_lossy()))
            || (texts[0].ends_with(b"ingress-proxy\0")
                && [dir, &dir.join("data")].iter().any(|data| data.join(format!("client/ingress/{pid}.sock")).exists()));
        if is_ours && pid != std::process::id() {
            signal(pid, "KILL");
        }
    }
    cgroups::remove(cgroup_parent);
    let mounts = fs::read_to_string("/proc/thread-self/mounts").unwrap_or_default();
    for target in mounts.lines().filter_map(|line| line.split(' ').nth(1)).filter(|target| target.starts_with(&*dir.to_string_lossy())) {
        let _ = Command::new("umount").args(["-l", target]).status();
    }
}
