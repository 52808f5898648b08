//! Tests the notation without a client. `tests/agent/nomad_round_trips.rs` asks Nomad's command which fields it drops.

use proptest::prelude::*;
use serde_json::{Value as Json, json};

use super::{DIGEST_FIELD, KEY, Object, add, blocks, expand};
use crate::decode::JOB;
use crate::decode::schema::{Attribute, Stanza};
use crate::json::{job_from_value, job_to_value};
use crate::tests::sample::Dice;

fn drop_own_fields(stanza: &Stanza, object: &mut Object) {
    object.remove(DIGEST_FIELD);
    for name in stanza.own {
        object.remove(&stanza.attribute(name).map_or_else(|| stanza.child(name).unwrap().field.to_owned(), Attribute::field));
    }
    for child in stanza.children {
        blocks(object, child).into_iter().for_each(|(_, block)| drop_own_fields(child.stanza, block));
    }
}

fn through_client(mut job: Json) -> Json {
    add(&mut job);
    drop_own_fields(&JOB, job.as_object_mut().unwrap());
    job
}

fn with_notation(notation: &str) -> Json {
    json!({"ID": "j", "taskgroups": [{"Name": "g", "meta": {KEY: notation}, "MaxRunning": 2, "Volumes": {"data": {"create": null}}}]})
}

proptest! {
    #[test]
    fn every_job_survives_a_client_that_drops_fields(seed: u64) {
        // Reading fills in the defaults.
        let job = job_from_value(job_to_value(&Dice::new(seed).job())).unwrap().job;
        let returned = job_from_value(through_client(job_to_value(&job))).unwrap().job;
        let (left, right) = (format!("{returned:#?}"), format!("{job:#?}"));
        prop_assert_eq!(left.lines().zip(right.lines()).find(|(left, right)| left != right), None);
    }

    #[test]
    fn texts_and_repeated_labels_survive(text in "[$%{}\"\\\\\n\r\u{8}\u{7f}\u{feff}é b#~<-]{0,10}") {
        let template = |script: Json| json!({"DestPath": text, "ChangeScript": script});
        let templates = [template(json!({})), template(json!({"RunOnFirstRender": true}))];
        let task = json!({"Templates": templates, "Identity": {"ExtraClaims": {&text: text}}});
        let job = json!({"TaskGroups": [{"Tasks": [task], "DependsOn": [{"Name": "a"}, {"Name": "a", "Job": text}]}]});
        let mut returned = through_client(job.clone());
        prop_assert!(expand(&mut returned).unwrap().is_empty());
        prop_assert_eq!(returned, job);
    }
}

#[test]
fn a_field_goes_before_the_notation() {
    let mut job = with_notation("max_running = 3\nvolume \"data\" { create = true }");
    assert!(expand(&mut job).unwrap()[0].message.contains("also set outside of `meta`"));
    assert_eq!(job["taskgroups"][0], json!({"Name": "g", "MaxRunning": 2, "Volumes": {"data": {"Create": true}}}));
}

#[test]
fn mistakes_are_errors_with_their_place() {
    for (notation, expected) in [
        ("volume \"data\" {", "line 1: "),
        ("\nrun_onse = true", "line 2: `group` has no attribute `run_onse` (did you mean `run_once`?)"),
        ("run_once = 3", "must be true or false"),
        ("count = 3", "write it into `group` itself"),
        ("ingress {}", "belongs into `service`"),
        ("volume \"date\" {}", "`group` has no `volume \"date\"`"),
        ("volume \"data\" {}\nvolume \"data\" {}", "is there twice"),
        ("volume \"data\" {\nbackup {}\n}", "`backup` needs `target`"),
        ("max_running = max(1, 2)", "functions and loops"),
    ] {
        let error = job_from_value(with_notation(notation)).unwrap_err().remove(0);
        let text = format!("{} ({})", error.message, error.help.unwrap_or_default());
        assert!(text.starts_with("job.group[g].meta.pannier_blocks: ") && text.contains(expected), "{text}");
    }
}
