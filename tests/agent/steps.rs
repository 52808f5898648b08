//! Tests how commands and pages show workflows.

use pannier_kit::TestAgent;
use serde_json::Value;

use crate::depends_on::{group, run};

const BATCH: &str = "type = \"batch\"";

/// Runs of spaces count as one, so that the widths of columns do not matter.
#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    let words = text.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    for part in parts {
        assert!(words.contains(part), "{part:?} in\n{text}");
    }
}

pub fn page(agent: &TestAgent, path: &str) -> String {
    let (status, text) = agent.try_request("GET", path, "").expect("a response");
    assert_eq!(status, 200, "{text}");
    text
}

#[test]
fn every_view_says_what_a_step_waits_for_and_names_the_retry() {
    let (agent, dir) = (TestAgent::start(), tempfile::tempdir().unwrap());
    let dir = dir.path();
    let groups = [
        group("load", "depends_on \"convert\" {}\n depends_on \"extract\" {}", "true", dir),
        group("convert", "depends_on \"extract\" {}", "until test -e $DIR/go; do sleep 0.05; done; test -e $DIR/fixed || exit 5", dir),
        group("extract", "", "true", dir),
    ];
    let file = dir.join("flow.hcl");
    std::fs::write(&file, format!("job \"flow\" {{\n{BATCH}\n{}}}\n", groups.concat())).unwrap();
    let waits = "3 load waiting 0 of 1 done waits for convert to succeed";
    assert_has(&agent.cli_ok(&["job", "run", file.to_str().unwrap()]), &[waits]);
    agent.wait("the second step", || agent.get("/v1/job/flow/summary")["Steps"][1]["StartedAt"] != 0);
    for command in ["status", "explain"] {
        let text = agent.cli_ok(&["job", command, "flow"]);
        assert_has(&text, &["Dependencies\n1 extract succeeded 1 of 1 done ", "s\n2 convert running 0 of 1 done, 1 running ", waits]);
    }
    let html = page(&agent, "/ui/jobs/flow@default");
    assert_has(&html, &["1 succeeded, 1 running, 1 waiting", "waits for convert to succeed"]);
    let graph = html.split("class=\"graph\"").nth(1).and_then(|rest| rest.split("</svg>").next()).expect("a graph");
    assert_eq!((graph.matches("<path ").count(), graph.matches("<path class=\"open\"").count()), (3, 1), "{html}");

    std::fs::write(dir.join("go"), "").unwrap();
    let (code, output) = run(&agent, dir, BATCH, &groups);
    assert_eq!(code, Some(5), "{output}");
    assert_has(&output, &["2 convert failed 0 of 1 done, 1 failed", "3 load skipped"]);
    for text in [output, agent.cli_ok(&["job", "status", "flow"]), agent.cli_ok(&["job", "explain", "flow"])] {
        assert_eq!(text.matches("pannier job retry flow").count(), 1, "{text}");
    }
    assert_has(&page(&agent, "/ui/jobs/flow@default"), &["pannier job retry flow", "/ui/do/retry-steps-job"]);

    std::fs::write(dir.join("fixed"), "").unwrap();
    let result: Value = serde_json::from_str(&agent.cli_ok(&["job", "retry", "-wait", "-result-json", "flow"])).unwrap();
    assert_eq!(result["Steps"][0]["State"], "succeeded", "{result}");
}

#[test]
fn a_thousand_steps_give_a_short_text_and_a_small_page() {
    let (agent, dir) = (TestAgent::start(), tempfile::tempdir().unwrap());
    // The first step waits for ever. A chain of 500 steps is followed by 500 side by side.
    let step = |number: usize| match number {
        0 => group("s0", "depends_on \"db\" { job = \"other\" }", "true", dir.path()),
        _ => group(&format!("s{number}"), &format!("depends_on \"s{}\" {{}}", number.min(500) - 1), "true", dir.path()),
    };
    agent.run_job(&format!("job \"flow\" {{\n{BATCH}\n{}}}\n", (0..1000).map(step).collect::<String>()));
    for command in ["status", "explain"] {
        let text = agent.cli_ok(&["job", command, "flow"]);
        assert_has(&text, &["waits for \"db\" of job \"other\", but that job does not exist", "20 of 1000 steps are shown (1000 waiting)"]);
        assert!(text.lines().count() < 60, "{text}");
    }
    assert_has(&agent.cli_ok(&["job", "status", "-verbose", "flow"]), &["501 s999 waiting"]);
    let html = page(&agent, "/ui/jobs/flow@default");
    assert_has(&html, &["Stages 1 to 6 of 501", "All 1000 steps"]);
    assert!(html.len() < 40_000, "{}", html.len());
    assert_has(&page(&agent, "/ui/jobs/flow@default/steps?page=10"), &["s999", "901 to 1000 of 1000"]);

    agent.cli_ok(&["job", "stop", "-detach", "flow"]);
    assert_has(&agent.cli_ok(&["job", "status", "flow"]), &["(1000 stopped)"]);
}

#[test]
fn a_queued_run_is_shown_as_waiting() {
    let (agent, dir) = (TestAgent::start(), tempfile::tempdir().unwrap());
    let work = group("work", "", "exec sleep 300", dir.path());
    agent.run_job(&format!("job \"flow\" {{\n{BATCH}\nparameterized {{ max_running = 1 }}\n{work}}}\n"));
    agent.cli_ok(&["job", "dispatch", "flow"]);
    let second = agent.cli_ok(&["job", "dispatch", "flow"]);
    let id = second.split_whitespace().find(|word| word.starts_with("flow/dispatch-")).unwrap();
    for text in [&second, &agent.cli_ok(&["job", "status", id]), &agent.cli_ok(&["job", "explain", id])] {
        assert_has(text, &["waiting: it starts when earlier runs have ended"]);
    }
    assert_has(&agent.cli_ok(&["job", "status", "flow"]), &[&format!("{id} waiting")]);
    assert_has(&agent.cli_ok(&["job", "status"]), &[" 50 waiting "]);
    assert_has(&page(&agent, "/ui/jobs/flow@default"), &["state warn\">waiting</span>"]);
}
