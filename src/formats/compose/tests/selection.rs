//! Named services, shared volumes, and what returns after a reboot.

use super::*;

fn names(project: &Project) -> Vec<&str> {
    project.services.iter().map(|service| service.name.as_str()).collect()
}

#[test]
fn a_selection_has_no_problems_of_other_services_and_the_groups_of_the_whole() {
    let valid = "services:
      db: {image: db}
      migrate: {image: app, depends_on: [db]}
      web: {image: app, ports: ['80:80'], depends_on: {migrate: {condition: service_completed_successfully}}}\n";
    let whole = Directory::new(valid).project();
    let other =
        "      debug: {image: app, ports: ['80:80'], volumes: ['a:b:c:d'], depends_on: [typo], network_mode: 'container:x', colour: red}";
    let mut directory = Directory::new(&format!("{valid}{other}"));
    assert_eq!(directory.errors().len(), 5);
    for (named, selected) in [("web", &["db", "migrate", "web"][..]), ("migrate", &["db", "migrate"])] {
        directory.options.services = vec![named.to_owned()];
        let project = directory.project();
        assert_eq!(names(&project), selected);
        assert!(project.inactive_services.contains(&"debug".to_owned()));
        assert_eq!(group(&project, "migrate"), group(&whole, "migrate"));
    }
    directory.options.services = vec!["debug".to_owned()];
    assert_eq!(directory.errors().len(), 4);
    directory.options.only_lists = true;
    assert_eq!(names(&directory.project()), ["db", "migrate", "web", "debug"]);
}

#[test]
fn start_first_is_obeyed_on_a_shared_volume() {
    for (worker, declaration, is_obeyed) in [
        ("{image: other}", "{}", false),
        ("{image: other}", "{x-pannier: {shared: true}}", true),
        ("{image: other, volumes: ['uploads:/media']}", "{}", false),
        ("{image: app, volumes: ['uploads:/media:ro']}", "{}", false),
        ("{image: app, volumes: ['uploads:/media']}", "{}", true),
        ("{image: app, volumes: ['uploads:/media']}", "{x-pannier: {shared: false}}", false),
    ] {
        let web = "{image: app, volumes: ['uploads:/media'], deploy: {update_config: {order: start-first}}}";
        let project = Directory::new(&format!("services: {{web: {web}, worker: {worker}}}\nvolumes: {{uploads: {declaration}}}")).project();
        assert_eq!(group(&project, "web")["Update"]["Canary"] == 1, is_obeyed, "{worker} {declaration}");
        assert_eq!(warnings(&project).contains("`order` has no effect"), !is_obeyed, "{worker} {declaration}");
        // A rollback comes to the same result.
        let job = &project.parsed_jobs[0].1.job;
        assert_eq!(job.shares_data(job.group("web").unwrap(), "shop_uploads"), is_obeyed, "{worker} {declaration}");
    }
}

#[test]
fn a_service_that_does_not_restart_is_not_repeated_unless_it_is_needed_or_was_deployed_so() {
    let mut directory = Directory::new(
        "services: {mailing: {image: a}, cache: {image: a}, web: {image: a, restart: always, depends_on: [cache]}, old: {image: a}}",
    );
    directory.options.target.returning_services.insert("old".to_owned());
    let project = directory.project();
    let once = project.parsed_jobs[0].1.job.groups.iter().filter(|group| group.runs_at_most_once());
    assert_eq!(once.map(|group| &*group.name).collect::<Vec<_>>(), ["mailing"]);
}
