//! The tags of Traefik and fabio, one on each line, and the rules of routers.

use pannier::jobspec::route_tags::{rule, translate};
use pannier::jobspec::{VariableSources, parse_hcl};
use pannier::model::Job;
use pannier::model::route_tags::EntryPoints;
use std::sync::LazyLock;

static JOB: LazyLock<Job> = LazyLock::new(|| {
    let source = include_str!("../../../jobspecs/ingress.nomad.hcl");
    parse_hcl(source, "ingress.nomad.hcl", &VariableSources::default()).expect("the example is valid").job
});

pub fn run(text: &str) {
    for is_tcp in [false, true] {
        if let Ok(terms) = rule::parse(text, is_tcp) {
            assert!((1..=rule::MAX_TERMS).contains(&terms.len()));
            assert!(terms.iter().all(|term| term.and(term).as_ref() == Some(term)));
        }
    }
    let mut job = JOB.clone();
    let service = &mut job.groups[0].services[0];
    service.ingress.clear();
    service.tags = text.lines().map(Into::into).collect();
    let warnings = translate(&mut job, &EntryPoints::new());
    assert!(warnings.len() >= job.disabled_routes().count());
    assert!(job.ingresses().all(|routed| !routed.ingress.claims().is_empty()));
}
