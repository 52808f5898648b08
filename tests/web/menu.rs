//! The menu folds away rarely needed pages, and those of unused features.

use pannier_kit::TestAgent;

use crate::{browser, check};

/// A condition: the menu shows this entry.
fn shows(name: &str) -> String {
    format!("document.querySelector('.side nav').innerText.includes('{name}')")
}

#[test]
fn an_entry_is_folded_until_its_feature_is_used_or_its_page_is_open() {
    let Some(mut browser) = browser() else { return };
    let agent = TestAgent::start();
    browser.open(&format!("{}/ui/jobs", agent.address()));
    browser.resize(1280, false);
    assert_eq!(browser.evaluate(&shows("Namespaces")), false);
    agent.cli_ok(&["namespace", "apply", "team"]);
    browser.wait("the entry, without a reload", &shows("Namespaces"));

    assert_eq!(browser.evaluate(&shows("Servers")), false);
    assert_eq!(browser.evaluate(&shows("Services")), false);
    browser.evaluate("document.querySelector('#more summary').click()");
    assert_eq!(browser.evaluate(&shows("Services")), true);
    check(&mut browser, &agent.address());
    browser.follow("document.querySelector('#more a[href=\"/ui/services\"]').click()");
    assert_eq!(browser.evaluate(&shows("Services")), true);
    assert_eq!(browser.evaluate(&shows("Routes")), false);
    assert_eq!(browser.evaluate(&shows("Jobs")), false);
    assert_eq!(browser.evaluate(&shows("Projects")), true);

    // The shortcut of a folded entry works.
    browser.press("g");
    browser.press("i");
    browser.wait("the routes", "location.pathname === '/ui/routes'");
}
