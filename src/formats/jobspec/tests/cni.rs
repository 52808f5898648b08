//! Tests of the `cni` block of a network.

use crate::validate::Problem;
use crate::{VariableSources, parse_hcl, validate};

/// The warnings and errors for a group with this network.
fn problems(mode: &str, args: &str) -> Vec<String> {
    let network = format!("network {{\n mode = \"{mode}\"\n cni {{\n args = {{ {args} }}\n }}\n }}");
    let text = format!(
        "job \"j\" {{\n group \"g\" {{\n {network}\n task \"t\" {{\n driver = \"exec\"\n config {{\n command = \"true\"\n }}\n }}\n }}\n}}"
    );
    match parse_hcl(&text, "j.nomad.hcl", &VariableSources::default()) {
        Ok(parsed) => {
            let errors = validate(&parsed.job).into_iter().filter(Problem::is_error).map(|problem| problem.message);
            parsed.warnings.into_iter().map(|warning| warning.message).chain(errors).collect()
        }
        Err(errors) => errors.into_iter().map(|error| error.message).collect(),
    }
}

#[test]
fn arguments_are_only_questioned_if_they_cannot_reach_a_plugin() {
    assert_eq!(problems("cni/lan", r#"IP = "10.1.0.7", VLAN = 7, LABEL = "a=b""#), [""; 0]);
    assert!(problems("bridge", r#"IP = "10.1.0.7""#).concat().contains("only the mode `cni/NAME` runs plugins"));
    for args in [r#"IP = "10.1.0.7;MAC=x""#, r#""A=B" = "c""#] {
        assert!(problems("cni/lan", args).concat().contains("without ';'"), "{args}");
    }
}
