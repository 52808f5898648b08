//! Pages that show the details of a job: output, files, usage and versions.

use pannier_kit::TestAgent;
use pannier_kit::browser::Browser;

use crate::{browser, check, picture, pictures, script};

fn follow_link(browser: &mut Browser, text: &str) {
    browser.follow(&format!("[...document.querySelectorAll('main a')].find((link) => link.innerText === '{text}').click()"));
}

#[test]
fn output_has_times_and_addresses() {
    let Some(mut browser) = browser() else { return };
    let agent = TestAgent::start();
    // More lines than a page shows, twice, with different times.
    let early = "seq -f 'early %g' 1000; until grep -q 'early 1000' ../alloc/logs/t.stdout.0; do sleep 0.05; done";
    agent.run_job(&script("web", 1, &format!("{early}; sleep 2; seq -f 'late %g' 1000; sleep 1000")));
    let lines = "document.querySelector('.lines')?.innerText";
    browser.open(&format!("{}/ui/jobs/web@default/logs", agent.address()));
    browser.wait("the newest lines", &format!("{lines}?.includes('late 1000')"));
    assert_eq!(browser.evaluate(&format!("{lines}.includes('early')")), false);
    browser.wait("the end to be in view", "document.querySelector('.lines').scrollTop > 0");

    // "Earlier" leads to the first line.
    let mut steps = 0;
    while browser.evaluate(&format!("{lines}.includes('early 1\\n')")) == false {
        steps += 1;
        assert!(steps < 100, "{}", browser.text());
        follow_link(&mut browser, "Earlier");
    }
    assert!(steps > 2, "a page has only some lines: {steps}");
    browser.follow(
        "[...document.querySelectorAll('.lines div')].find((line) => line.innerText.endsWith('early 20')).querySelector('a').click()",
    );
    let (address, is_in_view) = (
        browser.evaluate("location.href"),
        "(() => { const line = document.getElementById('here').getBoundingClientRect(); return line.top >= 0 && line.bottom <= innerHeight; })()",
    );
    assert!(browser.evaluate("document.getElementById('here').innerText").as_str().is_some_and(|text| text.ends_with("early 20")));
    assert_eq!(browser.evaluate(is_in_view), true);
    browser.open("about:blank");
    browser.open(address.as_str().expect("an address"));
    assert!(
        browser.evaluate("document.getElementById('here').innerText").as_str().is_some_and(|text| text.ends_with("early 20")),
        "{address}"
    );

    // Jump to a time.
    let late = "[...document.querySelectorAll('.lines div')].find((line) => line.innerText.includes('late')).querySelector('a').innerText";
    browser.open(&format!("{}/ui/jobs/web@default/logs", agent.address()));
    let time = browser.evaluate(late).as_str().expect("a time").to_owned();
    browser.evaluate(&format!("document.querySelector('[name=at]').value = '{time}'"));
    browser.follow("document.querySelector('main form button').click()");
    let here = browser.evaluate("document.getElementById('here').innerText");
    assert!(here.as_str().is_some_and(|text| text.starts_with(&time) && text.ends_with("late 1")), "{here}");
    check(&mut browser, &agent.address());
    browser.open(&format!("{}/ui/jobs/web@default/logs?at=noon", agent.address()));
    assert!(browser.text().contains("This is not a time"));
}

#[test]
fn a_search_covers_all_stored_output() {
    let Some(mut browser) = browser() else { return };
    let agent = TestAgent::start();
    // The match is in the first of three log files.
    let job = script("web", 1, "echo before; echo Rare Error; seq -f 'an ordinary line %g' 100000; sleep 1000");
    agent.run_job(&job.replace("resources {", "logs {\n max_file_size = 1\n }\n resources {"));
    let logs = format!("{}/ui/jobs/web@default/logs", agent.address());
    browser.open(&logs);
    browser.wait("the last line", "document.querySelector('.lines')?.innerText.includes('line 100000')");
    browser.open(&format!("{logs}?q=rare+error"));
    assert_eq!(browser.evaluate("document.querySelectorAll('.lines div').length"), 1, "{}", browser.text());
    assert!(browser.text().contains("1 matching line"), "{}", browser.text());
    check(&mut browser, &agent.address());
    picture(&mut browser, pictures().as_deref(), "log-search");
    browser.follow("location.assign(document.querySelector('.matches a').getAttribute('href'))");
    browser.follow("document.querySelector('.lines a').click()");
    assert_eq!(browser.evaluate("document.getElementById('here').innerText.endsWith('Rare Error')"), true, "{}", browser.text());
    browser.open(&format!("{logs}?q=absent"));
    assert!(browser.text().contains("No line contains this text"), "{}", browser.text());
}

#[test]
fn an_instance_shows_usage_checks_placement_and_files() {
    let Some(mut browser) = browser() else { return };
    let agent = TestAgent::start();
    let job = script("web", 1, "echo '<b>text</b>' >'local/a b&ü.html'; echo hidden >secrets/key; echo written; sleep 1000");
    let service = "network {\n port \"http\" {}\n }\n service {\n name = \"web\"\n port = \"http\"\n \
                   check {\n type = \"tcp\"\n interval = \"1s\"\n timeout = \"1s\"\n }\n }\n restart {";
    agent.run_job(&job.replace("restart {", service));
    agent.wait_count("web", "running", 1);
    let path = format!("/ui/allocations/{}", agent.allocations("web")[0]["ID"].as_str().expect("an id"));
    browser.open(&format!("{}{path}", agent.address()));
    browser.press("e");
    for text in ["written", "of 16 MiB", "Port http", "critical", "Nodes considered: 1"] {
        browser.wait(text, &format!("document.querySelector('main').innerText.includes('{text}')"));
    }
    check(&mut browser, &agent.address());
    picture(&mut browser, pictures().as_deref(), "allocation-details");

    ["Files", "t/"].iter().for_each(|text| follow_link(&mut browser, text));
    check(&mut browser, &agent.address());
    picture(&mut browser, pictures().as_deref(), "files");
    ["local/", "a b&ü.html"].iter().for_each(|text| follow_link(&mut browser, text));
    assert_eq!(browser.evaluate("document.querySelector('.file').innerText"), "<b>text</b>\n");
    check(&mut browser, &agent.address());
    let download = browser.evaluate(
        "fetch(document.querySelector('main .button').href).then(async (file) => file.headers.get('content-disposition') + ' ' + await file.text())",
    );
    assert_eq!(download, "attachment; filename*=UTF-8''a%20b%26%C3%BC.html <b>text</b>\n");
    let by_api = format!("{}?path=alloc/logs/t.stdout.0", path.replace("/ui/allocations", "/v1/client/fs/cat"));
    let headers = "['x-content-type-options', 'content-security-policy'].map((name) => file.headers.get(name)).join()";
    assert_eq!(browser.evaluate(&format!("fetch('{by_api}').then((file) => {headers})")), "nosniff,sandbox");
    for target in ["fs?path=t/secrets/key", "download?path=t/secrets/key", "download?path=../../version"] {
        let (status, _) = agent.try_request("GET", &format!("{path}/{target}"), "").expect("a response");
        assert!((400..500).contains(&status), "{target}: {status}");
    }
}

#[test]
fn any_two_versions_are_compared() {
    let Some(mut browser) = browser() else { return };
    let agent = TestAgent::start();
    ["first", "second", "third"].iter().for_each(|word| agent.run_job(&script("web", 0, word)));
    for (query, shown, hidden) in [("from=0&to=2", ["first", "third"], "second"), ("from=1&to=0", ["second", "first"], "third")] {
        browser.open(&format!("{}/ui/jobs/web@default/versions?{query}", agent.address()));
        let text = browser.evaluate("document.querySelector('.plan').innerText").to_string();
        assert!(shown.iter().all(|word| text.contains(word)) && !text.contains(hidden), "{query}: {text}");
    }
    check(&mut browser, &agent.address());
    picture(&mut browser, pictures().as_deref(), "comparison");
}
