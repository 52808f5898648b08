//! Files that may only add services.

use super::*;
use crate::Refusal;
use pannier_model::{Constraint, Operand, Text};

type Edit = fn(&mut Job);

fn on_node(name: &str) -> Constraint {
    Constraint { left: "${node.unique.name}".into(), operand: Operand::Equal, right: name.into() }
}

fn add_bind(job: &mut Job) {
    let ConfigValue::Map(config) = &mut job.groups[1].tasks[0].config else { panic!("the config is no map") };
    config.insert("volumes".to_owned(), ConfigValue::List(vec![ConfigValue::String("/srv/data:/data".to_owned())]));
}

/// The deployed service that the files would change.
fn affected(world: &World, files: Files) -> Option<Text> {
    let plan = world.plan(up(Files { only_adds: true, ..files }));
    plan.refusals.into_iter().find_map(|refusal| match refusal {
        Refusal::NotOnlyAdditions(service) => Some(service),
        _ => None,
    })
}

#[test]
fn an_addition_must_not_change_the_place_or_the_meta_of_deployed_services() {
    let cases: [(&str, bool, Edit, bool); 7] = [
        ("nothing", false, |_| (), false),
        ("datacenters", false, |job| job.datacenters = vec!["elsewhere".into()], true),
        ("meta", false, |job| job.meta.extend([("colour".into(), "red".into())]), true),
        ("further constraint", false, |job| job.constraints.push(on_node("two")), true),
        ("further constraint", true, |job| job.constraints.push(on_node("two")), false),
        ("other constraint", true, |job| job.constraints = vec![on_node("two")], true),
        ("datacenters", true, |job| job.datacenters = vec!["elsewhere".into()], true),
    ];
    let pinned = |images: &[&str]| {
        let mut files = files(images);
        files.jobs[0].job.constraints = vec![on_node("one")];
        files
    };
    let world = World::running(pinned(&["web:1"]));
    for (change, has_bind, edit, is_refused) in cases {
        let mut files = pinned(&["web:1", "tool:1"]);
        edit(&mut files.jobs[0].job);
        if has_bind {
            add_bind(&mut files.jobs[0].job);
        }
        assert_eq!(affected(&world, files).as_deref(), is_refused.then_some("web"), "{change} {has_bind}");
    }
}

#[test]
fn an_addition_must_not_change_a_schedule() {
    let world = World::running(files(&["report:1", "web:1"]));
    let mut hourly = files(&["report:1", "web:1"]);
    hourly.jobs[1].job.periodic.as_mut().unwrap().specs = vec!["@hourly".into()];
    assert_eq!(affected(&world, hourly).as_deref(), Some(REPORT));
}

#[test]
fn an_addition_may_remove_orphans_on_request() {
    let world = World::running(files(&["cache:1", "web:1"]));
    assert_eq!(affected(&world, files(&["tool:1", "web:1"])), None);
    assert_eq!(affected(&world, Files { removes_orphans: false, ..files(&["tool:1", "web:1"]) }), None);
}
