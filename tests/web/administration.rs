//! The pages of tokens, policies, roles, namespaces and the audit log.

use pannier_kit::browser::Browser;
use serde_json::json;

use crate::access::remote_server;
use crate::{HOSTILE, browser, check, picture, pictures, script};

/// Fills in fields by their names, checks the boxes among them, and sends the form.
fn send(browser: &mut Browser, action: &str, fields: &[(&str, &str)]) {
    browser.follow(&format!(
        "{{ const form = document.querySelector('form[action$=\"{action}\"]');
            for (const [name, value] of {}) {{
                const box = [...form.querySelectorAll('[type=checkbox]')].find((box) => box.name === name && box.value === value);
                Object.assign(box ?? form.elements[name], {{value, checked: true}});
            }}
            form.requestSubmit(); }}",
        json!(fields)
    ));
}

fn switch_user(browser: &mut Browser, home: &str, token: &str) {
    send(browser, "logout", &[]);
    // The old page may have been denied an update, and have reloaded itself as the login form.
    browser.open(&format!("{home}/ui/"));
    browser.errors.clear();
    send(browser, "login", &[("token", token)]);
}

#[test]
fn an_operator_gives_a_team_access_and_sees_that_in_the_audit_log() {
    let Some(mut browser) = browser() else { return };
    let (mut agent, home, operator) = remote_server();
    agent.token.clone_from(&operator);
    agent.put("/v1/quota", &json!({"Name": "small", "Limits": [{"Region": "global", "RegionLimit": {"CPU": 100, "MemoryMB": 32}}]}));
    agent.put("/v1/namespace", &json!({"Name": "team", "Description": HOSTILE, "Quota": "small"}));
    agent.run_job(&script("other", 1, "sleep 1000"));
    agent.run_job(&script("shop", 1, "sleep 1000").replacen('{', "{\n  namespace = \"team\"", 1));
    let pictures = pictures();
    let look = |browser: &mut Browser, name: &str, expected: &str| {
        assert!(browser.text().contains(expected), "{name}: {}", browser.text());
        assert_eq!(browser.evaluate("document.querySelectorAll('main img').length"), 0, "names are text");
        check(browser, &home);
        picture(browser, pictures.as_deref(), name);
    };
    browser.open(&format!("{home}/ui/administration/new-policy"));
    send(&mut browser, "login", &[("token", &operator)]);

    let rules = "namespace \"team\" {\n  policy = \"raed\"\n}\n";
    send(&mut browser, "save-policy", &[("name", "team"), ("description", HOSTILE), ("rules", rules)]);
    look(&mut browser, "policy-error", "team:2");
    assert_eq!(browser.evaluate("document.querySelector('#rules').value"), rules);
    send(&mut browser, "save-policy", &[("rules", &rules.replace("raed", "read"))]);
    look(&mut browser, "policies", "Create a policy");
    browser.open(&format!("{home}/ui/administration/new-policy"));
    send(&mut browser, "save-policy", &[("name", "team")]);
    assert!(browser.text().contains("A policy with this name exists"), "{}", browser.text());

    browser.open(&format!("{home}/ui/administration/roles"));
    send(&mut browser, "save-role", &[("name", "developers"), ("policy", "team")]);
    look(&mut browser, "roles", "developers");
    browser.open(&format!("{home}/ui/administration/tokens"));
    send(&mut browser, "create-token", &[("name", "anna"), ("ttl", "8h"), ("role", "developers")]);
    let secret = browser.evaluate("document.querySelector('.command').innerText.split('=')[1]").as_str().unwrap().to_owned();
    browser.open(&format!("{home}/ui/administration/tokens"));
    browser.evaluate("document.querySelector('details[id^=create-token]').open = true");
    look(&mut browser, "tokens", "role developers");
    assert!(!browser.text().contains(&secret));

    switch_user(&mut browser, &home, &secret);
    look(&mut browser, "overview-limited", "Logged in as token \"anna\"");
    let text = browser.text();
    assert!(text.contains("shop") && ["other", "Audit", "Servers"].iter().all(|hidden| !text.contains(hidden)), "{text}");
    browser.open(&format!("{home}/ui/administration/namespaces"));
    look(&mut browser, "namespaces", "of 32 MiB");

    switch_user(&mut browser, &home, &operator);
    for (page, action, gone) in [("tokens", "delete-token", "anna"), ("policies/team", "delete-policy", HOSTILE)] {
        browser.open(&format!("{home}/ui/administration/{page}"));
        send(&mut browser, action, &[]);
        assert!(!browser.text().contains(gone), "{}", browser.text());
    }
    browser.open(&format!("{home}/ui/audit"));
    look(&mut browser, "audit", "PUT /v1/acl/role");
    assert!(!browser.text().contains("token=developers"), "a role is no token");
    send(&mut browser, "audit", &[("caller", "anna")]);
    let operations = browser.evaluate("[...document.querySelectorAll('tbody td.id')].map((cell) => cell.innerText)");
    assert_eq!(operations, json!(["POST /ui/logout", "POST /ui/login"]));
}
