//! The images of nginx and of Python with gunicorn, made from Debian's packages.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use pannier_kit::containers::{Registry, libraries_of};
use pannier_kit::{must, servers};
use serde_json::json;

const PYTHON: &str = "/usr/bin/python3";

/// Pushes `nginx:1` and `python:3`. `None`: a package is missing, which is reported.
pub fn push(registry: &Registry) -> Option<()> {
    let nginx = servers::unpacked("nginx")?.join("usr/sbin/nginx");
    let mut files = in_place(libraries_of(std::slice::from_ref(&nginx)));
    files.push((nginx, "/bin/nginx".into()));
    // The official image has the same signal. With it, nginx finishes its requests.
    registry.push_with_copies("nginx:1", &json!({"Env": ["PATH=/bin"], "Cmd": ["nginx"], "StopSignal": "SIGQUIT"}), &files);

    let packages = servers::unpacked("gunicorn")?;
    let interpreter = fs::canonicalize(PYTHON).expect("Debian's Python");
    let standard_library = Path::new("/usr/lib").join(interpreter.file_name().expect("a name"));
    let mut files = in_place(files_below(&standard_library));
    for file in files_below(&packages.join("usr/lib/python3")) {
        let target = Path::new("/").join(file.strip_prefix(&packages).expect("a file of the packages"));
        files.push((file, target));
    }
    let mut programs: Vec<PathBuf> = files.iter().map(|(file, _)| file.clone()).collect();
    programs.retain(|file| file.extension().is_some_and(|extension| extension == "so"));
    programs.push(interpreter.clone());
    files.extend(in_place(libraries_of(&programs)));
    files.push((interpreter, PYTHON.into()));
    registry.push_with_copies("python:3", &json!({"Env": ["PATH=/bin:/usr/bin"]}), &files);
    Some(())
}

/// Leaves out Python's own tests, and the files for building extensions.
fn files_below(directory: &Path) -> Vec<PathBuf> {
    let mut find = Command::new("find");
    find.arg(directory).args(["(", "-name", "test", "-o", "-name", "config-*", ")", "-prune", "-o", "-type", "f", "-print"]);
    must(&mut find).lines().map(PathBuf::from).collect()
}

fn in_place(files: Vec<PathBuf>) -> Vec<(PathBuf, PathBuf)> {
    files.into_iter().map(|file| (file.clone(), file)).collect()
}
