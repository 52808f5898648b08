//! Templates. After a line `=====`, the input may contain the response to all of the template's queries. Parsing and rendering must end in
//! limited time.

use std::sync::Arc;

use pannier::util::clock::Timestamp;
use pannier_template::{Key, Options, Outcome, Query, QueryResponse, Responses, Secret, ServiceInstance, Template, Variable};

struct Same<'a>(&'a str);

impl Responses for Same<'_> {
    fn response(&self, query: &Query) -> Option<QueryResponse> {
        let text = || self.0.to_owned();
        Some(match query {
            Query::Service { .. } | Query::NomadService { .. } => {
                let instance =
                    ServiceInstance { id: text(), node: text(), tags: vec![text()], status: "passing".into(), ..Default::default() };
                QueryResponse::Instances([instance.clone(), instance].into())
            }
            Query::Variable { .. } => QueryResponse::Variable(
                Variable { items: [("a".into(), self.0.into()), (self.0.into(), "b".into())].into(), ..Default::default() }.into(),
            ),
            Query::Keys { .. } => QueryResponse::Keys([Key { path: text(), value: self.0.into(), ..Default::default() }].into()),
            Query::Secret { .. } => {
                QueryResponse::Secret(Arc::new(Secret { data: [(text(), text().into())].into_iter().collect(), ..Default::default() }))
            }
            Query::Secrets { .. } => QueryResponse::Names([text()].into()),
            _ => QueryResponse::Text(self.0.as_bytes().into()),
        })
    }

    fn environment(&self, name: &str) -> Option<String> {
        (name != "none").then(|| self.0.to_owned())
    }

    fn now(&self) -> Timestamp {
        Timestamp(1_700_000_000_000_000_000)
    }
}

pub fn run(text: &str) {
    let (source, response) = text.split_once("\n=====\n").unwrap_or((text, "a/b=1,c"));
    let template = match Template::parse(source, &Options::default()) {
        Ok(template) => template,
        Err(error) => {
            assert!(error.line <= source.matches('\n').count() + 1 && !error.message.is_empty(), "{error}");
            return;
        }
    };
    let rendered = template.render(&Same(response));
    if let Outcome::Text(text) = &rendered.outcome {
        let again = template.render(&Same(response));
        assert_eq!(again.outcome, rendered.outcome, "the same answers give the same text");
        let _ = pannier_template::environment(&String::from_utf8_lossy(text));
    }
}
