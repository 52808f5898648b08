//! Tests of the template language and of its error messages.

use super::{check, check_errors, known, render_with, shown};
use crate::Options;

#[test]
fn templates_give_what_go_gives() {
    check(&[
        ("a {{- 1 -}} b {{-1}} c {{- /* gone */ -}} d{{/* x }} y */}}e", "a1b -1 cde"),
        ("\n  {{- \"x\" }}\n {{ \"y\" -}} \n z{{ `raw {{ }} \\n` }}{{ \"\\u00e9\\x41\\t\" }}", "x\n yzraw {{ }} \\néA\t"),
        ("{{ if\n true }}1{{\nelse}}2{{ end }}", "1"),
        (r#"{{if 0}}a{{else if ""}}b{{else if "x"}}c{{else}}d{{end}}"#, "c"),
        ("{{$x := 1}}{{$x = 2}}{{$x}}{{if true}}{{$x := 3}}{{$x = 4}}{{end}}{{$x}}{{if true}}{{$x = 5}}{{end}}{{$x}}", "225"),
        ("{{with $x := 5}}{{.}}{{$x}}{{else with 3}}{{.}}{{end}}{{with 0}}{{else with 3}}{{.}}{{end}}{{with 0}}{{else}}e{{end}}", "553e"),
        (
            "{{range 3}}{{.}}{{end}} {{range $i := 3}}{{$i}}{{end}} {{range 0}}a{{else}}b{{end}} {{range -1}}a{{else}}b{{end}}",
            "012 012 b b",
        ),
        (r#"{{range $i, $x := split "," "a,b"}}{{$i}}{{$x}}{{.}} {{end}}{{range $x := split "," "a,b"}}{{$x}}{{end}}"#, "0aa 1bb ab"),
        (
            r#"{{range $i, $x := split "," "a,b,c,d"}}{{if eq $x "b"}}{{continue}}{{end}}{{if eq $x "d"}}{{break}}{{end}}{{$i}}{{$x}} {{end}}"#,
            "0a 2c ",
        ),
        (r#"{{range $k, $v := parseJSON `{"b":1,"a":[2],"B":null}`}}{{$k}}={{$v}};{{end}}"#, "B=<no value>;a=[2];b=1;"),
        (r#"{{$i := 9}}{{$x := 8}}{{range $i, $x = split "," "a,b"}}{{end}}{{$i}}{{$x}}"#, "1b"),
        (r#"{{range split "," ""}}{{else}}{{$}}{{.}}{{end}}"#, "<no value><no value>"),
        (
            r#"{{define "a"}}[{{.}}{{$}}]{{end}}{{template "a" 5}}{{template "a"}}{{block "b" "x"}}({{.}}){{end}}{{template "b" 1}}"#,
            "[55][<no value><no value>](x)(1)",
        ),
        (r#"{{define "n"}}{{if .}}{{.}}{{template "n" (subtract 1 .)}}{{end}}{{end}}{{template "n" 4}}"#, "4321"),
        (r#"{{define "e"}}{{end}}{{define "e"}}full{{end}}{{template "e"}}"#, "full"),
        (
            r#"{{.x}}|{{.x.y}}|{{$.z}}|{{print .x}}|{{printf "%v" .x}}|{{print nil}}|{{len (print .x)}}"#,
            "<no value>|<no value>|<no value>|<nil>|<nil>|<nil>|5",
        ),
        (
            r#"{{$m := parseJSON `{"a":{"b":[1,{"c":"d"}]}}`}}{{$m.a.b}} {{(index $m.a.b 1).c}} {{$m.zz}} {{index $m "a" "b" 1 "c"}} {{index $m "q"}}"#,
            "[1 map[c:d]] d <no value> d <no value>",
        ),
        (
            r#"{{$m := parseJSON `{"a":1}`}}{{$x := $m.nope}}{{$x.y}}|{{($m.nope).y}}|{{with $m}}{{.nope}}{{end}}"#,
            "<no value>|<no value>|<no value>",
        ),
        (
            r#"{{and 1 0 2}} {{and 1 2}} {{or 0 "" "x"}} {{or 0 ""}}| {{not 0}} {{not "a"}} {{1|and 2}} {{0|or 0}} {{5|and 0}} {{5|or 0}} {{and 0 (index 1 1)}} {{or 1 (index 1 1)}}"#,
            "0 2 x | true false 1 0 0 5 0 1",
        ),
        (
            r#"{{eq 1 2 3 1}} {{eq "a" "b"}} {{ne "a" "b"}} {{lt 1 2}} {{lt "a" "b"}} {{le 1.5 1.5}} {{gt 2 1}} {{ge 1 2}} {{eq true true}} {{eq nil .x}} {{eq 1 nil}} {{eq (parseInt "1") 1}}"#,
            "true false true true true true true false true true false true",
        ),
        (
            r#"{{1.0}} {{1e3}} {{'a'}} {{'\n'}} {{0x10}} {{017}} {{0b101}} {{0o17}} {{1_000}} {{-1.5}} {{+3}} {{.5}} {{0x1p4}} {{1e30}} {{5000000000}}"#,
            "1 1000 97 10 16 15 5 15 1000 -1.5 3 0.5 16 1e+30 5000000000",
        ),
        (r#"{{print 1 2 "a" "b" 3 nil true}} {{println 1 "a" 2}}{{print}}{{print "a" 1 2}}"#, "1 2ab3 <nil> true 1 a 2\na1 2"),
        (
            r#"{{len "äb"}} {{len (split "," "a,b")}} {{len (parseJSON `{"a":1}`)}} {{index "abc" 1}} {{slice "abcdef" 1 3}} {{slice "abc" 1}} {{slice (split "," "a,b,c") 0 2}} {{slice "abc"}}"#,
            "3 2 1 98 bc bc [a b] abc",
        ),
        (
            r#"{{html "<a href='x'>&\""}} {{js "it's <b>\n\"=&\\é"}} {{urlquery "a b&c=d/é~" 1}} {{html 1 "a" 2 3}}"#,
            r#"&lt;a href=&#39;x&#39;&gt;&amp;&#34; it\'s \u003Cb\u003E\u000A\"\u003D\u0026\\é a+b%26c%3Dd%2F%C3%A9~1 1a2 3"#,
        ),
        (r#"{{"a" | printf "%s-%s" "b"}} {{"x" | print | len | printf "%03d"}} {{(print "a" "b") | toUpper}}"#, "b-a 001 AB"),
        (r#"{{true}}{{false}} {{with true}}{{.}}{{end}} {{print (1) (2)}} {{print (len "a") "b"}}"#, "truefalse true 1 2 1b"),
        (
            r#"{{parseJSON `[1,[2,"a b"],{"k":null},true,1.5,1e21,1234567890,0.00001]`}}"#,
            "[1 [2 a b] map[k:<nil>] true 1.5 1e+21 1.23456789e+09 1e-05]",
        ),
    ]);
}

#[test]
fn printf_has_all_verbs() {
    check(&[
        (
            r#"{{printf "%d %5d|%-5d|%05d|%+d|%x|%X|%#x|%o|%b|%c|%U|%q" 5 5 5 5 5 255 255 255 8 5 65 65 65}}"#,
            "5     5|5    |00005|+5|ff|FF|0xff|10|101|A|U+0041|'A'",
        ),
        (
            r#"{{printf "%e|%08.3f|%6.2f|%-8.2f|%+.1f|% .1f|%g|%G|%.0e|%f" 1.5 3.14159 2.5 2.0 3.0 4.0 1e20 1e-7 1234.0 1.0}}"#,
            "1.500000e+00|0003.142|  2.50|2.00    |+3.0| 4.0|1e+20|1E-07|1e+03|1.000000",
        ),
        (
            r#"{{printf "%s|%10s|%-10s|%.2s|%q|%x|% x|%#q|%v|%+q|%X|%08s|%6.3s|" "abc" "abc" "abc" "abc" "a\"b" "hi" "hi" "a" "v" "é" "hi" "a" "abcdef"}}"#,
            r#"abc|       abc|abc       |ab|"a\"b"|6869|68 69|`a`|v|"\u00e9"|6869|0000000a|   abc|"#,
        ),
        (
            r#"{{printf "%s %d %t %v %s" 5 "x" 1 nil nil}} {{printf "%d" }} {{printf "%z" 1}} {{printf "a" 1 "b"}} {{printf "%"}} {{printf "%%"}} {{printf "%!"}}"#,
            "%!s(int=5) %!d(string=x) %!t(int=1) <nil> %!s(<nil>) %!d(MISSING) %!z(int=1) a%!(EXTRA int=1, string=b) %!(NOVERB) % %!!(MISSING)",
        ),
        (
            r#"{{$l := "a,b"|split ","}}{{printf "%v %d %s %q %x %5s|%+v" $l $l $l $l $l $l $l}}"#,
            r#"[a b] [%!d(string=a) %!d(string=b)] [a b] ["a" "b"] [61 62] [    a     b]|[a b]"#,
        ),
        (
            r#"{{$m := parseJSON `{"a":{"b":[1,"x",null,true]},"n":1.5}`}}{{printf "%v|%s|%d|%q|%T|%+v" $m $m $m $m $m $m}}"#,
            r#"map[a:map[b:[1 x <nil> true]] n:1.5]|map[a:map[b:[%!s(float64=1) x <nil> %!s(bool=true)]] n:%!s(float64=1.5)]|map[%!d(string=a):map[%!d(string=b):[%!d(float64=1) %!d(string=x) <nil> %!d(bool=true)]] %!d(string=n):%!d(float64=1.5)]|map["a":map["b":[%!q(float64=1) "x" <nil> %!q(bool=true)]] "n":%!q(float64=1.5)]|map[string]interface {}|map[a:map[b:[1 x <nil> true]] n:1.5]"#,
        ),
        (
            r#"{{printf "%[2]d %[1]d %d" 1 2}} {{printf "%[5]d" 1}} {{printf "%*d|%-*d|%.*f" 5 42 5 42 2 3.14159}} {{printf "%[1]d" 1 2}} {{printf "%*d" "a" 1}}"#,
            "2 1 2 %!d(BADINDEX)    42|42   |3.14 1 %!(BADWIDTH)1",
        ),
        (
            r#"{{printf "%t %5t|%-7t|%v %T %T %T %T %T" true true false true 1 1.5 "a" nil true}}"#,
            "true  true|false  |true int float64 string <nil> bool",
        ),
        (
            r#"{{printf "%.3d|%.0d|%+.3d|%5.3d|%-5.3d|%05.3d|%#08x|%08.3d|%08d|%-08d|%+08d|%x" 5 0 5 5 5 5 255 -5 -5 -5 5 -255}}"#,
            "005||+005|  005|005  |  005|0x000000ff|    -005|-0000005|-5      |+0000005|-ff",
        ),
        (
            r#"{{printf "%.3g %.10g %.1g %.5g %g %.0f %.1f %6.0f|%e|%E" 1234.5678 1234.5678 100.0 100000.0 100000.0 2.5 0.25 3.5 0.0 123456.789}}"#,
            "1.23e+03 1234.5678 1e+02 1e+05 100000 2 0.2      4|0.000000e+00|1.234568E+05",
        ),
        (
            r#"{{printf "%v %v %v %v %v %v %v" 1e6 1e20 123456789.0 0.0001 0.00001 100000.0 1234567.0}} {{printf "%#U %#o %O %#b" 8364 8 8 5}}"#,
            "1e+06 1e+20 1.23456789e+08 0.0001 1e-05 100000 1.234567e+06 U+20AC '€' 010 0o10 0b101",
        ),
        (
            r#"{{printf "%5q|%-5c|%3c|%q|%q|%.2q" "a" 65 66 "é\u200b\u00a0" "\x00\x7f\xff" "abcdef"}} {{printf "%s" 1.5}}{{printf "%d" 1.5}}{{printf "%f" 1}}"#,
            r#"  "a"|A    |  B|"é\u200b\u00a0"|"\x00\x7f\xff"|"ab" %!s(float64=1.5)%!d(float64=1.5)%!f(int=1)"#,
        ),
    ]);
}

#[test]
fn mistakes_are_found_before_the_first_run() {
    check_errors(&[
        ("a\n  {{ servce \"x\" }}", "line 2, column 6: there is no function \"servce\": did you mean service?"),
        ("{{ plugin \"x\" }}", "the function plugin is not available: it would run a program on the node"),
        ("{{ key }}", "key takes 1 argument, and gets 0"),
        ("{{ \"a\" | split \",\" \"b\" }}", "split takes 2 arguments, and gets 3"),
        ("{{ if true }}a", "column 1: this if has no end: add {{end}}"),
        ("{{ end }}", "unexpected {{end}}"),
        ("{{ if 1 }}{{ else }}{{ else }}{{ end }}", "there is an {{else}} before this one already"),
        ("{{ range 3 }}{{ else if 1 }}{{ end }}", "unexpected if in else"),
        ("{{ $item := 1 }}{{ $itme }}", "there is no variable $itme here: did you mean $item?"),
        ("{{ if 1 }}{{ $x := 1 }}{{ end }}{{ $x }}", "there is no variable $x here"),
        ("{{ template \"a\" }}", "there is no template \"a\""),
        ("{{ define \"a\" }}1{{ end }}{{ define \"a\" }}2{{ end }}", "there is a template \"a\" already"),
        ("{{ if 1 }}{{ define \"a\" }}{{ end }}{{ end }}", "at the top level"),
        ("{{ break }}", "outside of every {{range}}"),
        ("{{ range 3 }}{{ define \"x\" }}{{ break }}{{ end }}{{ end }}", "at the top level"),
        ("{{ 1 | 2 }}", "put a function before it"),
        ("{{ 1 2 }}", "put a function before it"),
        ("{{ nil }}", "nil alone"),
        ("{{ }}", "the action needs a value"),
        ("{{ 1 | }}", "there is nothing after the |"),
        ("{{ | len }}", "there is nothing before the |"),
        ("{{ \"a\".b }}", "a constant has no field .b"),
        ("{{ $x=1 }}", "unexpected character '='"),
        ("{{ \"a }}", "the string has no end"),
        ("{{ 'ab' }}", "not one character"),
        ("{{ \"\\q\" }}", "unknown escape"),
        ("{{ 12x }}", "not a number: 12x"),
        ("{{ 99999999999999999999 }}", "too large"),
        ("{{ (len \"a\" }}", "unclosed parenthesis"),
        ("{{ len \"a\") }}", "there is no ( before it"),
        ("{{ /* a */ }}", "a comment begins right after the delimiter"),
        ("{{/* a }}", "the comment has no end"),
        ("{{ len", "unclosed action: expected }}"),
        ("{{ env \"a\", \"b\" }}", "arguments have blanks between them"),
    ]);
}

#[test]
fn errors_of_a_run_say_where_and_show_no_data() {
    check_errors(&[
        ("{{ index (service \"none\") 0 }}", "line 1, column 4: index: there is no item 0 in a list of 0"),
        ("\n{{ key \"plain\" | parseInt }}", "line 2, column 18: parseInt: the text is not an integer"),
        ("{{ range service \"web\" }}{{ .Adress }}{{ end }}", "did you mean .Address?"),
        ("{{ with secret \"secret/db\" }}{{ .Data.nope.x }}{{ end }}", "guard it with {{with}}"),
        ("{{ eq 1 1.0 }}", "cannot be compared"),
        ("{{ eq 1 \"1\" }}", "cannot be compared: use parseInt"),
        ("{{ lt true false }}", "cannot be compared"),
        ("{{ range \"abc\" }}{{ end }}", "range needs a list"),
        ("{{ range $i, $e := 3 }}{{ end }}", "one variable only"),
        ("{{ divide 0 5 }}", "division by zero"),
        ("{{ mustEnv \"EMPTY\" }}", "the environment variable EMPTY is empty or not set"),
        ("{{ env \"HOME\" | regexMatch \"(\" }}", "not a regular expression: unclosed group"),
        ("{{ sprig_fail \"set the key\" }}", "set the key"),
    ]);
}

#[test]
fn missing_keys_can_be_errors() {
    let options = Options { error_on_missing_key: true, ..Options::default() };
    let render = |source: &str| shown(render_with(source, &options, &known()));
    assert!(render("{{ with secret \"secret/db\" }}{{ .Data.nope }}{{ end }}").contains("there is no key \"nope\" in the map"));
    assert!(render("{{ .x }}").starts_with("error"));
    assert_eq!(render("{{ with secret \"secret/db\" }}{{ index .Data \"nope\" }}{{ end }}"), "<no value>");
}
