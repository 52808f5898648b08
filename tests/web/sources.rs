//! The pages of sources.

use pannier_kit::TestAgent;
use pannier_kit::git::{Repository, job_file};

use crate::{browser, check, picture, pictures};

#[test]
fn a_source_shows_its_commit_drift_and_failure() {
    let Some(mut browser) = browser() else { return };
    let (agent, repository) = (TestAgent::start(), Repository::create());
    let files = [("deploy/web.nomad.hcl", &*job_file("web", 1)), ("deploy/worker.nomad.hcl", &*job_file("worker", 1))];
    let commit = repository.commit("Add the <b>shop</b> and its worker", &files);
    let http = repository.serve_http();
    agent.cli_ok(&["source", "create", "shop", "-url", &http.url, "-path", "deploy"]);
    agent.run_job(&job_file("web", 2));
    agent.cli_ok(&["source", "sync", "shop"]);
    assert!(!agent.cli(&["source", "create", "blog", "-url", &http.private_url]).status.success());
    agent.wait("the problem", || agent.cli_ok(&["status"]).contains("The sync of source blog fails"));

    for (path, name, texts) in [
        ("sources", "sources", ["Add the <b>shop</b>", "needs a login"]),
        ("sources/blog", "source-failed", ["The sync fails", "needs a login"]),
        ("jobs/web@default", "job-of-source", [&commit[..8], "drifted"]),
        ("sources/shop", "source", ["web is drifted", "release"]),
    ] {
        browser.open(&format!("{}/ui/{path}", agent.address()));
        assert!(texts.iter().all(|text| browser.text().contains(text)), "{}", browser.text());
        check(&mut browser, &agent.address());
        picture(&mut browser, pictures().as_deref(), name);
    }
    for (action, text) in [("force", "synced"), ("pause", "paused"), ("resume", "Pause…"), ("delete", "blog")] {
        browser.evaluate(&format!("document.querySelector('details[id^={action}-source] summary').click()"));
        browser.follow("document.querySelector('details[open] button').click()");
        assert!(browser.text().contains(text) && !browser.text().contains("drifted"), "{action}: {}", browser.text());
    }
    assert_eq!(agent.get("/v1/job/web")["Meta"]["release"], "1");
}
