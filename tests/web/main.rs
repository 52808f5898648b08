//! The web interface of a real agent in a real browser.

mod access;
mod administration;
mod cluster;
mod compose;
mod forms;
mod inspection;
mod jobs;
mod login;
mod menu;
mod phone;
mod sources;
mod updates;

use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use pannier::util::skipped::skipped;
use pannier_kit::browser::Browser;
use pannier_kit::namespace::enter_own_network;
use pannier_kit::{TestAgent, is_root};
use serde_json::json;

const HOSTILE: &str = "<img/src=x/onerror=alert(1)>";

/// The script of axe-core, which checks the accessibility of pages. `None` if it is not installed; then the test says so.
static AXE: LazyLock<Option<String>> = LazyLock::new(|| {
    let cache = std::env::var_os("PANNIER_CACHE");
    let script =
        cache.and_then(|cache| std::fs::read_to_string(Path::new(&cache).join("axe-core-4.14.2/node_modules/axe-core/axe.min.js")).ok());
    if script.is_none() {
        skipped("accessibility of pages: needs axe-core; `scripts/setup-tests` fetches it");
    }
    script
});

fn script(name: &str, count: u32, script: &str) -> String {
    format!(
        r#"job "{name}" {{
  group "g" {{
    count = {count}
    update {{
      min_healthy_time = "0s"
    }}
    restart {{
      attempts = 100
      delay    = "1s"
    }}
    task "t" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "{script}"]
      }}
      resources {{
        cpu    = 20
        memory = 16
      }}
    }}
  }}
}}"#
    )
}

/// Starts the browser in its own network namespace, so that requests to other hosts fail and are noticed.
fn browser() -> Option<Browser> {
    if !is_root() {
        skipped("pages in a browser: needs root for a network of its own");
        return None;
    }
    enter_own_network();
    Browser::start()
}

/// The directory for screenshots, if the variable is set: `PANNIER_PICTURES=/tmp/pages cargo test --test web`.
fn pictures() -> Option<PathBuf> {
    let directory = PathBuf::from(std::env::var_os("PANNIER_PICTURES")?);
    std::fs::create_dir_all(&directory).expect("a directory");
    Some(directory)
}

fn picture(browser: &mut Browser, directory: Option<&Path>, name: &str) {
    let Some(directory) = directory else { return };
    for (width, is_dark) in [(1280, false), (1280, true), (360, false), (360, true)] {
        browser.resize(width, is_dark);
        browser.save_picture(&directory.join(format!("{name}-{width}-{}.png", if is_dark { "dark" } else { "light" })));
    }
    browser.resize(1280, false);
}

fn check_accessibility(browser: &mut Browser, address: &serde_json::Value) {
    let Some(axe) = &*AXE else { return };
    for (width, is_dark) in [(360, true), (1280, false)] {
        browser.resize(width, is_dark);
        if browser.evaluate("!!window.axe") == false {
            browser.evaluate(&format!("{axe}; 0"));
        }
        let violations = browser.evaluate(
            "axe.run({resultTypes: ['violations']}).then((found) => found.violations.map((one) => one.id + ': ' + one.help + '\\n'
                + one.nodes.slice(0, 3).map((node) => node.html + '\\n' + node.failureSummary).join('\\n')).join('\\n\\n'))",
        );
        assert_eq!(violations, "", "{address} at {width} pixels: {}", violations.as_str().unwrap_or_default());
    }
}

/// Checks the open page for errors, requests to other hosts, horizontal scrolling, accessibility and size.
fn check(browser: &mut Browser, host: &str) {
    let address = browser.evaluate("location.href");
    for width in [360, 1280] {
        browser.resize(width, false);
        let wide = browser.evaluate(
            "[...document.querySelectorAll('main *')].filter((e) => e.getBoundingClientRect().right > innerWidth + 1 && !e.closest('pre, code, textarea, svg, .terminal'))
                .map((e) => e.outerHTML.slice(0, 200)).slice(0, 3).join('\\n')",
        );
        let scrolls = browser.evaluate("document.documentElement.scrollWidth > innerWidth");
        assert!(scrolls == false, "{address} scrolls sideways at {width} pixels: {wide}");
    }
    check_accessibility(browser, &address);
    let sizes = browser.evaluate(
        "['navigation', 'resource'].flatMap((kind) => performance.getEntriesByType(kind))
            .filter((e) => ['navigation', 'link', 'script'].includes(e.initiatorType)).map((e) => [e.name.split('.').pop().slice(0, 3), e.encodedBodySize])",
    );
    let sum = |kind: &str| {
        let of_kind = sizes.as_array().into_iter().flatten().filter(|size| match size[0].as_str() {
            Some(name @ ("css" | "js")) => name == kind,
            _ => kind == "page",
        });
        of_kind.filter_map(|size| size[1].as_u64()).sum::<u64>()
    };
    // The page, the style and two scripts; the terminal has a third one.
    let limit = if address.as_str().is_some_and(|address| address.contains("terminal")) { 5 } else { 4 };
    assert!(sizes.as_array().is_some_and(|sizes| sizes.len() <= limit), "{address}: more than {limit} requests: {sizes}");
    for (kind, limit) in [("page", 40_000), ("css", 10_000), ("js", 25_000)] {
        assert!((1..=limit).contains(&sum(kind)), "{address}: {kind} beyond {limit} bytes, or none: {sizes}");
    }
    assert!(browser.errors.is_empty(), "{address}: {:?}", browser.errors);
    let strange: Vec<_> =
        browser.requests.iter().filter(|url| !url.starts_with(host) && !url.starts_with("data:") && !url.starts_with("about:")).collect();
    assert!(strange.is_empty(), "{address} asks elsewhere: {strange:?}");
}

#[test]
fn somebody_sees_what_is_wrong_and_acts() {
    let Some(mut browser) = browser() else { return };
    let agent = TestAgent::start();
    let pictures = pictures();
    agent.run_job(&script("web", 2, "echo served '<b>bold</b>' $NOMAD_ALLOC_INDEX; sleep 1000"));
    agent.run_job(&script("broken", 1, "echo cannot open the database >&2; exit 3"));
    agent.run_job(&script(HOSTILE, 1, "sleep 1000"));
    agent.wait_count("web", "running", 2);
    let home = format!("{}/ui/", agent.address());

    browser.open(&home);
    browser.wait("the crash loop on the overview", "document.querySelector('main').innerText.includes('restarted')");
    assert!(browser.text().contains("broken"));
    assert_eq!(browser.evaluate("document.querySelectorAll('main img').length"), 0, "a job's name is text");
    check(&mut browser, &agent.address());
    picture(&mut browser, pictures.as_deref(), "overview");

    // The output is shown as text.
    browser.open(&format!("{home}jobs/web@default"));
    picture(&mut browser, pictures.as_deref(), "job");
    browser.follow("document.querySelector('a[href^=\"/ui/allocations/\"]').click()");
    browser.wait("the output", "document.querySelector('main').innerText.includes('served <b>bold</b>')");
    check(&mut browser, &agent.address());
    picture(&mut browser, pictures.as_deref(), "allocation");

    // An open form stays open when the page is updated.
    browser.open(&format!("{home}jobs/web@default"));
    browser.evaluate("document.querySelector('details[id^=\"scale-job\"] summary').click()");
    browser.evaluate("document.querySelector('details[open] input[name=count]').select()");
    browser.write("3");
    browser.evaluate("document.title = 'the same page'");
    agent.cli_ok(&["job", "stop", "-detach", "broken"]);
    agent.run_job(&script("web", 2, "echo again; sleep 1000"));
    browser.wait("the new version", "document.querySelector('main').innerText.includes('v1 ·')");
    assert_eq!(browser.evaluate("document.title"), "the same page");
    assert!(browser.text().contains("pannier job scale web g 3"), "{}", browser.text());
    agent.wait("the deployment", || {
        let deployment = agent.get("/v1/job/web/deployment");
        deployment["JobVersion"] == 1 && deployment["Status"] == "successful"
    });
    browser.follow("document.querySelector('details[open] button').click()");
    assert!(browser.text().contains("the job has changed since"), "{}", browser.text());
    // The browser logs the status of the refusal as an error.
    browser.errors.clear();
    picture(&mut browser, pictures.as_deref(), "job-scale");
    browser.evaluate("document.querySelector('.changed button').click()");
    browser.follow("document.querySelector('details[open] button').click()");
    agent.wait_count("web", "running", 3);

    for (path, name) in [
        ("projects", "no-projects"),
        ("jobs", "jobs"),
        ("jobs/run", "run"),
        ("jobs/web@default/versions", "versions"),
        ("jobs/web@default/logs", "logs"),
        ("clients", "nodes"),
        ("topology?job=web", "topology"),
        ("docs", "manual"),
        ("docs/virtual-machines", "manual-page"),
        ("services", "services"),
        ("events", "events"),
        ("variables", "variables"),
        ("servers", "servers"),
        ("search?q=e", "search"),
    ] {
        browser.open(&format!("{home}{path}"));
        check(&mut browser, &agent.address());
        picture(&mut browser, pictures.as_deref(), name);
    }
    browser.open(&format!("{home}clients"));
    browser.follow("document.querySelector('main tbody a').click()");
    check(&mut browser, &agent.address());
    picture(&mut browser, pictures.as_deref(), "node");
}

#[test]
fn keys_and_a_terminal_lead_into_a_task() {
    let Some(mut browser) = browser() else { return };
    let agent = TestAgent::start();
    agent.run_job(&script("web", 1, "sleep 1000"));
    agent.run_job(&script("calm", 1, "sleep 1000"));
    agent.wait_count("web", "running", 1);
    browser.open(&format!("{}/ui/", agent.address()));
    browser.press("?");
    browser.wait("the list of keys", "document.querySelector('dialog[open]')");
    assert!(browser.text().contains("Next row"), "{}", browser.text());
    browser.evaluate("document.querySelector('dialog').close()");
    browser.press("g");
    browser.press("j");
    browser.wait("the jobs", "location.pathname === '/ui/jobs' && document.readyState === 'complete'");
    browser.follow("document.querySelector('th a[href$=\"sort=job\"]').click()");
    browser.follow("document.querySelector('th a[href$=\"sort=-job\"]').click()");
    browser.press("j");
    assert_eq!(browser.evaluate("document.activeElement.innerText"), "web", "the last one comes first");
    browser.press("Enter");
    browser.wait("the job", "location.pathname === '/ui/jobs/web@default' && document.readyState === 'complete'");
    // Shortcuts are inactive in input fields.
    browser.press("/");
    browser.press("g");
    browser.press("j");
    assert_eq!(browser.evaluate("document.activeElement.value"), "gj");

    browser.follow("document.querySelector('tbody a[href^=\"/ui/allocations/\"]').click()");
    browser.evaluate("document.querySelector('details[id^=open-terminal] summary').click()");
    browser.follow("document.querySelector('details[open] button').click()");
    browser.wait("the shell", "document.querySelector('.terminal').innerText.match(/[#$] /)");
    browser.write("stty size; echo $((40 + 2))");
    browser.press("Enter");
    browser.wait("its answer", "document.querySelector('.terminal').innerText.match(/^[1-9][0-9]+ [1-9][0-9]+\\s+42$/m)");
    picture(&mut browser, pictures().as_deref(), "terminal");
    check(&mut browser, &agent.address());
    browser.write("exit 3");
    browser.press("Enter");
    browser.wait("its end", "document.body.innerText.includes('exit code 3')");

    // The address alone does not open a terminal. Errors are shown in the terminal.
    let address = browser.evaluate("document.querySelector('.terminal').dataset.address").as_str().expect("an address").to_owned();
    let (status, _) = agent.try_request("GET", &address.replace("proof=", "proof=0"), "").expect("an answer");
    assert_eq!(status, 403);
    browser.evaluate("document.querySelector('.terminal').dataset.address = document.querySelector('.terminal').dataset.address.replace('%2Fbin%2Fsh', 'no-such-program')");
    browser.evaluate("document.querySelector('#again').click()");
    browser.wait("the refusal", "document.querySelector('.terminal').innerText.includes('no-such-program')");
}

/// Presses Tab until the focused element `e` fulfils the condition.
fn tab_to(browser: &mut Browser, condition: &str) {
    let is_reached = (0..100).any(|_| {
        browser.press("Tab");
        browser.evaluate(&format!("((e) => !!({condition}))(document.activeElement)")) == true
    });
    assert!(is_reached, "{condition}: not reached by Tab in {}", browser.text());
    let outline = browser.evaluate("getComputedStyle(document.activeElement).outlineStyle");
    assert_ne!(outline, "none", "{condition}: the focus is to be seen");
}

/// Presses Enter, and waits for the next page.
fn enter(browser: &mut Browser, what: &str, condition: &str) {
    browser.evaluate("window.isOld = true");
    browser.press("Enter");
    browser.wait(what, &format!("!window.isOld && document.readyState === 'complete' && ({condition})"));
}

#[test]
fn the_keyboard_alone_is_enough() {
    let Some(mut browser) = browser() else { return };
    let agent = TestAgent::start();
    let shop = |version: u32| {
        let canary = "canary           = 1\n      min_healthy_time";
        script("shop", 2, &format!("echo version {version}; sleep 1000")).replace("min_healthy_time", canary)
    };
    agent.run_job(&script("broken", 1, "echo cannot open the database >&2; exit 3"));
    agent.run_job(&shop(1));
    agent.wait_count("shop", "running", 2);
    agent.run_job(&shop(2));
    agent.wait_count("shop", "running", 3);

    browser.open(&format!("{}/ui/", agent.address()));
    browser.wait(
        "the problems",
        "['restarted', 'waits for promotion'].every((text) => document.querySelector('main').innerText.includes(text))",
    );
    tab_to(&mut browser, "e.innerText === 'broken'");
    enter(&mut browser, "the job", "location.pathname === '/ui/jobs/broken@default'");
    tab_to(&mut browser, "e.innerText === 'Logs'");
    enter(&mut browser, "its output", "document.querySelector('.lines').innerText.includes('cannot open the database')");

    tab_to(&mut browser, "e.innerText === 'Overview'");
    enter(&mut browser, "the overview", "document.querySelector('main summary')");
    tab_to(&mut browser, "e.innerText === 'Promote…'");
    browser.press("Enter");
    tab_to(&mut browser, "e.localName === 'button' && e.closest('details[open]')");
    // An update of the page keeps the focus.
    agent.run_job(&script("other", 1, "sleep 1000"));
    let index = browser.evaluate("document.body.dataset.index");
    browser.wait("a newer page", &format!("document.body.dataset.index !== {index}"));
    assert_eq!(browser.evaluate("document.activeElement.innerText"), "Promote");
    enter(&mut browser, "the promotion", "location.pathname === '/ui/jobs/shop@default'");
    assert_eq!(agent.get("/v1/job/shop/deployment")["TaskGroups"]["g"]["Promoted"], true);

    tab_to(&mut browser, "e.innerText === 'Nodes'");
    enter(&mut browser, "the nodes", "location.pathname === '/ui/clients'");
    tab_to(&mut browser, "e.closest('tbody a')");
    enter(&mut browser, "the node", "document.querySelector('main summary')");
    tab_to(&mut browser, "e.innerText === 'Drain…'");
    browser.press("Enter");
    tab_to(&mut browser, "e.localName === 'button' && e.closest('details[open]')");
    enter(&mut browser, "the drain", "/draining|ineligible/.test(document.querySelector('.title').innerText)");
}

/// `scripts/bench ui` measures this with more jobs, for longer, and on a release build.
#[test]
fn a_page_stays_small_while_jobs_change() {
    const LOAD: Duration = Duration::from_secs(60);
    let Some(mut browser) = browser() else { return };
    let agent = TestAgent::start();
    let change = |number: u32, version: u32| {
        let group = json!({"Name": "g", "Count": 0, "Tasks": [{"Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/true"}}]});
        let job =
            json!({"ID": format!("job-{number}"), "Datacenters": ["*"], "Meta": {"version": version.to_string()}, "TaskGroups": [group]});
        agent.put("/v1/jobs", &json!({ "Job": job }));
    };
    (0..200).for_each(|number| change(number, 0));
    browser.open(&format!("{}/ui/jobs", agent.address()));
    let heap = |browser: &mut Browser| {
        browser.call("HeapProfiler.collectGarbage", json!({}));
        browser.call("Runtime.getHeapUsage", json!({}))["usedSize"].as_f64().expect("bytes")
    };
    let before = heap(&mut browser);
    let started = Instant::now();
    let mut version = 0;
    while started.elapsed() < LOAD {
        version += 1;
        change(version % 200, version);
        pannier_kit::wait::observe(Duration::from_millis(20));
    }
    let growth = heap(&mut browser) - before;
    assert!(growth < 2e6, "the page has {growth} bytes more after {version} changes");
    assert!(browser.errors.is_empty(), "{:?}", browser.errors);
    let index = browser.evaluate("document.body.dataset.index");
    change(0, 0);
    browser.wait("the page to go on", &format!("document.body.dataset.index !== {index}"));
}

#[test]
fn a_job_is_planned_before_it_runs() {
    let Some(mut browser) = browser() else { return };
    let agent = TestAgent::start();
    browser.open(&format!("{}/ui/jobs/run", agent.address()));
    let fill = |text: &str| format!("document.querySelector('#source').value = {}", serde_json::Value::from(text));
    browser.evaluate(&fill("job \"web\" {"));
    browser.follow("document.querySelector('form.editor button.go').click()");
    assert!(browser.text().contains("This job cannot be run"), "{}", browser.text());
    assert_eq!(browser.evaluate("document.querySelector('#source').value"), "job \"web\" {", "what was written stays");

    browser.evaluate(&fill(&script("web", 2, "sleep 1000")));
    browser.follow("document.querySelector('main > div > form button.go').click()");
    assert!(browser.text().contains("2 instances are placed"), "{}", browser.text());
    assert_eq!(agent.allocations("web").len(), 0);
    if let Some(directory) = pictures() {
        picture(&mut browser, Some(&directory), "plan");
    }
    browser.follow("document.querySelector('.plan button.go').click()");
    agent.wait_count("web", "running", 2);
    assert_eq!(browser.evaluate("location.pathname"), "/ui/jobs/web@default");
    check(&mut browser, &agent.address());
}
