//! What a person reads: the commands on a terminal of 80 columns, and their verdicts in a pipe.

use std::fs::{self, File};
use std::io::Read as _;
use std::process::{Command, Stdio};

use nix::pty::{Winsize, openpty};
use pannier_kit::{TestAgent, program};

const COLUMNS: u16 = 80;

/// The exit code and the output of a command.
struct Screen {
    code: Option<i32>,
    text: String,
}

impl Screen {
    fn of(agent: &TestAgent, args: &[&str]) -> Self {
        let terminal = openpty(&Winsize { ws_row: 24, ws_col: COLUMNS, ws_xpixel: 0, ws_ypixel: 0 }, None).expect("a terminal");
        let mut child = Command::new(program())
            .args(args)
            .envs([("NOMAD_ADDR", agent.address().as_str()), ("NO_COLOR", "1"), ("PAGER", "cat")])
            .stdin(Stdio::null())
            .stdout(terminal.slave.try_clone().expect("a second handle"))
            .stderr(terminal.slave)
            .spawn()
            .expect("the command starts");
        let mut bytes = Vec::new();
        // The read fails when the command has closed the terminal.
        let _ = File::from(terminal.master).read_to_end(&mut bytes);
        Self { code: child.wait().expect("the command ends").code(), text: String::from_utf8_lossy(&bytes).replace('\r', "") }
    }

    /// Ignores where the lines were wrapped.
    #[track_caller]
    fn assert_says(&self, code: i32, parts: &[&str]) {
        let words = self.text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(self.code, Some(code), "{}", self.text);
        assert!(parts.iter().all(|part| words.contains(part)), "{parts:?} in\n{}", self.text);
        assert!(!words.contains("Evaluation") && !words.contains('\x1b'), "{}", self.text);
        assert!(self.text.lines().all(|line| line.chars().count() <= COLUMNS.into()), "{}", self.text);
    }

    fn last_line(&self) -> &str {
        self.text.lines().last().unwrap_or_default()
    }
}

/// Writes the file of the job `web`, whose task has this program and these arguments.
fn job_file(agent: &TestAgent, update: &str, command: &str, script: &str) -> String {
    let path = agent.dir.path().join("web.nomad.hcl");
    let text = format!(
        r#"job "web" {{
  group "web" {{
    count = 2
    network {{
      port "http" {{}}
    }}
    restart {{
      attempts = 0
    }}
    update {{
      min_healthy_time = "200ms"
      {update}
    }}
    task "loop" {{
      driver = "raw_exec"
      config {{
        command = "{command}"
        args    = ["-c", "{script}"]
      }}
    }}
  }}
}}"#
    );
    fs::write(&path, text).expect("the file is written");
    path.to_str().expect("UTF-8").to_owned()
}

#[test]
fn each_command_shows_the_instances_and_ends_with_a_verdict() {
    let agent = TestAgent::start();
    let run = Screen::of(&agent, &["job", "run", &job_file(&agent, "", "/bin/sh", "exec sleep 999")]);
    run.assert_says(0, &["s web[0] running on", ", port ", "s web[1] running on", "2 of 2 healthy"]);
    assert_eq!(run.last_line(), "Job \"web\" is running: 2 instances.");

    let status = Screen::of(&agent, &["job", "status", "web"]);
    status.assert_says(0, &["web[1]"]);
    assert!(status.text.starts_with("web  running: 2 instances, version 0\n"), "{}", status.text);

    Screen::of(&agent, &["job", "scale", "web", "3"]).assert_says(0, &["web[2] running on", "is running: 3 instances."]);
    Screen::of(&agent, &["job", "revert", "web", "0"]).assert_says(0, &["web[2]", "stop", "is running: 2 instances."]);
    Screen::of(&agent, &["job", "restart", "web"]).assert_says(0, &["web[0] runs again", "has restarted."]);
    for args in [&["status"][..], &["node", "status"], &["node", "status", "-self"], &["server", "members"], &["deployment", "list"]] {
        Screen::of(&agent, args).assert_says(0, &[]);
    }
    Screen::of(&agent, &["job", "stop", "web"]).assert_says(0, &["web[0] stop", "Job \"web\" is stop"]);
}

#[test]
fn an_update_that_was_undone_ends_with_its_cause() {
    let agent = TestAgent::start();
    let update = "auto_revert = true\n progress_deadline = \"0s\"";
    agent.cli_ok(&["job", "run", &job_file(&agent, update, "/bin/sh", "exec sleep 999")]);
    let bad = job_file(&agent, update, "/bin/sh", "echo cannot open web.conf >&2; exit 3");
    let run = Screen::of(&agent, &["job", "run", &bad]);
    run.assert_says(1, &["Error: version 1 of \"web\" failed: task \"loop\" exited with code 3. Its last output: | cannot open web.conf"]);
    assert_eq!(run.last_line(), "The previous version runs again.");

    let piped = agent.cli(&["job", "run", &bad]);
    let log = String::from_utf8_lossy(&piped.stdout);
    assert_eq!(piped.status.code(), Some(1));
    assert!(log.contains("Monitoring evaluation") && log.ends_with("exited with code 3. The previous version runs again.\n"), "{log}");
}

#[test]
fn a_task_that_can_never_start_ends_the_wait() {
    let agent = TestAgent::start();
    let file = job_file(&agent, "", "no-such-program", "");
    // The later commands find the deployment of the first one.
    for command in [&["job", "run", &file][..], &["job", "run", &file], &["job", "run", "-wait", &file]] {
        let run = Screen::of(&agent, command);
        run.assert_says(1, &["task \"loop\" cannot start", "no-such-program", "`pannier job stop web`"]);
        assert!(!run.text.contains("job start"), "{}", run.text);
    }
    let corrected = Screen::of(&agent, &["job", "run", &job_file(&agent, "", "/bin/sh", "exec sleep 999")]);
    corrected.assert_says(0, &["2 of 2 healthy"]);
    assert!(!corrected.text.contains("fail"), "{}", corrected.text);
}

#[test]
fn a_failure_that_rescheduling_has_mended_is_no_verdict() {
    let agent = TestAgent::start();
    let command = agent.dir.path().join("program");
    let file = job_file(&agent, "", command.to_str().expect("UTF-8"), "exec sleep 999");
    Screen::of(&agent, &["job", "run", &file]).assert_says(1, &["cannot start"]);
    std::os::unix::fs::symlink("/bin/sh", command).expect("the program is installed");
    agent.cli_ok(&["job", "eval", "-detach", "-force-reschedule", "web"]);
    agent.wait_count("web", "running", 2);
    let deployment = agent.get("/v1/job/web/deployment");
    let followed = Screen::of(&agent, &["deployment", "status", "-monitor", deployment["ID"].as_str().expect("an id")]);
    assert_eq!((followed.code, followed.last_line()), (Some(0), "Job \"web\" is running: 2 instances."), "{}", followed.text);
}

#[test]
fn a_driver_that_is_off_is_named_with_the_way_to_turn_it_on() {
    let agent = TestAgent::start_persistent("server { enabled = true }\nclient { enabled = true }");
    agent.wait("the node", || agent.get("/v1/nodes")[0]["Status"] == "ready");
    let run = Screen::of(&agent, &["job", "run", &job_file(&agent, "", "/bin/sh", "exec sleep 999")]);
    run.assert_says(2, &["the driver raw_exec on", "disabled", "plugin \"raw_exec\"", "`pannier job stop web` withdraws it."]);
}

#[test]
fn the_agents_log_names_a_task_that_keeps_failing() {
    let agent = TestAgent::start();
    let file = job_file(&agent, "", "/bin/sh", "exit 3");
    let text = fs::read_to_string(&file).expect("the file").replace("attempts = 0", "attempts = 5\n delay = \"10ms\"");
    agent.run_job(&text);
    agent.wait("the warning", || agent.log().lines().any(|line| line.contains("a task keeps failing") && line.contains("Exit Code: 3")));
}

#[test]
fn files_and_pages_are_shown_for_the_terminal_and_values_stay_whole() {
    let agent = TestAgent::start();
    let page = Screen::of(&agent, &["docs", "concepts"]);
    assert!(!page.text.contains(".md") && page.text.lines().all(|line| line.chars().count() <= COLUMNS.into()), "{}", page.text);

    assert!(agent.cli_ok(&["docs", "commands"]).contains("\n## pannier job run\n"));

    let value = "one two ".repeat(20);
    agent.cli_ok(&["var", "put", "motto", &format!("text={value}")]);
    assert_eq!(Screen::of(&agent, &["var", "get", "-item", "text", "motto"]).last_line(), value);
    Screen::of(&agent, &["var", "put", "motto", "text=b"]).assert_says(1, &["the variable \"motto\" exists", "-merge"]);

    let file = job_file(&agent, "stagger = 30", "/bin/sh", "");
    let warned = Screen::of(&agent, &["job", "validate", &file]);
    assert!(warned.text.contains("write \"30s\"") && !warned.text.contains('\x1b'), "{}", warned.text);
}

#[test]
fn bash_completes_the_names_of_jobs_and_nodes() {
    let agent = TestAgent::start();
    agent.cli_ok(&["job", "run", "-detach", &job_file(&agent, "", "/bin/sh", "exec sleep 999")]);
    // Bash passes the line, and its pieces.
    let offered = |line: &str, pieces: &str| {
        let script = format!(
            r#"source <("$0" completion bash); COMP_LINE="$0 {line}"; COMP_POINT=${{#COMP_LINE}}
            COMP_WORDS=("$0" {pieces}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
            _pannier "$0" "${{COMP_WORDS[-1]}}"; echo "${{COMPREPLY[@]}}""#
        );
        pannier_kit::must(Command::new("bash").args(["-c", &script, program()]).env("NOMAD_ADDR", agent.address())).trim().to_owned()
    };
    assert_eq!(offered("job stop -purge w", "job stop -purge w"), "web");
    assert_eq!(offered("job stop -namespace=default w", "job stop -namespace = default w"), "web");
    assert_eq!(offered("job stop -namespace other w", "job stop -namespace other w"), "");
    assert_eq!(offered("node drain ", "node drain ''"), agent.get("/v1/nodes")[0]["Name"]);
    assert_eq!(agent.get("/v1/job/web")["Stop"], false);
}

#[test]
fn a_batch_without_an_image_runs_processes() {
    let agent = TestAgent::start();
    assert_eq!(agent.cli_ok(&["batch", "run", "--", "echo", "{}", ":::", "a", "b"]), "a\nb\n");
    let run = agent.put("/v1/runs?wait=60s", &serde_json::json!({"Command": ["sh", "-c", "echo $((6 * 7))"]}));
    assert!(run.to_string().contains("42\\n"), "{run}");
}
