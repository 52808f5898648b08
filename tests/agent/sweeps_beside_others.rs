//! A batch is one thing for those who share its cluster, and `batch run` is a good filter.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use pannier_kit::TestAgent;
use pannier_kit::containers::{Registry, can_run};
use pannier_kit::namespace::enter_own_network;
use serde_json::{Value, json};

use crate::access::start_server;
use crate::sweeps::{IMAGE, agent_with_image, agent_with_job, await_end, batch_run, column, parse, results, send, start, text};

fn batch_of(defaults: Value, runs: usize) -> Value {
    json!({"Defaults": defaults, "Runs": vec![json!({}); runs]})
}

#[test]
fn all_runs_have_the_image_that_the_tag_had_at_the_start() {
    if !can_run(&["busybox", "docker-registry", "skopeo"]) {
        return;
    }
    enter_own_network();
    let registry = Registry::start();
    let push = |word: &str| registry.push("app:latest", &json!({"Cmd": ["echo", word]}));
    let image = push("old");
    let agent = TestAgent::start();
    let mut request = batch_of(json!({"Image": image}), 1);
    let first = start(&agent, &request);
    await_end(&agent, &first);
    push("new");
    let second = start(&agent, &request);
    assert_eq!(column(&results(&agent, &second), "Stdout"), ["new\n"]);
    request["BatchID"] = json!(first);
    start(&agent, &request);
    let runs = results(&agent, &first);
    assert_eq!(column(&runs, "Stdout"), ["old\n", "old\n"]);
    assert!(text(&runs[1]["Image"]).starts_with(&format!("{image}@sha256:")), "{}", runs[1]);
    assert_eq!(await_end(&agent, &first)["Images"], json!([runs[1]["Image"]]));
}

#[test]
fn a_batch_whose_secret_is_gone_halts_and_goes_on_after_a_retry() {
    let Some(agent) = agent_with_image() else { return };
    let mut request = batch_of(json!({"Image": IMAGE, "Command": ["echo"], "Secrets": {"TOKEN": {"Path": "api", "Key": "token"}}}), 40);
    request["MaxRunning"] = json!(2);
    for (item, expected) in [(None, "no variable \"api\""), (Some("tokne=1"), "no item \"token\"")] {
        item.inspect(|item| drop(agent.cli_ok(&["var", "put", "api", item])));
        let (status, refusal) = send(&agent, "POST", "/v1/batches", &request.to_string());
        assert!(status == 400 && refusal.contains(expected), "{status}: {refusal}");
    }
    let store = || agent.cli_ok(&["var", "put", "-force", "api", "token=1"]);
    store();
    agent.cli_ok(&["node", "eligibility", "-self", "-disable"]);
    let id = start(&agent, &request);
    agent.cli_ok(&["var", "purge", "api"]);
    agent.cli_ok(&["node", "eligibility", "-self", "-enable"]);
    let batch = await_end(&agent, &id);
    assert!(batch["Halted"] == true && batch["Counts"]["Cancelled"].as_u64() > Some(20), "{batch}");
    assert!(text(&batch["LastFailure"]).contains("no variable \"api\""), "{batch}");
    store();
    agent.cli_ok(&["batch", "retry", &id]);
    assert_eq!(await_end(&agent, &id)["Status"], "succeeded");

    request["Runs"] = json!([{"IdempotencyToken": "item"}]);
    start(&agent, &request);
    agent.cli_ok(&["var", "put", "other", "token=2"]);
    request["Defaults"]["Secrets"]["TOKEN"]["Path"] = json!("other");
    assert!(send(&agent, "POST", "/v1/batches", &request.to_string()).1.contains("differs in Secrets"));
}

#[test]
fn a_missing_program_halts_only_a_batch_that_has_no_other() {
    let Some(agent) = agent_with_image() else { return };
    let mut request = batch_of(json!({"Image": IMAGE, "Command": ["missing"]}), 20);
    request["MaxRunning"] = json!(2);
    assert_eq!(await_end(&agent, &start(&agent, &request))["Halted"], true);
    request["Runs"][19] = json!({"Command": ["echo"]});
    // A run that the last one has passed would be the only one that waits, and that rightly halts the batch.
    request["MaxRunning"] = json!(1);
    let mixed = await_end(&agent, &start(&agent, &request));
    assert!(mixed["Halted"] == false && mixed["Counts"]["Succeeded"] == 1, "{mixed}");
}

#[test]
fn a_sweep_has_one_line_in_the_status_and_one_set_of_metrics() {
    let Some(agent) = agent_with_image() else { return };
    let memory = agent.get("/v1/nodes?resources=true")[0]["NodeResources"]["Memory"]["MemoryMB"].as_u64().unwrap();
    let id = start(&agent, &batch_of(json!({"Image": IMAGE, "Command": ["sleep", "1000"], "MemoryMB": memory * 2 / 3}), 50));
    agent.wait("a run", || agent.get(&format!("/v1/batch/{id}"))["Counts"]["Running"] == 1);
    let status = agent.cli_ok(&["status"]);
    assert!(status.contains("1 running, 49 queued") && status.lines().count() < 10 && !status.contains("Problems"), "{status}");
    let (_, metrics) = send(&agent, "GET", "/v1/metrics?format=prometheus", "");
    assert_eq!(metrics.matches("job=\"run-").count(), metrics.matches("job=\"run-*\"").count(), "{metrics}");
    agent.cli_ok(&["batch", "cancel", &id]);
}

#[test]
fn batch_run_takes_columns_and_many_files_and_prints_long_outputs() {
    let Some(agent) = agent_with_image() else { return };
    let output = batch_run(&agent, &["-image", IMAGE, "-colsep", ",", "--", "sh", "-c", "seq $ARG1 $ARG2"], "1,300000\r\n5,6\r\n");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let expected: String = (1..=300_000).chain(5..=6).map(|number| format!("{number}\n")).collect();
    assert!(output.stdout == expected.as_bytes(), "{} of {} bytes", output.stdout.len(), expected.len());

    let directory = agent.dir.path().join("set");
    fs::create_dir(&directory).unwrap();
    (0..5_000).for_each(|number| fs::write(directory.join(number.to_string()), "").unwrap());
    let script = "head -c 100000000 /dev/zero >/dev/shm/shared && ls $PANNIER_INPUT_DIR/set | wc -l";
    let output = batch_run(&agent, &["-image", IMAGE, "-input", directory.to_str().unwrap(), "--", "sh", "-c", script], "a\n");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "5000\n", "{output:?}");
}

#[test]
fn a_run_fails_if_a_part_of_its_output_could_not_be_written() {
    // A directory takes the name of the second log file, until the task has written more than the first one holds.
    let script = "next=$NOMAD_ALLOC_DIR/logs/t.stdout.1; mkdir $next; head -c 12000000 /dev/zero; rmdir $next; echo end";
    let agent = agent_with_job(script);
    let run = parse(&send(&agent, "POST", "/v1/runs?wait=60s&output=false", r#"{"Job": "sweep"}"#).1);
    assert!(run["Status"] == "failed" && text(&run["Message"]).contains("Cannot write the logs"), "{run}");
}

#[test]
fn a_client_that_sends_before_it_reads_gets_the_refusal() {
    const MEBIBYTES: usize = 257;
    let agent = TestAgent::start();
    let address = agent.address().replace("http://", "");
    let mut connection = TcpStream::connect(&address).unwrap();
    write!(connection, "PUT /v1/inputs HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", MEBIBYTES << 20)
        .unwrap();
    let mebibyte = vec![0; 1 << 20];
    (0..MEBIBYTES).for_each(|_| connection.write_all(&mebibyte).unwrap());
    let mut response = String::new();
    connection.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 413") && response.contains("256"), "{response}");
}

#[test]
fn a_token_with_other_parameters_is_refused_except_by_nomads_dispatch() {
    let agent = agent_with_job("echo $N");
    let run = |value: &str| json!({"Job": "sweep", "Meta": {"N": value}, "IdempotencyToken": "item"}).to_string();
    let first = parse(&send(&agent, "POST", "/v1/runs?wait=60s", &run("1")).1);
    assert_eq!(parse(&send(&agent, "POST", "/v1/runs", &run("1")).1)["ID"], first["ID"]);
    let dispatches = json!({"Dispatches": [{"Meta": {"N": "2"}, "IdempotencyToken": "item"}]}).to_string();
    for (path, body) in [("/v1/runs", run("2")), ("/v1/job/sweep/dispatch/batch", dispatches)] {
        let (status, refusal) = send(&agent, "POST", path, &body);
        assert!(status == 400 && refusal.contains("differs in Meta"), "{path}: {status} {refusal}");
    }
    let mut corrected = agent.get("/v1/job/sweep");
    corrected["TaskGroups"][0]["Tasks"][0]["Config"]["args"] = json!(["-c", "echo corrected"]);
    agent.put("/v1/jobs", &json!({"Job": corrected}));
    assert!(send(&agent, "POST", "/v1/runs", &run("1")).1.contains("differs in Job"));
    let dispatched = agent.put("/v1/job/sweep/dispatch?idempotency_token=item", &json!({"Meta": {"N": "2"}}));
    assert_eq!(dispatched["DispatchedJobID"], first["ID"]);
}

#[test]
fn the_token_of_the_guide_reads_the_api_description_and_cancels_only_its_own() {
    let (mut agent, _) = start_server();
    let create = |name| parse(&agent.cli_ok(&["acl", "token", "create", "-name", name, "-deploy", "run-*", "-allow", "read-fs", "-json"]));
    let [owner, colleague] = ["owner", "colleague"].map(|name| text(&create(name)["SecretID"]).to_owned());
    agent.token.clone_from(&owner);
    let id = start(&agent, &batch_of(json!({"Image": IMAGE, "MemoryMB": 100_000_000}), 1));
    for (token, description, cancellation) in [("unknown".to_owned(), 403, 403), (colleague, 200, 403), (owner, 200, 200)] {
        agent.token = token;
        assert_eq!(send(&agent, "GET", "/v1/openapi.json", "").0, description);
        assert_eq!(send(&agent, "PUT", &format!("/v1/batch/{id}/cancel"), "").0, cancellation);
    }
}
