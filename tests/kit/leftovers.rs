//! Finds leftovers of tasks on the machine. Reads them from the kernel, not from the agent.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use crate::TestAgent;

/// Mounts, processes, cgroups, network interfaces, firewall entries and files of an agent's tasks. Excludes the agent itself.
pub fn leftovers(agent: &TestAgent) -> BTreeMap<&'static str, Vec<String>> {
    let directory = agent.dir.path().to_string_lossy().into_owned();
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let mounts = mounts.lines().filter_map(|line| line.split(' ').nth(1)).filter(|target| target.starts_with(&directory));
    let groups = agent.cgroups().into_iter().flat_map(|group| subdirectories(&group.join("allocs")));
    let client = agent.data_dir().join("client");
    let all = [
        ("mounts", mounts.map(str::to_owned).collect()),
        ("processes", processes(agent, &directory)),
        ("cgroups", groups.collect()),
        ("interfaces", output("ip", &["-o", "link", "show", "type", "veth"])),
        (
            "published ports",
            output("nft", &["list", "ruleset"]).into_iter().filter(|line| line.contains(" : ") && !line.contains("type ")).collect(),
        ),
        ("task records", names(&client.join("run"))),
        ("network namespaces", names(&client.join("network/netns"))),
    ];
    all.into_iter().filter(|(_, found): &(_, Vec<String>)| !found.is_empty()).collect()
}

/// Finds processes by their data directory. Shims have it in their arguments, tasks in their environment.
fn processes(agent: &TestAgent, directory: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
        let [arguments, environment] = ["cmdline", "environ"].map(|file| fs::read(entry.path().join(file)).unwrap_or_default());
        let arguments = String::from_utf8_lossy(&arguments).replace('\0', " ");
        let is_task = arguments.contains("task-shim") || !arguments.contains("pannier");
        let is_ours = arguments.contains(directory) || String::from_utf8_lossy(&environment).contains(directory);
        if is_ours && is_task && pid != agent.pid() && pid != std::process::id() {
            found.push(format!("{pid} {arguments}"));
        }
    }
    found
}

fn names(directory: &Path) -> Vec<String> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

fn subdirectories(directory: &Path) -> Vec<String> {
    names(directory).into_iter().filter(|name| directory.join(name).is_dir()).collect()
}

fn output(program: &str, arguments: &[&str]) -> Vec<String> {
    let output = Command::new(program).args(arguments).output().map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&output).lines().map(str::to_owned).collect()
}
