//! Texts that are too deep, too long or too much work get one short error that names the limit.

use crate::format::format;
use crate::{Diagnostic, MAX_SOURCE, VariableFile, VariableSources, parse_hcl};
use pannier_config::MAX_FILE_SIZE;

const TOO_DEEP: &str = "blocks, brackets and operators are nested more than 64 levels deep here";
const TOO_MANY_ITERATIONS: &str = "the loops of the jobspec have more than 250000 iterations in all";

/// The line and message of the only problem.
fn only(problems: Vec<Diagnostic>) -> (usize, String) {
    let [problem] = problems.as_slice() else { panic!("{} problems, the first: {}", problems.len(), problems[0].message) };
    assert!(problem.render(false).len() < 2_500, "{}", problem.message);
    (problem.position.as_ref().unwrap().line, problem.message.clone())
}

fn of_job(text: &str) -> (usize, String) {
    only(parse_hcl(text, "job.hcl", &VariableSources::default()).unwrap_err())
}

fn of_variables(text: &str) -> (usize, String) {
    let files = vec![VariableFile { name: "a.vars".to_owned(), text: text.to_owned() }];
    only(parse_hcl("job \"j\" {\n}\n", "job.hcl", &VariableSources { files, ..VariableSources::default() }).unwrap_err())
}

/// A job whose task has `content`, from line 5 on.
fn with_task(content: &str) -> String {
    format!("job \"j\" {{\ngroup \"g\" {{\ntask \"t\" {{\ndriver = \"exec\"\n{content}\n}}\n}}\n}}\n")
}

#[test]
fn deep_texts_are_refused_in_jobs_variable_files_and_fmt() {
    for (open, close, expected) in [
        ("[", "]", TOO_DEEP),
        ("(", "", TOO_DEEP),
        ("{a=", "}", TOO_DEEP),
        ("upper(", ")", TOO_DEEP),
        ("[for x in y : ", "]", TOO_DEEP),
        ("!", "", TOO_DEEP),
        ("true ? ", " : 1", TOO_DEEP),
        ("1 + ", "", "the expression has more than 128 operators"),
        ("\"${", "}\"", "operators and brackets are nested too deeply here"),
    ] {
        let text = format!("\na = {}1{}\n", open.repeat(5_000), close.repeat(5_000));
        for found in [of_job(&text), of_variables(&text), only(format(&text, "a.hcl").unwrap_err())] {
            assert_eq!(found, (2, expected.to_owned()), "{open}");
        }
    }
    assert_eq!(of_job(&"a {\n".repeat(5_000)), (66, TOO_DEEP.to_owned()));
    assert_eq!(of_job(&format!("a = \"{}\"", "%{ if true }".repeat(100))), (1, TOO_DEEP.to_owned()));
    let labels = of_job(&with_task(&format!("config {{\na {}{{}}\n}}", "b ".repeat(20_000))));
    assert_eq!(labels, (6, "blocks and their labels are nested more than 64 levels deep here".to_owned()));
}

#[test]
fn long_texts_are_refused_before_they_are_parsed() {
    let message = |limit: usize| (1, format!("the file has {} bytes, more than the {limit} allowed", limit + 1));
    assert_eq!(of_job(&"[".repeat(MAX_SOURCE + 1)), message(MAX_SOURCE));
    assert_eq!(only(format(&"[".repeat(MAX_FILE_SIZE + 1), "a.hcl").unwrap_err()), message(MAX_FILE_SIZE));
    for first in ["[", "{"] {
        assert_eq!(of_variables(&first.repeat(MAX_FILE_SIZE + 1)), message(MAX_FILE_SIZE));
    }
}

#[test]
fn a_loop_that_passes_the_limit_does_not_start() {
    // Its first iteration would fail with another error.
    for content in [
        "user = [for x in range(250001) : x.none]",
        "user = try([for a in [1, 2] : [for x in range(249999) : x.none]], \"\")",
        "user = \"%{ for x in range(250001) }${x.none}%{ endfor }\"",
        "dynamic \"service\" {\nlabels = service.none\nfor_each = range(250001)\ncontent {}\n}",
    ] {
        assert_eq!(of_job(&with_task(&format!("{content}\nleader = true"))).1, TOO_MANY_ITERATIONS, "{content}");
    }
}

#[test]
fn copies_of_a_large_value_count_as_work() {
    let copies: String = (0..100).map(|n| format!("a{n} = local.large\n")).collect();
    let locals = format!("locals {{\nlarge = \"{}\"\n}}\n", "x".repeat(100_000));
    let text = with_task(&format!("env {{\n{copies}}}")) + &locals;
    assert_eq!(of_job(&text).1, "the jobspec takes too much work to evaluate");
}

#[test]
fn a_large_generated_job_is_read() {
    let text = r#"
locals {
  ports = { for n in range(300) : "PORT_${n}" => 20000 + n }
}
job "j" {
  dynamic "group" {
    for_each = range(300)
    labels   = ["g${group.value}"]
    content {
      task "t" {
        driver = "exec"
        env    = { for name, port in local.ports : name => try(local.ports["OTHER"], port) if port % 10 == 0 }
      }
    }
  }
}"#;
    let job = parse_hcl(text, "job.hcl", &VariableSources::default()).unwrap().job;
    assert_eq!((job.groups.len(), job.groups[299].tasks[0].env.len()), (300, 30));
}
