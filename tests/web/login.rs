//! Logins at an OIDC provider and with one-time tokens.

use pannier_kit::oidc_provider::OidcProvider;
use pannier_kit::{TestAgent, free_port};
use serde_json::json;

use crate::access::remote_server;
use crate::{browser, check_accessibility, script};

const IS_LOGGED_IN: &str = "document.body?.innerText.includes('Log out')";
const CLICK_METHOD: &str = "document.querySelector('button[value=sso]').click()";

#[test]
fn a_button_leads_to_the_provider_and_back_to_the_page() {
    let Some(mut browser) = browser() else { return };
    let (mut agent, home, operator) = remote_server();
    let redirect_uri = format!("{home}/ui/settings/tokens");
    let Some(provider) = OidcProvider::start(&redirect_uri, &[]) else { return };
    agent.token = operator;
    agent
        .put("/v1/acl/auth-method", &json!({"Name": "sso", "Type": "OIDC", "MaxTokenTTL": "1h", "Config": provider.config(&redirect_uri)}));

    browser.open(&format!("{redirect_uri}?code=a&state=b"));
    assert!(browser.text().contains("has not begun that login"), "{}", browser.text());
    browser.open(&format!("{home}/ui/jobs?q=shop"));
    check_accessibility(&mut browser, &json!("the login page"));
    browser.evaluate(CLICK_METHOD);
    browser.wait("the provider's page", "document.body?.innerText.includes('Sign in')");
    browser.evaluate("document.querySelector('button').click()");
    browser.wait(
        "the refusal",
        "document.readyState === 'complete' && document.body.innerText.includes('no role or policy bindings matched')",
    );

    let rule = json!({"AuthMethod": "sso", "Selector": "developers in list.groups", "BindType": "policy", "BindName": "read"});
    agent.put("/v1/acl/binding-rule", &rule);
    // Without its session, the provider shows its page again. The return then begins at another site.
    browser.call("Network.clearBrowserCookies", json!({}));
    browser.errors.clear();
    browser.evaluate(CLICK_METHOD);
    browser.wait("the provider's page", "document.body?.innerText.includes('Sign in')");
    browser.evaluate("document.querySelector('button').click()");
    browser.wait("the page", IS_LOGGED_IN);
    assert_eq!(browser.evaluate("location.href"), format!("{home}/ui/jobs?q=shop"));
    assert!(browser.errors.is_empty(), "{:?}", browser.errors);
}

#[test]
fn a_one_time_token_logs_in_once() {
    let Some(mut browser) = browser() else { return };
    let (mut agent, home, operator) = remote_server();
    agent.token = operator;
    let link = || {
        let made = agent.put("/v1/acl/token/onetime", &json!({}));
        format!("{home}/ui/jobs?ott={}&q=shop", made["OneTimeToken"]["OneTimeSecretID"].as_str().expect("a secret"))
    };
    let first = link();
    browser.open(&first);
    browser.wait("the page", IS_LOGGED_IN);
    assert_eq!(browser.evaluate("location.href"), format!("{home}/ui/jobs?q=shop"));
    browser.call("Network.clearBrowserCookies", json!({}));
    browser.open(&first);
    assert!(browser.text().contains("was used"), "{}", browser.text());

    // A link on a page needs a click.
    browser.follow(&format!("location.href = '{}'", link()));
    assert!(browser.text().contains("Continue only if"), "{}", browser.text());
    browser.follow("document.querySelector('.login button').click()");
    browser.wait("the page", IS_LOGGED_IN);
}

#[test]
fn on_loopback_a_login_leads_to_https_and_a_job_runs_in_the_namespace_of_its_user() {
    let Some(mut browser) = browser() else { return };
    let mut agent = TestAgent::new(&["-rpc-port", &free_port().to_string()]);
    let configuration = agent.dir.path().join("acl.hcl");
    std::fs::write(&configuration, "acl {\n  enabled = true\n}\n").unwrap();
    agent.add_arguments(&["-config", configuration.to_str().unwrap()]);
    // A new cluster takes over a token that is already there.
    "0a1b2c3d-4e5f-4607-8192-a3b4c5d6e7f8".clone_into(&mut agent.token);
    std::fs::create_dir_all(agent.data_dir().join("server")).unwrap();
    std::fs::write(agent.data_dir().join("server/operator-token"), &agent.token).unwrap();
    agent.launch();
    for name in ["bank", "team"] {
        agent.put(&format!("/v1/namespace/{name}"), &json!({"Name": name}));
    }
    let rules = "namespace \"*\" {\n  policy = \"read\"\n}\nnamespace \"team\" {\n  policy = \"write\"\n  capabilities = [\"use-host-network\"]\n}\n";
    agent.put("/v1/acl/policy/team", &json!({"Rules": rules}));
    let token = agent.put("/v1/acl/token", &json!({"Policies": ["team"]}));

    let home = format!("https://127.0.0.1:{}/ui/", agent.port);
    browser.open(&format!("{}/ui/", agent.address()));
    assert!(browser.text().contains(&home) && !browser.text().contains("Token"), "{}", browser.text());
    browser.open(agent.cli_ok(&["ui", "-one-time", "-show-url", "-token", token["SecretID"].as_str().unwrap()]).trim());
    browser.follow("document.querySelector('#unencrypted a').click()");
    browser.follow("document.querySelector('.login button').click()");
    browser.wait("the page", IS_LOGGED_IN);

    let source = json!(script("web", 0, "sleep 1000").replace("raw_exec", "exec"));
    let plan = format!("document.querySelector('#source').value = {source}; document.querySelector('#source').form.submit()");
    browser.open(&format!("{home}jobs?namespace=bank"));
    browser.follow("document.querySelector('a[href^=\"/ui/jobs/run\"]').click()");
    browser.follow(&plan);
    assert!(browser.text().contains("-job for job \"web\" in namespace \"bank\""), "{}", browser.text());
    browser.open(&format!("{home}jobs/run"));
    browser.follow(&plan);
    assert!(browser.text().contains("New job web in namespace team"), "{}", browser.text());
    browser.follow("document.querySelector('.plan button.go').click()");
    assert_eq!(agent.get("/v1/job/web?namespace=team")["Namespace"], "team");
}
