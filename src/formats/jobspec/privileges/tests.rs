use super::*;
use crate::{VariableSources, parse_hcl};

const BRIDGE: &str = "network {\n mode = \"bridge\"\n}";

/// Each privilege with its key in the task.
fn uses(group: &str, driver: &str, config: &str, task: &str) -> String {
    let text =
        format!("job \"j\" {{\ngroup \"g\" {{\n{group}\ntask \"t\" {{\ndriver = {driver:?}\nconfig {{\n{config}\n}}\n{task}\n}}\n}}\n}}");
    let job = parse_hcl(&text, "job.hcl", &VariableSources::default()).unwrap_or_else(|problems| panic!("{text}: {problems:?}")).job;
    let describe = |found: Use| match found.privilege {
        Privilege::Variable(path) => path,
        other => format!("{other:?} {}", found.place.trim_start_matches("group[g].task[t].")),
    };
    of_job(&job, None).into_iter().map(describe).collect::<Vec<_>>().join(", ")
}

#[test]
fn an_ordinary_container_needs_nothing() {
    let config = r#"image = "nginx:${meta.version}"
        ports = ["http"]
        privileged = false
        cap_add = ["NET_BIND_SERVICE", "CAP_CHOWN"]
        security_opt = ["no-new-privileges", "seccomp=builtin"]
        volumes = ["local/a:/etc/a", "../alloc/b:/b:ro", "/secrets/c:/${NOMAD_TASK_NAME}"]
        mount {
          type = "tmpfs"
          target = "/tmp"
        }
        mount {
          target = "/data"
        }"#;
    let task = "user = \"root\"\nartifact {\n source = \"https://example.org/${attr.cpu.arch}\"\n}";
    assert_eq!(uses("network {\n port \"http\" {}\n}", "docker", config, task), "");
    assert_eq!(uses(BRIDGE, "docker", "network_mode = \"host\"", ""), "");
}

#[test]
fn an_own_certificate_is_a_variable_of_the_job() {
    let group =
        |tls| format!("network {{\nport \"p\" {{}}\n}}\nservice {{\nport = \"p\"\ningress {{\nhosts = [\"a.test\"]\ntls = {tls:?}\n}}\n}}");
    assert_eq!(["tls/shop", "private"].map(|tls| uses(&group(tls), "docker", "", "")), ["tls/shop", ""]);
}

#[test]
fn only_a_route_to_a_static_port_is_a_privilege() {
    let network = "network {\nport \"fixed\" {\nstatic = 5432\n}\nport \"free\" {}\n}";
    let group = |port| format!("{network}\nservice {{\nname = \"s\"\nport = {port:?}\ningress {{\nhosts = [\"a.test\"]\n}}\n}}");
    assert_eq!(["fixed", "free"].map(|port| uses(&group(port), "docker", "", "")), ["RouteToStaticPort group[g].service[s].port", ""]);
}

#[test]
fn a_volume_that_the_job_creates_needs_both_rights() {
    let found = uses("volume \"v\" {\ntype = \"host\"\nsource = \"db\"\ncreate = true\n}", "docker", "", "");
    assert!(found.contains("HostVolume { name: \"db\"") && found.contains("CreateVolume group[g].volume[v].create"), "{found}");
}

#[test]
fn the_volume_of_one_instance_also_counts_by_its_common_name() {
    let found = uses("volume \"v\" {\ntype = \"host\"\nsource = \"db[0]\"\n}", "docker", "", "");
    assert!(found.contains("\"db[0]\"") && found.contains("\"db\""), "{found}");
}

#[test]
fn each_way_out_of_a_container_is_found_also_if_it_is_computed() {
    for (privilege, key, values) in [
        ("Privileged", "privileged", &["true", r#""true""#, r#""${meta.a}""#][..]),
        ("Privileged", "cap_add", &[r#"["sys_admin"]"#, r#"["all"]"#, r#"["${meta.a}"]"#]),
        ("Privileged", "devices", &[r#"[{ host_path = "/dev/fuse" }]"#]),
        ("Privileged", "security_opt", &[r#"["seccomp=unconfined"]"#, r#"["seccomp:{}"]"#, r#"["apparmor=unconfined"]"#]),
        ("Privileged", "pid_mode", &[r#""host""#]),
        ("Privileged", "ipc_mode", &[r#""ho${meta.a}""#]),
        ("HostNetwork", "network", &[r#"[{ name = "a", node_route = true }]"#]),
        ("HostNetwork", "network_mode", &[r#""host""#, r#""${meta.a}""#]),
        ("HostPaths", "volumes", &[r#"["/etc:/a"]"#, r#"["../../a:/a"]"#, r#"["/alloc/../../a:/a"]"#, r#"["local/${meta.a}:/a"]"#]),
        ("HostPaths", "volumes", &["[\"data:/a\"]\nvolume_driver = \"local\""]),
        ("HostPaths", "mounts", &[r#"[{ type = "bind", source = "/", target = "/a" }]"#, r#"[{ source = "data", target = "/a" }]"#]),
        ("HostPaths", "mounts", &[r#"[{ target = "/a", volume_options = { driver_config = { options = { device = "/" } } } }]"#]),
    ] {
        for value in values {
            assert_eq!(uses("", "docker", &format!("{key} = {value}"), ""), format!("{privilege} config.{key}"), "{value}");
        }
    }
}

#[test]
fn processes_and_machines_are_limited_by_network_user_and_files() {
    let artifact = |source: &str| format!("artifact {{\n source = {source:?}\n}}");
    let template = |perms: &str| format!("template {{\n destination = \"local/a\"\n data = \"a\"\n perms = {perms:?}\n}}");
    for (group, driver, config, task, expected) in [
        ("", "raw_exec", "", "", "RawExec driver"),
        ("", "exec", "", "", "HostNetwork driver"),
        (BRIDGE, "exec", "", "", ""),
        (BRIDGE, "java", "", "user = \"root\"", "Privileged user"),
        (BRIDGE, "exec", "cap_add = [\"dac_override\"]", "", "Privileged config.cap_add"),
        (BRIDGE, "exec", "", artifact("git::/srv/a").as_str(), "HostPaths artifact[0].source"),
        (BRIDGE, "exec", "", artifact("${meta.a}").as_str(), "HostPaths artifact[0].source"),
        (BRIDGE, "exec", "", template("4755").as_str(), "Privileged template[0].perms"),
        (BRIDGE, "docker", "", template("2755").as_str(), "Privileged template[0].perms"),
        (BRIDGE, "exec", "", template("0755").as_str(), ""),
        (BRIDGE, "qemu", "image_path = \"local/a.img\"", "", ""),
        (BRIDGE, "qemu", "cdrom = \"/srv/a.iso\"\nbridge = \"br0\"", "", "HostPaths config.cdrom, LanBridge config.bridge"),
        ("", "vm", "cdrom = \"local/a.iso\"\nbridge = \"br0\"\nscreen = true", "", "LanBridge config.bridge"),
        (BRIDGE, "vm", "image_path = \"/srv/a.img\"\nargs = [\"-s\"]", "", "Privileged config.args, HostPaths config.image_path"),
    ] {
        assert_eq!(uses(group, driver, config, task), expected, "{driver} {config} {task}");
    }
}

#[test]
fn variables_are_found_by_their_paths_and_a_computed_path_is_any_path() {
    let template = |data: &str| format!("template {{\n destination = \"local/a\"\n data = {data:?}\n}}\n");
    let with_vault = |data: &str| format!("vault {{\n env = false\n disable_file = true\n}}\n{}", template(data));
    let secret = |path: &str| format!("secret \"s\" {{\n provider = \"vault\"\n path = {path:?}\n}}");
    for (task, expected) in [
        (template(r#"{{ nomadVar (env "A") }}{{ secret "secret/db" }}"#), ""),
        (template(r#"{{ key "app/level" }}{{ env "A" | keyOrDefault "db/port" }}{{ "x/y" | keyExists }}"#), "kv/app, kv/db, kv/x"),
        (template(r#"{{ define "a" }}{{ range tree "app" }}{{ end }}{{ end }}"#), "kv/app, kv/app/*"),
        (template(r#"{{ if true }}{{ print (key (env "A")) }}{{ end }}"#), "kv, kv/*"),
        (template(r#"{{ "a" | print "b" | key }}"#), "kv, kv/*"),
        ("template {\n destination = \"local/a\"\n source = \"local/b\"\n}".to_owned(), "kv, kv/*"),
        ("vault {}".to_owned(), "secret/*"),
        (with_vault(r#"{{ (secret "secret/data/db").Data }}"#), "secret/db"),
        (with_vault(r#"{{ secret (env "A") }}"#), "*"),
        (secret("secret/data/db"), "secret/db"),
        (secret("secret/${meta.a}"), "*"),
        ("identity {\n name = \"a\"\n aud = [\"pannier/secrets\"]\n}".to_owned(), "secret/*"),
    ] {
        assert_eq!(uses("", "docker", "", &task), expected, "{task}");
    }
}

#[test]
fn a_task_that_runs_without_apparmor_can_be_deployed_again() {
    let job = |option: &str| {
        let text = format!(
            "job \"j\" {{\ngroup \"g\" {{\ntask \"t\" {{\ndriver = \"docker\"\nconfig {{\nsecurity_opt = [{option:?}]\n}}\n}}\n}}\n}}"
        );
        parse_hcl(&text, "job.hcl", &VariableSources::default()).unwrap().job
    };
    let unconfined = job("apparmor=unconfined");
    assert_eq!(of_job(&unconfined, Some(&unconfined)), []);
    assert_eq!(of_job(&unconfined, Some(&job("no-new-privileges"))).len(), 1);
}

fn container_job(config: &str) -> Job {
    let text = format!("job \"j\" {{\ngroup \"g\" {{\ntask \"t\" {{\ndriver = \"docker\"\nconfig {{\n{config}\n}}\n}}\n}}\n}}");
    parse_hcl(&text, "job.hcl", &VariableSources::default()).unwrap().job
}

#[test]
fn only_a_route_for_the_same_literal_address_can_be_deployed_again() {
    let job = |address: &str, is_routed: bool| container_job(&format!("network = [{{ address = {address:?}, node_route = {is_routed} }}]"));
    for (former, was_routed, address, is_needed) in [
        ("192.0.2.1", true, "192.0.2.1", false),
        ("192.0.2.1", true, "192.0.2.2", true),
        ("192.0.2.1", false, "192.0.2.1", true),
        ("${meta.a}", true, "${meta.a}", true),
    ] {
        let found = of_job(&job(address, true), Some(&job(former, was_routed)));
        assert_eq!(!found.is_empty(), is_needed, "{former} {was_routed} {address}");
    }
}

#[test]
fn any_unconfined_or_computed_security_option_is_a_privilege() {
    for option in ["systempaths=unconfined", "label=type:unconfined_t", "${meta.a}"] {
        assert_eq!(uses("", "docker", &format!("security_opt = [{option:?}]"), ""), "Privileged config.security_opt", "{option}");
    }
}

#[test]
fn harmless_networks_and_sources_of_a_container_need_nothing() {
    for config in [
        r#"network_mode = "bridge""#,
        r#"volumes = ["data:/a"]"#,
        "volumes = [\"local/data:/a\"]\nvolume_driver = \"local\"",
        r#"mounts = [{ type = "bind", source = "local/a", target = "/a" }]"#,
        r#"mounts = [{ type = "tmpfs", source = "tmpfs", target = "/a" }]"#,
    ] {
        assert_eq!(uses("", "docker", config, ""), "", "{config}");
    }
    assert_eq!(uses("", "mock_driver", "", ""), "");
}

#[test]
fn a_computed_key_counts_as_the_key_that_needs_the_most_rights() {
    let computed = || ConfigValue::Map([("${meta.a}".to_owned(), ConfigValue::Bool(true))].into());
    let with = |key: &str, value: ConfigValue| ConfigValue::Map([(key.to_owned(), ConfigValue::List(vec![value]))].into());
    for (config, expected) in [
        (computed(), Privilege::Privileged),
        (with("mount", computed()), Privilege::HostPaths),
        (with("mount", with("volume_options", computed())), Privilege::HostPaths),
    ] {
        let mut job = container_job("");
        job.groups[0].tasks[0].config = config;
        assert!(of_command(&job.groups[0].tasks[0]).contains(&expected), "{expected:?}");
    }
}

#[test]
fn a_machine_may_read_from_its_volume_unless_the_path_is_computed() {
    let group = format!("{BRIDGE}\nvolume \"v\" {{\ntype = \"host\"\nsource = \"disks\"\n}}");
    let mount = "volume_mount {\nvolume = \"v\"\ndestination = \"/disks\"\n}";
    for (path, is_needed) in [("/disks/a.img", false), ("/disks/${meta.a}", true), ("/srv/a.img", true)] {
        let found = uses(&group, "qemu", &format!("image_path = {path:?}"), mount);
        assert_eq!(found.contains("HostPaths"), is_needed, "{path}");
    }
}

#[test]
fn a_path_may_go_up_as_far_as_it_has_gone_down() {
    assert_eq!(uses("", "docker", r#"volumes = ["local/../../alloc/a:/a"]"#, ""), "");
    assert_eq!(uses("", "docker", r#"volumes = ["local/../../../a:/a"]"#, ""), "HostPaths config.volumes");
}
