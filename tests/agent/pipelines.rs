//! Replays the requests of CI systems, with the recipes of the manual.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pannier_kit::containers::{can_run, write_image};
use pannier_kit::namespace::enter_own_network;
use pannier_kit::scripts::first_output;
use pannier_kit::{TestAgent, program};
use serde_json::{Value, json};

const IMAGE: &str = "example/ci:1";

/// An agent with [`IMAGE`]. Its command stands for Jenkins' agent.
fn start() -> Option<TestAgent> {
    if !can_run(&["busybox", "ip"]) {
        return None;
    }
    enter_own_network();
    let agent = TestAgent::start();
    let archive = agent.dir.path().join("ci.tar");
    write_image(&archive, IMAGE, &json!({"Cmd": ["sh", "-c", "echo $JENKINS_AGENT_NAME $JENKINS_SECRET; exec sleep 300"]}));
    agent.cli_ok(&["image", "import", archive.to_str().expect("UTF-8")]);
    Some(agent)
}

/// The code block of the manual that has this text.
fn recipe(part: &str) -> String {
    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/src/manual/runs.md")).expect("the page");
    let block = page.split("```").skip(1).step_by(2).find(|block| block.contains(part)).expect("a recipe");
    block.split_once('\n').expect("a language").1.to_owned()
}

fn send(agent: &TestAgent, method: &str, path: &str, body: &str) -> Value {
    let (status, text) = agent.try_request(method, path, body).expect("a response");
    assert_eq!(status, 200, "{method} {path}: {text}");
    serde_json::from_str(&text).expect("JSON")
}

/// The requests of `NomadApi.java` in jenkinsci/nomad-plugin.
#[test]
fn jenkins_starts_finds_and_stops_workers() {
    let Some(agent) = start() else { return };
    agent.get("/v1/agent/self");
    // The plugin converts the template first, and fills it in afterwards.
    let template = recipe("%WORKER_SECRET%").replace("jenkins/inbound-agent", IMAGE);
    let job = json!({"Job": send(&agent, "POST", "/v1/jobs/parse", &json!({"JobHCL": template}).to_string())}).to_string();
    let worker = |name: &str, secret: &str| job.replace("%WORKER_NAME%", name).replace("%WORKER_SECRET%", secret);

    // It starts a worker only if this field is there, and is null.
    let id = "7d3f0c52-5a51-4a0e-9c55-0d1b8e6f2a11";
    let plan = send(&agent, "POST", &format!("/v1/job/{id}/plan"), &worker(id, ""));
    assert_eq!(plan.get("FailedTGAllocs"), Some(&Value::Null), "{plan}");

    // Older releases of the plugin use the second path.
    for (name, path) in [("jenkins-1", "/v1/jobs"), ("jenkins-2", "/v1/job/jenkins-2?region=global")] {
        send(&agent, "PUT", path, &worker(name, "s3cret"));
        assert_eq!(first_output(&agent, name).1, format!("{name} s3cret\n"));
        let listed = agent.get("/v1/jobs?namespace=*&prefix=jenkins");
        let row = listed.as_array().unwrap().iter().find(|row| row["ID"] == name).unwrap();
        assert!(row["Name"] == name && row["Status"] == "running" && row["JobSummary"]["Namespace"] == "default", "{row}");
        let job = agent.get(&format!("/v1/job/{name}?namespace=default"));
        assert!(job["SubmitTime"].is_i64() && job["Region"] == "global", "{job}");
        send(&agent, "DELETE", &format!("/v1/job/{name}?namespace=default"), "");
        agent.wait_count(name, "complete", 1);
    }
}

/// Runs a script without input, as Nomad's Go client does. Returns its output and exit code.
fn exec(agent: &TestAgent, allocation: &str, task: &str, script: &str) -> (String, i64) {
    let command: String = json!(["sh", "-c", script]).to_string().bytes().map(|byte| format!("%{byte:02X}")).collect();
    let mut stream = TcpStream::connect(("127.0.0.1", agent.port)).expect("a connection");
    stream.set_read_timeout(Some(std::time::Duration::from_secs(60))).expect("a timeout");
    let request = format!(
        "GET /v1/client/allocation/{allocation}/exec?command={command}&task={task}&tty=false HTTP/1.1\r\nHost: 127.0.0.1:{}\r\n\
         Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {}\r\n\r\n",
        agent.port,
        STANDARD.encode([7; 16])
    );
    stream.write_all(request.as_bytes()).expect("the request is sent");
    let mut reader = BufReader::new(&stream);
    let head: Vec<String> = (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    assert!(head[0].contains(" 101 "), "{head:?}");
    // One text frame, with a mask of zeros.
    let close = br#"{"stdin":{"close":true}}"#;
    (&stream).write_all(&[&[0x81, 0x80 | close.len() as u8, 0, 0, 0, 0][..], &close[..]].concat()).expect("the frame is sent");
    let mut output = Vec::new();
    loop {
        let mut header = [0_u8; 2];
        reader.read_exact(&mut header).expect("a frame");
        assert!(header[0] == 0x81 && header[1] < 126, "not a short text frame: {header:?}");
        let mut payload = vec![0; header[1].into()];
        reader.read_exact(&mut payload).expect("its payload");
        let message: Value = serde_json::from_slice(&payload).expect("JSON");
        output.extend(STANDARD.decode(message["stdout"]["data"].as_str().unwrap_or_default()).expect("base64"));
        if message["exited"] == true {
            return (String::from_utf8_lossy(&output).into_owned(), message["result"]["exit_code"].as_i64().unwrap_or(0));
        }
    }
}

/// The requests of the custom executor guillaumejchauveau/nomad-gitlab-runner, without its Consul Connect service.
#[test]
fn a_gitlab_executor_prepares_runs_and_cleans_up() {
    let Some(agent) = start() else { return };
    let task = |name: &str, is_leader: bool, waiting: &str| {
        json!({"Name": name, "Driver": "docker", "Leader": is_leader, "User": "", "Resources": null, "Env": null,
            "Config": {"image": IMAGE, "command": "sh", "args": ["${NOMAD_TASK_DIR}/command.sh"], "auth": null, "interactive": !is_leader},
            "Templates": [{"EmbeddedTmpl": format!("echo /bin/sh; {waiting}"), "DestPath": "local/command.sh", "Perms": "755", "Splay": null}]})
    };
    let tasks = [task("job", true, "busybox mkfifo /tmp/stop; read _ < /tmp/stop"), task("helper", false, "read _")];
    let job = json!({"Job": {"ID": "ci-7", "Name": null, "Type": "batch", "Region": "global", "Namespace": "default", "Datacenters": ["dc1"],
        "TaskGroups": [{"Name": "job", "Count": null, "RestartPolicy": {"Attempts": 0, "Mode": null}, "Networks": [{"Mode": "bridge"}],
            "ReschedulePolicy": {"Attempts": 0, "Unlimited": false, "Delay": null}, "Tasks": tasks}]}});
    let checked = agent.put("/v1/validate/job", &job);
    assert_eq!(checked["Error"], "", "{checked}");
    let evaluation = format!("/v1/evaluation/{}", agent.put("/v1/jobs", &job)["EvalID"].as_str().unwrap());
    agent.wait("the evaluation", || agent.get(&evaluation)["Status"] == "complete");
    let newest = || agent.get("/v1/job/ci-7/allocations?all=false")[0].clone();
    let id = newest()["ID"].as_str().expect("an allocation as soon as the evaluation is complete").to_owned();
    agent.wait("both tasks", || ["job", "helper"].iter().all(|task| newest()["TaskStates"][*task]["State"] == "running"));
    assert_eq!(agent.get(&format!("/v1/allocation/{id}"))["DesiredStatus"], "run");

    for (task, script, expected) in
        [("helper", "echo sources > /alloc/data/file", ("", 0)), ("job", "cat /alloc/data/file; exit 3", ("sources\n", 3))]
    {
        agent.wait("the shell's name", || agent.get(&format!("/v1/client/fs/cat/{id}?path=alloc%2Flogs%2F{task}.stdout.0")) == "/bin/sh\n");
        let (output, code) = exec(&agent, &id, task, script);
        assert_eq!((output.as_str(), code), expected);
    }

    exec(&agent, &id, "job", "until test -p /tmp/stop; do sleep 0.05; done; echo > /tmp/stop");
    send(&agent, "DELETE", "/v1/job/ci-7?purge=false", "");
    agent.wait_count("ci-7", "complete", 1);
}

#[test]
fn the_gitlab_executor_of_the_manual_works() {
    let Some(agent) = start() else { return };
    let dir = agent.dir.path();
    fs::create_dir(dir.join("bin")).unwrap();
    std::os::unix::fs::symlink(program(), dir.join("bin/pannier")).unwrap();
    fs::write(dir.join("executor"), recipe("BUILD_FAILURE_EXIT_CODE")).unwrap();
    let call = |id: &str, stage: &str, script: &str| {
        fs::write(dir.join("script"), script).unwrap();
        let output = Command::new("sh")
            .args(["executor", stage, "script", "step_script"])
            .current_dir(dir)
            .env("PATH", format!("{}/bin:/usr/bin:/bin", dir.display()))
            .env("NOMAD_ADDR", agent.address())
            .envs([("CUSTOM_ENV_CI_JOB_ID", id), ("CUSTOM_ENV_CI_JOB_IMAGE", IMAGE)])
            .envs([("BUILD_FAILURE_EXIT_CODE", "11"), ("SYSTEM_FAILURE_EXIT_CODE", "12")])
            .output()
            .unwrap();
        (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    };
    assert_eq!(call("x", "prepare", "").0, Some(12));
    let (code, output) = call("7", "prepare", "");
    assert_eq!(code, Some(0), "{output}");
    assert_eq!(call("7", "run", "echo sources > /tmp/file"), (Some(0), String::new()));
    assert_eq!(call("7", "run", "cat /tmp/file; exit 3"), (Some(11), "sources\n".to_owned()));
    assert_eq!(call("7", "cleanup", "").0, Some(0));
    assert_eq!(agent.get("/v1/jobs"), json!([]));
}
