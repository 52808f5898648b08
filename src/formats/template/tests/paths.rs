//! Paths and names as authors write or compute them.

use super::{check, known, render_with};
use crate::Options;

#[test]
fn spaces_around_a_path_do_not_count() {
    check(&[
        (r#"{{ with nomadVar " nomad/jobs/web " }}{{ .user }}{{ end }}"#, "ann"),
        (r#"{{ nomadVarExists " /nomad/jobs/web/\n" }}"#, "true"),
        (r#"{{ with secret "\tsecret/db " }}{{ .Data.data.k }}{{ end }}"#, "v"),
        (r#"{{ key " plain " }} {{ keyOrDefault " /plain" "other" }}"#, "value value"),
        (r#"{{ len (ls " cfg/ ") }} {{ len (service " web |any") }} {{ len (nomadService " web ") }}"#, "1 3 3"),
        (r#"{{ nomadVarList " a@b " }}{{ secrets " c/ " }}{{ file " d " }}"#, "missing: nomad.var.list(a@b) vault.list(c) file(d)"),
    ]);
}

/// A path from an environment variable that is not set asks for nothing, so the task does not wait.
#[test]
fn an_empty_path_gives_an_empty_value() {
    for (call, expected) in [
        (r#"key (env "UNSET")"#, ""),
        (r#"keyExists """#, "false"),
        (r#"keyOrDefault (env "UNSET") "other""#, "other"),
        (r#"ls """#, "[]"),
        (r#"safeTree """#, "[]"),
        (r#"service """#, "[]"),
        (r#"nomadService """#, "[]"),
        (r#"secrets """#, "[]"),
        (r#"file """#, ""),
        (r#"nomadVarExists """#, "false"),
        (r#"len (nomadVar "")"#, "0"),
    ] {
        let source = format!("{{{{ {call} }}}}");
        check(&[(&source, expected)]);
        assert_eq!(render_with(&source, &Options::default(), &known()).queries, [], "{call}");
    }
}
