use proptest::prelude::*;

use super::*;
use crate::Capability::{self, *};
use crate::{Principal, Resource, authorize};
use pannier_model::JobKey;
use pannier_model::security::Access;

fn rights(texts: &[&str]) -> Rights {
    let mut rights = Rights::default();
    for (number, text) in texts.iter().enumerate() {
        rights.add(&format!("p{number}").as_str().into(), &Policy::parse(text, "policy").unwrap());
    }
    rights
}

fn for_job(rights: &Rights, capability: Capability, namespace: &str, id: &str) -> bool {
    rights.allows(capability, Resource::Job(&JobKey::new(namespace, id)))
}

#[test]
fn the_exact_label_or_the_closest_pattern_counts_alone() {
    let rights = rights(&[r#"
        namespace "*"      { policy = "write" }
        namespace "prod-*" { policy = "read" }
        namespace "prod-x" { capabilities = ["dispatch-job"] }"#]);
    let granted = |namespace| [ReadJob, DispatchJob, RegisterJob].map(|capability| for_job(&rights, capability, namespace, "web"));
    assert_eq!(granted("dev"), [true, true, true]);
    assert_eq!(granted("prod-a"), [true, false, false]);
    assert_eq!(granted("prod-x"), [false, true, false]);
    assert!(rights.allows(ReadJob, Resource::Any) && !rights.allows(ReadJob, Resource::Cluster));
}

#[test]
fn rules_with_the_same_label_add_up_and_deny_empties_them() {
    let (read, logs) = (r#"namespace "a" { policy = "read" }"#, r#"namespace "a" { capabilities = ["read-logs"] }"#);
    let both = rights(&[read, logs]);
    assert!(for_job(&both, ReadJob, "a", "web") && for_job(&both, ReadLogs, "a", "web") && !for_job(&both, ReadFs, "a", "web"));
    assert_eq!(both.explain(ReadLogs, Resource::Job(&JobKey::new("a", "web"))).policies, ["p1".into()]);

    let denied = rights(&[read, r#"namespace "a" { policy = "deny" } node { policy = "deny" }"#, r#"node { policy = "write" }"#]);
    let expected = Explanation { is_allowed: false, rule: Some("namespace \"a\"".into()), denies: true, policies: vec!["p1".into()] };
    assert_eq!(denied.explain(ReadJob, Resource::Job(&JobKey::new("a", "web"))), expected);
    assert!(!denied.allows(NodeRead, Resource::Cluster) && !denied.allows(NamespaceRead, Resource::Namespace("a")));
}

#[test]
fn a_job_rule_adds_to_its_namespace_and_covers_the_runs_of_the_job() {
    let rights = rights(&[
        r#"namespace "*" { policy = "read" }"#,
        r#"namespace "a" { job "shop-*" { capabilities = ["submit-job"] } job "payroll" { policy = "deny" } }"#,
    ]);
    let granted = |namespace, id| [ReadJob, PurgeJob].map(|capability| for_job(&rights, capability, namespace, id));
    assert_eq!(granted("a", "shop-web"), [true, true]);
    assert_eq!(granted("a", "blog"), [true, false]);
    assert_eq!(granted("b", "shop-web"), [true, false]);
    assert_eq!(granted("a", "payroll"), [false, false]);
    assert_eq!(granted("a", "payroll/periodic-60"), [false, false]);
    assert!(rights.allows(PlanJob, Resource::AnyIn("a")) && !rights.allows(PlanJob, Resource::AnyIn("b")));
    assert!(!rights.allows(ReadJob, Resource::Namespace("a")) && rights.allows(ReadJob, Resource::Namespace("b")));
}

#[test]
fn variables_need_a_rule_of_their_own() {
    let rights = rights(&[r#"
        namespace "a" { policy = "write" }
        namespace "b" { variables { path "app/*" { capabilities = ["read"] } path "app/key" { capabilities = ["deny"] } } }"#]);
    let granted = |namespace, path| {
        [VariablesList, VariablesRead, VariablesWrite].map(|capability| rights.allows(capability, Resource::Variable { namespace, path }))
    };
    assert_eq!(granted("a", "app/db"), [false; 3]);
    assert_eq!(granted("b", "app/db/user"), [true, true, false]);
    assert_eq!(granted("b", "app/key"), [false; 3]);
    assert!(rights.allows(NamespaceRead, Resource::Namespace("b")) && !rights.allows(NamespaceRead, Resource::Namespace("c")));
}

#[test]
fn a_built_in_policy_grants_the_same_as_a_token_of_its_level() {
    let key = JobKey::new("a", "web");
    for access in [Access::Read, Access::Submit] {
        let mut rights = Rights::default();
        rights.add_built_in(&"built-in".into(), access);
        for capability in Capability::ALL.iter().copied().filter(|capability| *capability != AllocMigrate) {
            let resources = [Resource::Job(&key), Resource::Variable { namespace: "a", path: "x" }, Resource::Any];
            let is_granted = resources.into_iter().any(|resource| rights.allows(capability, resource));
            assert_eq!(is_granted, authorize(&Principal::Token(access), capability, Resource::Cluster), "{capability:?}");
        }
    }
}

#[test]
fn a_built_in_policy_keeps_its_reach_unless_another_one_denies() {
    let other = r#"namespace "a" { policy = "read" job "payroll" { policy = "deny" } } namespace "b" { policy = "deny" }"#;
    let names = ["submit", "other", "deleted"].map(pannier_model::Text::from);
    let rights = Rights::of_policies(&names, |name| (name == "other").then(|| other.into()));
    let jobs = [("a", "web"), ("c", "web"), ("a", "payroll"), ("b", "web")];
    assert_eq!(jobs.map(|(namespace, id)| for_job(&rights, UseRawExec, namespace, id)), [true, true, false, false]);
    let every_variable = Resource::Variable { namespace: "a", path: "*" };
    assert!(rights.allows(VariablesReadByJob, every_variable) && !rights.allows(VariablesRead, every_variable));
    assert_eq!(Rights::of_policies(&names, |_| Some("namespace {".into())), Rights::default());
}

#[test]
fn a_prefix_of_variables_needs_a_rule_for_all_of_them_and_no_exception() {
    let rights = rights(&[r#"namespace "a" { variables {
        path "kv/*"        { capabilities = ["read"] }
        path "kv/bank/key" { capabilities = ["list"] }
        path "kv/x*/y"     { capabilities = ["deny"] }
        path "secret/a*"   { capabilities = ["read"] }
    } }"#]);
    let reads = |path| rights.allows(VariablesRead, Resource::Variable { namespace: "a", path });
    assert_eq!(["kv/shop/*", "secret/a/*"].map(reads), [true; 2]);
    assert_eq!(["kv/*", "kv/bank/*", "kv/xz/*", "secret/*", "*"].map(reads), [false; 5]);
}

#[test]
fn json_has_the_same_meaning() {
    let hcl = r#"namespace "a" { policy = "read" variables { path "x" { capabilities = ["write"] } } } node { policy = "read" }"#;
    for json in [
        r#"{"namespace": {"a": {"policy": "read", "variables": {"path": {"x": {"capabilities": ["write"]}}}}}, "node": {"policy": "read"}}"#,
        r#"{"namespace": [{"a": [{"policy": "read", "variables": [{"path": [{"x": [{"capabilities": ["write"]}]}]}]}]}], "node": [{"policy": "read"}]}"#,
    ] {
        assert_eq!(Policy::parse(json, "policy").unwrap(), Policy::parse(hcl, "policy").unwrap());
    }
}

#[test]
fn mistakes_have_a_line_and_a_way_out() {
    for (text, message, help) in [
        ("\nnamespace \"a\" { capabilities = [\"submit-jobs\"] }", "p:2:33: error: unknown capability \"submit-jobs\"", "\"submit-job\"?"),
        ("namespaces \"a\" {}", "p:1:1: error: Invalid or duplicate policy keys: namespaces", "\"namespace\"?"),
        ("node { policy = \"read\" }\nnode { policy = \"read\" }", "p:2:1: error: Invalid or duplicate policy keys: node", "only once"),
        ("node { policy = \"scale\" }", "p:1:17: error: unknown policy \"scale\"", "read, write, deny"),
        ("node { capabilities = [] }", "p:1:8: error: Invalid or duplicate policy keys: capabilities", "policy"),
        ("namespace { policy = \"read\" }", "p:1:1: error: `namespace` needs a label", "NAME"),
        ("namespace \"a\" {}", "p:1:11: error: this rule is empty", "`policy`"),
        ("namespace \"a\" { capabilities = \"read-job\" }", "p:1:32: error: `capabilities` has the wrong type", "[\"NAME\"]"),
        ("namespace \"a\" { variables { path \"/x\" {} } }", "p:1:34: error: no variable has a path", "remove"),
        ("# nothing", "the policy has no rules", "add one"),
    ] {
        let error = Policy::parse(text, "p").unwrap_err().to_string();
        assert!(error.starts_with(message) && error.contains(help), "{text}: {error}");
    }
}

/// Tries every length for each `*`.
fn matches_slowly(pattern: &[u8], text: &[u8]) -> bool {
    match pattern.split_first() {
        None => text.is_empty(),
        Some((b'*', rest)) => (0..=text.len()).any(|skipped| matches_slowly(rest, &text[skipped..])),
        Some((first, rest)) => text.first() == Some(first) && matches_slowly(rest, &text[1..]),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::with_cases(2000) })]

    #[test]
    fn patterns_match_like_the_reference(pattern in "[ab*]{0,6}", text in "[ab]{0,6}") {
        prop_assert_eq!(matches(&pattern, &text), matches_slowly(pattern.as_bytes(), text.as_bytes()));
    }
}

#[test]
fn the_rules_of_a_project_cover_its_other_jobs_and_a_command_may_be_ended() {
    let mut rights = rights(&[r#"namespace "a" {
        job "shop" { capabilities = ["read-job", "alloc-exec"] }
        job "shop-own" { capabilities = ["read-logs"] }
        variables { path "nomad/jobs/shop/web" { capabilities = ["write"] } } }"#]);
    assert_eq!(rights.policy_names().into_iter().collect::<Vec<_>>(), [&"p0".into()]);
    rights.add_project_job(JobKey::new("a", "shop-report"), "shop".into());
    rights.add_project_job(JobKey::new("a", "shop-own"), "shop".into());
    rights.add_command_job(JobKey::new("a", "shop-command"), "shop".into());
    let granted = |id| {
        let path = &format!("nomad/jobs/{id}/web");
        let on_job = [ReadJob, PurgeJob, RegisterJob].map(|capability| for_job(&rights, capability, "a", id));
        let on_variable = [VariablesWrite, VariablesDestroy, VariablesRead];
        (on_job, on_variable.map(|capability| rights.allows(capability, Resource::Variable { namespace: "a", path })))
    };
    assert_eq!(granted("shop-report"), ([true, false, false], [true, false, false]));
    assert_eq!(granted("shop-command"), ([true, true, false], [true, true, false]));
    assert_eq!(granted("shop-own"), ([false; 3], [false; 3]), "a rule names this job");
    assert_eq!(granted("shop-other"), ([false; 3], [false; 3]));
}

#[test]
fn the_allocations_of_a_node_need_rights_for_nodes_and_for_jobs() {
    let (nodes, jobs) = (r#"node { policy = "read" }"#, r#"namespace "*" { policy = "read" }"#);
    let lists = |texts: &[&str]| rights(texts).allows(ReadJob, Resource::Node(pannier_model::NodeId(1)));
    assert_eq!([lists(&[nodes, jobs]), lists(&[nodes]), lists(&[jobs])], [true, false, false]);
    assert!(rights(&[jobs]).allows(ReadJob, Resource::Cluster));
    assert!(!rights(&[r#"namespace "a" { policy = "read" }"#]).allows(ReadJob, Resource::Cluster));
}

#[test]
fn one_readable_variable_allows_a_list_in_its_namespace() {
    let rights = rights(&[r#"namespace "a" { variables { path "x" { capabilities = ["read"] } } }"#]);
    let lists = |resource| rights.allows(VariablesList, resource);
    assert_eq!([Resource::Any, Resource::AnyIn("a"), Resource::AnyIn("b"), Resource::Cluster].map(lists), [true, true, false, false]);
}
