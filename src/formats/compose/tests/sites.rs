//! Projects with `sites`, and the order of global services.

use super::{Directory, warnings};
use pannier_model::Job;

const SERVICES: &str = "services: {db: {image: db}, till: {image: till, depends_on: [db]}}";

fn only_job(text: &str) -> Job {
    let jobspecs = Directory::new(text).project().jobspecs();
    assert_eq!(jobspecs.len(), 1);
    pannier_jobspec::parse_hcl(&jobspecs[0].text, "job", &Default::default()).unwrap().job
}

#[test]
fn sites_give_one_system_job_with_its_order_and_stages() {
    assert!(only_job(&format!("{SERVICES}\nx-pannier: {{sites: all}}")).is_project_at_sites());
    let stages = "[{name: pilot, sites: [b], windows: [], observe: 4h}, {name: others, approval: true}]";
    let job = only_job(&format!("{SERVICES}\nx-pannier: {{sites: [b, a], windows: ['02:00-05:00'], stages: {stages}}}"));
    assert!(job.constraints.iter().any(|constraint| &*constraint.right == "a,b"));
    assert_eq!(job.group("till").unwrap().depends_on.len(), 1);
    let staging = job.staging.as_ref().unwrap();
    assert!(staging.windows_of(&staging.stages[0]).is_empty());
    assert_eq!(staging.windows_of(&staging.stages[1]).len(), 1);
    assert!(staging.stages[1].approval);
}

#[test]
fn settings_that_do_not_suit_sites_are_refused() {
    for (settings, expected) in [
        ("windows: ['02:00-05:00']", "needs `sites`"),
        ("sites: []", "must be `all`"),
        ("sites: all, node: a", "cannot be combined"),
        ("sites: all, stages: [{percent: 5}]", "needs `name`"),
    ] {
        let errors = Directory::new(&format!("{SERVICES}\nx-pannier: {{{settings}}}")).errors().concat();
        assert!(errors.contains(expected), "{settings}: {errors}");
    }
}

#[test]
fn services_that_would_not_find_each_other_are_refused() {
    let services = "services: {till: {image: till}, db: {image: db, deploy: {placement: {constraints: [node.labels.role == office]}}}}";
    let errors = Directory::new(&format!("{services}\nx-pannier: {{sites: all}}")).errors().concat();
    assert!(errors.contains("must run on the same nodes"), "{errors}");
}

#[test]
fn global_services_of_an_earlier_project_keep_their_job() {
    let services = SERVICES.replace("{image", "{deploy: {mode: global}, image");
    let [docker, legacy] = ["docker", "legacy"].map(|defaults| format!("{services}\nx-pannier: {{defaults: {defaults}}}"));
    assert!(!warnings(&Directory::new(&docker).project()).contains("a global service"));
    assert_eq!(only_job(&docker).group("till").unwrap().depends_on.len(), 1);
    assert!(only_job(&legacy).group("till").unwrap().depends_on.is_empty());
}

#[test]
fn a_scheduled_service_is_a_group_that_shares_the_volumes() {
    let db = "db: {image: db, volumes: ['data:/data']}";
    let report = "report: {image: report, volumes: ['data:/data'], depends_on: [db], x-pannier: {schedule: '0 3 * * *'}}";
    let text = format!("services: {{{db}, {report}}}\nvolumes: {{data: {{}}}}\nx-pannier: {{sites: all}}");
    let job = only_job(&text);
    let group = job.group("report").unwrap();
    let schedule = group.tasks[0].node_schedule().unwrap();
    assert_eq!((schedule.crons().collect::<Vec<_>>(), schedule.time_zone()), (vec!["0 3 * * *"], None));
    assert_eq!(group.depends_on.len(), 1);
    assert!(group.volumes.values().all(|volume| &*volume.access_mode == "single-node-multi-writer"));
    assert!(Directory::new(&text.replace("0 3 * * *", "0 3")).errors().concat().contains("has 2 fields"));
}

#[test]
fn services_at_sites_reserve_little_unless_they_are_deployed_with_more() {
    let text = format!("{SERVICES}\nx-pannier: {{sites: all}}");
    let mut job = only_job(&text);
    let requested = job.groups[0].requested();
    assert_eq!((requested.memory.0, requested.disk.0), (16, 150));
    job.groups.iter_mut().filter(|group| &*group.name == "db").for_each(|group| group.ephemeral_disk = Default::default());
    let mut directory = Directory::new(&text);
    directory.options.target.note_job(&job);
    let jobspecs = directory.project().jobspecs();
    let again = pannier_jobspec::parse_hcl(&jobspecs[0].text, "job", &Default::default()).unwrap().job;
    assert_eq!(["db", "till"].map(|name| again.group(name).unwrap().requested().memory.0), [64, 16]);
}

#[test]
fn a_deployed_service_keeps_its_memory_if_both_rules_give_the_same_disk() {
    let text = "services: {db: {image: db, logging: {options: {max-size: 50m, max-file: '5'}}}}\nx-pannier: {sites: all}";
    for memory in [16, 64] {
        let mut job = only_job(text);
        job.groups[0].tasks[0].resources.memory.0 = memory;
        let mut directory = Directory::new(text);
        directory.options.target.note_job(&job);
        let jobspecs = directory.project().jobspecs();
        let again = pannier_jobspec::parse_hcl(&jobspecs[0].text, "job", &Default::default()).unwrap().job;
        assert_eq!(again.groups[0].requested(), job.groups[0].requested());
    }
}

#[test]
fn an_absolute_path_in_the_project_is_that_path_at_the_sites_unless_it_is_deployed_otherwise() {
    let with_mount = |directory: Directory, source: &str, mode: &str| {
        let text =
            format!("services: {{till: {{image: till, volumes: ['{source}:/out:{mode}']}}}}\nx-pannier: {{sites: all, binds: volumes}}");
        directory.with("compose.yaml", text)
    };
    let job = |directory: &Directory| {
        pannier_jobspec::parse_hcl(&directory.project().jobspecs()[0].text, "job", &Default::default()).unwrap().job
    };
    for mode in ["rw", "ro"] {
        let directory = Directory::new("").with("out/receipt", "1");
        let path = directory.path("out").display().to_string();
        let directory = with_mount(directory, "./out", mode);
        let sent = job(&directory);
        let mut directory = with_mount(directory, &path, mode);
        let mounted = job(&directory);
        assert_eq!(mounted.groups[0].tasks[0].node_mounts().len(), 1, "{mode}");
        assert_eq!(sent.groups[0].tasks[0].node_mounts().len(), 0, "{mode}");
        for deployed in [sent, mounted] {
            directory.options.target = Default::default();
            directory.options.target.note_job(&deployed);
            assert_eq!(job(&directory).groups[0].tasks[0].node_mounts(), deployed.groups[0].tasks[0].node_mounts(), "{mode}");
        }
    }
}
