//! What a job protects is reachable only through that protection, and a site's box gets only its own routes and keys.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use pannier_kit::cluster::{Cluster, can_filter};
use pannier_kit::site::{plain, request, serves, site};

const HOST: &str = "shop.test";

/// The password is `secret`.
const HASH: &str = "5en6G6MezRroT3XKqkdPOmY/BfQ=";

fn admin_route(host: &str) -> String {
    format!("{}\npath = \"/admin\"\nbasic_auth = {{ bob = \"{{SHA}}{HASH}\" }}", plain(host))
}

/// Runs a process in the node's network that listens on IPv4 and IPv6, and answers with the name of its job. Returns its port.
fn run(cluster: &Cluster, job: &str, node: &str, route: &str) -> u16 {
    let constraint = format!("constraint {{\nattribute = \"${{node.unique.name}}\"\nvalue = \"{node}\"\n}}");
    let text = site(job, job, route, &constraint).replace("time.sleep(0.2)", "http.server.HTTPServer.address_family = 10");
    let file = cluster.agent("s1").data_dir().with_file_name(format!("{job}.hcl"));
    fs::write(&file, text).expect("a file");
    cluster.cli("s1", &["job", "run", file.to_str().expect("UTF-8")]);
    let allocation = cluster.get(&format!("/v1/allocation/{}", cluster.running(job)[0]["ID"].as_str().expect("an ID")));
    allocation["AllocatedResources"]["Shared"]["Ports"][0]["Value"].as_u64().expect("a port") as u16
}

/// The status of a request to the node's ingress.
fn status(cluster: &Cluster, node: &str, host: &str, path: &str) -> u16 {
    cluster.agent(node).inside(|| request(80, "GET", host, path)).map_or(0, |(status, _)| status)
}

#[test]
fn a_password_holds_at_the_port_and_while_its_job_is_stopped() {
    if !can_filter() {
        return;
    }
    let Some(mut cluster) = Cluster::new("protected", &["s1", "c1", "c2", "outside"]) else { return };
    for (name, address) in [("c2", "fd00:7::2"), ("outside", "fd00:7::9")] {
        cluster.machine(name).network().ip(&format!("address add {address}/64 dev eth0 nodad"));
    }
    cluster.bootstrap("s1");
    cluster.join_clients(&["c2"]);
    let open_port = run(&cluster, "shop", "c2", &plain(HOST));
    let port = run(&cluster, "admin", "c2", &admin_route(HOST));
    let addresses = [cluster.agent("c2").ip.clone(), "[fd00:7::2]".to_owned()];
    let stranger_reaches = |cluster: &Cluster, port: u16| {
        addresses.each_ref().map(|address| {
            let address: SocketAddr = format!("{address}:{port}").parse().expect("an address");
            cluster.agent("outside").inside(|| TcpStream::connect_timeout(&address, Duration::from_millis(300)).is_ok())
        })
    };
    cluster.wait("the port without a password", |cluster| stranger_reaches(cluster, open_port) == [true; 2]);
    cluster.wait("the instance to listen", |cluster| cluster.agent("c2").inside(|| serves(port, HOST, "admin")));
    assert_eq!(stranger_reaches(&cluster, port), [false; 2]);

    // An ingress that joins later gets through.
    cluster.configure("ingress { enabled = true }");
    cluster.join_clients(&["c1"]);
    let with_password = ["-s", "-u", "bob:secret", "-H", "Host: shop.test", "http://127.0.0.1/admin"];
    cluster.wait("the page behind the password", |cluster| cluster.curl("c1", &with_password) == "admin");
    assert_eq!(status(&cluster, "c1", HOST, "/admin"), 401);

    cluster.machine("c2").shell("nft flush ruleset");
    cluster.wait("the rules to return", |cluster| stranger_reaches(cluster, port) == [false; 2]);

    // A running instance follows its route.
    assert_eq!(run(&cluster, "admin", "c2", &format!("{}\npath = \"/admin\"", plain(HOST))), port);
    cluster.wait("the port to open", |cluster| stranger_reaches(cluster, port) == [true; 2]);
    assert_eq!(run(&cluster, "admin", "c2", &admin_route(HOST)), port);
    cluster.wait("the port to close", |cluster| stranger_reaches(cluster, port) == [false; 2]);

    cluster.cli("s1", &["job", "stop", "admin"]);
    cluster.wait("the route to end", |cluster| status(cluster, "c1", HOST, "/admin") != 401);
    assert_eq!([status(&cluster, "c1", HOST, "/admin/users"), status(&cluster, "c1", HOST, "/")], [503, 200]);
    cluster.wait("the rules to go", |cluster| !cluster.machine("c2").shell("nft list tables").contains("pannier-ports"));
    cluster.wait("the job to end", |cluster| cluster.get("/v1/job/admin")["Status"] == "dead");
    cluster.cli("s1", &["system", "gc"]);
    assert_eq!(cluster.get("/v1/job/admin")["Stop"], true, "only a purge opens the path");
    cluster.cli("s1", &["job", "stop", "-purge", "admin"]);
    cluster.wait("the path to be free", |cluster| status(cluster, "c1", HOST, "/admin") == 200);
}

#[test]
fn a_box_has_only_the_routes_and_keys_of_its_site() {
    let Some(mut cluster) = Cluster::new("box-keys", &["s1", "c1", "box"]) else { return };
    cluster.bootstrap("s1");
    cluster.configure("ingress { enabled = true }");
    cluster.join_clients(&["c1", "box"]);
    run(&cluster, "www", "c1", "hosts = [\"www.internal\"]\ntls = \"private\"");
    run(&cluster, "admin", "c1", &admin_route(HOST));
    let own = format!("{}\n}}\ningress {{\nhosts = [\"till.internal\"]\ntls = \"private\"", plain(HOST));
    run(&cluster, "till", "box", &own);
    let stored = |cluster: &Cluster, node: &str| {
        let table = fs::read_to_string(cluster.agent(node).data_dir().join("client/ingress/table.json")).unwrap_or_default();
        (table.matches("BEGIN PRIVATE KEY").count(), table.contains("www.internal"), table.contains(HASH))
    };
    cluster.wait("an ordinary node to get everything", |cluster| stored(cluster, "box") == (2, true, true));

    let id = cluster.node_id("box");
    cluster.cli("s1", &["node", "site", "-set", "shop-1", &id]);
    cluster.wait("the node to keep only its own key", |cluster| stored(cluster, "box") == (1, false, false));
    assert_eq!(stored(&cluster, "c1"), (2, true, true));
    cluster.wait("the routes of the node", |cluster| status(cluster, "box", HOST, "/admin") == 503);
    assert!(cluster.agent("box").inside(|| serves(80, HOST, "till")));
    assert_eq!(cluster.curl("box", &["-sk", "--resolve", "till.internal:443:127.0.0.1", "https://till.internal/"]), "till");

    run(&cluster, "labels", "box", &plain("labels.test"));
    cluster.wait("a new route of the site", |cluster| cluster.agent("box").inside(|| serves(80, "labels.test", "labels")));
}
