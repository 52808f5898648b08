//! A real Vault in development mode, on loopback.

use std::fs::{self, File};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use pannier_kit::http::Endpoint;
use pannier_kit::{comes_true, free_port, must};
use serde_json::{Value, json};

pub struct Vault {
    process: Child,
    port: u16,
    dir: tempfile::TempDir,
}

impl Drop for Vault {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Vault {
    /// `None` if Vault is not installed.
    pub fn start(flags: &[&str]) -> Option<Self> {
        let program = crate::services::find("vault")?;
        let (port, dir) = (free_port(), tempfile::tempdir().unwrap());
        let log = File::create(dir.path().join("log")).unwrap();
        let mut command = Command::new(program);
        command.args(["server", "-dev", "-dev-no-store-token", "-dev-root-token-id=root"]).args(flags);
        command.arg(format!("-dev-listen-address=127.0.0.1:{port}")).env("HOME", dir.path());
        let process = command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        let vault = Self { process, port, dir };
        assert!(comes_true(|| vault.log().contains("Root Token")), "{}", vault.log());
        Some(vault)
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap()
    }

    pub fn address(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// The block for an agent's configuration, in the form that Nomad needs.
    pub fn block(&self) -> String {
        format!(
            "vault {{\nenabled = true\naddress = {:?}\ndefault_identity {{\naud = [\"vault.io\"]\nttl = \"1h\"\n}}\n}}\n",
            self.address()
        )
    }

    fn command(&self) -> Command {
        let mut command = Command::new("vault");
        command.env("VAULT_ADDR", self.address()).env("VAULT_TOKEN", "root").env("HOME", self.dir.path());
        command
    }

    /// Runs Vault's command with the words of `line`.
    pub fn run(&self, line: &str) -> String {
        must(self.command().args(line.split(' ')))
    }

    pub fn write(&self, path: &str, body: &Value) {
        let file = self.dir.path().join("body.json");
        fs::write(&file, body.to_string()).unwrap();
        self.run(&format!("write {path} @{}", file.display()));
    }

    /// Accepts the identities of the clusters at these addresses.
    pub fn trust(&self, clusters: &[&str]) {
        if !self.run("auth list").contains("jwt-nomad") {
            self.run("auth enable -path jwt-nomad jwt");
        }
        let pairs: Vec<Value> = clusters.iter().map(|address| json!({"jwks_url": format!("{address}/.well-known/jwks.json")})).collect();
        self.write("auth/jwt-nomad/config", &json!({"jwks_pairs": pairs, "jwt_supported_algs": ["RS256"], "default_role": "workloads"}));
    }

    /// Adds a role whose tokens may use these paths. `more` has further settings of the role.
    pub fn add_role(&self, name: &str, paths: &[&str], more: Value) {
        let rules = paths.iter().map(|path| format!("path {path:?} {{ capabilities = [\"read\", \"list\", \"update\"] }}\n"));
        self.write(&format!("sys/policies/acl/{name}"), &json!({"policy": rules.collect::<String>()}));
        let mut role = json!({"role_type": "jwt", "bound_audiences": ["vault.io"], "user_claim": "nomad_job_id", "token_policies": [name]});
        role.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        self.write(&format!("auth/jwt-nomad/role/{name}"), &role);
    }

    pub fn knows_token(&self, token: &str) -> bool {
        self.command().args(["token", "lookup", token]).output().unwrap().status.success()
    }

    /// What Vault knows of a lease; null if it has ended.
    pub fn lease(&self, id: &str) -> Value {
        let output = self.command().args(["lease", "lookup", "-format=json", id]).output().unwrap();
        serde_json::from_slice::<Value>(&output.stdout).unwrap_or_default()["data"].take()
    }

    pub fn seal(&self) {
        self.run("operator seal");
    }

    pub fn unseal(&self) {
        let log = self.log();
        let key = log.lines().find_map(|line| line.strip_prefix("Unseal Key: ")).unwrap();
        self.run(&format!("operator unseal {key}"));
        let endpoint = Endpoint::new(&format!("127.0.0.1:{}", self.port), Duration::from_secs(5));
        assert!(comes_true(|| endpoint.request("GET", "/v1/sys/health", "").status == 200));
    }
}
