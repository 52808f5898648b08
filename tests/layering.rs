//! Checks the dependencies between the crates of `src/`, as `cargo metadata` reports them. `src/ARCHITECTURE.md` describes the
//! crates. Dependencies of tests are not restricted.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;

/// The directories of `src/`, from the bottom. A crate may use those of its own layer and of lower ones.
const LAYERS: &[&str] = &["base", "manual", "os", "remote", "formats", "cluster", "worker", "control", "interface", "agent"];

/// What the order of the layers would allow, but the design does not.
const SEPARATED: &[(&str, &[&str])] = &[
    // Decisions need no I/O.
    ("scheduler", &["state", "raft", "rpc", "node", "runtime"]),
    ("releases", &["state", "raft", "rpc", "node", "runtime"]),
    // A node and the servers talk only through `rpc`.
    ("node", &["state", "raft"]),
    ("server", &["node", "runtime"]),
    // Handlers reach them through traits.
    ("api", &["server", "node", "raft"]),
    ("web", &["server", "node", "raft"]),
    // A change of the state would compile the command line again.
    ("cli", &["api", "server", "node", "raft", "state"]),
    ("client", &["state", "scheduler"]),
    ("wire", &["state", "scheduler"]),
];

/// Libraries that only certain crates may use.
const OWNED_LIBRARIES: &[(&str, &[&str])] = &[
    ("openraft", &["raft"]),
    ("bincode", &["codec"]),
    ("rocksdb", &["raft", "node"]),
    ("hcl-edit", &["jobspec"]),
    ("ring", &["acme", "auth", "download", "login", "node", "tls", "zones"]),
    ("rcgen", &["acme", "tls"]),
    ("maud", &["web"]),
];

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    dependencies: Vec<Dependency>,
    targets: Vec<Target>,
}

#[derive(Deserialize)]
struct Dependency {
    /// The name of the package, also if the manifest gives it another one.
    name: String,
    kind: Option<DependencyKind>,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum DependencyKind {
    Dev,
    Build,
}

#[derive(Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
}

fn packages() -> Vec<Package> {
    let arguments = ["metadata", "--no-deps", "--offline", "--format-version", "1"];
    let output = Command::new(env!("CARGO")).args(arguments).output().expect("cargo runs");
    serde_json::from_slice::<Metadata>(&output.stdout).expect("cargo prints its metadata").packages
}

fn layer(name: &str) -> Option<usize> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    LAYERS.iter().position(|layer| *layer == name || source.join(layer).join(name).join("Cargo.toml").exists())
}

/// Why the crate `user` must not depend on the package `used`.
fn violation(user: &str, used: &str) -> Option<String> {
    if layer(user).is_none() {
        return Some(format!("{user} is in no layer"));
    }
    if let Some(used) = used.strip_prefix("pannier-") {
        let is_separated = SEPARATED.iter().any(|(name, others)| *name == user && others.contains(&used));
        return (is_separated || layer(used).is_none() || layer(used) > layer(user)).then(|| format!("{user} must not use {used}"));
    }
    let (_, owners) = OWNED_LIBRARIES.iter().find(|(name, _)| *name == used)?;
    (!owners.contains(&user)).then(|| format!("{user} must not use {used}, only {owners:?} may"))
}

#[test]
fn no_crate_uses_a_higher_layer() {
    let packages = packages();
    let crates: Vec<_> = packages.iter().filter_map(|package| Some((package.name.strip_prefix("pannier-")?, package))).collect();
    let mut problems = Vec::new();
    for (name, package) in crates.iter().filter(|(name, _)| !["fuzz", "kit", "strict-disk"].contains(name)) {
        let dependencies = package.dependencies.iter().filter(|dependency| dependency.kind != Some(DependencyKind::Dev));
        problems.extend(dependencies.filter_map(|dependency| violation(name, &dependency.name)));
    }
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
}

#[test]
fn forbidden_dependencies_are_reported() {
    assert_eq!(violation("scheduler", "pannier-state").as_deref(), Some("scheduler must not use state"));
    assert_eq!(violation("server", "openraft").as_deref(), Some(r#"server must not use openraft, only ["raft"] may"#));
    assert_eq!(violation("jobspec", "pannier-state").as_deref(), Some("jobspec must not use state"));
    assert_eq!(violation("new", "serde").as_deref(), Some("new is in no layer"));
    assert_eq!(violation("scheduler", "pannier-model"), None);
}

#[test]
fn files_stay_small() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let large: Vec<String> = rust_files(&source)
        .into_iter()
        .filter_map(|file| {
            let lines = fs::read_to_string(&file).expect("source files are readable").lines().count();
            (lines > 1_000).then(|| format!("{}: {lines} lines", file.display()))
        })
        .collect();
    assert!(large.is_empty(), "over 1,000 lines is a defect:\n{}", large.join("\n"));
}

/// The modules that a file of the agent imports, each as the path of a file without its extension.
fn imports_of(agent: &Path, file: &Path) -> BTreeSet<PathBuf> {
    let module = module_of(file);
    let text = fs::read_to_string(file).expect("src is readable");
    let mut imports = BTreeSet::new();
    for import in text.lines().filter_map(|line| line.strip_prefix("use ")) {
        let (start, names) = import.split_once('{').unwrap_or((import, ""));
        for name in names.split(',') {
            let mut path = module.clone();
            for segment in start.split("::").chain(name.split("::")).map(|segment| segment.trim_matches([' ', '}', ';'])) {
                match segment {
                    "crate" => path = agent.to_owned(),
                    "super" => _ = path.pop(),
                    "self" | "" => {}
                    _ if path.join(segment).is_dir() || path.join(segment).with_extension("rs").is_file() => path.push(segment),
                    _ => break,
                }
            }
            // A module may use the items of those that contain it.
            imports.extend((!module.starts_with(&path)).then_some(path));
        }
    }
    imports
}

fn module_of(file: &Path) -> PathBuf {
    match file.parent() {
        Some(directory) if file.ends_with("mod.rs") || file.ends_with("lib.rs") => directory.to_owned(),
        _ => file.with_extension(""),
    }
}

#[test]
fn the_modules_of_the_agent_have_an_order() {
    let agent = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/agent");
    let mut unordered: BTreeMap<_, _> = rust_files(&agent).iter().map(|file| (module_of(file), imports_of(&agent, file))).collect();
    assert!(unordered[&agent.join("api/http")].contains(&agent.join("lifecycle/parts")));
    while let Some((lowest, _)) = unordered.iter().find(|(_, imports)| !imports.iter().any(|import| unordered.contains_key(import))) {
        unordered.remove(&lowest.clone());
    }
    assert!(unordered.is_empty(), "these modules are in a cycle of imports, or import one: {:#?}", unordered.keys());
}

/// `block_on` panics in async code. Clippy cannot forbid that of a runtime, because each async test calls it.
#[test]
fn only_plain_threads_wait_for_a_future() {
    let of_main_thread = [
        "agent/doctor.rs",
        "agent/images/bundle.rs",
        "agent/lib.rs",
        "agent/network/network_services/name_server.rs",
        "interface/cli/completion.rs",
        "interface/cli/doctor/cluster.rs",
        "interface/cli/lib.rs",
        "os/network/proxy/process.rs",
        "worker/ingress/process.rs",
        "worker/node/machine/host/keeper_process/inside.rs",
        "worker/node/protection/guest_guard.rs",
    ];
    let of_other_threads = [
        "os/files/room/stores.rs",
        "remote/backup/store/s3.rs",
        "worker/ingress/proxy/workers.rs",
        "worker/node/network/connect.rs",
        "worker/node/tasks/checks/probe.rs",
    ];
    let is_test = |name: &str| name.contains("tests") || name.starts_with("simulation/") || name == "cluster/raft/log_store/model.rs";
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let files = rust_files(&source);
    let waiting = files.iter().filter(|file| fs::read_to_string(file).expect("src is readable").contains(".block_on("));
    let names = waiting.filter_map(|file| file.strip_prefix(&source).ok()?.to_str());
    let found: BTreeSet<&str> = names.filter(|name| !is_test(name)).collect();
    let known = BTreeSet::from_iter(of_main_thread.into_iter().chain(of_other_threads));
    assert_eq!(found, known, "make sure that no async code can reach a new `block_on`, then add its file here");
}

/// `cargo install --git URL` refuses a repository in which several packages have programs.
#[test]
fn pannier_is_the_only_program() {
    let targets = packages().into_iter().flat_map(|package| package.targets);
    let programs: Vec<String> = targets.filter(|target| target.kind == ["bin"]).map(|target| target.name).collect();
    assert_eq!(programs, ["pannier"]);
}

/// Another feature of one library would make the static program or the fuzz targets compile nearly all crates again.
#[test]
fn all_builds_of_the_tests_select_the_same_features() {
    let features = |selection: &[&str]| {
        let mut command = Command::new(env!("CARGO"));
        let tree = pannier_kit::must(command.args(["tree", "--offline", "--prefix", "none", "--format", "{p} {f}"]).args(selection));
        tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect::<BTreeSet<_>>()
    };
    let of_all = features(&["--workspace"]);
    for package in ["pannier", "pannier-fuzz"] {
        let differing = &features(&["--package", package]) - &of_all;
        assert!(differing.is_empty(), "the dev-dependencies of {package} lack features of these: {differing:#?}");
    }
}

fn rust_files(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).expect("src is readable") {
        let path = entry.expect("src is readable").path();
        if path.is_dir() {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files.sort();
    files
}
