//! Selects the program that the tests run.

use std::sync::LazyLock;

/// The program that Cargo built with the tests. It is linked dynamically.
static DYNAMIC: LazyLock<String> =
    LazyLock::new(|| std::env::var("CARGO_BIN_EXE_pannier").expect("Cargo starts the test, or PANNIER_PROGRAM names a program"));

/// The program that `PANNIER_PROGRAM` names, such as a released one, or else Cargo's.
pub fn program() -> &'static str {
    static NAMED: LazyLock<Option<String>> = LazyLock::new(|| {
        let path = std::fs::canonicalize(std::env::var_os("PANNIER_PROGRAM")?).expect("PANNIER_PROGRAM names a file");
        Some(path.to_str().expect("UTF-8").to_owned())
    });
    NAMED.as_deref().unwrap_or_else(|| &DYNAMIC)
}

/// The program for an agent with this environment. A static program would ignore `LD_PRELOAD`, which simulates faults.
pub fn program_for(environment: &[(String, String)]) -> &'static str {
    if environment.iter().any(|(name, _)| name == "LD_PRELOAD") { &DYNAMIC } else { program() }
}
