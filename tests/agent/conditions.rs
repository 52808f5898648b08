//! Tests how the command line, the API and the web interface explain problems of a job.

use std::fs;
use std::process::{Command, Stdio};

use pannier_kit::{TestAgent, program, signal};

const CRASHING: &str = r#"
job "crashing" {
  group "web" {
    count = 2
    restart {
      attempts = 100
      delay    = "10ms"
      interval = "10m"
      mode     = "delay"
    }
    task "server" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo cannot open the database >&2; exit 3"]
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
"#;

#[test]
fn a_batch_jobs_result_is_that_of_the_command() {
    let agent = TestAgent::start();
    let job = |id: &str, script: &str| {
        let text = CRASHING
            .replace("crashing", id)
            .replace("count = 2", "")
            .replace("group", "type = \"batch\"\n  group")
            .replace("mode     = \"delay\"", "mode = \"fail\"");
        let text = text.replace("attempts = 100", "attempts = 0").replace("echo cannot open the database >&2; exit 3", script);
        let path = agent.dir.path().join(format!("{id}.nomad.hcl"));
        fs::write(&path, text.replace("task \"server\"", "reschedule {\n attempts = 0\n unlimited = false\n}\ntask \"server\""))
            .expect("the jobspec");
        path.to_str().expect("UTF-8").to_owned()
    };
    let failed = agent.cli(&["job", "run", "-wait", &job("failing", "echo no such file >&2; exit 4")]);
    let said = String::from_utf8_lossy(&failed.stdout).into_owned();
    assert!(failed.status.code() == Some(4) && said.contains("no such file"), "{failed:?}");
    let done = agent.cli_ok(&["job", "run", "-wait", "-result-json", &job("adding", "exit 0")]);
    let result: serde_json::Value = serde_json::from_str(&done).expect("JSON");
    assert_eq!((&result["Status"], &result["Tasks"][0]["ExitCode"]), (&"complete".into(), &0.into()), "{result:#}");
    let late = agent.cli(&["job", "run", "-wait", "-timeout", "100ms", &job("slow", "sleep 100")]);
    assert!(late.status.code() == Some(1) && String::from_utf8_lossy(&late.stderr).contains("has not ended in time"), "{late:?}");
}

#[test]
fn a_crash_loop_is_told_everywhere_with_its_cause() {
    let agent = TestAgent::start();
    let path = agent.dir.path().join("crashing.nomad.hcl");
    fs::write(&path, CRASHING).expect("the jobspec");
    let output = fs::File::create(agent.dir.path().join("output")).expect("a file");
    let mut command = Command::new(program());
    command.args(["job", "run"]).arg(&path).env("NOMAD_ADDR", agent.address()).stdin(Stdio::null()).stdout(output);
    let mut following = command.spawn().expect("the command starts");
    let said = || fs::read_to_string(agent.dir.path().join("output")).unwrap_or_default();
    agent.wait("the command to tell the cause", || said().contains("it ended with exit code 3\n  | cannot open the database"));
    signal(following.id(), "INT");
    following.wait().expect("it ends");

    // The command shows the first restart. The other instance may not have ended yet.
    agent.wait("both to restart", || agent.cli_ok(&["status"]).contains("crashing/web: 2 instances restarted"));
    let condition = &agent.get("/v1/job/crashing/summary")["Condition"];
    assert_eq!((&condition["Status"], &condition["Wanted"], &condition["Running"]), (&"restarting".into(), &2.into(), &0.into()));
    let status = agent.cli_ok(&["status"]);
    assert!(status.contains("crashing/web: 2 instances restarted") && status.contains("restarting (0 of 2 run)"), "{status}");
    let status = agent.cli_ok(&["job", "status", "crashing"]);
    assert!(status.contains("restarting: 0 of 2 instances run") && status.contains("pannier alloc logs -stderr -task server"), "{status}");

    agent.wait("the verdict", || agent.allocations("crashing")[0]["Health"]["Reason"] == "crashed");
    let allocation = agent.allocations("crashing")[0]["ID"].as_str().expect("an id").to_owned();
    for command in [["job", "allocs", "crashing"], ["job", "explain", "crashing"], ["node", "status", "-self"]] {
        let text = agent.cli_ok(&command);
        assert!(text.lines().any(|line| line.starts_with(&allocation[..8]) && line.contains(" restarting ")), "{text}");
    }
    assert!(agent.cli_ok(&["job", "explain", "crashing"]).contains("= restarting: 0 of 2 instances run"));
    assert!(agent.cli_ok(&["alloc", "status", &allocation]).contains("= restarting"));

    let (code, page) = agent.try_request("GET", "/ui/", "").expect("the agent answers");
    assert!(code == 200 && page.contains("it ended with exit code 3"), "{code} {page}");
    let url = agent.cli_ok(&["ui", "-show-url", "crash"]);
    assert_eq!(url, format!("{}/ui/jobs/crashing@default\n", agent.address()));
}

/// Writes a jobspec for `job run`. Returns its path.
fn write_job(agent: &TestAgent, id: &str, text: &str) -> String {
    let path = agent.dir.path().join(format!("{id}.nomad.hcl"));
    fs::write(&path, text).expect("the jobspec");
    path.to_str().expect("UTF-8").to_owned()
}

/// A service job whose instances run `script`.
fn service(id: &str, count: u32, script: &str) -> String {
    format!(
        r#"
job "{id}" {{
  group "web" {{
    count = {count}
    update {{
      max_parallel      = {count}
      min_healthy_time  = "100ms"
      healthy_deadline  = "20s"
      progress_deadline = "30s"
      auto_revert       = false
    }}
    restart {{
      attempts = 0
      mode     = "fail"
    }}
    reschedule {{
      attempts  = 0
      unlimited = false
    }}
    task "server" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "{script}"]
      }}
      resources {{
        cpu    = 20
        memory = 32
      }}
    }}
  }}
}}
"#
    )
}

#[test]
fn a_failed_update_ends_with_what_is_left_and_what_helps() {
    let agent = TestAgent::start();
    agent.cli_ok(&["job", "run", &write_job(&agent, "shop", &service("shop", 3, "sleep 1000"))]);
    // On a busy machine, the shell can live for 100 ms, and would then count as healthy.
    let broken = service("shop", 3, "echo no such table >&2; exit 6").replace("100ms", "10s");
    let broken = write_job(&agent, "broken", &broken.replace("max_parallel      = 3", "max_parallel = 1"));
    let started = std::time::Instant::now();
    let failed = agent.cli(&["job", "run", &broken]);
    let said = String::from_utf8_lossy(&failed.stdout).into_owned() + &String::from_utf8_lossy(&failed.stderr);
    assert_eq!(failed.status.code(), Some(1), "{said}");
    assert!(started.elapsed().as_secs() < 20, "it does not wait for the deadline: {said}");
    let status = agent.cli_ok(&["job", "status", "shop"]);
    for text in ["2 of 3", "no such table", "pannier job revert shop 0", "pannier alloc logs -stderr"] {
        assert!(said.contains(text) || status.contains(text), "{text}: {said}\n{status}");
    }
    assert!(said.contains("pannier job revert shop 0"), "{said}");
}

#[test]
fn a_task_that_waits_for_its_restart_is_not_healthy_for_its_dependents() {
    let agent = TestAgent::start();
    let database = service("db", 1, "exec sleep 1000").replace("attempts = 0", "attempts = 1\n delay = \"10m\"\n interval = \"1h\"");
    agent.cli_ok(&["job", "run", &write_job(&agent, "db", &database)]);
    let allocation = || agent.allocations("db").remove(0);
    agent.cli_ok(&["alloc", "signal", "-s", "SIGKILL", allocation()["ID"].as_str().expect("an id")]);
    agent.wait("the crash", || allocation()["Health"]["Reason"] == "crashed");

    let app = service("app", 1, "exec sleep 1000").replace("count = 1", "depends_on \"web\" {\n job = \"db\"\n }");
    agent.cli_ok(&["job", "run", "-detach", &write_job(&agent, "app", &app)]);
    agent.wait("the evaluation", || agent.get("/v1/job/app/evaluations")[0]["Status"] != "pending");
    assert!(agent.allocations("app").is_empty());
}

#[test]
fn a_compose_project_tries_again_only_on_request() {
    let agent = TestAgent::start();
    let text = service("shop", 1, "exec sleep 1000").replace("auto_revert       = false", "health_check = \"manual\"");
    agent.cli_ok(&["job", "run", "-detach", &write_job(&agent, "shop", &text.replace("20s", "20m").replace("30s", "30m"))]);
    let mut request = serde_json::json!({"Job": agent.get("/v1/job/shop")});
    request["Job"]["Meta"] = serde_json::json!({"compose_project": "shop"});
    agent.put("/v1/jobs", &request);
    let deployment = || agent.get("/v1/job/shop/deployment");
    agent.wait("the deployment", || deployment()["JobVersion"] == 1);
    agent.cli_ok(&["deployment", "fail", "-detach", deployment()["ID"].as_str().expect("an id")]);
    for (path, version) in [("/v1/jobs", 1), ("/v1/jobs?retry=true", 2)] {
        agent.put(path, &request);
        assert_eq!(agent.get("/v1/job/shop")["Version"], version);
    }
}

#[test]
fn the_same_file_tries_again_after_a_failed_deployment() {
    let agent = TestAgent::start();
    let directory = agent.dir.path().join("jobs");
    fs::create_dir(&directory).expect("a directory");
    let text = service("shop", 1, "exec sleep 1000").replace("auto_revert       = false", "health_check = \"manual\"");
    let file = write_job(&agent, "jobs/shop", &text.replace("20s", "20m").replace("30s", "30m"));
    let run = ["job", "run", "-detach", &file];
    let apply = ["apply", "-detach", directory.to_str().expect("UTF-8")];
    let deployment = || agent.get("/v1/job/shop/deployment");
    for (version, command) in [&run[..], &run[..], &apply[..]].into_iter().enumerate() {
        agent.cli_ok(command);
        agent.wait("a new deployment", || deployment()["JobVersion"] == version);
        agent.cli_ok(command);
        agent.cli_ok(&["deployment", "fail", "-detach", deployment()["ID"].as_str().expect("an id")]);
        assert!(!agent.cli(&["job", "run", "-detach", "-check-index", "1", &file]).status.success());
        assert_eq!(agent.get("/v1/job/shop")["Version"], version);
    }
}

#[test]
fn nothing_to_do_is_said_with_the_next_command() {
    let agent = TestAgent::start();
    let web = write_job(&agent, "web", &service("web", 2, "date +%s%N >> $NOMAD_ALLOC_DIR/data/starts; exec sleep 1000"));
    agent.cli_ok(&["job", "run", &web]);
    let again = agent.cli_ok(&["job", "run", &web]);
    assert!(again.contains("unchanged: nothing was restarted; `pannier job restart web` restarts it"), "{again}");
    let plan = agent.cli_ok(&["job", "plan", &web]);
    assert!(!plan.contains("+/-"), "{plan}");

    // The second allocation restarts only when the first one is healthy again.
    agent.cli_ok(&["job", "restart", "web"]);
    let starts = |alloc: &serde_json::Value| {
        let text = agent.cli_ok(&["alloc", "fs", alloc["ID"].as_str().expect("an id"), "alloc/data/starts"]);
        text.lines().map(|line| line.parse::<u64>().expect("a time")).collect::<Vec<_>>()
    };
    agent.wait("both second starts", || agent.allocations("web").iter().all(|alloc| starts(alloc).len() >= 2));
    let mut restarts: Vec<u64> = agent.allocations("web").iter().map(|alloc| *starts(alloc).get(1).expect("a second start")).collect();
    restarts.sort_unstable();
    assert!(restarts[1] - restarts[0] >= 100_000_000, "{restarts:?}");

    let once = service("once", 1, "exit 4").replace("group", "type = \"batch\"\n  group");
    let once =
        once.split("update {").next().expect("a start").to_owned() + once.split_once("auto_revert       = false\n    }").expect("an end").1;
    let once = write_job(&agent, "once", &once);
    assert_eq!(agent.cli(&["job", "run", "-wait", &once]).status.code(), Some(4));
    let again = agent.cli_ok(&["job", "run", &once]);
    assert!(again.contains("has already ended") && again.contains("exit code 4") && again.contains("`pannier job start once`"), "{again}");
}

#[test]
fn what_waits_for_capacity_is_no_problem_any_more_once_it_runs() {
    let agent = TestAgent::start();
    let all = agent.get("/v1/nodes?resources=true")[0]["NodeResources"]["Memory"]["MemoryMB"].as_u64().expect("the node's memory");
    let large = |id: &str| service(id, 1, "sleep 1000").replace("memory = 32", &format!("memory = {}", all * 6 / 10));
    agent.cli_ok(&["job", "run", &write_job(&agent, "first", &large("first"))]);
    let late = agent.cli(&["job", "run", "-detach", &write_job(&agent, "late", &large("late"))]);
    assert!(late.status.success(), "{late:?}");
    agent.wait("the problem to be told", || agent.cli_ok(&["status"]).contains("late/web: could not be placed"));
    agent.cli_ok(&["job", "stop", "first"]);
    agent.wait_count("late", "running", 1);
    let (status, job) = (agent.cli_ok(&["status"]), agent.cli_ok(&["job", "status", "late"]));
    assert!(!status.contains("could not be placed") && !job.contains("Placement Failure"), "{status}\n{job}");
}

#[test]
fn what_has_no_place_does_not_hold_up_the_command() {
    let agent = TestAgent::start();
    let port = "network {\n port \"http\" {\n static = 28090\n }\n }\n task \"server\"";
    let pair = write_job(&agent, "pair", &service("pair", 2, "sleep 1000").replace("task \"server\"", port));
    let started = std::time::Instant::now();
    let ended = agent.cli(&["job", "run", &pair]);
    let said = String::from_utf8_lossy(&ended.stdout).into_owned();
    assert_eq!(ended.status.code(), Some(2), "{said}");
    assert!(started.elapsed().as_secs() < 20, "it does not wait for the deadline: {said}");
    for text in ["waits for capacity: 1 of 2 allocations are healthy", "pannier job explain pair", "pannier deployment status -monitor"] {
        assert!(said.contains(text), "{text}: {said}");
    }
}

#[test]
fn the_list_of_nodes_shows_their_usage() {
    let agent = TestAgent::start();
    let table = agent.cli_ok(&["node", "status", "-stats"]);
    assert!(table.contains("CPU Used  Memory Used  Disk Used") && table.matches('%').count() == 5, "{table}");
    let nodes: serde_json::Value = serde_json::from_str(&agent.cli_ok(&["node", "status", "-stats", "-json"])).expect("JSON");
    assert!(nodes[0]["HostStats"]["Memory"]["Used"].as_u64() > Some(0) && nodes[0]["Allocated"]["MemoryMB"] == 0, "{nodes}");
}

#[test]
fn scaling_policies_are_listed_and_shown() {
    let agent = TestAgent::start();
    agent.run_job(&service("shop", 0, "sleep 1000").replace("count = 0", "count = 0\n scaling {\n min = 0\n max = 7\n }"));
    let list = agent.cli_ok(&["scaling", "policy", "list", "-job", "shop"]);
    let row = list.lines().find(|line| line.ends_with("Namespace:default,Job:shop,Group:web")).expect("the policy is listed");
    assert!(agent.cli_ok(&["scaling", "policy", "info", &row[..8]]).contains("Max     = 7"));
    assert!(agent.cli_ok(&["scaling", "policy", "list", "-job", "other"]).contains("No policies"));
}

#[test]
fn waiting_for_a_job_without_capacity_names_the_reason() {
    let agent = TestAgent::start();
    let task = "task \"t\" {\n driver = \"raw_exec\"\n config { command = \"true\" }\n resources { memory = 10000000 }\n }";
    let path = write_job(&agent, "large", &format!("job \"large\" {{\n type = \"batch\"\n group \"g\" {{\n {task}\n }}\n}}\n"));
    let output = agent.cli(&["job", "run", "-wait", "-timeout", "5s", &path]);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && errors.matches("pannier job explain large").count() == 1, "{errors}");
}
