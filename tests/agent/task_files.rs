//! Tests the files of tasks: artifacts, volumes, and the data of the previous instance.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};

use pannier_kit::TestAgent;

fn job(id: &str, kind: &str, group: &str, script: &str, task: &str) -> String {
    format!(
        r#"
job "{id}" {{
  type = "{kind}"
  group "g" {{
    restart {{
      attempts = 3
      delay    = "100ms"
      mode     = "fail"
    }}
    {group}
    task "t" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", {script:?}]
      }}
      resources {{
        cpu    = 20
        memory = 32
      }}
      {task}
    }}
  }}
}}
"#
    )
}

/// Starts an HTTP server on loopback. `response` is called with the number of earlier connections and the connection, after its request
/// header was read. Returns the address, and a channel that reports each connection.
fn serve(respond: impl Fn(usize, &mut TcpStream) + Send + 'static) -> (String, Receiver<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let (tell, told) = channel();
    std::thread::spawn(move || {
        for (number, mut stream) in listener.incoming().flatten().enumerate() {
            let read = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).count();
            if read == 0 || tell.send(()).is_err() {
                return;
            }
            respond(number, &mut stream);
        }
    });
    (address, told)
}

fn allocation(agent: &TestAgent, job: &str) -> String {
    let mut rows = agent.allocations(job);
    rows.sort_by_key(|row| row["CreateIndex"].as_u64());
    rows.last().expect("an allocation")["ID"].as_str().expect("an id").to_owned()
}

#[test]
fn artifacts_are_fetched_until_they_are_there_and_then_never_again() {
    let agent = TestAgent::start();
    let (address, asked) = serve(|number, stream| {
        let text = "#!/bin/sh\n[ -e ran ] && echo again && exit\ntouch ran\nexit 3\n";
        let (status, text) = if number == 0 { ("404 Not Found", "") } else { ("200 OK", text) };
        let response = format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{text}", text.len());
        stream.write_all(response.as_bytes()).expect("the agent reads");
    });
    let artifact = format!("artifact {{\n source = \"http://user:hidden@{address}/tool?key=hidden\"\n }}");
    agent.run_job(&job("late", "batch", "", "exec local/tool", &artifact));
    agent.wait_count("late", "complete", 1);
    let alloc = allocation(&agent, "late");
    assert_eq!(agent.cli_ok(&["alloc", "logs", &alloc]), "again\n");
    assert_eq!(asked.try_iter().count(), 2, "not for the restart");
    let events = agent.get(&format!("/v1/allocation/{alloc}"))["TaskStates"]["t"]["Events"].to_string();
    for wanted in ["Failed Artifact Download", "Downloading Artifacts", "status 404: there is no such file"] {
        assert!(events.contains(wanted), "{wanted}: {events}");
    }
    assert!(!events.contains("hidden") && !agent.log().contains("hidden"));
}

#[test]
fn stopping_a_job_ends_its_download() {
    let agent = TestAgent::start();
    let (address, asked) = serve(|_, stream| {
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\nbeginning").expect("the agent reads");
        // Waits until the agent closes the connection.
        let _ = stream.read(&mut [0]);
    });
    agent.run_job(&job("endless", "service", "", "true", &format!("artifact {{\n source = \"http://{address}/file\"\n }}")));
    asked.recv().expect("it is asked for");
    let downloads = || fs::read_dir(agent.data_dir().join("client/artifacts")).map_or(0, Iterator::count);
    agent.wait("the download to begin", || downloads() == 1);
    agent.cli_ok(&["job", "stop", "-detach", "endless"]);
    agent.wait("the allocation to end", || agent.count("endless", "complete") == 1);
    agent.wait("the download to be removed", || downloads() == 0);
}

#[test]
fn tasks_without_isolation_have_volumes_and_the_data_of_their_predecessors() {
    if let Some(reason) = pannier::isolation::support::missing() {
        return pannier::util::skipped::skipped(reason);
    }
    let mut agent = TestAgent::new(&[]);
    let volume = agent.dir.path().join("volume");
    fs::create_dir(&volume).expect("a directory");
    let config = agent.dir.path().join("volumes.hcl");
    fs::write(&config, format!("client {{\n host_volume \"shared\" {{\n path = \"{}\"\n }}\n }}\n", volume.display())).expect("a file");
    agent.add_arguments(&["-config", config.to_str().expect("UTF-8")]);
    agent.launch();
    let group = "ephemeral_disk {\n sticky = true\n }\n volume \"v\" {\n type = \"host\"\n source = \"shared\"\n }";
    let mount = "volume_mount {\n volume = \"v\"\n destination = \"local/volume\"\n }";
    let run = |word: &str| {
        let script = format!("echo {word} | tee -a local/volume/words local/words ../alloc/data/words; exec sleep 100000");
        agent.run_job(&job("keeper", "service", group, &script, mount));
        agent.wait(&format!("{word} to be written"), || {
            fs::read_to_string(volume.join("words")).is_ok_and(|words| words.ends_with(&format!("{word}\n")))
        });
    };
    run("first");
    run("second");
    let alloc = allocation(&agent, "keeper");
    for path in ["t/local/words", "alloc/data/words"] {
        agent.wait(path, || agent.cli_ok(&["alloc", "fs", &alloc, path]) == "first\nsecond\n");
    }
    assert_eq!(fs::read_to_string(volume.join("words")).expect("the volume's file"), "first\nsecond\n");
    let inside = agent.data_dir().join("alloc").join(&alloc).join("t/local/volume");
    assert_eq!(fs::read_dir(inside).map_or(0, Iterator::count), 0, "seen by the task alone");
}
