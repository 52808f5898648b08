//! `security_opt` and `pids_limit`.

use super::{Directory, task};

#[test]
fn root_grants_privileges_only_where_they_are_needed_and_others_keep_them() {
    let mut directory = Directory::new("services: {vpn: {image: a, cap_add: [NET_ADMIN]}, web: {image: a, devices: [/dev/null]}}\n");
    assert!(task(&directory.project(), "vpn")["Config"]["operator_privileges"].is_null());
    directory.options.target.grants_privileges = true;
    let project = directory.project();
    let granted = task(&project, "vpn")["Config"].clone();
    assert_eq!((granted["operator_privileges"].as_bool(), granted["operator_paths"].as_bool()), (Some(true), Some(false)));
    assert!(task(&project, "web")["Config"]["operator_privileges"].is_null());
    assert!(project.warnings.iter().all(|warning| !warning.message.contains("capability")));

    directory.options.target.grants_privileges = false;
    directory.options.target.privileged_services.insert("vpn".to_owned());
    assert_eq!(task(&directory.project(), "vpn")["Config"], granted);
    directory.options.target.variables.0.insert("TAG".to_owned(), "1".to_owned());
    let directory = directory.with("compose.yaml", "services: {vpn: {image: 'a:${TAG}', privileged: true}}\n");
    assert!(directory.errors()[0].contains("TAG is stored in the cluster"));
}

#[test]
fn a_seccomp_profile_is_sent_with_the_job() {
    let directory = Directory::new("services:\n  web:\n    image: nginx\n    security_opt: ['seccomp:./profile.json']\n");
    assert!(directory.errors()[0].contains("does not exist"));
    let directory = directory.with("profile.json", "[]");
    assert!(directory.errors()[0].contains("not a seccomp profile"));
    let project = directory.with("profile.json", r#"{ "defaultAction": "SCMP_ACT_LOG" }"#).project();
    assert_eq!(task(&project, "web")["Config"]["security_opt"][0], r#"seccomp={"defaultAction":"SCMP_ACT_LOG"}"#);
}

#[test]
fn a_negative_limit_of_processes_lifts_the_default() {
    let project = Directory::new("services:\n  web:\n    image: nginx\n    pids_limit: -1\n").project();
    assert_eq!(task(&project, "web")["Config"]["pids_limit"], 4_194_304);
}
