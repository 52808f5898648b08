//! The help of the program. It needs no agent.

use std::process::{Command, Output};

use pannier_kit::program;

fn run(arguments: &[&str]) -> Output {
    Command::new(program()).args(arguments).output().expect("it runs")
}

fn printed(arguments: &[&str]) -> String {
    let output = run(arguments);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn the_short_help_leads_to_the_other_commands() {
    for word in ["--help", "-h", "help"] {
        let help = printed(&[word]);
        assert!(help.lines().count() <= 24, "{help}");
        assert!(help.contains("`pannier help all`"), "{help}");
    }
    assert!(printed(&["help", "all"]).contains("\n  quota "));
    assert!(printed(&["help", "quota"]).contains("pannier quota status"));
    assert!(printed(&["--complete-line", "pannier", "quo"]).starts_with("quota\t"));
    let typo = run(&["qouta"]);
    assert!(String::from_utf8_lossy(&typo.stderr).contains("'quota'"), "{typo:?}");
}
