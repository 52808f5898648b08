//! Goes through all actions. Each form stays open while its command runs and its list grows, and is then sent twice.
//!
//! A new action is tested as soon as one of the [`scenes`] offers it. Until then, these tests fail.

mod scenes;

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;

use pannier_kit::browser::Browser;
use pannier_web::ACTIONS;
use serde_json::{Value, json};

use self::scenes::{SCENES, Scene, Site};
use crate::browser;

const SHARDS: usize = 3;

/// One machine does not offer these. They need a second node, a site, or a backup that hangs.
const NOT_OFFERED: [&str; 9] = [
    "bring-back-node",
    "cancel-backup-volume",
    "cancel-switch-volume",
    "fail-over-volume",
    "hold-node",
    "maintain-node",
    "move-volume",
    "skip-windows",
    "switch-volume",
];

/// After these, their forms still fit their subjects.
const LEAVES_SUBJECT: [&str; 14] = [
    "back-up-volume",
    "cancel-restart-job",
    "continue-restart-job",
    "edit-variable",
    "force-source",
    "launch-job",
    "restart-job",
    "retry-batch",
    "retry-job",
    "retry-steps-job",
    "set-project-variables",
    "show-variable",
    "sync-source",
    "test-channel",
];

/// Their pages come before the request of the API, or instead of one.
const ONLY_SHOWS: [&str; 3] = ["edit-variable", "open-terminal", "show-variable"];

/// Everything that the user sees of the open form, without the script's own notes. A refusal gives the form a new id.
const SNAPSHOT: &str =
    "JSON.stringify([form.isConnected, form.closest('details')?.open, [...new FormData(form)].filter(([name]) => name !== 'form'),
    [...form.children].filter((part) => !part.matches('.changed, .refusal, [name=form]')).map((part) => part.outerHTML)])";

/// Opens a form of the page, and fills it in. The page's variable `form` is then that form.
fn open_form(browser: &mut Browser, site: &Site, scene: Scene, action: &str) {
    let name = site.next_name();
    browser.open(&format!("{}{}", site.home, scene(site, &name)));
    let selector = format!("form[action=\"/ui/do/{action}\"]");
    browser.wait(&format!("the form of {action}"), &format!("document.querySelector('{selector}')"));
    browser.evaluate(&format!(
        "{{ const all = [...document.querySelectorAll('{selector}')];
            window.form = all.find((form) => (form.closest('tr') ?? form).outerHTML.includes('{name}')) ?? all[0];
            form.closest('details')?.setAttribute('open', '');
            for (const [name, value] of Object.entries({})) {{
                for (const field of form.querySelectorAll(`[name='${{name}}']:not([type=hidden])`)) {{
                    if (field.type === 'checkbox') field.checked = field.value === value;
                    else if (field.localName !== 'select' || [...field.options].some((option) => option.value === value)) field.value = value;
                }}
            }}
            for (const choice of form.querySelectorAll('select[required]')) choice.selectedIndex = 1;
            form.dispatchEvent(new Event('input', {{bubbles: true}})); }}",
        site.input(action, &name)
    ));
    assert_eq!(browser.evaluate("form.checkValidity()"), true, "{action} needs more input");
}

fn run_shown_command(browser: &mut Browser, site: &Site) {
    let shown = browser.evaluate("form.querySelector('.command').textContent");
    // These stand for secrets.
    let script = shown.as_str().unwrap().replace("-webhook URL", &format!("-webhook {}", site.webhook));
    let script = script.replace("volume restore", "volume restore -yes").replace("exec -it", "exec");
    let output = Command::new("sh")
        .args(["-c", &format!("pannier() {{ \"$PROGRAM\" \"$@\"; }}; {script}")])
        .envs(site.environment())
        .current_dir(site.files())
        .output();
    // A command that follows its work may report that this has failed. The audit log shows whether it was accepted.
    println!("{script}: {:?}", output.unwrap());
}

/// The changes in the audit log since `before` records, oldest first, each without the name of its object.
fn changes_since(site: &Site, before: usize) -> Vec<(String, Value)> {
    let records = site.audit().split_off(before).into_iter();
    let changes = records.filter(|record| record["Via"] != "source" && !record["Operation"].as_str().unwrap().starts_with("GET"));
    let accepted = changes.filter(|record| record["Status"].as_u64().unwrap() < 300);
    accepted.map(|record| (record["Operation"].as_str().unwrap().replace("POST", "PUT"), record["Namespace"].clone())).collect()
}

fn wait_for_update(browser: &mut Browser, site: &Site) {
    if browser.evaluate("!!document.querySelector('[data-still]')") == false {
        let index = site.write_something();
        browser.wait("the update of the page", &format!("document.body.dataset.index >= {index}"));
    }
}

/// Returns the changes that the form's command has made.
fn keep_open(browser: &mut Browser, site: &Site, scene: Scene, action: &str) -> Vec<(String, Value)> {
    open_form(browser, site, scene, action);
    let shown = browser.evaluate(SNAPSHOT);
    let before = site.audit().len();
    run_shown_command(browser, site);
    let changes = changes_since(site, before);
    wait_for_update(browser, site);

    let has_subject = browser.evaluate("![undefined, '\"None\"', '{\"Role\":\"\"}'].includes(form.elements.subject?.value)") == true;
    if has_subject && !LEAVES_SUBJECT.contains(&action) {
        browser.wait(&format!("the note in {action}"), "form.querySelector('.changed') || document.querySelector('[data-still]')");
        browser.evaluate("form.requestSubmit()");
        browser.wait(&format!("the refusal of {action}"), "form.querySelector('.refusal')?.innerText.includes('has changed since')");
    }
    // A further object comes first in its list.
    scene(site, &site.next_name());
    wait_for_update(browser, site);
    assert_eq!(browser.evaluate(SNAPSHOT), shown, "{action}");
    changes
}

/// Sends the form as a double click without the script does, and once more after its response. Returns the changes.
fn send_repeatedly(browser: &mut Browser, site: &Site, scene: Scene, action: &str) -> Vec<(String, Value)> {
    open_form(browser, site, scene, action);
    let before = site.audit().len();
    let results = browser.evaluate(
        "(async () => {
            const body = new URLSearchParams(new FormData(form));
            const send = async () => {
                const answer = await fetch(form.getAttribute('action'), {method: 'POST', body});
                return [answer.status, answer.redirected ? answer.url : await answer.text()];
            };
            return [...await Promise.all([send(), send()]), await send()];
        })()",
    );
    assert_eq!(results[0][0], 200, "{action}: {}", results[0][1]);
    assert!(results[1] == results[0] && results[2] == results[0], "{action}: {results}");
    changes_since(site, before)
}

fn offered_by(browser: &mut Browser, site: &Site, scene: Scene) -> BTreeSet<String> {
    browser.open(&format!("{}{}", site.home, scene(site, &site.next_name())));
    let actions =
        browser.evaluate("[...document.querySelectorAll('form[action^=\"/ui/do/\"]')].map((form) => form.getAttribute('action').slice(7))");
    serde_json::from_value(actions).unwrap()
}

fn test_action(browser: &mut Browser, site: &Site, scene: Scene, action: &str) {
    println!("== {action}");
    let of_command = keep_open(browser, site, scene, action);
    let of_form = send_repeatedly(browser, site, scene, action);
    if ONLY_SHOWS.contains(&action) {
        return;
    }
    let distinct: BTreeSet<String> = of_form.iter().map(|change| json!(change).to_string()).collect();
    assert!(!of_form.is_empty() && distinct.len() == of_form.len(), "{action} acts once: {of_form:?}");
    assert!(of_command.contains(&of_form[0]), "{action}: the command has made {of_command:?}, and the form {of_form:?}");
}

fn test_shard(shard: usize) {
    let Some(mut browser) = browser() else { return };
    let site = Site::start(&mut browser);
    let mut open: Vec<&str> = ACTIONS.iter().copied().filter(|action| !NOT_OFFERED.contains(action)).skip(shard).step_by(SHARDS).collect();
    let mut failed = Vec::new();
    for &scene in SCENES {
        let offered = offered_by(&mut browser, &site, scene);
        for action in open.extract_if(.., |action| offered.contains(*action)) {
            if catch_unwind(AssertUnwindSafe(|| test_action(&mut browser, &site, scene, action))).is_err() {
                failed.push(action);
            }
        }
    }
    assert!(failed.is_empty(), "see above for {failed:?}");
    assert!(open.is_empty(), "no scene offers {open:?}");
}

#[test]
fn the_first_forms_stay_open_match_their_commands_and_act_once() {
    test_shard(0);
}

#[test]
fn the_second_forms_stay_open_match_their_commands_and_act_once() {
    test_shard(1);
}

#[test]
fn the_third_forms_stay_open_match_their_commands_and_act_once() {
    test_shard(2);
}
