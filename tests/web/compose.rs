//! A Compose project from its file to a restore, without a command.

use pannier_kit::TestAgent;
use pannier_kit::browser::Browser;
use pannier_kit::containers::{Registry, can_run};
use serde_json::{Value, json};

use crate::{browser, check, picture, pictures};

const DEPLOY: &str = "document.querySelector('.plan button').click()";

fn send(browser: &mut Browser, selector: &str, fields: &Value) {
    browser.follow(&format!(
        "{{ const form = document.querySelector({selector:?}); form.closest('details')?.setAttribute('open', '');
            for (const [name, value] of Object.entries({fields})) form.elements[name].value = value;
            form.requestSubmit(); }}"
    ));
}

fn wait_for_release(agent: &TestAgent, status: &str) {
    agent.wait(status, || agent.get("/v1/project/shop")["LatestRelease"]["Status"] == status);
}

#[test]
fn a_pasted_project_is_deployed_restarted_by_service_and_restored() {
    if !can_run(&["busybox", "docker-registry", "nft", "skopeo"]) {
        return;
    }
    let Some(mut browser) = browser() else { return };
    let (registry, backups) = (Registry::start(), tempfile::tempdir().unwrap());
    let settings = backups.path().join("agent.hcl");
    std::fs::write(&settings, format!("client {{ backup_dirs = [{:?}] }}", backups.path())).unwrap();
    let agent = TestAgent::start_with(&["-config", settings.to_str().unwrap()]);
    agent.cli_ok(&["var", "put", "backup", "password=correct-horse"]);
    let (image, target) = (registry.push("app:1", &json!({})), backups.path().join("repository"));
    let file = format!(
        "services:\n  web:\n    image: {image}\n    command: httpd -f -p 80\n    stop_signal: SIGKILL\n    environment:\n      PASSWORD: ${{KEY:?}}\n    \
         healthcheck: {{test: [CMD, sh, -c, 'test \"$$PASSWORD\" != bad'], interval: 200ms, retries: 2}}\n    \
         x-pannier: {{hosts: [shop.test], port: 80}}\n  \
         db:\n    image: {image}\n    command: sleep 600\n    stop_signal: SIGKILL\n    restart: always\n    volumes: ['data:/data']\n\
         volumes:\n  data:\n    x-pannier: {{backup: {target:?}}}\n"
    );
    let inside = |service, script| {
        String::from_utf8_lossy(&agent.cli(&["compose", "-p", "shop", "exec", "-T", service, "sh", "-c", script]).stdout).into_owned()
    };
    let shows = |browser: &mut Browser, text: &str| assert!(browser.text().contains(text), "{}", browser.text());

    browser.open(&format!("{}/ui/jobs/run", agent.address()));
    send(&mut browser, "form.editor", &json!({"source": file}));
    shows(&mut browser, "KEY needs a value");
    send(&mut browser, "form.editor", &json!({"variables": "KEY='first key'"}));
    shows(&mut browser, "needs a name");
    send(&mut browser, "form.editor", &json!({"project": "shop"}));
    shows(&mut browser, "New project shop");
    picture(&mut browser, pictures().as_deref(), "compose");
    check(&mut browser, &agent.address());
    browser.follow(DEPLOY);
    agent.wait_count("shop", "running", 2);
    wait_for_release(&agent, "succeeded");
    assert_eq!(inside("web", "echo $PASSWORD"), "first key\n");
    assert!(agent.cli_ok(&["compose", "-p", "shop", "env", "list"]).contains("web"));

    browser.open(&format!("{}/ui/jobs/shop@default/project", agent.address()));
    send(&mut browser, "form[action$=set-project-variables]", &json!({"variables": "export KEY=second key # a comment"}));
    agent.wait("the new value", || inside("web", "echo $PASSWORD") == "second key\n");
    wait_for_release(&agent, "succeeded");
    send(&mut browser, "form[action$=set-project-variables]", &json!({"variables": "KEY=bad"}));
    wait_for_release(&agent, "rolled-back");
    browser.wait("the outcome", "document.querySelector('.lead')?.innerText.includes('rolled back')");
    shows(&mut browser, "Cause:");
    assert!(agent.cli_ok(&["compose", "-p", "shop", "env", "list", "--values"]).contains("second key"));
    agent.wait("the old value", || inside("web", "echo $PASSWORD") == "second key\n");
    browser.open(&format!("{}/ui/jobs/shop@default/project", agent.address()));
    send(&mut browser, "form[action$=close-host]", &json!({"message": "Back soon."}));
    assert_eq!(agent.get("/v1/ingress/routes")[0]["Maintenance"], true);
    assert!(browser.text().contains("KEY") && !browser.text().contains("second key"));
    picture(&mut browser, pictures().as_deref(), "project");
    check(&mut browser, &agent.address());
    send(&mut browser, "form[action$=open-host]", &json!({}));
    assert_ne!(agent.get("/v1/ingress/routes")[0]["Maintenance"], true);
    send(&mut browser, "details[id='restart-job web'] form", &json!({}));
    let restarts =
        |name: &str| agent.allocations("shop").iter().filter_map(|row| row["TaskStates"][name]["Restarts"].as_u64()).sum::<u64>();
    agent.wait("the restart", || restarts("web") == 1);

    let address = format!("{}/ui/volumes/{}", agent.address(), agent.get("/v1/volume/host/shop_data")["ID"].as_str().unwrap());
    let is_idle = || agent.get("/v1/volume/host/shop_data")["Operation"] == "";
    inside("db", "echo saved > /data/row");
    agent.wait("no operation", is_idle);
    browser.open(&address);
    send(&mut browser, "form[action$=back-up-volume]", &json!({}));
    agent.wait("the backup", || agent.get("/v1/volume/host/shop_data/backups")["Backups"][0].is_object() && is_idle());
    assert_eq!(restarts("db"), 0);
    inside("db", "echo later > /data/row");
    browser.open(&address);
    picture(&mut browser, pictures().as_deref(), "volume");
    let restore = |browser: &mut Browser, name: &str, outcome: &str| {
        browser.evaluate("document.querySelector('[name=backup]').selectedIndex = 1");
        send(browser, "form[action$=restore-volume]", &json!({"name": name}));
        browser.wait(outcome, &format!("document.querySelector('main').innerText.includes('{outcome}')"));
    };
    restore(&mut browser, "shop", "needs the name of the volume");

    let has_condition = || agent.get("/v1/alerts").to_string().contains("restore-failed");
    std::fs::rename(&target, target.with_extension("away")).unwrap();
    restore(&mut browser, "shop_data", "The restore has failed");
    std::fs::rename(target.with_extension("away"), &target).unwrap();
    // A later backup does not hide the failure.
    inside("db", "echo saved > /data/row");
    agent.cli_ok(&["volume", "backup", "shop_data"]);
    inside("db", "echo later > /data/row");
    assert!(has_condition());
    for command in [&["status"][..], &["volume", "status", "shop_data"]] {
        assert!(agent.cli_ok(command).contains("The restore of volume shop_data has failed"), "{command:?}");
    }
    browser.open(&address);
    restore(&mut browser, "shop_data", "The volume got the backup");
    assert!(!has_condition());
    agent.wait("the saved row", || inside("db", "cat /data/row") == "saved\n");
}

#[test]
fn a_project_is_edited_compared_and_rolled_back() {
    let Some(mut browser) = browser() else { return };
    let agent = TestAgent::start();
    // The edit must not go to the project that the file names.
    let file = |volume: &str| {
        format!(
            "name: other\nservices:\n  web:\n    image: 127.0.0.1:1/app\n    scale: 0\n    volumes: ['{volume}:/data']\nvolumes:\n  {volume}:\n"
        )
    };
    let inspect = |browser: &mut Browser, name: &str, text: &str| {
        assert!(browser.text().contains(text), "{}", browser.text());
        check(browser, &agent.address());
        picture(browser, pictures().as_deref(), name);
    };
    agent.put("/v1/project/shop/releases", &json!({"Compose": file("old")}));
    wait_for_release(&agent, "succeeded");

    browser.open(&format!("{}/ui/projects", agent.address()));
    inspect(&mut browser, "projects", "Release 1");
    browser.follow("document.querySelector('main tbody a').click()");
    browser.follow("document.querySelector('.title a.button').click()");
    assert_eq!(browser.evaluate("document.querySelector('#source').value"), file("old"));
    inspect(&mut browser, "project-edit", "Edit shop");
    send(&mut browser, "form.editor", &json!({"source": file("new")}));
    inspect(&mut browser, "project-plan", "shop_old");
    browser.evaluate("document.querySelector('[name=switch_volumes]').checked = true");
    browser.follow(DEPLOY);
    wait_for_release(&agent, "succeeded");

    browser.open(&format!("{}/ui/projects/shop@default/releases/2", agent.address()));
    inspect(&mut browser, "release", "+   new:");
    browser.follow("document.querySelector('.facts a.name').click()");
    browser.evaluate("document.querySelector('[name=switch_volumes]').checked = true");
    send(&mut browser, "form[action$=roll-back-project]", &json!({}));
    inspect(&mut browser, "project-rollback", "Release 3");
    assert_eq!(agent.get("/v1/project/shop/release/3")["Files"][0]["Text"], file("old"));
}

#[test]
fn a_repository_is_deployed_once_its_variables_are_set() {
    let Some(mut browser) = browser() else { return };
    let (agent, repository) = (TestAgent::start(), pannier_kit::git::Repository::create());
    let file = "name: store\nservices:\n  web: {image: '127.0.0.1:1/app', scale: 0, environment: {A: '${KEY:?}'}}\n";
    repository.commit("Add", &[("compose.yaml", file)]);
    let host = repository.serve_http();

    browser.open(&format!("{}/ui/jobs/run", agent.address()));
    send(&mut browser, "form[action$=create-source]", &json!({"name": "shop", "url": host.url}));
    assert!(browser.text().contains("KEY needs a value"), "{}", browser.text());
    send(&mut browser, "form[action$=set-project-variables]", &json!({"variables": "KEY=1"}));
    assert_eq!(agent.get("/v1/source/shop")["Jobs"][0]["ID"], "store");

    browser.open(&format!("{}/ui/clients/{}", agent.address(), agent.get("/v1/nodes")[0]["ID"].as_str().unwrap()));
    send(&mut browser, "form[action$=maintain-node]", &json!({}));
    assert!(browser.text().contains("cannot do without this node"), "{}", browser.text());
    assert_eq!(agent.get("/v1/nodes")[0]["SchedulingEligibility"], "eligible");
}
