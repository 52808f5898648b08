use super::*;
use crate::testing;
use pannier_util::clock::Timestamp;

const TILL: AllocId = AllocId(1);
const PRINTER: AllocId = AllocId(2);
const SUCCESSOR: AllocId = AllocId(3);

fn subject() -> Subject {
    Subject::Variable { namespace: "default".into(), path: site::OWN_VARIABLE.into() }
}

fn version(modify_index: u64) -> Arc<Data> {
    Arc::new(Data::Variables(vec![VariableEntry {
        namespace: "default".into(),
        path: "nomad/sites/north/shop".into(),
        create_index: 1,
        modify_index,
        create_time: Timestamp(1),
        modify_time: Timestamp(1),
        items: BTreeMap::new(),
    }]))
}

impl Versions {
    fn add(&mut self, id: AllocId, group: &str, job_index: u64) {
        self.add_with(id, group, job_index, Terms::default());
    }

    fn add_with(&mut self, id: AllocId, group: &str, job_index: u64, terms: Terms) {
        let mut allocation = testing::allocation(&testing::service_job("shop"), "group");
        (allocation.id, allocation.group, allocation.create_index) = (id, group.into(), self.0.len() as u64);
        allocation.job.modify_index = job_index;
        self.register(&allocation, Terms { goes_back: true, ..terms });
    }

    fn of(&mut self, id: AllocId) -> &mut Instance {
        self.0.get_mut(&id).unwrap()
    }

    /// Starts the task while the servers have the version `newest`, and returns the one that it gets.
    fn start(&mut self, id: AllocId, newest: u64, view: View) -> u64 {
        self.of(id).take(&"task".into(), &subject(), &version(newest), view);
        entries(&self.of(id).in_use("task", &subject()).unwrap())[0].modify_index
    }

    fn judge(&mut self, id: AllocId, is_healthy: bool) {
        let generation = self.of(id).generation;
        if is_healthy {
            self.of(id).prove(generation);
        } else {
            self.fail(id, generation);
        }
    }
}

/// Two services that work with version 1.
fn shop() -> Versions {
    let mut versions = Versions::default();
    for (id, group) in [(TILL, "till"), (PRINTER, "printer")] {
        versions.add(id, group, 1);
        versions.start(id, 1, View::InUse);
        versions.judge(id, true);
    }
    versions
}

#[test]
fn only_a_turn_or_a_new_version_of_the_job_brings_a_new_value() {
    for (job_index, expected) in [(1, 1), (2, 2)] {
        let mut versions = shop();
        assert_eq!(versions.start(TILL, 2, View::InUse), 1);
        versions.add(SUCCESSOR, "till", job_index);
        let allowed = versions.begin_start(SUCCESSOR, &"task".into()).and_then(|opening| opening.allowed);
        assert_eq!(versions.start(SUCCESSOR, 2, allowed.map_or(View::InUse, View::After)), expected);
        assert_eq!(versions.start(PRINTER, 2, View::After(SettingChange::OwnSite)), 2);
    }
}

#[test]
fn all_services_go_back_and_try_only_another_version_unless_a_user_asks() {
    let mut versions = shop();
    for (id, is_healthy) in [(PRINTER, true), (TILL, false)] {
        assert_eq!(versions.start(id, 2, View::NEWEST), 2);
        versions.judge(id, is_healthy);
    }
    for id in [TILL, PRINTER] {
        assert_eq!(versions.of(id).tasks_to_restart().len(), 1);
        assert_eq!(versions.start(id, 2, View::NEWEST), 1);
        assert_eq!(versions.of(id).status().given_up[0].modify_index, 2);
    }
    versions.add_with(SUCCESSOR, "till", 2, Terms { is_rollback: true, ..Terms::default() });
    assert_eq!(versions.start(SUCCESSOR, 2, View::NEWEST), 1);
    assert_eq!(versions.start(SUCCESSOR, 3, View::NEWEST), 3);
    versions.retry(PRINTER, &"reads-nothing".into());
    assert_eq!(versions.start(PRINTER, 2, View::NEWEST), 1);
    versions.retry(PRINTER, &"task".into());
    assert_eq!(versions.start(PRINTER, 2, View::NEWEST), 2);
}

#[test]
fn the_first_value_of_a_site_is_reported_after_its_failure_and_can_be_retried() {
    let mut versions = Versions::default();
    versions.add(TILL, "till", 1);
    versions.of(TILL).take(&"task".into(), &subject(), &Arc::new(Data::Variables(Vec::new())), View::InUse);
    versions.judge(TILL, true);
    assert_eq!(versions.start(TILL, 2, View::NEWEST), 2);
    versions.judge(TILL, false);
    assert!(entries(&versions.of(TILL).in_use("task", &subject()).unwrap()).is_empty());
    assert_eq!(versions.of(TILL).status().given_up[0].modify_index, 2);
    versions.retry(TILL, &"task".into());
    assert_eq!(versions.start(TILL, 2, View::NEWEST), 2);
}

#[test]
fn a_task_that_keeps_failing_may_take_a_correction() {
    let mut versions = shop();
    let openings: Vec<bool> = (0..4).map(|_| versions.of(TILL).begin_start(&"task".into()).is_some()).collect();
    assert_eq!(openings, [false, false, false, true]);
}

#[test]
fn a_deleted_or_denied_variable_is_erased() {
    for response in [Data::Variables(Vec::new()), Data::Refused("no".into())] {
        let mut versions = shop();
        versions.of(TILL).erase_unreadable("task", &subject(), &response);
        assert!(versions.of(TILL).in_use("task", &subject()).is_none());
    }
}

#[test]
fn a_release_tries_a_value_that_was_given_up_and_can_go_back() {
    let mut versions = shop();
    versions.start(TILL, 2, View::NEWEST);
    versions.judge(TILL, false);
    versions.add(SUCCESSOR, "till", 2);
    assert_eq!(versions.start(SUCCESSOR, 2, View::NEWEST), 2);
    versions.judge(SUCCESSOR, false);
    assert_eq!(versions.start(SUCCESSOR, 2, View::NEWEST), 1);
}

#[test]
fn a_failed_release_blames_only_the_value_that_has_failed_before() {
    for (newest, expected) in [(2, 1), (3, 3)] {
        let mut versions = shop();
        versions.start(TILL, 2, View::NEWEST);
        versions.judge(TILL, false);
        // The release reaches another service first.
        versions.add(AllocId(4), "printer", 2);
        versions.add(SUCCESSOR, "till", 2);
        assert_eq!(versions.start(SUCCESSOR, newest, View::NEWEST), newest);
        versions.judge(SUCCESSOR, false);
        assert_eq!(versions.start(SUCCESSOR, newest, View::NEWEST), expected);
    }
}

/// The till has started with version 2 of the value. Then a release has failed, and so has its replacement after a restart of the agent.
fn shop_after_failed_release() -> Versions {
    let mut versions = shop();
    versions.start(TILL, 2, View::NEWEST);
    for id in [SUCCESSOR, AllocId(4)] {
        versions.add(id, "till", 2);
        assert_eq!(versions.start(id, 2, View::NEWEST), 2);
        versions.judge(id, false);
        for instance in versions.0.values_mut() {
            *instance = serde_json::from_slice(&serde_json::to_vec(&*instance).unwrap()).unwrap();
        }
    }
    versions
}

#[test]
fn only_the_restored_version_judges_a_value_after_a_failed_release() {
    let placed = AllocId(5);
    // The node revives the old allocation, or the servers place the old version, or they roll the job back.
    for (restored, job_index, is_rollback) in [(TILL, 1, false), (placed, 1, false), (placed, 3, true)] {
        for (is_healthy, value, reported) in [(true, 2, 0), (false, 1, 1)] {
            let mut versions = shop_after_failed_release();
            versions.add_with(restored, "till", job_index, Terms { is_rollback, ..Terms::default() });
            assert_eq!(versions.start(restored, 2, View::InUse), 2);
            versions.judge(restored, is_healthy);
            assert_eq!(versions.start(restored, 2, View::NEWEST), value);
            assert_eq!(versions.of(restored).status().given_up.len(), reported);
        }
    }
}

#[test]
fn a_release_that_has_been_healthy_judges_the_next_value() {
    let mut versions = shop();
    versions.add(SUCCESSOR, "till", 2);
    versions.judge(SUCCESSOR, true);
    assert_eq!(versions.start(SUCCESSOR, 2, View::NEWEST), 2);
    versions.judge(SUCCESSOR, false);
    assert_eq!(versions.start(SUCCESSOR, 2, View::NEWEST), 1);
}

#[test]
fn a_rollback_goes_back_from_a_value_that_only_its_release_could_use() {
    let mut versions = shop();
    versions.add(SUCCESSOR, "till", 2);
    versions.start(SUCCESSOR, 2, View::NEWEST);
    versions.judge(SUCCESSOR, true);
    let rollback = AllocId(4);
    versions.add_with(rollback, "till", 3, Terms { is_rollback: true, ..Terms::default() });
    versions.judge(rollback, false);
    assert_eq!(versions.start(rollback, 2, View::NEWEST), 1);
}

/// Starts the task while the servers have this version of a variable of the job, and returns the one that it gets.
fn start_with_shared(versions: &mut Versions, id: AllocId, newest: u64) -> u64 {
    let subject = Subject::Variable { namespace: "default".into(), path: "nomad/jobs/shop".into() };
    let entry = VariableEntry { path: "nomad/jobs/shop".into(), ..entries(&version(newest))[0].clone() };
    versions.of(id).take(&"task".into(), &subject, &Arc::new(Data::Variables(vec![entry])), View::NEWEST);
    entries(&versions.of(id).in_use("task", &subject).unwrap())[0].modify_index
}

/// A release has started with version 2 of a variable of the job, and got this verdict. Then it is rolled back.
fn rolled_back(was_healthy: bool, restores_variables: bool) -> (Versions, AllocId) {
    let mut versions = Versions::default();
    let rollback = AllocId(4);
    for (id, number, is_healthy) in [(TILL, 1, true), (SUCCESSOR, 2, was_healthy)] {
        versions.add(id, "till", number);
        start_with_shared(&mut versions, id, number);
        versions.judge(id, is_healthy);
    }
    versions.add_with(rollback, "till", 3, Terms { is_rollback: true, restores_variables, ..Terms::default() });
    (versions, rollback)
}

#[test]
fn a_rollback_judges_a_value_that_has_failed_together_with_its_release() {
    let (mut versions, rollback) = rolled_back(false, false);
    assert_eq!(start_with_shared(&mut versions, rollback, 2), 2);
    versions.judge(rollback, false);
    assert_eq!(start_with_shared(&mut versions, rollback, 2), 1);
}

#[test]
fn a_release_that_fails_again_beside_its_rollback_takes_no_value_from_it() {
    let (mut versions, rollback) = rolled_back(false, false);
    assert_eq!(start_with_shared(&mut versions, rollback, 2), 2);
    assert_eq!(start_with_shared(&mut versions, SUCCESSOR, 2), 2);
    versions.judge(SUCCESSOR, false);
    assert_eq!(start_with_shared(&mut versions, rollback, 2), 2);
}

#[test]
fn the_rollback_of_a_project_keeps_the_values_that_it_has_restored() {
    let (mut versions, rollback) = rolled_back(true, true);
    assert_eq!(start_with_shared(&mut versions, rollback, 3), 3);
    versions.judge(rollback, false);
    assert_eq!(start_with_shared(&mut versions, rollback, 3), 3);
}

#[test]
fn a_former_value_that_fails_does_not_stay() {
    let mut versions = shop();
    versions.start(PRINTER, 2, View::After(SettingChange::Correction));
    versions.judge(PRINTER, false);
    assert_eq!(versions.start(PRINTER, 2, View::InUse), 2);

    versions.start(TILL, 2, View::NEWEST);
    for _ in 0..2 {
        versions.judge(TILL, false);
        assert_eq!(versions.start(TILL, 2, View::InUse), 1);
        let generation = versions.of(TILL).generation;
        assert!(versions.undo_revert(TILL, generation));
        assert_eq!(versions.start(TILL, 2, View::InUse), 2);
    }
}

#[test]
fn a_scheduled_run_follows_the_other_services_or_else_the_newest_value() {
    let mut versions = shop();
    versions.0.remove(&PRINTER);
    versions.add_with(SUCCESSOR, "report", 1, Terms { is_scheduled: true, ..Terms::default() });
    let run = |versions: &mut Versions| {
        versions.begin_start(SUCCESSOR, &"task".into());
        versions.start(SUCCESSOR, 3, View::InUse)
    };
    run(&mut versions);
    assert_eq!(run(&mut versions), 1);
    versions.start(TILL, 2, View::NEWEST);
    assert_eq!(run(&mut versions), 2);
    versions.0.remove(&TILL);
    assert_eq!(run(&mut versions), 3);
}

#[test]
fn a_template_fault_with_several_suspects_halts_nothing_and_ends_with_any_change() {
    let shared = |modify_index| {
        let entry = VariableEntry { path: "nomad/jobs/shop".into(), ..entries(&version(modify_index))[0].clone() };
        (Subject::Variable { namespace: "default".into(), path: entry.path.clone() }, Arc::new(Data::Variables(vec![entry])))
    };
    let mut versions = shop();
    let task = Text::from("task");
    versions.of(TILL).take(&task, &shared(1).0, &shared(1).1, View::InUse);
    let broken = [(subject(), version(2)), shared(2)];
    versions.refuse(TILL, &task, &broken);
    assert!(versions.of(TILL).status().given_up.iter().all(VariableVersion::is_of_site));
    assert!(versions.of(TILL).outdated_faults(&task, &broken).is_empty());
    assert_eq!(versions.of(TILL).outdated_faults(&task, &[(subject(), version(3)), shared(2)]).len(), 2);
}

#[test]
fn a_release_and_its_rollback_keep_the_former_value_if_the_new_one_cannot_be_rendered() {
    let mut versions = shop();
    let task = Text::from("task");
    versions.refuse(TILL, &task, &[(subject(), version(2))]);
    versions.add(SUCCESSOR, "till", 2);
    assert_eq!(versions.start(SUCCESSOR, 2, View::NEWEST), 2);
    assert!(versions.of(SUCCESSOR).choose("task", &subject(), &version(2), View::FormerOfSite) == version(1));
    versions.refuse_site_value(SUCCESSOR, &task);
    assert_eq!(versions.start(SUCCESSOR, 2, View::NEWEST), 1);
    assert!(versions.of(SUCCESSOR).tasks_to_restart().is_empty());
    let rollback = AllocId(4);
    versions.add_with(rollback, "till", 3, Terms { is_rollback: true, ..Terms::default() });
    assert_eq!(versions.start(rollback, 2, View::NEWEST), 1);
}
