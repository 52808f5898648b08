//! Checks the dependencies between the modules of `src/`. `src/manual/architecture.md` describes the modules. The test
//! reads every `crate::` path outside of comments. It fails if the table does not allow a dependency, or if a module uses a crate that is
//! reserved for another one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// Each module with the modules that it may use.
const TABLE: &[(&str, &[&str])] = &[
    ("util", &[]),
    ("manual", &[]),
    ("allocator", &[]),
    ("consul", &["util"]),
    ("dns", &["util"]),
    ("images", &["util"]),
    ("artifacts", &["util", "model", "images"]),
    ("installer", &["util", "jobspec"]),
    ("isolation", &["util"]),
    ("network", &["util"]),
    ("template", &["util"]),
    ("model", &["util"]),
    ("codec", &["util", "model"]),
    ("jobspec", &["util", "model", "template"]),
    ("state", &["util", "model", "codec"]),
    ("scheduler", &["util", "model"]),
    ("tls", &["util", "model", "codec"]),
    ("auth", &["util", "model"]),
    ("rpc", &["util", "model", "codec", "tls"]),
    ("raft", &["util", "model", "codec", "state", "rpc"]),
    ("server", &["util", "model", "codec", "state", "scheduler", "tls", "auth", "raft", "rpc"]),
    ("runtime", &["util", "model", "images", "isolation"]),
    ("node", &["util", "model", "codec", "rpc", "runtime", "isolation", "network", "template", "artifacts"]),
    ("api", &["util", "model", "jobspec", "state", "scheduler", "auth"]),
    ("web", &["util", "model", "manual", "jobspec", "state", "api"]),
    ("cli", &["util", "model", "manual", "installer", "jobspec", "template", "api"]),
    (
        "agent",
        &[
            "util",
            "model",
            "codec",
            "consul",
            "dns",
            "artifacts",
            "images",
            "isolation",
            "jobspec",
            "network",
            "state",
            "scheduler",
            "tls",
            "auth",
            "rpc",
            "raft",
            "server",
            "runtime",
            "node",
            "api",
            "cli",
            "web",
        ],
    ),
    // Only compiled for tests.
    ("simulation", &["util", "model", "tls", "rpc", "raft", "state", "server", "agent"]),
    ("lib", &[]),
    ("main", &["agent", "artifacts", "cli", "images", "network", "runtime"]),
];

/// Crates that only certain modules or files may use.
const OWNED_CRATES: &[(&str, &[&str])] = &[
    ("openraft::", &["raft"]),
    ("bincode::", &["codec"]),
    ("rocksdb::", &["raft", "node"]),
    ("hcl_edit::", &["jobspec"]),
    // `images` and `node` only use it as the TLS provider of their HTTP clients.
    ("ring::", &["auth", "images", "node", "tls"]),
    // `images` only uses it in tests, for the certificates of registries.
    ("rcgen::", &["images", "tls"]),
    ("maud::", &["web"]),
];

#[test]
fn modules_use_only_what_the_plan_allows() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let allowed: BTreeMap<&str, BTreeSet<&str>> = TABLE.iter().map(|(module, uses)| (*module, uses.iter().copied().collect())).collect();
    let mut problems = Vec::new();
    let files = rust_files(&source);
    assert!(files.len() > 50, "only {} source files found under {}", files.len(), source.display());
    for file in files {
        let module = module_of(&source, &file);
        let Some(uses) = allowed.get(module.as_str()) else {
            problems.push(format!("{}: module {module} is not in the table", file.display()));
            continue;
        };
        let text = fs::read_to_string(&file).expect("source files are readable");
        for (number, line) in code_lines(&text) {
            for used in mentioned_modules(line) {
                let is_module = allowed.contains_key(used.as_str());
                if is_module && used != module && !uses.contains(used.as_str()) {
                    problems.push(format!("{}:{number}: {module} must not use {used}: {}", file.display(), line.trim()));
                }
            }
            for (name, owners) in OWNED_CRATES {
                if names_crate(line, name) && !owners.contains(&module.as_str()) {
                    problems.push(format!("{}:{number}: only {owners:?} may name {name}: {}", file.display(), line.trim()));
                }
            }
        }
    }
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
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

/// `cargo install --git URL` refuses a repository in which several packages have programs.
#[test]
fn pannier_is_the_only_program() {
    let mut programs = Vec::new();
    for manifest in ["Cargo.toml", "tests/fuzz/Cargo.toml"] {
        let arguments = ["metadata", "--no-deps", "--offline", "--format-version", "1", "--manifest-path", manifest];
        let output = Command::new(env!("CARGO")).args(arguments).output().expect("cargo runs");
        let metadata: Value = serde_json::from_slice(&output.stdout).expect("cargo prints JSON");
        let packages = metadata["packages"].as_array().expect("a list");
        let targets = packages.iter().flat_map(|package| package["targets"].as_array().expect("a list"));
        programs.extend(targets.filter(|target| target["kind"][0] == "bin").map(|target| target["name"].clone()));
    }
    assert_eq!(programs, ["pannier"]);
}

#[test]
fn a_forbidden_edge_is_seen() {
    assert_eq!(mentioned_modules("use crate::{model::Job, raft::Raft};"), ["model", "raft"]);
    assert_eq!(mentioned_modules("    crate::state::Store::new(x)"), ["state"]);
    assert!(names_crate("ring::rand", "ring::") && !names_crate("Ordering::Relaxed", "ring::"));
    assert_eq!(code_lines("// crate::raft\n/// crate::api\nlet x = 1;").count(), 1);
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

/// Whether `line` contains the path `name`, not as the end of a longer name: `Ordering::` does not match `ring::`.
fn names_crate(line: &str, name: &str) -> bool {
    line.match_indices(name).any(|(at, _)| !line[..at].ends_with(|c: char| c.is_ascii_alphanumeric() || c == '_'))
}

fn module_of(source: &Path, file: &Path) -> String {
    let relative = file.strip_prefix(source).expect("files are below src");
    let first = relative.components().next().expect("files have a name").as_os_str().to_string_lossy().into_owned();
    first.trim_end_matches(".rs").to_owned()
}

fn code_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.lines().enumerate().map(|(index, line)| (index + 1, line)).filter(|(_, line)| !line.trim_start().starts_with("//"))
}

/// The first segments after every `crate::`, including those in a group `crate::{a, b}`.
fn mentioned_modules(line: &str) -> Vec<String> {
    let identifier = |text: &str| text.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '_').collect::<String>();
    let mut modules = Vec::new();
    for (position, matched) in line.match_indices("crate::") {
        // `$crate::` in macros and `my_crate::` do not count.
        if line[..position].ends_with(|c: char| c.is_ascii_alphanumeric() || c == '_' || c == '$') {
            continue;
        }
        let rest = &line[position + matched.len()..];
        match rest.strip_prefix('{') {
            None => modules.push(identifier(rest)),
            Some(group) => {
                let mut depth = 0usize;
                let mut start = true;
                for (offset, c) in group.char_indices() {
                    match c {
                        '{' => depth += 1,
                        '}' if depth == 0 => break,
                        '}' => depth -= 1,
                        ',' if depth == 0 => start = true,
                        c if start && !c.is_whitespace() => {
                            modules.push(identifier(&group[offset..]));
                            start = false;
                        }
                        _ => {}
                    }
                }
            }
        }
    }
    modules.retain(|module| !module.is_empty());
    modules
}
