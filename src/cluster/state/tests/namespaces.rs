//! Namespaces, and names of versions.

use super::*;
use crate::Table;
use pannier_model::namespace::Namespace;
use pannier_model::version_tag::VersionTag;
use pannier_model::{Job, JobKey, JobType, fixtures};
use pannier_util::clock::Timestamp;

#[test]
fn a_namespace_goes_when_nothing_is_left_in_it() {
    let mut state = State::default();
    let apply = |state: &mut State, command: Command| super::apply(state, command).0;
    let delete = |name: &str| Command::DeleteNamespace { name: name.into() };
    assert!(state.has_namespace("default") && !state.has_namespace("team"));
    assert_eq!(apply(&mut state, delete("team")).unwrap_err(), Rejection::NamespaceNotFound);
    assert_eq!(apply(&mut state, delete("default")).unwrap_err(), Rejection::NamespaceBuiltIn);
    apply(&mut state, Command::UpsertNamespace { namespace: Box::new(Namespace { name: "team".into(), ..Namespace::default() }) }).unwrap();
    assert!(state.has_namespace("team") && state.table_index(Table::Namespaces) == state.index());
    let again = crate::snapshot::decode(&crate::snapshot::encode(&state).unwrap()).unwrap();
    assert!(again == state);
    let job = Job { key: JobKey::new("team", "web"), ..fixtures::job("web", JobType::Service, 1) };
    let job = state.register(job, Timestamp(1));
    assert!(matches!(apply(&mut state, delete("team")).unwrap_err(), Rejection::NamespaceInUse { .. }));
    let key = job.key.clone();
    apply(
        &mut state,
        Command::DeregisterJob { key, purge: true, evaluation: None, no_shutdown_delay: false, at: Timestamp(2), submitter: None },
    )
    .unwrap();
    apply(&mut state, delete("team")).unwrap();
    assert!(!state.has_namespace("team"));
}

#[test]
fn a_version_with_a_name_is_kept() {
    let mut state = State::default();
    let at = Timestamp(1);
    let key = state.register(fixtures::job("web", JobType::Service, 1), at).key.clone();
    let tag = |name: &str, version| {
        let tag = VersionTag { name: name.into(), description: "".into(), tagged_at: at };
        Command::TagJobVersion { key: JobKey::new("default", "web"), version, tag }
    };
    state.must(tag("golden", 0));
    for count in 2..12 {
        state.register(fixtures::job("web", JobType::Service, count), at);
    }
    assert_eq!(state.tagged_version(&key, "golden").unwrap().version, 0);
    assert_eq!(state.job_versions(&key).len(), 7, "six, and the one with a name");
    assert_eq!(apply(&mut state, tag("golden", 9)).0.unwrap_err(), Rejection::VersionTagExists("golden".into()));
    let again = crate::snapshot::decode(&crate::snapshot::encode(&state).unwrap()).unwrap();
    assert!(again == state);
    state.must(Command::UntagJobVersion { key: key.clone(), name: "golden".into() });
    assert_eq!(state.job_versions(&key).len(), 6);
}
