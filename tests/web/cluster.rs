//! The pages of a cluster of several machines.

use pannier_kit::browser::Browser;
use pannier_kit::cluster::Cluster;
use serde_json::{Value, json};

use crate::access::log_in;
use crate::script;

fn put(cluster: &Cluster, path: &str, body: &Value) -> Value {
    let text = cluster
        .curl("s1", &["-sS", "-X", "PUT", "-H", &cluster.token_header(), "-d", &body.to_string(), &format!("http://127.0.0.1:4646{path}")]);
    serde_json::from_str(&text).unwrap_or_default()
}

fn operator_token(cluster: &Cluster) -> String {
    cluster.token_header().replace("X-Nomad-Token: ", "")
}

#[test]
fn the_output_and_the_terminal_of_another_node_follow_the_token() {
    let Some(mut cluster) = Cluster::new("webnode", &["s1", "c1"]) else { return };
    cluster.form();
    cluster.join_clients(&["c1"]);
    let Some(mut browser) = cluster.agent("c1").inside(Browser::start) else { return };
    let home = format!("https://{}:4646", cluster.agent("s1").ip);
    let on_client = "constraint {\n attribute = \"${node.unique.name}\"\n value = \"c1\"\n}\n update {";
    let hcl = script("web", 1, "echo served; sleep 1000").replacen("update {", on_client, 1);
    put(&cluster, "/v1/jobs", &json!({"Job": put(&cluster, "/v1/jobs/parse", &json!({"JobHCL": hcl}))}));
    cluster.wait("the instance", |cluster| cluster.running("web").len() == 1);
    let instance = format!("{home}/ui/allocations/{}", cluster.running("web")[0]["ID"].as_str().unwrap());
    let terminal = "document.querySelector('form[action$=open-terminal]')";

    let use_token = |browser: &mut Browser, name: &str, capabilities: &str| {
        let rules = format!("namespace \"default\" {{\n capabilities = [\"list-jobs\", \"read-job\", {capabilities}]\n}}");
        put(&cluster, &format!("/v1/acl/policy/{name}"), &json!({"Rules": rules}));
        let token = put(&cluster, "/v1/acl/token", &json!({"Type": "client", "Policies": [name]}));
        log_in(browser, &home, token["SecretID"].as_str().unwrap());
        browser.open(&instance);
    };
    use_token(&mut browser, "shell", r#""read-logs", "alloc-exec", "alloc-node-exec""#);
    browser.wait("the output", "document.querySelector('pre[data-source]').innerText.includes('served')");
    let output = browser.evaluate("document.querySelector('pre[data-source]').dataset.source");
    browser.follow(&format!("{terminal}.requestSubmit()"));
    browser.wait("the shell", "document.querySelector('.terminal').innerText.match(/[#$] /)");
    browser.write("echo $((40 + 2)); exit");
    browser.press("Enter");
    browser.wait("its answer", "document.querySelector('.terminal').innerText.includes('42') && !again.hidden");
    let socket = browser.evaluate("document.querySelector('.terminal').dataset.address.split('&proof')[0]");
    browser.call("Page.reload", json!({}));
    browser.wait("a page that runs nothing", "document.body.innerText.includes('not run again')");

    use_token(&mut browser, "reader", "");
    assert_eq!(browser.evaluate(&format!("!!{terminal} || document.body.innerText.includes('served\\n')")), false);
    assert_eq!(browser.evaluate(&format!("fetch({output}).then((answer) => answer.status)")), 403);
    let refusal = browser.evaluate(&format!(
        "new Promise((done) => {{
            const proof = document.querySelector('[name=proof]').value;
            new WebSocket(`wss://${{location.host}}${{{socket}}}&proof=${{proof}}`).onmessage = ({{data}}) => done(atob(JSON.parse(data).stderr.data));
        }})"
    ));
    assert!(refusal.as_str().unwrap().contains("alloc-exec"), "{refusal}");
}

#[test]
fn without_a_quorum_pages_name_the_silent_servers_and_call_nothing_healthy() {
    let Some(mut cluster) = Cluster::new("webquorum", &["s1", "s2", "s3", "c1"]) else { return };
    cluster.form();
    cluster.join_clients(&["c1"]);
    cluster.run_job("web", 1);
    let Some(mut browser) = cluster.agent("s3").inside(Browser::start) else { return };
    let home = format!("https://{}:4646", cluster.agent("s3").ip);
    log_in(&mut browser, &home, &operator_token(&cluster));
    browser.wait("the healthy cluster", "document.body.innerText.includes('of 1 ready')");

    cluster.cut_power("s2");
    cluster.cut_power("s1");
    let names_both = "['s1', 's2'].every((name) => document.querySelector('.old')?.innerText.match(`Server ${name}.* does not answer`))";
    browser.wait("both servers", names_both);
    let text = browser.text();
    assert!(["No problems", " healthy", " ready"].iter().all(|word| !text.contains(word)), "{text}");
    browser.open(&format!("{home}/ui/servers"));
    browser.wait("the members", "document.querySelector('main table').innerText.match(/failed/g)?.length === 2");
}
