//! A Git repository, and real servers for it on loopback: `git http-backend` and OpenSSH's `sshd`.

use std::cell::Cell;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;

/// The login for [`HttpServer::private_url`].
pub const USERNAME: &str = "deploy";
pub const PASSWORD: &str = "secret-of-the-forge";

/// As root, `sshd` needs a directory and a user of its own.
const PREPARE_SSHD: &str = "mount -t tmpfs -o mode=755 tmpfs /run; mkdir -m 755 /run/sshd
    echo sshd:x:65533:65534::/run/sshd:/usr/sbin/nologin | cat /etc/passwd - >/run/passwd; mount --bind /run/passwd /etc/passwd";

/// A bare repository with the default branch `main`, and a developer's clone of it.
pub struct Repository {
    dir: tempfile::TempDir,
    /// The committer's time. Each command is a minute later than the one before it.
    pub clock: Cell<u64>,
}

pub struct HttpServer {
    child: Child,
    /// Such as `http://127.0.0.1:1234`.
    pub origin: String,
    /// For anybody.
    pub url: String,
    /// Needs [`USERNAME`] and [`PASSWORD`].
    pub private_url: String,
}

pub struct SshServer {
    pub url: String,
    /// The private key that may read the repository.
    pub key: String,
    pub known_hosts: String,
}

impl Repository {
    /// An empty one.
    pub fn create() -> Self {
        let repository = Self { dir: tempfile::tempdir().expect("a temporary directory"), clock: Cell::new(1_700_000_000) };
        fs::create_dir(repository.work()).expect("a directory");
        repository.git(&["init", "-q", "-b", "main", "--bare", "../shop.git"]);
        repository.git(&["init", "-q", "-b", "main"]);
        repository.git(&["remote", "add", "origin", "../shop.git"]);
        repository
    }

    /// The developer's files.
    pub fn work(&self) -> PathBuf {
        self.dir.path().join("work")
    }

    /// Runs `git` in the developer's clone, and returns its output.
    pub fn git(&self, args: &[&str]) -> String {
        self.clock.set(self.clock.get() + 60);
        let mut command = Command::new("git");
        command.args(["-c", "user.name=Ann", "-c", "user.email=ann@example.com"]).args(args).current_dir(self.work());
        command.env("HOME", self.dir.path()).env("GIT_CONFIG_NOSYSTEM", "1");
        output_of(command.env("GIT_COMMITTER_DATE", format!("{} +0000", self.clock.get())))
    }

    pub fn write(&self, path: &str, content: &str) {
        let file = self.work().join(path);
        fs::create_dir_all(file.parent().expect("a parent")).expect("a directory");
        fs::write(file, content).expect("the file is written");
    }

    /// Writes `files` (path and content), commits all changes of the clone and pushes them. Returns the commit's id.
    pub fn commit(&self, message: &str, files: &[(&str, &str)]) -> String {
        for (path, content) in files {
            self.write(path, content);
        }
        self.git(&["add", "--all"]);
        self.git(&["commit", "-q", "--allow-empty", "-m", message]);
        self.push()
    }

    /// Pushes the current branch with force. Returns the id of its commit.
    pub fn push(&self) -> String {
        self.git(&["push", "-q", "--force", "origin", "HEAD"]);
        self.git(&["rev-parse", "HEAD"])
    }

    /// Creates an SSH key. Returns the path of the private key, and the public key.
    pub fn ssh_key(&self, name: &str) -> (PathBuf, String) {
        let path = self.dir.path().join(name);
        output_of(Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-C", name, "-f"]).arg(&path));
        let public = fs::read_to_string(path.with_extension("pub")).expect("the public key");
        (path, public)
    }

    /// Signs the following commits with a new SSH key. Returns the public key.
    pub fn sign_as(&self, name: &str) -> String {
        let (path, public) = self.ssh_key(name);
        for (setting, value) in [("gpg.format", "ssh"), ("user.signingKey", path.to_str().expect("UTF-8")), ("commit.gpgSign", "true")] {
            self.git(&["config", setting, value]);
        }
        public
    }

    /// The server ends when it is dropped.
    pub fn serve_http(&self) -> HttpServer {
        self.serve("http://127.0.0.1", None)
    }

    /// Returns the certificate to trust, too.
    pub fn serve_https(&self) -> (HttpServer, String) {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
        let (certificate, path) = (made.cert.pem(), self.dir.path().join("server.pem"));
        fs::write(&path, made.signing_key.serialize_pem() + &certificate).expect("the key is written");
        (self.serve("https://localhost", Some(&path)), certificate)
    }

    fn serve(&self, host: &str, key: Option<&Path>) -> HttpServer {
        let mut command = Command::new("python3");
        command.args(["-c", include_str!("git_server.py")]).arg(self.dir.path()).args(key).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("Python starts");
        let mut port = String::new();
        BufReader::new(child.stdout.take().expect("a pipe")).read_line(&mut port).expect("the server prints its port");
        let origin = format!("{host}:{}", port.trim());
        HttpServer { child, url: format!("{origin}/open/shop.git"), private_url: format!("{origin}/private/shop.git"), origin }
    }

    /// The requests to the HTTP servers, such as `POST /private/shop.git/git-upload-pack fetch login`. `fetch` marks a transfer of
    /// objects, and `login` a request with credentials. The line `abandoned` means that the client of a hanging request has ended.
    pub fn requests(&self) -> Vec<String> {
        fs::read_to_string(self.dir.path().join("requests")).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    /// The HTTP requests whose line contains `text` get no response until [`Self::release`]: `""` for all, `"fetch"` for transfers.
    pub fn hang(&self, text: &str) {
        fs::write(self.dir.path().join("hang.new"), text).expect("the file is written");
        fs::rename(self.dir.path().join("hang.new"), self.dir.path().join("hang")).expect("the file is renamed");
    }

    pub fn release(&self) {
        fs::remove_file(self.dir.path().join("hang")).expect("the server hangs");
    }

    /// Starts `sshd` for each connection. Returns `None`, and reports that, if it cannot run here.
    pub fn serve_ssh(&self) -> Option<SshServer> {
        let files = crate::servers::unpacked("sshd")?;
        let ((host_key, host_public), (key, public)) = (self.ssh_key("host"), self.ssh_key("client"));
        let authorized = self.dir.path().join("authorized_keys");
        fs::write(&authorized, format!(r#"restrict,command="git-shell -c \"$SSH_ORIGINAL_COMMAND\"" {public}"#)).expect("it is written");
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("an address").port();
        thread::spawn(move || {
            if crate::is_root() {
                // This gives the thread its own mounts. Since version 9.8, `sshd` starts programs from `/usr/lib`.
                crate::servers::overlay_usr(&files);
                crate::shell(PREPARE_SSHD);
            }
            for stream in listener.incoming().flatten() {
                let mut command = Command::new("sshd");
                command.args(["-i", "-q", "-f", "/dev/null", "-h"]).arg(&host_key);
                command.args(["-oStrictModes=no", "-oAcceptEnv=GIT_PROTOCOL", "-oPasswordAuthentication=no"]);
                command.arg(format!("-oAuthorizedKeysFile={}", authorized.display()));
                command.stdin(OwnedFd::from(stream.try_clone().expect("a socket"))).stdout(OwnedFd::from(stream));
                thread::spawn(move || command.status());
            }
        });
        let user = output_of(Command::new("id").arg("-un"));
        Some(SshServer {
            url: format!("ssh://{user}@127.0.0.1:{port}{}/shop.git", self.dir.path().display()),
            key: fs::read_to_string(key).expect("the key"),
            known_hosts: format!("[127.0.0.1]:{port} {host_public}"),
        })
    }
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The command must succeed.
pub fn output_of(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).output().expect("the program is installed");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// A job without instances, with `release` in its `meta`.
pub fn job_file(name: &str, release: u32) -> String {
    let task = "task \"t\" {\n driver = \"raw_exec\"\n config { command = \"/bin/true\" }\n}";
    format!("job \"{name}\" {{\nmeta {{ release = \"{release}\" }}\ngroup \"g\" {{\ncount = 0\n{task}\n}}\n}}\n")
}
