//! A client of the API and the web interface under a host of the ingress. It runs on the machine of the ingress.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::comes_true;

pub const HOST: &str = "pannier.test";

/// The address of curl. It is one of loopback, and no agent has it.
const CLIENT: &str = "127.0.0.7";

pub struct ApiHost<'a> {
    /// For HTTPS.
    pub port: u16,
    /// The private root, in PEM.
    pub root: &'a str,
    /// The operator's.
    pub token: &'a str,
    /// Prepares a program on the machine of the ingress.
    pub command: &'a dyn Fn(&str) -> Command,
}

impl ApiHost<'_> {
    /// Checks what is refused without a token, and what works with one. `job` must be running.
    pub fn check(&self, job: &str) {
        let directory = tempfile::tempdir().expect("a directory");
        let [root, cookies] = ["root.pem", "cookies"].map(|name| directory.path().join(name).display().to_string());
        fs::write(&root, self.root).expect("the root is written");
        // An origin does not name the default port.
        let site = if self.port == 443 { format!("https://{HOST}") } else { format!("https://{HOST}:{}", self.port) };
        let curl = |path: &str, arguments: &[&str]| {
            let mut curl = (self.command)("curl");
            curl.args(["-sN", "-m", "60", "--noproxy", "*", "--interface", CLIENT, "--cacert", &root]);
            curl.args(["--resolve", &format!("{HOST}:{}:127.0.0.1", self.port)]).args(arguments).arg(format!("{site}{path}"));
            curl
        };
        let send = |path: &str, arguments: &[&str]| {
            let output = curl(path, arguments).args(["-w", "%{http_code}"]).output().expect("curl runs");
            let mut body = String::from_utf8_lossy(&output.stdout).into_owned();
            (body.split_off(body.len() - 3).parse::<u16>().expect("a status"), body)
        };
        let token = format!("X-Nomad-Token: {}", self.token);
        assert!(comes_true(|| send("/v1/jobs", &["-H", &token]).0 == 200), "{:?}", send("/v1/jobs", &["-H", &token]));

        for path in ["/v1/jobs", "/v1/nodes", "/v1/agent/self", "/v1/metrics", "/v1/event/stream"] {
            assert_eq!(send(path, &[]).0, 403, "{path}");
        }
        let stop = ["-X", "DELETE", "-H", "X-Real-IP: 127.0.0.1", "-H", "X-Forwarded-For: 127.0.0.1"];
        assert_eq!(send(&format!("/v1/job/{job}"), &stop).0, 403);
        assert_ne!(send("/v1/acl/bootstrap", &["-X", "POST"]).0, 200);
        assert!(send("/v1/source/none/webhook", &["-d", "{}"]).1.contains("webhook_secret"), "a forge has no token");
        let shows_job = |arguments: &[&str]| send("/ui/jobs", arguments).1.contains(job);
        assert!(!shows_job(&[]));

        let log_in = |origin: &str| {
            send("/ui/login", &["-c", &cookies, "-H", &format!("Origin: {origin}"), "-d", &format!("token={}", self.token)]).0
        };
        // The refusal may be ready before the body of the request has arrived.
        (0..40).for_each(|_| assert_eq!(log_in("https://other.test"), 403));
        assert_eq!(log_in(&site), 303);
        assert!(shows_job(&["-b", &cookies]));

        let json = |path: &str| serde_json::from_str::<Value>(&send(path, &["-H", &token]).1).expect("JSON");
        let is_denied_stop = |record: &Value| record["Source"] == CLIENT && record["Object"] == job;
        let has_record = || json("/v1/audit")["Records"].as_array().is_some_and(|records| records.iter().any(is_denied_stop));
        assert!(comes_true(has_record), "{}", json("/v1/audit"));

        let allocation = json(&format!("/v1/job/{job}/allocations"))[0]["ID"].as_str().expect("an allocation").to_owned();
        let logs = format!("/v1/client/fs/logs/{allocation}?task=server&type=stdout&follow=true");
        for (path, end) in [("/v1/event/stream?index=1", b'\n'), (logs.as_str(), b'}')] {
            let mut stream = curl(path, &["-f", "-H", &token]).stdout(Stdio::piped()).spawn().expect("curl runs");
            let mut first = Vec::new();
            BufReader::new(stream.stdout.as_mut().expect("a pipe")).read_until(end, &mut first).expect("the stream is read");
            let _ = stream.kill();
            stream.wait().expect("curl ends");
            assert!(first.starts_with(b"{"), "{path}");
        }

        // The output of the command arrives as base64, in a frame of the WebSocket.
        let exec = format!("/v1/client/allocation/{allocation}/exec?task=server&command=%5B%22echo%22,%22inside%22%5D");
        let upgrade =
            ["Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13", "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA=="];
        let mut arguments: Vec<&str> = upgrade.into_iter().flat_map(|header| ["-H", header]).chain(["--http1.1"]).collect();
        assert_eq!(send(&exec, &arguments).0, 403);
        let origin = format!("Origin: {site}");
        arguments.extend(["-H", &token, "-H", &origin]);
        let mut socket = curl(&exec, &arguments).stdout(Stdio::piped()).spawn().expect("curl runs");
        let frames = BufReader::new(socket.stdout.as_mut().expect("a pipe")).split(b'}');
        let has_output = frames.map_while(Result::ok).any(|frame| String::from_utf8_lossy(&frame).contains("aW5zaWRl"));
        let _ = socket.kill();
        socket.wait().expect("curl ends");
        assert!(has_output);
    }
}
