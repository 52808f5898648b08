//! `node exec` runs commands on a machine that has allowed it, for a management token.

use std::io::Write as _;
use std::process::Stdio;

use pannier_kit::cluster::Cluster;
use pannier_kit::{comes_true, crash, program};

#[test]
fn a_command_needs_the_consent_of_the_node_and_a_management_token() {
    let Some(mut cluster) = Cluster::of_servers("node-exec", &["s1", "c1", "c2"]) else { return };
    cluster.join_clients(&["c1"]);
    cluster.configure("client {\n allow_node_exec = true\n}\n");
    cluster.join_clients(&["c2"]);
    let exec = |words: &[&str]| {
        let mut command = cluster.agent("s1").within(program());
        command.args(["node", "exec"]).args(words);
        command
    };
    let errors = |words: &[&str]| String::from_utf8_lossy(&crash::output(&mut exec(words)).stderr).into_owned();
    assert!(comes_true(|| errors(&["c1", "true"]).contains("-allow-node-exec")), "{}", errors(&["c1", "true"]));
    assert!(comes_true(|| crash::output(&mut exec(&["c2", "true"])).status.success()), "{}", errors(&["c2", "true"]));

    let mut shell = exec(&["c2"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    shell.stdin.take().unwrap().write_all(b"cat /proc/net/fib_trie; exit 3\n").unwrap();
    let output = shell.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(3));
    assert!(String::from_utf8_lossy(&output.stdout).contains(&cluster.agent("c2").ip), "{output:?}");
    let with_terminal = crash::output(&mut exec(&["-t", "-i=false", "c2", "sh", "-c", "test -t 1 && echo shown >/dev/tty"]));
    assert_eq!(String::from_utf8_lossy(&with_terminal.stdout), "shown\r\n");
    assert_eq!(crash::output(&mut exec(&["c2", "no-such-program"])).status.code(), Some(127));

    let policy = cluster.agent("s1").dir().join("policy.hcl");
    let rules = "node { policy = \"write\" }\nagent { policy = \"write\" }\noperator { policy = \"write\" }\n\
                 namespace \"*\" { capabilities = [\"alloc-exec\", \"alloc-node-exec\"] }\n";
    std::fs::write(&policy, rules).unwrap();
    cluster.cli("s1", &["acl", "policy", "apply", "operators", policy.to_str().unwrap()]);
    let token = cluster.cli("s1", &["acl", "token", "create", "-policy", "operators", "-t", "{{.SecretID}}"]);
    let denied = errors(&["-token", token.trim(), "c2", "true"]);
    assert!(denied.contains("node-exec"), "{denied}");
}
