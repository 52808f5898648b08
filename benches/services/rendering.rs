//! Measures a template with 200 lines for 50 instances.

use std::time::{Duration, Instant};

use pannier::util::clock::Timestamp;
use pannier_template::{Options, Outcome, Query, QueryResponse, Responses, ServiceInstance, Template};

use super::{percentile, report};

struct Fifty(QueryResponse);

impl Responses for Fifty {
    fn response(&self, _query: &Query) -> Option<QueryResponse> {
        Some(self.0.clone())
    }

    fn environment(&self, name: &str) -> Option<String> {
        Some(name.to_lowercase())
    }

    fn now(&self) -> Timestamp {
        Timestamp(0)
    }
}

pub fn measure() {
    let instance = |number: u16| ServiceInstance {
        id: format!("web-{number}"),
        name: "web".to_owned(),
        address: format!("10.0.0.{number}"),
        port: 20_000 + number,
        status: "passing".to_owned(),
        ..ServiceInstance::default()
    };
    let responses = Fifty(QueryResponse::Instances((0..50).map(instance).collect()));
    let plain: String = (0..191).map(|line| format!("setting_{line} = {{{{ env \"NAME_{line}\" }}}};\n")).collect();
    let source = format!(
        "upstream web {{\n{{{{ range service \"web\" }}}}\n  server {{{{ .Address }}}}:{{{{ .Port }}}};\n{{{{ else }}}}\n  server 127.0.0.1:65535;\n\
         {{{{ end }}}}\n}}\n# settings\n{plain}# end\n"
    );
    assert_eq!(source.lines().count(), 200);
    let template = Template::parse(&source, &Options::default()).expect("it is one");
    let render = || {
        let begin = Instant::now();
        let outcome = template.render(&responses).outcome;
        assert!(matches!(outcome, Outcome::Text(text) if text.len() > 5_000), "it is rendered");
        begin.elapsed()
    };
    let mut times: Vec<Duration> = (0..1_000).map(|_| render()).collect();
    report("a template of 200 lines with 50 instances, p50", percentile(&mut times, 50), "ms");
    report("the same, p99", percentile(&mut times, 99), "ms");
}
