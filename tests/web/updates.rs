//! What a live update leaves alone, what an edit is bound to, and what a page says when it cannot know.

use pannier_kit::browser::Browser;
use pannier_kit::{TestAgent, signal};
use serde_json::json;

use crate::access::{log_in, remote_server};
use crate::{browser, script};

const FRESHNESS: &str = "document.getElementById('freshness').innerText";

fn wait_for_update(browser: &mut Browser, agent: &TestAgent) {
    let index =
        agent.put("/v1/var/other", &json!({"Items": {"key": browser.evaluate("String(performance.now())")}}))["ModifyIndex"].clone();
    browser.wait("the update", &format!("document.body.dataset.index >= {index}"));
}

#[test]
fn a_selected_line_stays_while_its_job_writes() {
    let Some(mut browser) = browser() else { return };
    let agent = TestAgent::start();
    agent.run_job(&script("web", 1, "seq 2000; while sleep 0.1; do date +%N; done"));
    browser.open(&format!("{}/ui/jobs/web@default/logs", agent.address()));
    browser.wait("the output", "document.querySelectorAll('.lines > div').length > 20");
    let selected = browser.evaluate("getSelection().selectAllChildren(document.querySelector('.lines > div')); String(getSelection())");
    let newest = "document.querySelector('.lines > div:last-child').innerText";
    let last = browser.evaluate(newest);
    wait_for_update(&mut browser, &agent);
    wait_for_update(&mut browser, &agent);
    assert_eq!(browser.evaluate("String(getSelection())"), selected);
    assert_eq!(browser.evaluate(FRESHNESS), "The part in use is not updated");
    browser.evaluate("getSelection().removeAllRanges()");
    browser.wait("newer lines", &format!("{newest} !== {last} && {FRESHNESS} === 'Live'"));
}

#[test]
fn a_page_is_not_live_while_its_agent_is_frozen() {
    let Some(mut browser) = browser() else { return };
    let agent = TestAgent::start();
    browser.open(&format!("{}/ui/", agent.address()));
    browser.wait("the first update", &format!("{FRESHNESS} === 'Live'"));
    signal(agent.pid(), "STOP");
    browser.wait("the silence", &format!("{FRESHNESS} === 'The agent does not answer' && document.body.matches('.stale')"));
    signal(agent.pid(), "CONT");
    browser.wait("the agent", &format!("{FRESHNESS} === 'Live'"));
}

#[test]
fn a_tick_stays_with_its_policy_and_outlasts_the_session() {
    let Some(mut browser) = browser() else { return };
    let (mut agent, home, operator) = remote_server();
    log_in(&mut browser, &home, &operator);
    agent.token = operator;
    let add_policy = |name: &str| agent.put(&format!("/v1/acl/policy/{name}"), &json!({"Rules": "node {\n policy = \"read\"\n}"}));
    add_policy("team");
    browser.open(&format!("{home}/ui/administration/tokens"));
    browser.evaluate(
        "window.form = document.querySelector('form[action$=create-token]'); form.parentElement.open = true;
         form.elements.name.value = 'anna'; form.querySelector('[value=team]').click()",
    );
    assert_eq!(
        browser.evaluate("form.querySelector('.command').innerText"),
        "pannier acl token create -name anna -type client -policy team"
    );
    // A closed form is updated.
    browser.evaluate("form.parentElement.open = false");
    add_policy("admins");
    browser.wait("the new policy", "form.querySelector('[value=admins]')");
    browser.evaluate("form.parentElement.open = true");

    let session = browser.cookies();
    browser.call("Network.clearBrowserCookies", json!({}));
    browser.follow("form.requestSubmit()");
    assert!(browser.text().contains("your session has ended"), "{}", browser.text());
    browser.set_cookies(&session);
    browser.follow("form.requestSubmit(); form.requestSubmit()");
    let secret = browser.evaluate("document.querySelector('.command').innerText");
    browser.evaluate("window.isOld = true");
    browser.call("Page.reload", json!({}));
    browser.wait("the same token", &format!("!window.isOld && document.querySelector('.command')?.innerText === {secret}"));
    let tokens = agent.get("/v1/acl/tokens");
    assert_eq!((tokens.as_array().unwrap().len(), &tokens[0]["Policies"]), (1, &json!(["team"])));
}

#[test]
fn a_double_click_on_a_slow_link_runs_a_job_once_and_hides_no_refusal() {
    let Some(mut browser) = browser() else { return };
    let agent = TestAgent::start();
    agent.run_job(
        &script("report", 1, "true")
            .replacen('{', "{\n type = \"batch\"", 1)
            .replace("min_healthy_time = \"0s\"", "")
            .replace("update {", "meta {"),
    );
    agent.wait_count("report", "complete", 1);
    let double_click = |browser: &mut Browser, before: &dyn Fn()| {
        browser.open(&format!("{}/ui/jobs/report@default", agent.address()));
        browser.wait("the form", "document.querySelector('[id^=start-job]')");
        let place = browser.evaluate(
            "window.isOld = true; document.querySelector('[id^=start-job] summary').click();
             (({x, y}) => ({x: x + 5, y: y + 5}))(document.querySelector('details[open] button').getBoundingClientRect())",
        );
        before();
        for (kind, count) in [("mousePressed", 1), ("mouseReleased", 1), ("mousePressed", 2), ("mouseReleased", 2)] {
            browser.call(
                "Input.dispatchMouseEvent",
                json!({"type": kind, "x": place["x"], "y": place["y"], "button": "left", "clickCount": count}),
            );
        }
    };
    browser.call(
        "Network.emulateNetworkConditions",
        json!({"offline": false, "latency": 200, "downloadThroughput": -1, "uploadThroughput": -1}),
    );
    double_click(&mut browser, &|| ());
    browser.wait("the next page", "!window.isOld");
    agent.wait_count("report", "complete", 2);
    // One run takes a stop and a start.
    assert_eq!(agent.get("/v1/job/report")["Version"], 2);

    double_click(&mut browser, &|| drop(agent.cli_ok(&["job", "start", "report"])));
    browser.wait("the refusal", "document.querySelector('details[open] .refusal')?.innerText.includes('the job has changed')");
    assert_eq!(agent.get("/v1/job/report")["Version"], 4);
}

#[test]
fn an_edit_runs_the_planned_text_and_undoes_no_other_change() {
    let Some(mut browser) = browser() else { return };
    let agent = TestAgent::start();
    let run = |text: &str| {
        let file = agent.dir.path().join("web.nomad.hcl");
        std::fs::write(&file, script("web", 1, text)).unwrap();
        agent.cli_ok(&["job", "run", file.to_str().unwrap()]);
    };
    let edit = |old: &str, new: &str| format!("source.value = source.value.replace('{old}', '{new}');");
    let (plan, start) = ("document.querySelector('.editor button').click()", "document.querySelector('.plan button').click()");
    let group = || agent.get("/v1/job/web")["TaskGroups"][0].clone();
    run("sleep 1001");
    browser.open(&format!("{}/ui/jobs/run?from=web@default", agent.address()));
    agent.cli_ok(&["job", "scale", "web", "2"]);
    browser.follow(&(edit("1001", "1002") + plan));
    assert!(browser.text().contains("the job has changed since"), "{}", browser.text());

    browser.follow(plan);
    assert!(browser.text().contains("-preserve-counts"), "{}", browser.text());
    browser.follow(&(edit("1002", "1003") + start));
    assert!(browser.text().contains("you have changed the form since its plan"), "{}", browser.text());
    assert_eq!(group()["Tasks"][0]["Config"]["args"][1], "sleep 1001");
    browser.follow(start);
    assert_eq!((&group()["Tasks"][0]["Config"]["args"][1], &group()["Count"]), (&json!("sleep 1003"), &json!(2)));
}

#[test]
fn an_open_project_reads_no_secrets_and_its_edit_removes_no_new_service() {
    let Some(mut browser) = browser() else { return };
    let (mut agent, home, operator) = remote_server();
    log_in(&mut browser, &home, &operator);
    agent.token = operator;
    let deploy = |services: &str| {
        let idle = "{image: '127.0.0.1:1/app', scale: 0}";
        let file: String = services.split(' ').map(|name| format!("  {name}: {idle}\n")).collect();
        agent.put("/v1/project/shop/releases?wait=1m", &json!({"Compose": format!("services:\n{file}"), "Values": {"KEY": "1"}}));
    };
    deploy("web");
    browser.open(&format!("{home}/ui/projects/shop@default"));
    let reads = || agent.get("/v1/audit").to_string().matches("GET /v1/var/").count();
    let before = reads();
    wait_for_update(&mut browser, &agent);
    assert!(browser.text().contains("KEY") && reads() == before, "{}", browser.text());

    browser.follow("document.querySelector('.title a.button').click()");
    deploy("web worker");
    browser.follow("document.querySelector('.editor button').click()");
    assert!(browser.text().contains("the project has changed since") && !browser.text().contains("Deploy this"), "{}", browser.text());
}
