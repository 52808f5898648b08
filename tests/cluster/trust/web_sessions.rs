//! A login to the web interface is valid on every server, and so is its logout.

use std::path::PathBuf;

use pannier_kit::cluster::Cluster;

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];

/// With this header, a request over loopback needs a login. Returns the response with its head.
fn request(cluster: &Cluster, server: &str, path: &str, more: &[&str]) -> String {
    let address = format!("http://127.0.0.1:4646{path}");
    cluster.curl(server, &[&["-s", "-i", "-H", "X-Forwarded-For: 192.0.2.7", &address], more].concat())
}

/// Returns the cookie.
fn log_in(cluster: &Cluster, server: &str) -> String {
    let form = cluster.token_header().replace("X-Nomad-Token: ", "token=");
    let response = request(cluster, server, "/ui/login", &["-d", &form]);
    let cookie = response.lines().find_map(|line| line.strip_prefix("Set-Cookie: ")?.split(';').next());
    cookie.ok_or(&response).expect("the response has a cookie").to_owned()
}

fn is_logged_in(cluster: &Cluster, server: &str, cookie: &str) -> bool {
    request(cluster, server, "/ui/jobs", &["-b", cookie]).contains("Log out")
}

/// Ends a session on each server, the leader and its followers. Returns the cookies.
fn log_out_on_each_server(cluster: &mut Cluster) -> [String; 3] {
    SERVERS.map(|server| {
        let cookie = log_in(cluster, "s1");
        assert!(SERVERS.iter().all(|other| is_logged_in(cluster, other, &cookie)));
        let response = request(cluster, server, "/ui/logout", &["-b", &cookie, "-d", ""]);
        assert!(response.starts_with("HTTP/1.1 303"), "{server}: {response}");
        cluster.wait("the session to end everywhere", |cluster| SERVERS.iter().all(|other| !is_logged_in(cluster, other, &cookie)));
        cookie
    })
}

#[test]
fn a_logout_on_any_server_ends_the_session_on_all() {
    let Some(mut cluster) = Cluster::of_servers("logout", &SERVERS) else { return };
    let other_session = log_in(&cluster, "s2");
    log_out_on_each_server(&mut cluster);
    assert!(is_logged_in(&cluster, "s3", &other_session));
}

#[test]
fn logins_and_logouts_work_during_an_upgrade_and_outlast_it() {
    let Some(release) = std::env::var_os("PANNIER_RELEASE").map(PathBuf::from) else {
        return pannier_util::skipped::skipped(
            "web sessions during an upgrade: needs `scripts/test --from` a release with the web interface",
        );
    };
    let Some(mut cluster) = Cluster::new("oldweb", &SERVERS) else { return };
    SERVERS.iter().for_each(|name| cluster.use_binary(name, Some(release.clone())));
    cluster.form();
    let open = log_in(&cluster, "s1");
    let mut ended = log_out_on_each_server(&mut cluster).to_vec();
    for name in ["s3", "s1", "s2"] {
        cluster.kill(name);
        cluster.use_binary(name, None);
        cluster.start(name);
        cluster.wait("a write", |cluster| SERVERS.iter().all(|server| cluster.agent(server).register("x", 0).0 == 200));
        ended.extend(log_out_on_each_server(&mut cluster));
        assert!(is_logged_in(&cluster, name, &open) && !ended.iter().any(|cookie| is_logged_in(&cluster, name, cookie)));
    }
}
