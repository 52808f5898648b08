//! The charts of a job, and the forms for variables.

use pannier_kit::TestAgent;
use pannier_kit::browser::Browser;
use serde_json::json;

use crate::{browser, check, picture, pictures, script};

#[test]
fn a_chart_shows_its_values_to_the_pointer_and_to_the_keyboard() {
    let Some(mut browser) = browser() else { return };
    let agent = TestAgent::start();
    let job = script("web", 1, "sleep 1000").replace("restart {", "network {\n port \"http\" {\n static = 8080\n }\n }\n restart {");
    agent.run_job(&job);
    agent.wait_count("web", "running", 1);
    agent.wait("the first measurement", || agent.get("/v1/history?job=web&metrics=memory")["Series"][0]["Metrics"]["memory"].is_array());
    browser.open(&format!("{}/ui/jobs/web@default", agent.address()));
    browser.wait("the charts", "document.querySelectorAll('.chart').length === 2");
    assert!(browser.text().contains(":8080") && browser.text().contains("/bin/sh"), "{}", browser.text());
    check(&mut browser, &agent.address());

    let readout = "document.querySelector('.readout').innerText";
    browser.evaluate("document.querySelectorAll('.chart')[0].focus()");
    browser.press("Tab");
    let key = |browser: &mut Browser, key: &str| browser.call("Input.dispatchKeyEvent", json!({"type": "keyDown", "key": key}));
    let newest = browser.evaluate(readout);
    key(&mut browser, "ArrowLeft");
    assert!(format!("{newest}{}", browser.evaluate(readout)).contains("16 MiB"), "{newest}");
    key(&mut browser, "Home");
    assert!(browser.evaluate(readout).to_string().contains("not measured"));
    key(&mut browser, "Escape");
    assert_eq!(browser.evaluate(readout), "");
    let place = browser
        .evaluate("(({x, y}) => ({type: 'mouseMoved', x: x + 50, y: y + 20}))(document.querySelector('.chart').getBoundingClientRect())");
    browser.call("Input.dispatchMouseEvent", place);
    browser.wait("the values under the pointer", &format!("{readout}.includes('UTC')"));
}

#[test]
fn a_variable_is_added_edited_and_deleted() {
    let Some(mut browser) = browser() else { return };
    let agent = TestAgent::start();
    let list = format!("{}/ui/variables", agent.address());
    let send = |browser: &mut Browser, action: &str, fields: serde_json::Value| {
        browser.follow(&format!(
            "{{ const form = document.querySelector('form[action$=\"{action}\"]'); form.closest('details')?.setAttribute('open', '');
                for (const [name, value] of Object.entries({fields})) form.elements[name].value = value;
                form.requestSubmit(); }}"
        ));
    };
    let items = || agent.get("/v1/var/app/db")["Items"].clone();
    let pem = "\n-----BEGIN-----\n a+b&ü </textarea>\n\n";
    browser.open(&format!("{list}/new"));
    send(&mut browser, "save-variable", json!({"path": "app/db", "name:0": "key", "value:0": pem}));
    assert_eq!(items(), json!({"key": pem}));
    browser.open(&format!("{list}/new"));
    send(&mut browser, "save-variable", json!({"path": "app/db", "name:0": "other", "value:0": "typed"}));
    assert!(browser.text().contains("A variable with this path exists") && !browser.text().contains("BEGIN"), "{}", browser.text());
    assert_eq!(browser.evaluate("document.querySelector('textarea').value"), "typed");

    // Browsers cannot hold these line ends.
    let mixed = "a\r\nb\rc\n";
    agent.put("/v1/var/app/db", &json!({"Items": {"key": pem, "mixed": mixed}}));
    browser.open(&list);
    check(&mut browser, &agent.address());
    send(&mut browser, "edit-variable", json!({}));
    check(&mut browser, &agent.address());
    picture(&mut browser, pictures().as_deref(), "variable");
    send(&mut browser, "save-variable", json!({"name:2": "user", "value:2": "anna"}));
    assert_eq!(items(), json!({"key": pem, "mixed": mixed, "user": "anna"}));

    send(&mut browser, "edit-variable", json!({}));
    agent.put("/v1/var/app/db", &json!({"Items": {"newer": "value"}}));
    send(&mut browser, "save-variable", json!({}));
    assert!(browser.text().contains("has changed since you opened it"), "{}", browser.text());
    assert_eq!(items(), json!({"newer": "value"}));

    browser.open(&list);
    send(&mut browser, "delete-variable", json!({"index": "1"}));
    assert!(browser.text().contains("has changed since you opened it") && !browser.text().contains("newer"), "{}", browser.text());
    browser.open(&list);
    send(&mut browser, "delete-variable", json!({}));
    assert!(browser.text().contains("There are no variables"), "{}", browser.text());
}
