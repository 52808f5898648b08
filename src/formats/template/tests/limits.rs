//! Tests that expensive templates soon end with an error, and that no template causes a panic.

use proptest::prelude::*;

use super::{check, check_errors, known, render, shown};
use crate::{Options, Template};

#[test]
fn endless_templates_end() {
    // Each case uses all steps of its run. A low limit is enough to test this.
    let cases = [
        "{{ range 1000000000000 }}{{ end }}",
        "{{ range loop 10000 }}{{ range loop 10000 }}{{ end }}{{ end }}",
        "{{ $x := sprig_repeat 1000 \"a\" }}{{ range 1000000 }}{{ $y := toUpper $x }}{{ end }}",
        "{{ range 100000 }}{{ scratch.MapSet \"m\" (print .) 1 }}{{ end }}",
        "{{ range 100000 }}{{ $x := printf \"%100000d\" 1 }}{{ end }}",
        "{{ range 1000000 }}{{ $x := service \"web\" }}{{ end }}",
        "{{ range 1000000 }}{{ $x := regexMatch (printf \"(a{1000}){10}%d\" .) \"a\" }}{{ end }}",
        "{{ $x := sprig_repeat 100000 \"a\" }}{{ regexMatch \"(a{500}){10}b\" $x }}",
    ];
    for source in cases {
        let rendered = Template::parse(source, &Options::default()).unwrap().render_within(300_000, &known());
        assert!(shown(rendered).contains("takes too long"), "{source}");
    }
    check_errors(&[
        ("{{ define \"a\" }}{{ template \"a\" }}{{ end }}{{ template \"a\" }}", "nested more than"),
        ("{{ define \"a\" }}{{ executeTemplate \"a\" }}{{ end }}{{ template \"a\" }}", "nested more than"),
        ("{{ loop 100000000000 }}", "more than 1000000 turns"),
    ]);
}

#[test]
fn huge_values_are_refused() {
    check_errors(&[
        (
            "{{ range 100000000 }}{{ \"\" }}0123456789012345678901234567890123456789012345678901234567890123456789{{ end }}",
            "the text is longer than",
        ),
        ("{{ $x := sprig_list 1 }}{{ range 100 }}{{ $x = sprig_list $x $x }}{{ end }}{{ $x }}", "the template takes too long"),
        ("{{ $x := sprig_list }}{{ range 1000 }}{{ $x = sprig_list $x }}{{ end }}", "levels deep"),
        ("{{ sprig_repeat 1000000000000 \"a\" }}", "a value is larger than"),
        ("{{ $x := sprig_repeat 100000 \"a\" }}{{ $x | replaceAll \"a\" $x }}", "a value is larger than"),
        ("{{ $x := sprig_repeat 100000 \"a\" }}{{ $x | regexReplaceAll \"a\" $x }}", "a value is larger than"),
        ("{{ $x := sprig_repeat 100000 \"\\n\" }}{{ $x | indent 1000000 }}", "a value is larger than"),
        ("{{ $l := sprig_untilStep 0 1000 1 }}{{ printf \"%1000000d\" $l }}", "a value is larger than"),
        ("{{ printf (sprig_repeat 10000 \"%1000000[1]d\") 1 }}", "a value is larger than"),
        ("{{ $x := sprig_repeat 10000 \"a/\" }}{{ scratch.MapSet \"x\" $x 1 }}{{ scratch.Get \"x\" | explodeMap }}", "levels"),
        ("{{ regexMatch \"(((a{100}){100}){10})\" \"a\" }}", "not a regular expression"),
    ]);
}

#[test]
fn deep_nesting_is_refused_before_the_stack_ends() {
    for (open, close) in [("{{ if 1 }}", "{{ end }}"), ("{{ with 1 }}", "{{ end }}"), ("{{ range 1 }}", "{{ end }}")] {
        let nested = |levels: usize| format!("{}x{}", open.repeat(levels), close.repeat(levels));
        check(&[(&nested(90), "x")]);
        assert!(render(&nested(100_000)).contains("nested more than"));
    }
    let nested = |levels: usize| format!("{{{{ {}1{} }}}}", "(".repeat(levels), ")".repeat(levels));
    check(&[(&nested(90), "1")]);
    assert!(render(&nested(100_000)).contains("nested more than"));
    assert!(render(&format!("{{{{ parseJSON `{}` }}}}", "[".repeat(100_000))).starts_with("error"));
    assert!(render(&format!("{{{{ parseYAML `{}` }}}}", "[".repeat(100_000))).starts_with("error"));
    let chain = format!("{{{{ if 0 }}}}{}{{{{ end }}}}", "{{ else if 0 }}".repeat(10_000));
    check(&[(&chain, "")]);
}

/// Parts that often form valid templates.
fn piece() -> impl Strategy<Value = String> {
    const PIECES: &[&str] = &[
        "{{",
        "}}",
        "{{- ",
        " -}}",
        " ",
        "\n",
        "(",
        ")",
        "|",
        ".",
        "$",
        "$x",
        ":=",
        "=",
        ",",
        "\"a\"",
        "`b`",
        "'c'",
        "\"%5.2f%[2]*d%s\"",
        "1",
        "-1",
        "1.5",
        "0",
        "9223372036854775807",
        "-9223372036854775808",
        "nil",
        "true",
        "if ",
        "else",
        "end",
        "range ",
        "with ",
        "define \"t\"",
        "template \"t\"",
        "break",
        "continue",
        ".a.b",
        "index ",
        "slice ",
        "len ",
        "printf ",
        "print ",
        "eq ",
        "lt ",
        "and ",
        "or ",
        "not ",
        "split ",
        "join ",
        "service \"web\"",
        "nomadVar \"nomad/jobs/web\"",
        "secret \"secret/db\"",
        "key \"json\"",
        "parseJSON",
        "parseYAML ",
        "toYAML ",
        "toTOML ",
        "toJSON ",
        "indent ",
        "loop ",
        "add ",
        "subtract ",
        "divide ",
        "modulo ",
        "multiply ",
        "byTag ",
        "explode ",
        "tree \"cfg\"",
        "scratch.Set ",
        "scratch.Get ",
        "timestamp ",
        "regexReplaceAll ",
        "replaceAll ",
        "toTitle ",
        "trim ",
        "sprig_substr ",
        "sprig_trunc ",
        "sprig_wrap ",
        "sprig_list ",
        "sprig_dict ",
        "sprig_round ",
        "sprig_seq ",
        "sprig_untilStep ",
        "sprig_slice ",
        "sprig_chunk ",
        "sprig_abbrev ",
        "sprig_snakecase ",
        "sprig_splitn ",
        "sprig_clean ",
        "sprig_dir ",
        "é",
        "/*",
        "*/",
    ];
    prop_oneof![8 => prop::sample::select(PIECES).prop_map(str::to_owned), 1 => any::<String>()]
}

/// An action that calls a random function with random arguments.
fn call() -> impl Strategy<Value = String> {
    let names: Vec<&'static str> = crate::functions::names().collect();
    let argument = prop::sample::select(vec![
        "1",
        "-1",
        "0",
        "3",
        "9223372036854775807",
        "-9223372036854775808",
        "1.5",
        "-1e300",
        "\"\"",
        "\"a\"",
        "\"é, b\"",
        "\"%d%\"",
        "nil",
        "true",
        "(sprig_list 1 \"é\")",
        "(sprig_dict \"a\" 1)",
        "(service \"web\")",
        "(tree \"cfg\")",
        "(nomadVar \"nomad/jobs/web\")",
        "\"\\xff\"",
        "(sprig_list)",
    ]);
    (prop::sample::select(names), prop::collection::vec(argument, 0..4))
        .prop_map(|(name, arguments)| format!("{{{{ {name} {} }}}}", arguments.join(" ")))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 3_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_text_ends_without_a_panic(pieces in prop::collection::vec(piece(), 0..40)) {
        render(&pieces.concat());
        render(&format!("{{{{ {} }}}}", pieces.concat()));
    }

    #[test]
    fn any_arguments_end_without_a_panic(call in call()) {
        render(&call);
    }
}
