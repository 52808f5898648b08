//! Names the missing build tools at the beginning of a build. RocksDB and jemalloc need them, and would fail many minutes later. The check is
//! in this crate because Cargo builds it first.

use std::env;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_installed = |program: &str| Command::new(program).arg("--version").output().is_ok();
    // `CXX`, `TARGET_CXX` and `CXX_<target>` name another compiler.
    let is_chosen = env::vars_os().any(|(name, _)| name.to_string_lossy().split('_').any(|part| part == "CXX"));
    let tools = [
        (is_chosen || is_installed("c++"), "a C++ compiler", "g++", "gcc-c++"),
        (is_installed("make"), "make", "make", "make"),
        (clang_sys::load().is_ok(), "libclang", "libclang-dev", "clang-devel"),
    ];
    for (_, name, debian, fedora) in tools.into_iter().filter(|(is_present, ..)| !is_present) {
        println!("cargo::error=building pannier needs {name}: `apt-get install {debian}` or `dnf install {fedora}`");
    }
}
