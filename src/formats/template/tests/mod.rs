//! Compares rendered templates with the expected text. The expected output of `text/template` and `fmt` was produced with Go 1.26.

mod command_output;
mod corpus;
mod functions;
mod idioms;
mod language;
mod limits;
mod output;
mod paths;
mod speed;

use std::collections::{BTreeMap, HashMap};

use crate::{Key, Options, Outcome, Query, QueryResponse, Rendered, Responses, Scope, Secret, ServiceInstance, Template, Variable};
use pannier_util::clock::Timestamp;

/// Answers for tests.
#[derive(Default)]
pub(crate) struct FakeResponses {
    responses: HashMap<Query, QueryResponse>,
    environment: BTreeMap<&'static str, &'static str>,
}

impl Responses for FakeResponses {
    fn response(&self, query: &Query) -> Option<QueryResponse> {
        self.responses.get(query).cloned()
    }

    fn environment(&self, name: &str) -> Option<String> {
        self.environment.get(name).map(|value| (*value).to_owned())
    }

    fn now(&self) -> Timestamp {
        // 2023-11-04T05:06:07.891Z
        Timestamp(1_699_074_367_891_000_000)
    }
}

impl FakeResponses {
    pub fn with(mut self, query: Query, response: QueryResponse) -> Self {
        self.responses.insert(query, response);
        self
    }
}

pub(crate) fn key(path: &str) -> Query {
    Query::Key { path: path.to_owned(), place: Scope::default() }
}

pub(crate) fn text(text: &str) -> QueryResponse {
    QueryResponse::Text(text.as_bytes().into())
}

/// Two passing instances of `web` and a critical one, a tree of keys, a secret, a variable, and some environment variables.
pub(crate) fn known() -> FakeResponses {
    let instance = |number: u16, color: &str, env: &str| ServiceInstance {
        id: format!("web-{number}"),
        name: "web".to_owned(),
        tags: vec!["v1".to_owned(), color.to_owned()],
        address: format!("10.1.0.{number}"),
        port: 8079 + number,
        datacenter: "dc1".to_owned(),
        status: if number == 3 { "critical" } else { "passing" }.to_owned(),
        meta: BTreeMap::from([("env".to_owned(), env.to_owned()), ("shard".to_owned(), number.to_string())]),
        node: format!("n{number}"),
        job: "web".to_owned(),
        ..ServiceInstance::default()
    };
    let instances = [instance(2, "green", "prod"), instance(1, "blue", "dev"), instance(3, "red", "dev")];
    let pair = |path: &str, value: &str| Key { path: path.to_owned(), value: value.into(), ..Key::default() };
    let keys = [pair("cfg/b/c", "2"), pair("cfg/a", "1"), pair("cfg/b/", ""), pair("cfg/b/d", "3")];
    let secret = serde_json::json!({"url": "pg://x?a=1&b=2", "n": 5, "data": {"k": "v"}});
    let items = [("user", "ann"), ("pass-word", "s<e>c")];
    let variable = Variable {
        namespace: "default".to_owned(),
        path: "nomad/jobs/web".to_owned(),
        create_index: 7,
        modify_index: 9,
        create_time: Timestamp(1_700_000_000_000_000_000),
        modify_time: Timestamp(1_700_000_000_000_000_000),
        items: items.into_iter().map(|(key, value)| (key.into(), value.into())).collect(),
    };
    let place = Scope::default;
    let mut known = FakeResponses::default()
        .with(Query::Service { name: "web".to_owned(), place: place() }, QueryResponse::Instances(instances.clone().into()))
        .with(Query::Service { name: "none".to_owned(), place: place() }, QueryResponse::Instances([].into()))
        .with(Query::NomadService { name: "web".to_owned(), region: None }, QueryResponse::Instances(instances.into()))
        .with(Query::Keys { prefix: "cfg".to_owned(), place: place() }, QueryResponse::Keys(keys.into()))
        .with(Query::Keys { prefix: "empty".to_owned(), place: place() }, QueryResponse::Keys([].into()))
        .with(key("plain"), text("value"))
        .with(key("empty"), text(""))
        .with(key("absent"), QueryResponse::Nothing)
        .with(key("json"), text(r#"{"a":{"b":[1,2.5,"x",null,true]},"n":1234567890}"#))
        .with(
            Query::Variable { path: "nomad/jobs/web".to_owned(), namespace: None, region: None },
            QueryResponse::Variable(variable.into()),
        )
        .with(Query::Variable { path: "absent".to_owned(), namespace: None, region: None }, QueryResponse::Nothing)
        .with(
            Query::Secret { path: "secret/db".to_owned(), parameters: crate::Parameters::default() },
            QueryResponse::Secret(Secret { data: secret.as_object().unwrap().clone(), ..Secret::default() }.into()),
        );
    known.environment = BTreeMap::from([("HOME", "/root/x"), ("EMPTY", ""), ("NOMAD_JOB_NAME", "web"), ("meta.rack", "r1")]);
    known
}

pub(crate) fn render_with(source: &str, options: &Options, responses: &dyn Responses) -> Rendered {
    match Template::parse(source, options) {
        // Fewer steps than in production, because tests run without optimisation.
        Ok(template) => template.render_within(1_000_000, responses),
        Err(error) => Rendered { queries: Vec::new(), outcome: Outcome::Failed(error) },
    }
}

/// The rendered text, or `error: ...`, or `missing: ...`.
pub(crate) fn render(source: &str) -> String {
    shown(render_with(source, &Options::default(), &known()))
}

pub(crate) fn shown(rendered: Rendered) -> String {
    match rendered.outcome {
        Outcome::Text(text) => String::from_utf8_lossy(&text).into_owned(),
        Outcome::Failed(error) => format!("error: {error}"),
        Outcome::Missing(queries) => format!("missing: {}", queries.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")),
    }
}

/// Checks all cases, and reports all differences together.
pub(crate) fn check(cases: &[(&str, &str)]) {
    let wrong = cases.iter().filter_map(|(source, expected)| {
        let actual = render(source);
        (actual != *expected).then(|| format!("{source}\n    gives    {actual:?}\n    expected {expected:?}"))
    });
    let wrong: Vec<String> = wrong.collect();
    assert!(wrong.is_empty(), "{} of {}:\n{}", wrong.len(), cases.len(), wrong.join("\n"));
}

/// Checks that each template fails with a message that contains the given text.
pub(crate) fn check_errors(cases: &[(&str, &str)]) {
    let wrong: Vec<String> = cases
        .iter()
        .map(|(source, expected)| (source, expected, render(source)))
        .filter(|(_, expected, actual)| !actual.starts_with("error: ") || !actual.contains(**expected))
        .map(|(source, expected, actual)| format!("{source}\n    gives    {actual:?}\n    expected {expected:?}"))
        .collect();
    assert!(wrong.is_empty(), "{} of {}:\n{}", wrong.len(), cases.len(), wrong.join("\n"));
}
