//! Tests expired certificates, the trust of the command line, and clusters that are formed by configuration files.

mod web_sessions;

use std::fs;

use pannier::model::NodeId;
use pannier::model::security::Identity;
use pannier::tls::{CertificateAuthority, Credentials, NewKey, VALIDITY};
use pannier::util::clock::Timestamp;
use pannier_kit::cluster::Cluster;

#[test]
fn a_node_whose_certificate_expired_comes_back_by_itself_as_who_it_was() {
    let Some(mut cluster) = Cluster::new("expiry", &["s1", "c1"]) else { return };
    cluster.shorten_heartbeats();
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    let node = cluster.node_id("c1");

    // The node's certificate expired while the node was off. The servers still recognise its key.
    cluster.kill("c1");
    cluster.wait("the node to be missed", |cluster| cluster.node_status("c1") == "down");
    let directory = cluster.agent("c1").data_dir().join("client/tls");
    let key = fs::read(directory.join("node.key")).expect("its key");
    expire(&directory, node.parse().expect("a node id"));
    cluster.start("c1");
    cluster.wait("the node to be ready", |cluster| cluster.node_status("c1") == "ready");
    assert_eq!(cluster.node_id("c1"), node);
    assert_eq!(fs::read(directory.join("node.key")).expect("its key"), key);

    // A new key under the same id is rejected.
    cluster.kill("c1");
    pannier_files::removal::remove_tree(&directory).expect("its key is lost");
    let token = cluster.join_token("client", &[]);
    let refused = cluster.refused_again("c1", &token);
    assert!(refused.contains("joined with another key"), "{refused}");
}

/// Replaces the certificate by one for the same key that expired a minute ago.
pub fn expire(directory: &std::path::Path, node: NodeId) {
    let credentials = Credentials::load(directory).expect("credentials are read").expect("there are some");
    let long_ago = Timestamp::now() - VALIDITY - std::time::Duration::from_secs(60);
    let key = NewKey::of(&credentials).expect("its key");
    let authority = CertificateAuthority::create(long_ago).expect("an authority");
    let issued = authority.issue(&key.request, Identity::client(node), &[], VALIDITY, long_ago).expect("a certificate");
    key.certified(issued.to_vec(), credentials.authorities).save(directory).expect("it is kept");
}

#[test]
fn the_command_line_trusts_the_authority_it_is_given_and_no_other() {
    let Some(mut cluster) = Cluster::new("cacert", &["s1", "c1"]) else { return };
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    let address = format!("https://{}:4646", cluster.agent("s1").ip);
    let authority = cluster.agent("s1").data_dir().join("server/tls/ca.pem");
    let secret = cluster.token_header().split_once(": ").expect("a header").1.to_owned();
    let stranger = cluster.agent("s1").data_dir().join("stranger.pem");
    let other = CertificateAuthority::create(Timestamp::now()).expect("an authority");
    fs::write(&stranger, pannier::tls::pem_of(other.certificate())).expect("a file");
    let run = |arguments: &[&str], environment: &[(&str, &str)]| {
        let mut command = cluster.agent("c1").within(pannier_kit::program());
        command.args(arguments).args(["-address", &address]).env("NOMAD_TOKEN", &secret).envs(environment.iter().copied());
        let output = command.output().expect("the CLI runs");
        (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    };
    let authority = authority.to_str().expect("UTF-8");
    let members = ["server", "members"];
    let (done, text) = run(&["server", "members", "-ca-cert", authority], &[]);
    assert!(done && text.contains("alive"), "{text}");
    let (done, text) = run(&members, &[("NOMAD_CACERT", authority)]);
    assert!(done && text.contains("alive"), "{text}");
    let (done, text) = run(&members, &[("NOMAD_CACERT", stranger.to_str().expect("UTF-8"))]);
    assert!(!done && text.contains("name the cluster's authority"), "{text}");
    let (done, text) = run(&members, &[]);
    assert!(!done && text.contains("-ca-cert FILE or PANNIER_CACERT"), "without an authority there is no telling whom it talks to: {text}");
    let (done, text) = run(&members, &[("NOMAD_CACERT", authority), ("NOMAD_TOKEN", "")]);
    assert!(!done && text.contains("Permission denied"), "{text}");

    // A token that has become known can be replaced.
    let (done, response) = run(&["operator", "token", "rotate"], &[("NOMAD_CACERT", authority)]);
    let another = response.lines().next().expect("the token");
    assert!(done, "{response}");
    let (done, text) = run(&members, &[("NOMAD_CACERT", authority)]);
    assert!(!done && text.contains("Permission denied"), "{text}");
    let (done, text) = run(&members, &[("NOMAD_CACERT", authority), ("NOMAD_TOKEN", another)]);
    assert!(done && text.contains("alive"), "{text}");
}

#[test]
fn a_vpn_for_all_traffic_does_not_change_the_address_for_other_agents() {
    let Some(mut cluster) = Cluster::new("vpn", &["s1"]) else { return };
    let agent = cluster.agent("s1");
    for command in [
        "route add default via 10.77.0.254",
        "link add tun0 type veth peer name tun1",
        "addr add 10.8.0.2/24 dev tun0",
        "link set tun0 up",
        "link set tun1 up",
        "route add 0.0.0.0/1 via 10.8.0.1",
        "route add 128.0.0.0/1 via 10.8.0.1",
    ] {
        assert!(agent.within("ip").args(command.split(' ')).status().expect("ip runs").success(), "{command}");
    }
    // The message of a new cluster has the server's address.
    cluster.bootstrap("s1");
    assert_eq!(cluster.get("/v1/status/peers")[0], format!("{}:4647", cluster.agent("s1").ip));
}

/// Three machines use the same configuration file, as is usual with Nomad. Only the token is passed separately, since it does not exist
/// before the cluster.
#[test]
fn three_servers_form_a_cluster_by_their_configuration_files() {
    let Some(mut cluster) = Cluster::new("static", &["s1", "s2", "s3", "s4"]) else { return };
    let servers: Vec<String> = ["s1", "s2", "s3"].iter().map(|name| format!("\"{}\"", cluster.agent(name).ip)).collect();
    let file = |encrypt: &str| {
        // Unusual, but allowed: the API needs neither TLS nor a token.
        format!(
            "tls {{\n  http = false\n}}\nacl {{\n  enabled = false\n}}\nserver {{\n  enabled = true\n  bootstrap_expect = 3\n  {encrypt}\n  \
             server_join {{\n    retry_join = [{}]\n  }}\n}}\n",
            servers.join(", ")
        )
    };
    cluster.configure(&file(""));
    let refused = cluster.refused_with("s2", &[]);
    assert!(refused.contains("a token is needed") && refused.contains("encrypt"), "{refused}");
    cluster.configure(&file("encrypt = \"c2hvcnQ=\""));
    assert!(cluster.refused_with("s2", &[]).contains("server.encrypt: expected 16, 24 or 32 bytes"));

    // The file is sufficient, and the order of the starts does not matter. Two of the servers wait for the third.
    cluster.configure(&file("encrypt = \"cGFubmllcnBhbm5pZXJwYW5uaWVycGFubmllcnBhbm4=\""));
    cluster.launch("s3", &[]);
    cluster.launch("s1", &[]);
    cluster.wait("two servers to know of each other", |cluster| {
        ["s1", "s3"].iter().all(|name| cluster.agent(name).log().contains("waiting for the other servers found=2"))
    });
    assert!(["s1", "s3"].iter().all(|name| cluster.agent(name).register("too-early", 0).0 == 503));
    // A server may be killed while the cluster is being formed.
    cluster.kill("s1");
    cluster.launch("s1", &[]);
    cluster.launch("s2", &[]);
    cluster.wait_voters(3);
    let founders = |cluster: &Cluster| {
        let is_founder = |name: &&&str| cluster.agent(name).data_dir().join("server/operator-token").exists();
        ["s1", "s2", "s3"].iter().filter(is_founder).count()
    };
    cluster.wait("one of them to found it", |cluster| founders(cluster) == 1);
    cluster.wait("a write", |cluster| cluster.agent("s2").register("first", 0).0 == 200);

    // The file opens the API to other machines. The log must contain warnings about that.
    let url = format!("http://{}:4646/v1/jobs", cluster.agent("s1").ip);
    assert!(cluster.curl("s2", &["-s", &url]).contains("first"));
    let log = cluster.agent("s1").log();
    assert!(
        log.contains("the HTTP API is NOT encrypted") && log.contains("everybody who reaches the HTTP API controls the cluster"),
        "{log}"
    );

    // Another server with the same file can join, and all of them find each other after a restart.
    cluster.launch("s4", &[]);
    cluster.wait_voters(4);
    for server in ["s1", "s2", "s3", "s4"] {
        cluster.kill(server);
    }
    for server in ["s3", "s1", "s4", "s2"] {
        cluster.launch(server, &[]);
    }
    cluster.verify(&["first".to_owned()], &[]);
    assert_eq!(founders(&cluster), 1);
}

/// The first address in the node's list is unused.
#[test]
fn five_servers_form_a_cluster_and_a_node_finds_it_past_a_dead_address() {
    let founders = ["s1", "s2", "s3", "s4", "s5"];
    let Some(mut cluster) = Cluster::new("five", &[&founders[..], &["c1"]].concat()) else { return };
    let servers: Vec<String> = founders.iter().map(|name| format!("\"{}\"", cluster.agent(name).ip)).collect();
    let join = |more: &str| format!("server_join {{\n  retry_join = [{more}{}]\n}}\n", servers.join(", "));
    let founding = "enabled = true\nbootstrap_expect = 5\nencrypt = \"cGFubmllcnBhbm5pZXJwYW5uaWVycGFubmllcnBhbm4=\"";
    cluster.configure(&format!("server {{\n{founding}\n{}}}\n", join("")));
    founders.iter().for_each(|name| cluster.launch(name, &[]));
    cluster.wait_voters(5);
    cluster.configure(&format!("client {{\n  enabled = true\n{}}}\n", join("\"10.77.0.250\", ")));
    let token = cluster.join_token("client", &[]);
    cluster.launch("c1", &["-token", &token]);
    cluster.wait("the node to be ready", |cluster| cluster.node_status("c1") == "ready");
}

#[test]
fn the_authority_is_replaced_while_everything_runs() {
    let Some(mut cluster) = Cluster::of_servers("rotate", &["s1", "s2", "s3", "c1", "c2"]) else { return };
    cluster.join_clients(&["c1", "c2"]);
    cluster.run_job("web", 2);
    let tls = |cluster: &Cluster, name: &str| {
        let half = if name.starts_with('s') { "server/tls" } else { "client/tls" };
        Credentials::load(&cluster.agent(name).data_dir().join(half)).expect("credentials are read").expect("there are some")
    };
    let all = ["s1", "s2", "s3", "c1", "c2"];
    let old = tls(&cluster, "s1").authorities[0].clone();
    let kept = cluster.agent("s1").data_dir().join("old-ca.pem");
    fs::write(&kept, pannier::tls::pem_of(&old)).expect("a file");

    assert!(cluster.cli("s2", &["operator", "ca", "rotate"]).contains("trusted"));
    let early = cluster.cli_refused("s2", &["operator", "ca", "rotate"]);
    assert!(early.contains("still being told"), "{early}");
    cluster.wait("everybody to trust both", |cluster| {
        all.iter().all(|name| tls(cluster, name).authorities.len() == 2 && tls(cluster, name).authorities[0] == old)
    });
    // These two are off during the rest of the rotation.
    cluster.kill("s3");
    cluster.kill("c2");
    let agents = ["s1", "s2", "c1"];
    assert!(cluster.cli("s2", &["operator", "ca", "rotate", "-force"]).contains("issues"));
    cluster.wait("everybody to have a certificate of the new one", |cluster| {
        agents.iter().all(|name| tls(cluster, name).authorities.len() == 2 && tls(cluster, name).authorities[0] != old)
    });
    assert!(cluster.cli("s1", &["operator", "ca", "rotate", "-force"]).contains("no longer"));
    cluster.wait("everybody to trust the new one alone", |cluster| {
        agents.iter().all(|name| tls(cluster, name).authorities.len() == 1 && tls(cluster, name).authorities[0] != old)
    });

    // Restarts all agents, so that they open new connections.
    for name in agents {
        cluster.kill(name);
        cluster.start(name);
    }
    cluster.start("s3");
    cluster.start("c2");
    cluster.wait("those that were away to have a certificate of the new one", |cluster| {
        ["s3", "c2"].iter().all(|name| tls(cluster, name).authorities.len() == 1 && tls(cluster, name).authorities[0] != old)
    });
    cluster.wait("the nodes to be ready", |cluster| ["c1", "c2"].iter().all(|name| cluster.node_status(name) == "ready"));
    cluster.verify(&[], &[("web", 2)]);
    cluster.add("c3");
    cluster.join_clients(&["c3"]);
    let url = format!("https://{}:4646/v1/agent/health", cluster.agent("s1").ip);
    let new = cluster.agent("s1").data_dir().join("server/tls/ca.pem");
    let asked = |authority: &std::path::Path| cluster.curl("c1", &["-s", "--cacert", authority.to_str().expect("UTF-8"), &url]);
    assert!(asked(&new).contains("ok"), "{}", asked(&new));
    assert_eq!(asked(&kept), "", "nobody who trusts the old one alone talks to it");
}
