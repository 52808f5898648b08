//! The API and the web interface under a host of the ingress.

use std::fs;
use std::process::Command;

use pannier_kit::api_host::{ApiHost, HOST};
use pannier_kit::site::{plain, request, serves, site};
use pannier_kit::{TestAgent, free_port};

use crate::ingress::{configuration, port, submit};

/// Starts the agent, and reads the operator's token.
fn launch(agent: &mut TestAgent) {
    agent.launch();
    fs::read_to_string(agent.data_dir().join("server/operator-token")).expect("the operator's token").trim().clone_into(&mut agent.token);
}

#[test]
fn only_tokens_count_under_the_host_even_in_a_cluster_without_tokens_and_no_job_gets_it() {
    let (http, https) = (free_port(), free_port());
    let settings = |more: &str| {
        let roles = configuration(&format!("enabled = true\nhttp_port = {http}\n{more}"));
        format!(
            "bind_addr = \"127.0.0.1\"\nacl {{ enabled = false }}\n{}",
            roles.replace("https_port = 0", &format!("https_port = {https}"))
        )
    };
    let mut agent = TestAgent::persistent(&settings(""), &["-bootstrap", "-rpc-port", &free_port().to_string()]);
    launch(&mut agent);
    agent.run_job(&site("early", "one", &format!("hosts = [\"{HOST}\", \"early.test\"]\ntls = \"off\"\npath = \"/v1\""), ""));
    agent.run_job(&site("shop", "one", &plain("*.test"), ""));
    agent.wait("the job to serve the host", || request(http, "GET", HOST, "/v1/jobs").is_ok_and(|(_, body)| body == "one"));
    agent.wait_count("shop", "running", 1);
    agent.interrupt();
    fs::write(agent.dir.path().join("agent.hcl"), settings("api_hosts = [\"Pannier.test\"]")).unwrap();
    launch(&mut agent);

    let listed = || agent.cli_ok(&["ingress", "list"]);
    let url = format!("https://{HOST}:{}", port(&agent, "https"));
    agent.wait("the certificate", || listed().lines().any(|line| line.starts_with(&url) && line.contains("valid")));
    assert!(listed().contains("belongs to the API"), "{}", listed());
    let root = agent.cli_ok(&["ingress", "root"]);
    let host = ApiHost { port: https, root: &root, token: &agent.token, command: &|program| Command::new(program) };
    host.check("shop");

    assert_eq!(request(http, "GET", HOST, "/v1/jobs").unwrap().0, 301);
    assert!(serves(http, "shop.test", "one"));
    for verb in [&["plan"][..], &["run", "-detach"]] {
        let said = submit(&agent, verb, &site("copy", "one", &plain(HOST), ""));
        assert!(said.contains("belongs to the API"), "{said}");
    }
}

#[test]
fn a_dev_agent_without_tokens_does_not_start_with_a_host_for_its_api() {
    for (host, problem) in [(HOST, "acl { enabled = true }"), ("https://pannier.test", "is not a host name")] {
        let mut agent = TestAgent::new(&[]);
        let path = agent.dir.path().join("hosts.hcl");
        fs::write(&path, format!("ingress {{ api_hosts = [\"{host}\"] }}")).unwrap();
        agent.add_arguments(&["-config", path.to_str().unwrap()]);
        assert!(agent.launch_or_end().is_some_and(|status| !status.success()));
        assert!(agent.log().contains(problem), "{}", agent.log());
    }
}
