//! Tests of functions without queries, and of the structs that queries return.

use super::check;

#[test]
fn functions_give_what_they_give_elsewhere() {
    check(&[
        (
            r#"{{split "," " a, b ,c "}}|{{len (split "," "")}}|{{join "-" (split "," "a,b")}}|{{"a=1,b=2=3,c"|splitToMap "," "="}}|{{split "" "abc"}}"#,
            "[a  b  c]|0|a-b|map[a:1 b:2=3]|[a b c]",
        ),
        (
            r#"{{"a.b.c"|replaceAll "." "_"}} {{"abc"|replaceAll "" "-"}} {{"foo.bar"|regexReplaceAll "foo([.a-z]+)" "$1x ${1}x $0 $$"}} {{"abc"|regexMatch "b"}}"#,
            "a_b_c -a-b-c-  .barx foo.bar $ true",
        ),
        (r#"{{regexReplaceAll "(a)(?P<n>b)" "$n-$x-${n}z$1" "abab"}}"#, "b--bzab--bza"),
        (
            r#"{{"xxaxx"|trim "x"}} {{"abab"|trimPrefix "ab"}} {{"abab"|trimSuffix "ab"}} [{{"  a "|trimSpace}}] {{"aB c"|toUpper}} {{"AB"|toLower}}"#,
            "a ab ab [a] AB C ab",
        ),
        (r#"{{"a b-c_d.e'f/g 1x:y(z hELLO a..b _d"|toTitle}}"#, "A B-C_d.e'f/G 1X:y(Z HELLO A..B _D"),
        (r#"{{"a\n\nb\n"|indent 2}}|{{"a"|indent 0}}"#, "  a\n\n  b\n|a"),
        (
            r#"{{contains "a" (split "," "a,b")}} {{in (split "," "a,b") "b"}} {{in "abc" "b"}} {{contains "b" "abc"}} {{contains "z" "abc"}}"#,
            "true true true true false",
        ),
        (
            r#"{{$l := parseJSON `["a","b"]`}}{{containsAll $l (split "," "a,b,c")}} {{containsAny $l (split "," "b")}} {{containsNone $l (split "," "x,b")}} {{containsNotAll $l (split "," "b")}}"#,
            "true true false true",
        ),
        (
            "{{add 1 2}} {{add 1.5 2}} {{subtract 1 5}} {{5|subtract 1}} {{multiply 2 3}} {{divide 2 9}} {{divide 2.0 9}} {{modulo 3 10}} {{modulo 3 -10}} {{minimum 2 5}} {{maximum 2 5.5}}",
            "3 3.5 4 4 6 4 4.5 1 -1 2 5.5",
        ),
        (
            r#"{{parseInt ""}} {{parseFloat ""}} {{parseBool ""}} {{parseUint ""}} {{parseJSON ""}} {{parseYAML ""}} {{parseFloat "1.50"}} {{parseBool "1"}} {{parseBool "T"}} {{parseInt "-5"}}"#,
            "0 0 false 0 map[] map[] 1.5 true true -5",
        ),
        (
            r#"{{parseJSON "5"}} {{parseJSON `"a"`}} {{parseJSON "null"}} {{parseYAML "- 1\n- a"}} {{parseYAML "a: 2020-01-01\nb: 0x10\nc: yes\nd: ~\ne: {x: [1.5, 'q']}\nf: 017\ng: 1_000"}}"#,
            "5 a <no value> [1 a] map[a:2020-01-01 b:16 c:true d:<nil> e:map[x:[1.5 q]] f:15 g:1000]",
        ),
        (
            r#"{{base64Encode "hello?>"}} {{base64Decode "aGVsbG8="}} {{base64URLEncode "hello?>~~"}} {{base64URLDecode "aGVsbG8_Pn5-"}}"#,
            "aGVsbG8/Pg== hello aGVsbG8_Pn5- hello?>~~",
        ),
        (
            r#"{{sha256Hex "a"}} {{md5sum "é"}} {{hmacSHA256Hex "msg" "key"}}"#,
            "ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb 66ddcd97cfdeabb2f6fb8a999b4bc76f 2d93cbc1be167bcb1637a4a23cbff01a7878f0c50ee833954ea5221bb1b8c628",
        ),
        (
            r#"{{range loop 3}}{{.}}{{end}} {{range $i := loop "2" "5"}}{{$i}}{{end}} {{range $i, $x := loop 2 4}}{{$i}}:{{$x}} {{end}}{{range loop 5 2}}a{{end}}"#,
            "012 234 0:2 1:3 ",
        ),
        (
            r#"{{scratch.Set "a" 1}}{{scratch.Get "a"}} {{scratch.MapSet "m" "z" 1}}{{scratch.MapSet "m" "b" "q"}}{{scratch.MapSetX "m" "b" "r"}}{{scratch.MapValues "m"}} {{scratch.Key "a"}} {{scratch.SetX "a" 2}}{{scratch.Get "a"}} {{scratch.Get "m"}} {{scratch.Get "none"}} {{"v"|scratch.Set "p"}}{{scratch.Get "p"}}"#,
            "1 [q 1] true 1 map[b:q z:1] <no value> v",
        ),
        (
            r#"{{scratch.MapSet "x" "foo/bar/a" "a"}}{{scratch.MapSet "x" "q" "z"}}{{scratch.MapSet "x" "foo/bar/b" "c"}}{{scratch.Get "x"|explodeMap}}"#,
            "map[foo:map[bar:map[a:a b:c]] q:z]",
        ),
        (
            r#"{{parseJSON `{"a":1,"b":{"c":2,"d":3}}`|mergeMap (parseJSON `{"a":9,"z":1,"b":{"c":8,"y":2}}`)}} {{parseJSON `{"a":1,"b":{"c":2,"d":3}}`|mergeMapWithOverride (parseJSON `{"a":9,"z":1,"b":{"c":8,"y":2}}`)}}"#,
            "map[a:9 b:map[c:8 d:3 y:2] z:1] map[a:1 b:map[c:2 d:3 y:2] z:1]",
        ),
    ]);
}

#[test]
fn the_functions_of_sprig_work() {
    check(&[
        (
            r#"{{sprig_abbrev 5 "hello world"}}|{{sprig_abbrev 3 "hello"}}|{{sprig_abbrev 10 "hello"}} {{sprig_camelcase "http_server"}} {{sprig_camelcase "foo-bar baz"}}"#,
            "he...|hello|hello HttpServer FooBarBaz",
        ),
        (
            r#"{{sprig_snakecase "FirstName"}} {{sprig_snakecase "HTTPServer"}} {{sprig_snakecase "foo-bar baz"}} {{sprig_snakecase "foo1Bar"}} {{sprig_snakecase "GO_PATH"}} {{sprig_snakecase "NoHTTPS"}} {{sprig_kebabcase "HTTPServer"}} {{sprig_kebabcase "foo_bar baz"}}"#,
            "first_name http_server foo_bar_baz foo1_bar go_path no_https http-server foo-bar-baz",
        ),
        (
            r#"{{sprig_cat "a" 1 nil "b"}}|{{sprig_contains "b" "abc"}}|{{sprig_hasPrefix "a" "abc"}}|{{sprig_hasSuffix "c" "abc"}}|{{sprig_initials "First Try"}}"#,
            "a 1 b|true|true|true|FT",
        ),
        (r#"{{sprig_indent 2 "a\n\nb"}}|{{sprig_nindent 2 "a\nb"}}"#, "  a\n  \n  b|\n  a\n  b"),
        (
            r#"{{sprig_lower "AB"}}{{sprig_upper "ab"}}{{sprig_title "ab cd o'neil"}}{{sprig_untitle "Ab Cd"}}|{{sprig_nospace " a b\tc "}}|{{sprig_plural "one" "many" 1}}{{sprig_plural "one" "many" 0}}"#,
            "abABAb Cd O'Neilab cd|abc|onemany",
        ),
        (
            r#"{{sprig_quote "a" 1 nil "b\"c"}}|{{sprig_squote "a" 1 "b'c"}}|{{sprig_quote 1.5 true}}|{{sprig_repeat 3 "ab"}}|{{sprig_replace "a" "b" "aXa"}}"#,
            r#""a" "1" "b\"c"|'a' '1' 'b'c'|"1.5" "true"|ababab|bXb"#,
        ),
        (
            r#"{{sprig_substr 1 3 "hello"}}|{{sprig_substr -1 3 "hello"}}|{{sprig_substr 2 -1 "hello"}}|{{sprig_substr 2 99 "hello"}}|{{sprig_swapcase "aB cD"}}"#,
            "el|hel|llo|llo|Ab Cd",
        ),
        (
            r#"{{sprig_trim "  a "}}|{{sprig_trimAll "$" "$5$"}}|{{sprig_trimPrefix "-" "-a"}}|{{sprig_trimSuffix "-" "a-"}}|{{sprig_trunc 2 "abc"}}|{{sprig_trunc -2 "abc"}}|{{sprig_trunc 9 "abc"}}"#,
            "a|5|a|a|ab|bc|abc",
        ),
        (
            r#"{{sprig_wrap 5 "hello world foo"}}|{{sprig_wrap 3 "hello world"}}|{{sprig_wrap 10 "a b c d e f g"}}"#,
            "hello\nworld\nfoo|hello\nworld|a b c d e\nf g",
        ),
        (
            r#"{{sprig_regexFind "[a-z]+" "12abc3de"}}|{{sprig_regexFindAll "[0-9]" "1a2b3" -1}}|{{sprig_regexFindAll "[0-9]" "1a2b3" 2}}|{{sprig_regexMatch "^a" "abc"}}|{{sprig_regexReplaceAll "a(x*)b" "-ab-axxb-" "${1}W"}}|{{sprig_regexReplaceAllLiteral "a(x*)b" "-ab-axxb-" "${1}"}}|{{sprig_regexSplit "z+" "pizza" -1}}|{{sprig_regexSplit "z" "pizza" 2}}|{{sprig_regexQuoteMeta "1.2.3"}}"#,
            r#"abc|[1 2 3]|[1 2]|true|-W-xxW-|-${1}-${1}-|[pi a]|[pi za]|1\.2\.3"#,
        ),
        (
            r#"{{sprig_toString 1.5}}{{sprig_toStrings (sprig_list 1 "a" true)}}|{{sprig_sortAlpha (sprig_list "b" "a" 1)}}|{{(sprig_split "$" "a$b")._1}}|{{sprig_split "$" "a$b"}}|{{sprig_splitList "," "a,b"}}|{{sprig_splitn "$" 2 "a$b$c"}}"#,
            "1.5[1 a true]|[1 a b]|b|map[_0:a _1:b]|[a b]|map[_0:a _1:b$c]",
        ),
        (
            r#"{{sprig_join "-" (sprig_list 1 2 "a")}}|{{sprig_join "-" "a"}}|{{sprig_join "," (sprig_list "a" nil "b")}}|{{sprig_b64enc "a"}}{{sprig_b64dec "YQ=="}}|{{sprig_sha1sum "a"}}"#,
            "1-2-a|a|a,b|YQ==a|86f7e437faa5a7fce15d1ddcb9eaeaea377667b8",
        ),
        (
            r#"{{sprig_list 1 "a"}}{{sprig_tuple 1 2}}|{{sprig_first (sprig_list 1 2 3)}}{{sprig_last (sprig_list 1 2 3)}}{{sprig_rest (sprig_list 1 2 3)}}{{sprig_initial (sprig_list 1 2 3)}}|{{sprig_first (sprig_list)}}|{{sprig_rest (sprig_list)}}"#,
            "[1 a][1 2]|13[2 3][1 2]|<no value>|[]",
        ),
        (r#"{{len (sprig_uniq (sprig_list (sprig_list "a b") (sprig_list "a" "b") (sprig_list "a" "b")))}}"#, "2"),
        (
            r#"{{$l := sprig_list 1 2 3}}{{sprig_append $l 4}}{{sprig_push $l 4}}{{sprig_prepend $l 4}}{{sprig_concat $l (sprig_list 2 3)}}{{sprig_reverse $l}}{{sprig_uniq (sprig_list 1 1 2 "a" "a")}}{{sprig_without $l 2 3}}{{sprig_has 1 $l}}{{sprig_has 5 $l}}{{sprig_compact (sprig_list 1 0 "" "a" nil)}}{{sprig_slice $l 1 3}}{{sprig_slice $l 1}}{{sprig_chunk 2 $l}}{{sprig_mustFirst $l}}"#,
            "[1 2 3 4][1 2 3 4][4 1 2 3][1 2 3 2 3][3 2 1][1 2 a][1]truefalse[1 a][2 3][2 3][[1 2] [3]]1",
        ),
        (
            "{{sprig_until 3}}{{sprig_until -3}}{{sprig_untilStep 1 6 2}}{{sprig_untilStep 5 0 -2}}{{sprig_seq 3}}|{{sprig_seq 1 3}}|{{sprig_seq 1 2 6}}|{{sprig_seq 3 1}}|{{sprig_seq 0 -2 -5}}|{{sprig_seq -2}}",
            "[0 1 2][0 -1 -2][1 3 5][5 3 1]1 2 3|1 2 3|1 3 5|3 2 1|0 -2 -4|1 0 -1 -2",
        ),
        (
            r#"{{$d := sprig_dict "a" 1 "b" 2}}{{$d}}{{sprig_dict "a"}}{{sprig_get $d "a"}}|{{sprig_get $d "z"}}|{{sprig_hasKey $d "a"}}{{sprig_pluck "a" $d $d (sprig_dict)}}{{sprig_keys (sprig_dict "a" 1)}}{{sprig_values (sprig_dict "a" 1)}}{{sprig_pick $d "a" "c"}}{{sprig_omit $d "a"}}"#,
            "map[a:1 b:2]map[a:]1||true[1 1][a][1]map[a:1]map[b:2]",
        ),
        (
            r#"{{sprig_merge (sprig_dict "a" 1 "c" (sprig_dict "x" 1)) (sprig_dict "a" 2 "b" 3 "c" (sprig_dict "y" 1 "x" 2))}}{{sprig_mergeOverwrite (sprig_dict "a" 1 "c" (sprig_dict "x" 1)) (sprig_dict "a" 2 "b" 3 "c" (sprig_dict "y" 1 "x" 2))}}{{sprig_merge (sprig_dict "a" "" "b" 0) (sprig_dict "a" 2 "b" 3)}}{{sprig_mergeOverwrite (sprig_dict "a" 1) (sprig_dict "a" "")}}"#,
            "map[a:1 b:3 c:map[x:1 y:1]]map[a:2 b:3 c:map[x:2 y:1]]map[a:2 b:3]map[a:]",
        ),
        (
            r#"{{sprig_dig "a" "b" "def" (sprig_dict "a" (sprig_dict "b" 5))}}{{sprig_dig "a" "z" "def" (sprig_dict "a" (sprig_dict "b" 5))}}{{sprig_dig "a" "def" (sprig_dict)}}"#,
            "5defdef",
        ),
        (
            r#"{{sprig_add 1 2 3}} {{sprig_add1 1}} {{sprig_sub 5 2}} {{sprig_mul 2 3 4}} {{sprig_div 9 2}} {{sprig_mod 9 2}} {{sprig_max 1 5 3}} {{sprig_min 4 2 3}} {{sprig_biggest 1 2}} {{sprig_add "1" 2.7 true}} {{sprig_add "x" 1}} {{sprig_sub 1.9 "1"}}"#,
            "6 2 3 24 4 1 5 2 2 4 1 0",
        ),
        (
            "{{sprig_addf 1.5 2}} {{sprig_subf 5 2.5}} {{sprig_mulf 2 1.5}} {{sprig_divf 9 2}} {{sprig_maxf 1 2.5}} {{sprig_minf 1 2.5}}",
            "3.5 2.5 3 4.5 2.5 1",
        ),
        (
            r#"{{sprig_floor 1.9}} {{sprig_ceil 1.1}} {{sprig_round 1.2345 2}} {{sprig_round 1.5 0}} {{sprig_round -1.5 0}} {{sprig_int "12"}} {{sprig_int 1.9}} {{sprig_int "1.9"}} {{sprig_int64 "x"}} {{sprig_float64 "1.5"}} {{sprig_atoi "12"}} {{sprig_atoi "1x"}} {{sprig_int true}} {{sprig_int ""}} {{sprig_int "010"}}"#,
            "1 2 1.23 2 -2 12 1 0 0 1.5 12 0 1 0 8",
        ),
        (
            r#"{{sprig_default "a" ""}}{{sprig_default "a" "b"}}{{sprig_default "a" nil}}{{sprig_default "a" 0}}{{sprig_default "a"}}|{{sprig_empty ""}}{{sprig_empty 0}}{{sprig_empty (sprig_list)}}{{sprig_empty 1}}|{{sprig_coalesce 0 "" "x" "y"}}{{sprig_coalesce 0}}|{{sprig_all 1 2}}{{sprig_all 1 0}}{{sprig_any 0 1}}{{sprig_any 0}}|{{sprig_ternary "a" "b" true}}{{sprig_ternary "a" "b" false}}"#,
            "abaaa|truetruetruefalse|x<no value>|truefalsetruefalse|ab",
        ),
        (
            r#"{{sprig_kindOf 1}} {{sprig_kindOf "a"}} {{sprig_kindOf 1.5}} {{sprig_kindOf true}} {{sprig_kindOf (sprig_list 1)}} {{sprig_kindOf (sprig_dict)}} {{sprig_kindIs "int" 1}} {{sprig_deepEqual (sprig_list 1) (sprig_list 1)}}"#,
            "int string float64 bool slice map true true",
        ),
        (
            r#"{{sprig_toJson (sprig_dict "a" "<")}} {{sprig_toRawJson (sprig_dict "a" "<")}} {{sprig_toPrettyJson (sprig_list 1 2)}} {{sprig_fromJson "{\"a\":1}"}} {{sprig_fromJson "x"}}"#,
            "{\"a\":\"\\u003c\"} {\"a\":\"<\"} [\n  1,\n  2\n] map[a:1] <no value>",
        ),
        (
            r#"{{sprig_base "/a/b.c"}} {{sprig_dir "/a/b.c"}} {{sprig_ext "/a/b.c"}} {{sprig_clean "/a/../b//c/."}} {{sprig_isAbs "/a"}} {{sprig_base ""}} {{sprig_dir "a"}} {{sprig_clean "../a/.."}} {{sprig_ext "a.b/c"}}| {{sprig_base "/"}} {{sprig_dir "/a"}} {{sprig_clean ""}}"#,
            "b.c /a .c /b/c true . . .. | / / .",
        ),
    ]);
}

#[test]
fn services_have_their_fields() {
    check(&[
        (
            "{{ range service \"web\" }}{{ .ID }} {{ .Tags }} {{ .ServiceMeta.env }} {{ .ServiceMeta.nope }}|{{ end }}",
            "web-1 [blue v1] dev |web-2 [green v1] prod |",
        ),
        ("{{ len (service \"web|any\") }}{{ len (service \"web\" \"critical\") }}{{ len (service \"blue.web\") }}", "311"),
        ("{{ range $k, $l := service \"web\" | byMeta \"env,shard|int\" }}{{ $k }} {{ end }}", "dev_00001 prod_00002 "),
        ("{{ len (index (service \"web\" | byPort) 8080) }}", "1"),
        ("{{ range nomadService \"red.web\" }}{{ .JobID }} {{ .Datacenter }}{{ end }}", "web dc1"),
        ("{{ range nomadService 2 \"key\" \"web\" }}x{{ end }}", "xx"),
        (
            "{{ (index (nomadService \"web\") 0) | toJSON }}",
            r#"{"ID":"web-1","Name":"web","Node":"n1","Address":"10.1.0.1","Port":8080,"Datacenter":"dc1","Tags":["blue","v1"],"JobID":"web","AllocID":""}"#,
        ),
    ]);
}

#[test]
fn variables_have_methods() {
    let with = |inside: &str| format!("{{{{ with nomadVar \"nomad/jobs/web\" }}}}{inside}{{{{ end }}}}");
    let cases = [
        ("{{ .Keys }}{{ .Values }}{{ .Tuples }}", "[pass-word user][s<e>c ann][{pass-word s<e>c} {user ann}]"),
        ("{{ range $k, $v := . }}{{ $k }}={{ $v }} {{ end }}", "pass-word=s<e>c user=ann "),
        ("{{ .Metadata }} {{ .Metadata.CreateTime }} {{ .Parent.Path }}", "nomad/jobs/web 2023-11-14 22:13:20 +0000 UTC nomad/jobs/web"),
        ("{{ .user.Value }} {{ .user.Key }} {{ .user | toUpper }} {{ eq .user \"ann\" }}", "ann user ANN true"),
        ("{{ . }}{{ . | toJSON }}", r#"map[pass-word:s<e>c user:ann]{"pass-word":"s\u003ce\u003ec","user":"ann"}"#),
    ];
    for (inside, expected) in cases {
        check(&[(&with(inside), expected)]);
    }
}

#[test]
fn keys_are_listed_without_their_prefix() {
    check(&[
        ("{{ range tree \"cfg\" }}{{ .Key }}={{ .Value }} {{ end }}", "a=1 b/c=2 b/d=3 "),
        ("{{ range ls \"cfg/\" }}{{ .Key }}={{ .Value }} {{ end }}", "a=1 "),
        ("{{ tree \"cfg\" | explode }} {{ with tree \"cfg\" | explode }}{{ .b.c }}{{ end }}", "map[a:1 b:map[c:2 d:3]] 2"),
        ("{{ range $k, $l := tree \"cfg\" | byKey }}{{ $k }}:{{ range $l }}{{ .Key }}={{ .Value }} {{ end }}{{ end }}", "b:c=2 d=3 "),
    ]);
}

#[test]
fn the_time_has_gos_layouts() {
    check(&[
        ("{{ timestamp }} {{ timestamp \"unix\" }}", "2023-11-04T05:06:07Z 1699074367"),
        (
            "{{ timestamp \"Mon Jan _2 15:04:05.000 -0700 MST 2006, Monday January 02 .999 06 1 3 03PM pm Z07:00 002 -07\" }}",
            "Sat Nov  4 05:06:07.891 +0000 UTC 2023, Saturday November 04 .891 23 11 5 05AM am Z 308 +00",
        ),
    ]);
}
