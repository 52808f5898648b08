//! Jobs with the tags of Traefik and fabio, from the job file to the client of the proxy.

use pannier_kit::site::{plain, request, serves, site};
use pannier_kit::{TestAgent, free_port};
use serde_json::json;

use crate::ingress::{configuration, port, submit};

/// The site answers with the job's ID, the path that it got, and `X-Forwarded-Prefix`.
fn job(id: &str, tags: &[&str]) -> String {
    let echo = "(os.environ['NOMAD_JOB_ID'] + ' ' + self.path + self.headers.get('x-forwarded-prefix', '').replace('/', ' '))";
    site(id, "", "BLOCK", "")
        .replace("ingress {\n        BLOCK\n      }", &format!("tags = {tags:?}"))
        .replace(r#"os.environ[\"VERSION\"]"#, echo)
}

#[test]
fn tags_become_routes_only_where_that_is_on_and_never_expose_what_is_not_understood() {
    let shop = job(
        "shop",
        &[
            "traefik.enable=true",
            "traefik.http.routers.api.rule=Host(`${NOMAD_JOB_NAME}.test`) && PathPrefix(`/api`)",
            "traefik.http.routers.api.middlewares=strip",
            "traefik.http.middlewares.strip.stripPrefix.prefixes=/api",
            "traefik.http.routers.first.rule=Host(`shop.test`) && Path(`/api/x`)",
            "traefik.http.routers.first.priority=1000",
            "traefik.http.routers.secure.rule=Host(`secure.test`)",
            "traefik.http.routers.secure.entrypoints=websecure",
            "traefik.http.routers.both.rule=Host(`both.test`)",
            "traefik.http.routers.both.entrypoints=websecure,front",
            "traefik.http.routers.admin.rule=Host(`admin.test`)",
            "traefik.http.routers.admin.middlewares=login@file",
        ],
    );
    let off = TestAgent::start_persistent(&configuration(""));
    let said = submit(&off, &["run", "-detach"], &shop.replace("group \"web\" {", "group \"web\" {\ncount = 0"));
    assert!(said.contains("Evaluation") && !said.contains("ingress:"), "{said}");
    assert_eq!(off.get("/v1/ingress/routes"), json!([]));
    drop(off);

    let http = free_port();
    let settings = format!("enabled = true\nhttp_port = {http}\ntags = true\nentry_point \"front\" {{\nlistener = \"public\"\n}}");
    let agent = TestAgent::start_persistent(&configuration(&settings));
    let reason = "the middleware \"login@file\" is not known";
    for verb in [&["plan"][..], &["run", "-detach"]] {
        let said = submit(&agent, verb, &shop);
        assert!(said.contains(reason), "{said}");
    }
    for command in [&["ingress", "list"][..], &["job", "status", "shop"]] {
        let text = agent.cli_ok(command);
        assert!(text.contains(reason) && text.contains("https://secure.test"), "{text}");
        assert!(text.contains("admin.test (disabled)") && text.contains("job shop, service shop, router admin: "), "{text}");
    }
    let get = |host: &str, path: &str| request(http, "GET", host, path).unwrap_or_default();
    agent.wait("the site to answer", || get("shop.test", "/api/y").1 == "shop /y api");
    assert_eq!(get("shop.test", "/apix").1, "shop /x api");
    assert_eq!(get("shop.test", "/api/x").1, "shop /api/x");
    assert_eq!(get("both.test", "/").1, "shop /");
    assert_eq!((get("secure.test", "/").0, get("admin.test", "/").0), (301, 404));

    let rival = ["traefik.enable=true", "traefik.http.routers.r.rule=Host(`both.test`) || Host(`www.both.test`)"];
    let said = submit(&agent, &["plan"], &job("rival", &rival));
    assert!(said.contains("serves the host both.test already"), "{said}");
    let said = submit(&agent, &["plan"], &job("rival", &[rival[0], rival[1], "traefik.http.routers.r.priority=5"]));
    assert!(!said.contains("already"), "{said}");

    agent.put("/v1/namespace/other", &json!({"Name": "other"}));
    submit(&agent, &["run", "-detach", "-namespace", "other"], &job("rest", &["urlprefix-/"]));
    agent.wait("the route without a host", || get("any.test", "/x").1 == "rest /x");
    assert_eq!(get("shop.test", "/x").0, 404, "the host belongs to another namespace");
    let said = submit(&agent, &["plan"], &job("more", &["urlprefix-/more"]));
    assert!(said.contains("belongs to the job \"rest\" of the namespace \"other\""), "{said}");
}

#[test]
fn old_instances_keep_the_checks_that_a_new_version_drops() {
    let agent = TestAgent::start();
    let http = port(&agent, "http");
    let deploy = |version: &str, blocks: &str| {
        let job = site("shop", version, blocks, "").replace("min_healthy_time", "canary = 1\nmin_healthy_time");
        submit(&agent, &["run", "-detach"], &job)
    };
    let status = |host: &str, path: &str| request(http, "GET", host, path).unwrap_or_default().0;
    let (a, b, lan, next) = (plain("a.test"), plain("b.test"), "allow_from = [\"10.0.0.0/8\"]", "}\ningress {");
    let restricted = format!("{a}\n{lan}\n{next}\n{b}\n{next}\n{b}\npath = \"/admin\"\n{lan}");
    deploy("one", &restricted);
    agent.wait("the first version", || serves(http, "b.test", "one"));

    deploy("two", &format!("{a}\n{next}\n{b}\n{next}\n{}", plain("new.test")));
    agent.wait("the new routes", || serves(http, "new.test", "one"));
    assert_eq!([status("a.test", "/"), status("b.test", "/admin"), status("b.test", "/")], [403, 403, 200]);
    let is_healthy_canary =
        |row: &serde_json::Value| row["DeploymentStatus"]["Canary"] == true && row["DeploymentStatus"]["Healthy"] == true;
    agent.wait("a healthy canary", || agent.allocations("shop").iter().any(is_healthy_canary));
    agent.cli_ok(&["job", "promote", "-detach", "shop"]);
    agent.wait("the old instance to go", || serves(http, "a.test", "two") && status("b.test", "/admin") == 200);

    deploy("two", &restricted);
    agent.wait("the check to apply", || status("a.test", "/") == 403);
    deploy("two", &a);
    agent.wait("a change in place to remove it", || serves(http, "a.test", "two"));
}
