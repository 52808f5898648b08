//! Jobs whose only task runs a shell script.

use serde_json::Value;

use crate::TestAgent;
use crate::containers::write_image;

const IMAGE: &str = "example/shell:1";

/// A job with the task `t`. `config`, `task` and `group` are additional lines of these blocks.
#[derive(Clone, Copy)]
pub struct Script<'a> {
    pub kind: &'a str,
    pub driver: &'a str,
    pub config: &'a str,
    pub task: &'a str,
    pub group: &'a str,
}

/// A container in a network of its own. It needs [`import_image`].
pub const CONTAINER: Script<'_> = Script { kind: "batch", driver: "docker", config: "", task: "", group: "" };

/// Gives the agent the image for scripts. `config`: as for [`write_image`].
pub fn import_image(agent: &TestAgent, config: &Value) {
    let archive = agent.dir.path().join("shell.tar");
    write_image(&archive, IMAGE, config);
    agent.cli_ok(&["image", "import", archive.to_str().expect("UTF-8")]);
}

impl Script<'_> {
    pub fn job(&self, id: &str, script: &str) -> String {
        let Self { kind, driver, config, task, group } = self;
        let image = if *driver == "docker" { format!("image = \"{IMAGE}\"") } else { String::new() };
        format!(
            r#"
job "{id}" {{
  type = "{kind}"
  group "g" {{
    restart {{
      attempts = 0
      mode     = "fail"
    }}
    reschedule {{
      attempts  = 0
      unlimited = false
    }}
    {group}
    task "t" {{
      driver       = "{driver}"
      kill_timeout = "100ms"
      config {{
        {image}
        command = "/bin/sh"
        args    = ["-c", {script:?}]
        {config}
      }}
      {task}
    }}
  }}
}}
"#
        )
    }

    /// Runs the job until it ends. Returns its output, or its events and errors if it fails.
    pub fn run(&self, agent: &TestAgent, id: &str, script: &str) -> Result<String, String> {
        agent.run_job(&self.job(id, script));
        agent.wait(&format!("{id} to end"), || agent.count(id, "complete") + agent.count(id, "failed") == 1);
        let alloc = &agent.allocations(id)[0];
        let logs = |stream| {
            String::from_utf8_lossy(&agent.cli(&["alloc", "logs", stream, alloc["ID"].as_str().expect("an id")]).stdout).into_owned()
        };
        match alloc["ClientStatus"] == "complete" {
            true => Ok(logs("-stdout")),
            false => Err(format!("{} {} {}", alloc["TaskStates"], logs("-stdout"), logs("-stderr"))),
        }
    }

    /// Like [`Self::run`], for a job that must succeed.
    pub fn output(&self, agent: &TestAgent, id: &str, script: &str) -> String {
        self.run(agent, id, script).unwrap_or_else(|problem| panic!("{id} failed: {problem}"))
    }
}

/// The id of the job's running allocation, after it has printed something, and that output.
pub fn first_output(agent: &TestAgent, job: &str) -> (String, String) {
    let mut found = Default::default();
    agent.wait(&format!("the output of {job}"), || {
        let allocations = agent.allocations(job);
        let running = allocations.iter().find(|row| row["ClientStatus"] == "running" && row["DesiredStatus"] == "run");
        let Some(id) = running.and_then(|row| row["ID"].as_str()) else { return false };
        let output = String::from_utf8_lossy(&agent.cli(&["alloc", "logs", id]).stdout).into_owned();
        let is_complete = output.ends_with('\n');
        found = (id.to_owned(), output);
        is_complete
    });
    found
}
