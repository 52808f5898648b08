//! Tests with another implementation of a DNS client.

use std::net::SocketAddr;

use tokio::process::Command;

use super::fixtures::{serve, settings};
use pannier_util::skipped::skipped;

async fn dig(server: SocketAddr, arguments: &str) -> Option<String> {
    let port = server.port().to_string();
    let output = Command::new("dig").args(["@127.0.0.1", "-p", &port, "+tries=1", "+norecurse"]).args(arguments.split(' ')).output().await;
    output.ok().map(|output| String::from_utf8(output.stdout).unwrap())
}

#[tokio::test]
async fn dig_understands_the_answers() {
    let server = serve(settings()).await;
    let Some(short) = dig(server, "+short web.service.consul").await else {
        skipped(format_args!("the DNS server's answers to dig: dig is not installed (Debian: bind9-dnsutils)"));
        return;
    };
    let mut lines: Vec<_> = short.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["10.0.0.5", "10.0.0.6"]);
    let services = dig(server, "web.service.consul SRV").await.unwrap();
    assert!(services.contains("status: NOERROR") && services.contains("ADDITIONAL: 3") && services.contains("udp: 1232"), "{services}");
    assert!(!services.contains("WARNING") && !services.contains("Warning"), "{services}");
    let missing = dig(server, "nothing.service.consul").await.unwrap();
    assert!(missing.contains("status: NXDOMAIN") && missing.contains("SOA"), "{missing}");
    // dig repeats the query over TCP if the answer is truncated.
    let many = dig(server, "many.service.consul").await.unwrap();
    assert!(many.contains("Truncated, retrying in TCP mode"), "{}", &many[..200]);
    assert!(dig(server, "+edns=1 +noednsneg web.service.consul").await.unwrap().contains("BADVERS"));
    assert!(dig(server, "+short -x 10.0.0.5").await.unwrap().contains("node-1.node.dc1.consul."));
}
