//! Tests of JSON, YAML and TOML output.

use super::check;

#[test]
fn values_are_written_as_go_programs_write_them() {
    check(&[
        (
            r#"{{toJSON (parseJSON `{"b":1,"a":[true,null,1.5,"<"],"c":{},"d":[]}`)}} {{toUnescapedJSON "<&>"}} {{toJSON nil}} {{toJSON "é<>&\u2028\n\t\x01\"\\/"}}"#,
            r#"{"a":[true,null,1.5,"\u003c"],"b":1,"c":{},"d":[]} "<&>" null "é\u003c\u003e\u0026\u2028\n\t\u0001\"\\/""#,
        ),
        (
            r#"{{toJSONPretty (parseJSON `{"a":[],"b":{},"c":[1,{"x":"<"}]}`)}}{{toUnescapedJSONPretty (parseJSON `{"c":["<"]}`)}}"#,
            "{\n  \"a\": [],\n  \"b\": {},\n  \"c\": [\n    1,\n    {\n      \"x\": \"\\u003c\"\n    }\n  ]\n}{\n  \"c\": [\n    \"<\"\n  ]\n}",
        ),
        (
            "{{toJSON 1.0}} {{toJSON 1e21}} {{toJSON 1e-7}} {{toJSON 123456789.5}} {{toJSON -0.5}} {{toJSON 1e20}} {{toJSON 0.000001}}",
            "1 1e+21 1e-7 123456789.5 -0.5 100000000000000000000 0.000001",
        ),
        (
            r#"{{toYAML (parseJSON `{"a":1,"b":1.5,"c":true,"d":[1,[2,3],{"x":1,"y":[]}],"e":{},"n":null,"s":"a: b","v":"multi\nline\n","w":"","k10":1,"k2":1,"K1":{"a":{"b":[{"c":[{"d":1}]}]}}}`)}}"#,
            "K1:\n  a:\n    b:\n    - c:\n      - d: 1\na: 1\nb: 1.5\nc: true\nd:\n- 1\n- - 2\n  - 3\n- x: 1\n  \"y\": []\ne: {}\nk2: 1\nk10: 1\n\"n\": null\ns: 'a: b'\nv: |\n  multi\n  line\nw: \"\"",
        ),
        (
            r#"{{toYAML (parseJSON `["multi\nline","\nlead","trail \n","a\n\n","a\n b\n","*a","a:","a:b","{a","a]","a,b","~","no","Off","0x1f","017","1_000",".5","1.","+1","-","--","-a","?",":a","a'b","\\","trail ","1:30","\u0001","1e3",".inf","NaN"]`)}}"#,
            "- |-\n  multi\n  line\n- |2-\n\n  lead\n- \"trail \\n\"\n- |+\n  a\n\n- |\n  a\n   b\n- '*a'\n- 'a:'\n- a:b\n- '{a'\n- a]\n- a,b\n- \"~\"\n- \"no\"\n- \"Off\"\n- \"0x1f\"\n- \"017\"\n- \"1_000\"\n- \".5\"\n- \"1.\"\n- \"+1\"\n- '-'\n- --\n- -a\n- '?'\n- :a\n- a'b\n- \\\n- 'trail '\n- \"1:30\"\n- \"\\x01\"\n- \"1e3\"\n- \".inf\"\n- NaN",
        ),
        (
            r#"{{toYAML (parseJSON `["2001-01-01","---","y","Y","true ","1.2.3.4","10.0.0.0/8","a\r\nb"," a\nb","a\tb","http://x:80/","$x","a #b","a#b",">a","@","-1","1-2","Null","TRUE","tRUE","08","'q'"]`)}}"#,
            "- \"2001-01-01\"\n- '---'\n- \"y\"\n- \"Y\"\n- 'true '\n- 1.2.3.4\n- 10.0.0.0/8\n- \"a\\r\\nb\"\n- |2-\n   a\n  b\n- \"a\\tb\"\n- http://x:80/\n- $x\n- 'a #b'\n- a#b\n- '>a'\n- '@'\n- \"-1\"\n- 1-2\n- \"Null\"\n- \"TRUE\"\n- tRUE\n- \"08\"\n- '''q'''",
        ),
        (
            r#"{{toYAML "a"}}|{{toYAML 1}}|{{toYAML (split "," "a,b")}}|{{toYAML 1.0}}|{{toYAML nil}}|{{toYAML (parseJSON `{"a":"x\ny","b":{"c":"  x\ny\n"}}`)}}"#,
            "a|1|- a\n- b|1|null|a: |-\n  x\n  y\nb:\n  c: |2\n      x\n    y",
        ),
        (
            r#"{{toTOML (parseJSON `{"a":1,"b":1.5,"c":true,"d":[1,2],"e":{"f":"x\"y","g":{"h":1}},"l":[{"x":1},{"x":2}],"a b":"\n","z":[],"y":{}}`)}}"#,
            "a = 1.0\n\"a b\" = \"\\n\"\nb = 1.5\nc = true\nd = [1.0, 2.0]\nz = []\n\n[e]\n  f = \"x\\\"y\"\n  [e.g]\n    h = 1.0\n\n[[l]]\n  x = 1.0\n\n[[l]]\n  x = 2.0\n\n[y]",
        ),
        (
            r#"{{toTOML (parseJSON `{"e":{"g":{"h":1}},"l":[{"x":{"q":1}},{"x":2}],"m":[["a"],["b"]], "s":"é\t\u0001'", "t":"a\\b", "f":1e30,"n":null}`)}}"#,
            "f = 1000000000000000000000000000000.0\nm = [[\"a\"], [\"b\"]]\ns = \"é\\t\\u0001'\"\nt = \"a\\\\b\"\n\n[e]\n  [e.g]\n    h = 1.0\n\n[[l]]\n  [l.x]\n    q = 1.0\n\n[[l]]\n  x = 2.0",
        ),
    ]);
}

#[test]
fn yaml_is_read_back_as_written() {
    let source = r##"{{ $v := parseJSON `{"a":["x: y","1","\n a\n\nb\n","'",{"k":null}],"b":{"yes":"no"}}` }}{{ eq (toJSON $v) (toYAML $v | parseYAML | toJSON) }}"##;
    check(&[(source, "true"), ("{{ parseYAML \"a: &x {b: 1}\\nc: {<<: *x, d: 2}\" }}", "map[a:map[b:1] c:map[b:1 d:2]]")]);
}
