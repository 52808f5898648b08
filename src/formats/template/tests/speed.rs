//! Measures the rendering of a large template. The target is 1 ms in a release build.

use std::time::{Duration, Instant};

use super::known;
use crate::{Options, Outcome, Query, QueryResponse, Scope, ServiceInstance, Template};

#[test]
#[ignore = "measures: cargo test --release -p pannier-template speed -- --ignored --nocapture"]
fn speed_of_200_lines_with_50_instances() {
    let instances: Vec<ServiceInstance> = (0..50)
        .map(|number| ServiceInstance {
            id: format!("web-{number}"),
            name: "web".to_owned(),
            tags: vec!["blue".to_owned()],
            address: format!("10.0.0.{number}"),
            port: 8080,
            status: "passing".to_owned(),
            node: format!("node-{number}"),
            ..ServiceInstance::default()
        })
        .collect();
    let query = Query::Service { name: "large".to_owned(), place: Scope::default() };
    let known = known().with(query, QueryResponse::Instances(instances.into()));
    let block = "upstream {{ env \"NOMAD_JOB_NAME\" }} {\n{{- range service \"large\" }}\n  server {{ .Address }}:{{ .Port }} weight={{ add 1 2 }};\n\
                 {{- else }}\n  server 127.0.0.1:65535;\n{{- end }}\n}\n{{ if keyExists \"plain\" }}level {{ key \"plain\" | toUpper }};{{ end }}\n";
    let source = block.repeat(200 / block.lines().count());
    let started = Instant::now();
    let template = Template::parse(&source, &Options::default()).unwrap();
    let parsed = started.elapsed();
    let mut fastest = Duration::MAX;
    for _ in 0..200 {
        let started = Instant::now();
        assert!(matches!(template.render(&known).outcome, Outcome::Text(_)));
        fastest = fastest.min(started.elapsed());
    }
    eprintln!("{} lines: parsed in {parsed:?}, rendered in {fastest:?}", source.lines().count());
}
