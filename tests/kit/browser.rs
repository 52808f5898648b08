//! Debian's Chromium without a screen, driven over its DevTools protocol: messages of JSON, each ended by a zero byte, on two pipes.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use base64::Engine as _;
use pannier_util::skipped::skipped;
use serde_json::{Value, json};

/// Chromium starts about ten processes, which takes long on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// With `--remote-debugging-pipe`, Chromium reads commands from descriptor 3, and writes responses to descriptor 4.
const START: &str = r#"exec "$0" "$@" 3<&0 4>&1 0</dev/null 1>&2"#;

/// Both have the same engine. The first one lacks the browser's own interface, and starts in a quarter of the CPU time.
const PROGRAMS: [&str; 2] = ["chromium-headless-shell", "chromium"];

pub struct Browser {
    process: Child,
    input: ChildStdin,
    messages: Receiver<Value>,
    session: String,
    last_id: u64,
    /// URLs of all requests.
    pub requests: Vec<String>,
    /// Errors of scripts and on the console, and violations of the content security policy.
    pub errors: Vec<String>,
    _profile: tempfile::TempDir,
}

impl Browser {
    /// `None` if Chromium is not installed; then the test says so.
    pub fn start() -> Option<Self> {
        let Some(program) = PROGRAMS.into_iter().find(|program| crate::find_program(program).is_some()) else {
            skipped("pages in a browser: needs chromium; `scripts/setup-tests` installs it");
            return None;
        };
        let profile = tempfile::tempdir().expect("a directory");
        let mut process = Command::new("sh")
            .args([
                "-c",
                START,
                program,
                "--headless=new",
                "--no-sandbox",
                "--disable-gpu",
                "--no-first-run",
                "--disable-background-networking",
            ])
            .args(["--disable-component-update", "--disable-dev-shm-usage", "--ignore-certificate-errors", "--remote-debugging-pipe"])
            .arg("--window-size=1280,900")
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("chromium starts");
        let input = process.stdin.take().expect("a pipe");
        let output = BufReader::new(process.stdout.take().expect("a pipe"));
        let (sender, messages) = channel();
        std::thread::spawn(move || {
            for message in output.split(0).map_while(Result::ok) {
                let message = serde_json::from_slice(&message).expect("the protocol is JSON");
                if sender.send(message).is_err() {
                    return;
                }
            }
        });
        let (requests, errors) = (Vec::new(), Vec::new());
        let mut browser = Self { process, input, messages, session: String::new(), last_id: 0, requests, errors, _profile: profile };
        let target = browser.call("Target.createTarget", json!({"url": "about:blank"}))["targetId"].clone();
        let attached = browser.call("Target.attachToTarget", json!({"targetId": target, "flatten": true}));
        browser.session = attached["sessionId"].as_str().expect("a session").to_owned();
        for domain in ["Page", "Runtime", "Log", "Network"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        Some(browser)
    }

    /// Sends a command of the DevTools protocol. Returns the result.
    pub fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.try_call(method, parameters).unwrap_or_else(|error| panic!("{method}: {error}"))
    }

    fn try_call(&mut self, method: &str, parameters: Value) -> Result<Value, Value> {
        self.last_id += 1;
        let mut message = json!({"id": self.last_id, "method": method, "params": parameters});
        if !self.session.is_empty() {
            message["sessionId"] = json!(self.session);
        }
        self.input.write_all(format!("{message}\0").as_bytes()).expect("chromium listens");
        loop {
            let mut response = self.messages.recv_timeout(TIMEOUT).unwrap_or_else(|error| panic!("{method}: {error}"));
            if response["id"] == self.last_id {
                return if response.get("error").is_none() { Ok(response["result"].take()) } else { Err(response["error"].take()) };
            }
            self.note(&response);
        }
    }

    fn note(&mut self, event: &Value) {
        let about = &event["params"];
        match event["method"].as_str().unwrap_or_default() {
            "Network.requestWillBeSent" => self.requests.push(about["request"]["url"].as_str().unwrap_or_default().to_owned()),
            "Runtime.exceptionThrown" => self.errors.push(about["exceptionDetails"].to_string()),
            "Log.entryAdded" if about["entry"]["level"] == "error" => self.errors.push(about["entry"].to_string()),
            "Runtime.consoleAPICalled" if about["type"] == "error" => self.errors.push(about["args"].to_string()),
            _ => {}
        }
    }

    /// Evaluates an expression in the page, and waits for its promise.
    pub fn evaluate(&mut self, expression: &str) -> Value {
        let response = self.call("Runtime.evaluate", json!({"expression": expression, "returnByValue": true, "awaitPromise": true}));
        assert!(response.get("exceptionDetails").is_none(), "{expression}: {response}");
        response["result"]["value"].clone()
    }

    /// Opens an address, and waits until the page is loaded.
    pub fn open(&mut self, address: &str) {
        self.evaluate("window.isOld = true");
        self.call("Page.navigate", json!({"url": address}));
        self.wait(&format!("{address} to load"), "!window.isOld && document.readyState === 'complete'");
    }

    /// Runs a script that leads to another page, and waits until that is loaded, or until a form shows its refusal.
    pub fn follow(&mut self, script: &str) {
        self.evaluate("window.isOld = true; document.querySelector('.refusal')?.remove()");
        self.evaluate(script);
        let has_ended = "(!window.isOld && document.readyState === 'complete') || document.querySelector('.refusal')";
        self.wait(&format!("the page after {script}"), has_ended);
    }

    /// Waits until an expression is true.
    pub fn wait(&mut self, what: &str, expression: &str) {
        let request = json!({"expression": format!("!!({expression})"), "returnByValue": true});
        // The call fails while the browser changes the page.
        let is_true = || self.try_call("Runtime.evaluate", request.clone()).is_ok_and(|response| response["result"]["value"] == true);
        if !crate::wait::comes_true_within(TIMEOUT, is_true) {
            let text = self.evaluate("location.href + '\\n' + document.body.innerText");
            panic!("waited in vain for: {what}\n{}\n{:?}", text.as_str().unwrap_or_default(), self.errors);
        }
    }

    /// Presses a key: a character, or `Enter` and the like.
    pub fn press(&mut self, key: &str) {
        let (text, code) = match key {
            "Enter" => ("\r", 13),
            "Tab" => ("", 9),
            "Escape" => ("", 27),
            _ => (key, 0),
        };
        let mut event = json!({"type": "keyDown", "key": key, "text": text, "windowsVirtualKeyCode": code});
        self.call("Input.dispatchKeyEvent", event.clone());
        event["type"] = json!("keyUp");
        self.call("Input.dispatchKeyEvent", event);
    }

    /// Types text into the focused element.
    pub fn write(&mut self, text: &str) {
        self.call("Input.insertText", json!({"text": text}));
    }

    /// All cookies, including those that are hidden from scripts.
    pub fn cookies(&mut self) -> Value {
        self.call("Network.getCookies", json!({}))["cookies"].take()
    }

    pub fn set_cookies(&mut self, cookies: &Value) {
        self.call("Network.setCookies", json!({"cookies": cookies}));
    }

    /// The visible text.
    pub fn text(&mut self) -> String {
        self.evaluate("document.body.innerText").as_str().unwrap_or_default().to_owned()
    }

    pub fn resize(&mut self, width: u32, is_dark: bool) {
        self.call(
            "Emulation.setDeviceMetricsOverride",
            json!({"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": width < 600}),
        );
        let scheme = if is_dark { "dark" } else { "light" };
        self.call("Emulation.setEmulatedMedia", json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]}));
    }

    /// Saves a screenshot of the whole page. The extension selects the format.
    pub fn save_picture(&mut self, path: &Path) {
        let format = path.extension().and_then(|extension| extension.to_str()).unwrap_or("png");
        let picture = self.call("Page.captureScreenshot", json!({"format": format, "quality": 80, "captureBeyondViewport": true}));
        let bytes = base64::engine::general_purpose::STANDARD.decode(picture["data"].as_str().expect("a picture")).expect("base64");
        std::fs::write(path, bytes).expect("the picture is written");
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
