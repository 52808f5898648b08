//! Access to the pages from other machines.

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use pannier_kit::browser::Browser;
use pannier_kit::{TestAgent, program};

use crate::{browser, check, script};

/// Returns the agent, its address and the operator's token.
pub fn remote_server() -> (TestAgent, String, String) {
    remote_server_with("")
}

/// `client` are further lines of that block.
pub fn remote_server_with(client: &str) -> (TestAgent, String, String) {
    // Requests to this address do not count as local.
    let agent = TestAgent::start_persistent(&format!(
        "bind_addr = \"192.0.2.1\"\nserver {{\n  enabled = true\n  bootstrap_expect = 1\n}}\nclient {{\n  enabled = true\n{client}\n}}\n\
         plugin \"raw_exec\" {{\n  config {{\n    enabled = true\n  }}\n}}\n"
    ));
    let home = format!("https://192.0.2.1:{}", agent.port);
    let operator = std::fs::read_to_string(agent.data_dir().join("server/operator-token")).expect("the operator's token").trim().to_owned();
    (agent, home, operator)
}

/// Ends on the overview.
pub fn log_in(browser: &mut Browser, home: &str, token: &str) {
    browser.call("Network.clearBrowserCookies", serde_json::json!({}));
    browser.open(&format!("{home}/ui/login"));
    browser.follow(&format!("document.querySelector('[name=token]').value = '{token}'; document.querySelector('.login button').click()"));
}

#[test]
fn from_elsewhere_a_token_opens_the_pages() {
    let Some(mut browser) = browser() else { return };
    let (mut agent, home, operator) = remote_server();
    agent.token.clone_from(&operator);
    let reader =
        agent.put("/v1/acl/token", &serde_json::json!({"Name": "reader", "Type": "client", "Policies": ["read"]}))["SecretID"].clone();
    agent.token.clear();

    let log_in =
        |token: &str| format!("document.querySelector('[name=token]').value = '{token}'; document.querySelector('.login button').click()");
    browser.open(&format!("{home}/ui/servers"));
    assert!(browser.text().contains("Log in"), "{}", browser.text());
    browser.follow(&log_in("wrong"));
    assert!(browser.text().contains("does not know that token"), "{}", browser.text());
    // The browser logs the status of the refused login as an error.
    browser.errors.clear();
    browser.follow(&log_in(reader.as_str().expect("a secret")));
    assert_eq!(browser.evaluate("location.pathname"), "/ui/servers");
    assert_eq!(browser.evaluate("document.cookie"), "", "scripts do not see the session");
    assert!(browser.text().contains("Log out") && !browser.text().contains("Collect garbage"), "{}", browser.text());

    let session = browser.cookies();
    let names = |agent: &mut TestAgent| {
        agent.token.clone_from(&operator);
        let tokens = agent.get("/v1/acl/tokens");
        agent.token.clear();
        tokens.as_array().into_iter().flatten().map(|token| token["Name"].clone()).collect::<Vec<_>>()
    };
    browser.follow("[...document.querySelectorAll('button')].find((button) => button.innerText === 'Log out').click()");
    browser.set_cookies(&session);
    browser.open(&format!("{home}/ui/servers"));
    assert!(browser.text().contains("Log in"), "a copy of the session ends with it: {}", browser.text());
    assert_eq!(names(&mut agent), ["reader"], "a logout is no token");
    browser.errors.clear();
    browser.follow(&log_in(&operator));
    browser.open(&format!("{home}/ui/servers"));
    browser.evaluate("document.querySelector('details[id^=join] summary').click()");
    browser.follow("document.querySelector('details[open] button').click()");
    assert!(browser.text().contains("sudo ./pannier install -join 192.0.2.1"), "{}", browser.text());
    check(&mut browser, &home);

    // Local requests need no token, but pages of other sites are refused.
    let post = |headers: &str| agent.try_request_with(headers, "POST", "/ui/do/collect-garbage", "proof=0").expect("an answer");
    assert_eq!(agent.try_request("GET", "/ui/", "").expect("an answer").0, 200);
    let (status, text) = post("origin: https://evil.example\r\n");
    assert!(status == 403 && text.contains("may not speak to this agent"), "{text}");
    let (status, text) = post("");
    assert!(status == 403 && text.contains("not from a page of this agent"), "{text}");
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn the_command_line_serves_the_pages_to_its_own_user() {
    let Some(mut browser) = browser() else { return };
    let (agent, home, operator) = remote_server();
    agent.run_job(&script("web", 1, "sleep 1000"));
    agent.wait_count("web", "running", 1);
    let command = |token: &str| {
        let mut command = Command::new(program());
        command.args(["ui", "-authenticate", "-show-url", "-address", &home, "-ca-cert"]).arg(agent.data_dir().join("server/tls/ca.pem"));
        command.env("NOMAD_TOKEN", token);
        command
    };
    for (token, expected) in [("", "needs a token"), ("wrong", "Permission denied")] {
        let error = String::from_utf8(command(token).output().expect("the command runs").stderr).expect("UTF-8");
        assert!(error.contains(expected), "{error}");
    }
    let mut proxy = KillOnDrop(command(&operator).arg("web").stdout(Stdio::piped()).spawn().expect("the command starts"));
    let url = BufReader::new(proxy.0.stdout.take().expect("piped")).lines().next().expect("a line").expect("UTF-8");
    let origin = url.strip_suffix("/ui/jobs/web@default").expect("the job's page");

    // A page, a form and a websocket work without a login.
    browser.open(&url);
    check(&mut browser, origin);
    browser.follow("document.querySelector('tbody a[href^=\"/ui/allocations/\"]').click()");
    browser.follow("document.querySelector('details[id^=open-terminal] button').click()");
    browser.wait("the shell", "document.querySelector('.terminal').innerText.match(/[#$] /)");

    let status = |user: u32, url: &str| {
        let curl = Command::new("curl")
            .args(["-qs", "--noproxy", "*", "-m", "20", "-o", "/dev/null", "-w", "%{http_code}", url])
            .uid(user)
            .output();
        String::from_utf8(curl.expect("curl runs").stdout).expect("UTF-8")
    };
    let port = origin.rsplit(':').next().expect("a port");
    assert_eq!(status(0, &url), "200");
    assert_eq!(status(65534, &url), "000", "another user gets no response");
    assert_eq!(status(0, &format!("http://127.0.0.1:{port}/ui/")), "403", "the random name is needed");
    assert_eq!(status(0, &format!("{origin}/v1/jobs")), "403", "the API is not forwarded");
}
