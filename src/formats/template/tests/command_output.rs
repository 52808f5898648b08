//! Templates that format the output of a command. The expected texts are those of Nomad's `-t`.

use serde_json::json;

use crate::{Options, Template};

fn render(source: &str) -> Result<String, String> {
    let data = json!({
        "ID": "web", "SubmitTime": 1_798_327_649_083_524_260_i64, "Periodic": null, "Constraints": null, "Env": null,
        "Meta": {"StartedAt": "2026-12-26T23:27:29Z"}, "Update": {"Stagger": 90_000_000_000_i64, "ShutdownDelay": 0},
        "StartedAt": "2026-12-26T23:27:29.098793089Z", "FinishedAt": "0001-01-01T00:00:00Z", "WaitUntil": null,
    });
    let text = Template::parse_for_output(source).and_then(|template| template.render_output(&data));
    text.map(|bytes| String::from_utf8(bytes).unwrap()).map_err(|error| error.to_string())
}

#[test]
fn fields_have_the_types_of_go() {
    for (source, expected) in [
        ("{{.ID}} {{.SubmitTime}}", "web 1798327649083524260"),
        ("{{.Periodic}} {{if .Periodic}}set{{end}}{{eq .Periodic nil}}{{range .Periodic}}x{{end}}", "<nil> true"),
        ("{{.Constraints}} {{len .Constraints}} {{.Env}}", "[] 0 map[]"),
        (r#"{{.Meta.StartedAt}} {{.Meta.x}} [{{index .Meta "x"}}]"#, "2026-12-26T23:27:29Z <no value> []"),
        (r#"{{with .Update.Stagger}}{{.}} {{.Minutes}} {{printf "%s %d" . .}} {{gt . 0}}{{end}}"#, "1m30s 1.5 1m30s 90000000000 true"),
        ("{{if .Update.ShutdownDelay}}set{{end}}{{sprig_div .Update.Stagger 1000000000}}", "90"),
        ("{{sprig_toJson .Update}} {{sprig_toJson .Periodic}}", r#"{"ShutdownDelay":0,"Stagger":90000000000} null"#),
        ("{{.StartedAt}} {{.StartedAt.Unix}}", "2026-12-26 23:27:29.098793089 +0000 UTC 1798327649"),
        (r#"{{.StartedAt.UTC.Format "15:04"}} {{.StartedAt | sprig_date "2006"}} {{sprig_date "2006" 0}}"#, "23:27 2026 1970"),
        ("{{.FinishedAt.IsZero}} {{.WaitUntil}}", "true 0001-01-01 00:00:00 +0000 UTC"),
    ] {
        assert_eq!(render(source).as_deref(), Ok(expected), "{source}");
    }
    assert!(render("{{.Periodic.Spec}}").unwrap_err().contains("guard it with"));
    assert!(render(r#"{{sprig_date "2006" .SubmitTime}}"#).unwrap_err().contains("sprig_div"));
}

#[test]
fn only_output_may_depend_on_the_clock() {
    assert!(render("{{sprig_now | sprig_unixEpoch}}").unwrap().parse::<i64>().unwrap() > 0);
    assert!(Template::parse("{{sprig_now}}", &Options::default()).is_err());
}

#[test]
fn the_data_may_be_larger_than_a_value_of_a_template() {
    let data = json!([{"Rows": vec!["x".repeat(1 << 20); 17]}]);
    let template = Template::parse_for_output("{{range .}}{{len .Rows}}{{end}}").unwrap();
    assert_eq!(template.render_output(&data).unwrap(), b"17");
}
