//! Tests a node that runs out of memory or disk space.

use std::fs;

use pannier_kit::TestAgent;
use pannier_kit::containers::can_run;
use pannier_kit::disk::SmallDisk;
use pannier_kit::scripts::{CONTAINER, Script, first_output, import_image};
use serde_json::json;

pub const SMALL: Script<'_> = Script { config: "network_mode = \"host\"", task: "resources {\n cpu = 20\n memory = 32\n }", ..CONTAINER };

pub fn start(mut agent: TestAgent) -> TestAgent {
    agent.launch();
    import_image(&agent, &json!({}));
    agent
}

pub fn agent_with(client: &str) -> TestAgent {
    TestAgent::persistent(&format!("server {{ enabled = true }}\nclient {{\n enabled = true\n {client}\n}}"), &[])
}

#[test]
fn a_container_without_a_limit_cannot_take_the_reserved_memory() {
    if !can_run(&["busybox"]) {
        return;
    }
    let total_kib: u64 = fs::read_to_string("/proc/meminfo").unwrap().split_whitespace().nth(1).unwrap().parse().unwrap();
    let agent = start(agent_with(&format!("reserved {{ memory = {} }}", total_kib / 1024 - 96)));
    agent.run_job(&Script { kind: "service", ..SMALL }.job("modest", "echo up; exec sleep 999"));
    first_output(&agent, "modest");

    let unlimited = Script { config: "network_mode = \"host\"\n memory_hard_limit = -1", ..SMALL };
    let allocate =
        |mib: u32| unlimited.run(&agent, &format!("take-{mib}"), &format!("exec busybox dd if=/dev/zero of=/dev/null bs={mib}M count=1"));
    allocate(48).unwrap();
    // With swap, the task survives, and still stays out of the reserve.
    if fs::read_to_string("/proc/swaps").unwrap_or_default().lines().count() <= 1 {
        let events = allocate(200).unwrap_err();
        assert!(events.contains("137"), "{events}");
        agent.wait("the true cause", || agent.cli_ok(&["status"]).contains("its node had no memory left for tasks"));
        let hold = "busybox dd if=/dev/zero bs=84M count=1 | sleep 999";
        agent.run_job(&Script { kind: "service", ..unlimited }.job("large", hold));
        agent.wait("the warning", || agent.get("/v1/alerts").to_string().contains("of their common limit of 96"));
    }
    assert_eq!(agent.count("modest", "running"), 1);
}

#[test]
fn containers_start_on_a_disk_that_fills_up_again_and_again() {
    if !can_run(&["busybox"]) {
        return;
    }
    let agent = agent_with("disk_total_mb = 4096");
    let (disk, reserve) = (SmallDisk::at(agent.data_dir()), agent.data_dir().join("reserve"));
    let agent = start(agent);
    let is_complete = || fs::read_dir(&reserve).map_or(0, Iterator::count) == 64;
    assert_eq!(SMALL.output(&agent, "unpack", "echo up"), "up\n");
    agent.wait("the reserve", is_complete);
    for job in ["first", "second"] {
        disk.fill();
        assert_eq!(SMALL.output(&agent, job, "echo up"), "up\n");
    }
    fs::remove_file(disk.fill()).unwrap();
    agent.wait("the reserve to grow back", is_complete);
    assert!(agent.log().contains("tasks start with the agent's reserved space"));
}
