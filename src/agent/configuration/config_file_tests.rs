//! The configurations that result from files and flags.

use std::time::Duration;

use super::*;
use pannier_isolation::Capabilities;

/// Applies a file to a configuration. Returns the result, or everything that is wrong with the file.
fn with(config: &AgentConfig, text: &str) -> Result<AgentConfig, String> {
    let mut config = config.clone();
    let problems = apply_text(&mut config, text, "agent", &Ignored::in_data_dir(None));
    if problems.is_empty() { Ok(config) } else { Err(problems.iter().map(|problem| problem.render(false)).collect()) }
}

fn read(text: &str) -> Result<AgentConfig, String> {
    with(&AgentConfig::default(), text)
}

#[test]
fn two_commands_form_a_cluster() {
    let load = |args: AgentArgs| load(&args).unwrap();
    let first = load(AgentArgs { server: true, bootstrap: true, ..AgentArgs::default() });
    assert_eq!((first.bind_addr().to_string().as_str(), first.data_dir.as_deref()), ("0.0.0.0", Some(Path::new("/var/lib/pannier"))));
    let joining = load(AgentArgs { client: true, retry_join: vec!["10.0.0.1".to_owned()], ..AgentArgs::default() });
    assert_eq!((joining.bind_addr().to_string().as_str(), joining.problems()), ("127.0.0.1", Vec::new()));
    let alone = load(AgentArgs { server: true, client: true, ..AgentArgs::default() });
    assert!(alone.bind_addr().is_loopback() && !alone.is_clustered());
    assert_eq!(load(AgentArgs { dev: true, ..AgentArgs::default() }).data_dir, None);
}

#[test]
fn a_dev_agent_is_server_and_node_whatever_its_files_are_for() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("agent.conf");
    fs::write(
        &path,
        "ports { rpc = 5647 }\nclient { enabled = false }\nserver {\n bootstrap_expect = 3\n retry_join = [\"10.0.0.9\"]\n}\n",
    )
    .unwrap();
    let dev = AgentArgs { dev: true, config: vec![path], ..AgentArgs::default() };
    let config = load(&dev).unwrap();
    assert_eq!((config.server.enabled, config.client.enabled, config.is_clustered(), config.problems()), (true, true, false, Vec::new()));
    // A dev agent that others can reach is part of a cluster, like any other agent.
    let reachable = load(&AgentArgs { bind: Some("0.0.0.0".to_owned()), ..dev }).unwrap();
    assert_eq!((reachable.is_clustered(), reachable.problems()), (true, Vec::new()));
}

#[test]
fn a_written_limit_also_applies_to_root() {
    let grants = |setting: &str| {
        let config = read(&format!("plugin \"docker\" {{\nconfig {{\n{setting}\n}}\n}}\n")).unwrap();
        config.plugin.docker.config.operator_privileges
    };
    assert!(grants("pids_limit = 9"));
    for setting in ["allow_privileged = false", "allow_caps = [\"chown\"]", "allow_seccomp_profiles = true", "volumes { enabled = false }"]
    {
        assert!(!grants(setting), "{setting}");
    }
}

#[test]
fn later_files_win() {
    let first = read(r#"{"datacenter": "a", "client": {"enabled": true, "reserved": {"memory": 64}}}"#).unwrap();
    let config = with(&first, r#"{"datacenter": "b", "server": {"heartbeat_grace": "3s"}}"#).unwrap();
    assert_eq!((config.datacenter.as_str(), config.client.enabled, config.client.reserved.memory), ("b", true, 64));
    assert_eq!(config.server.heartbeat_grace, Duration::from_secs(3));
}

#[test]
fn blocks_may_be_written_in_many_ways() {
    for text in [
        r#"{"plugin": [{"raw_exec": [{"config": [{"enabled": true}]}]}]}"#,
        r#"{"plugin": {"raw_exec": {"config": {"enabled": "true"}}}}"#,
        "plugin \"raw_exec\" {\n  config { enabled = true }\n}",
        "plugin raw_exec { config { \"enabled\" = \"true\" } }",
        "client { options = { \"driver.raw_exec.enable\" = \"1\" } }",
    ] {
        assert!(read(text).unwrap().plugin.raw_exec.config.enabled, "{text}");
    }
    let text =
        "client { meta { slots = 12, ssd = true, \"rack\" = \"r1\" } }\nserver { bootstrap_expect = \"3\" }\nports { http = \"5646\" }";
    let config = read(text).unwrap();
    let meta: Vec<(&str, &str)> = config.client.meta.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    assert_eq!(
        (meta, config.server.bootstrap_expect, config.ports.http),
        (vec![("rack", "r1"), ("slots", "12"), ("ssd", "true")], 3, 5646)
    );
}

#[test]
fn options_of_drivers_are_settings_of_their_plugins() {
    let text = r#"
        client {
          options = {
            "docker.privileged.enabled"  = "true"
            "docker.volumes.enabled"     = "1"
            "docker.cleanup.image"       = "false"
            "docker.cleanup.image.delay" = "30m"
            "docker.auth.config"         = "/root/.docker/config.json"
            "driver.allowlist"           = "docker"
          }
        }
        plugin "docker" {
          config {
            gc {
              image = true
            }
          }
        }
    "#;
    let config = read(text).unwrap();
    let docker = &config.plugin.docker.config;
    assert!(docker.allow_privileged && docker.volumes.enabled && docker.gc.image, "the block has precedence: {docker:?}");
    assert_eq!(
        (docker.gc.image_delay, docker.auth.config.as_deref()),
        (Duration::from_secs(1800), Some(Path::new("/root/.docker/config.json")))
    );
    assert!(config.unused.is_empty() && !config.client.driver_allowlist.is_empty());
}

#[test]
fn keys_of_the_first_release_are_accepted() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/agent.hcl");
    let text = fs::read_to_string(path).unwrap();
    assert!(read(&text).unwrap_err().contains("cannot obey `tls_cipher_suites`"), "a new machine refuses what it cannot obey");
    let mut config = AgentConfig::default();
    assert!(apply_text(&mut config, &text, "agent", &Ignored::All).is_empty());
    assert_eq!(config.problems(), Vec::<String>::new());
    assert!(!config.tls.http && !config.needs_token() && config.server.encrypt.is_some());
    assert_eq!(config.servers_in_files(), ["10.0.0.3:4647", "10.0.0.4", "10.0.0.6", "10.0.0.2", "10.0.0.5"]);
    assert_eq!((config.server.job_gc_interval, config.server.job_max_count), (Duration::from_secs(360), 100));
    assert_eq!((config.client.reserved.reserved_ports.as_slice(), config.client.device.len()), ([22, 8500, 8501, 8502].as_slice(), 1));
    let raw_exec = &config.plugin.raw_exec.config;
    assert_eq!((raw_exec.enabled, raw_exec.denied_host_uids.as_slice()), (true, [0..=0, 500..=999].as_slice()));
    let without_effect = ["telemetry", "server.raft_protocol", "server.rejoin_after_leave", "acl.token_ttl"];
    for name in without_effect {
        assert!(config.unused.iter().any(|unused| unused.starts_with(name)), "{name}: {:?}", config.unused);
    }
}

#[test]
fn drivers_are_set_up() {
    let exec = r#"{"plugin": {"exec": [{"config": [{"allow_caps": ["chown"], "default_pid_mode": "host"}]}]}, "client": {"chroot_env": {"/opt/bin": "/bin"}}}"#;
    let config = read(exec).unwrap();
    assert_eq!(config.plugin.exec.config.allow_caps.names(), ["chown"]);
    assert_eq!((config.plugin.java.config.allow_caps.names().len(), config.client.chroot_env.len()), (13, 1));
    let listed = r#"{"client": {"device": {"acme/fpga/X1": [{"ids": ["0", "1"], "attributes": [{"memory": "8 GiB", "lanes": 16}]}]}}}"#;
    let devices = read(listed).unwrap().client.device;
    let (name, device) = devices.first_key_value().unwrap();
    assert_eq!((name.kind.as_str(), device.ids.len(), device.attributes["lanes"].as_str()), ("fpga", 2, "16"));
}

#[test]
fn dockers_options_are_nomads() {
    let with = |config: &str| read(&format!("{{\"plugin\": {{\"docker\": {{\"config\": {config}}}}}}}"));
    let text = r#"{"allow_privileged": true, "allow_caps": ["all"], "auth": {"config": "/etc/docker.json", "helper": "ecr-login"},
        "endpoint": "unix:///var/run/docker.sock", "gc": {"image_delay": "10m", "container": "false"}, "pids_limit": 100,
        "registry": {"lab:5000": {"plain_http": true, "username": "a", "password": "b"}}, "volumes": {"enabled": true, "selinuxlabel": "z"}}"#;
    let config = with(text).unwrap();
    assert_eq!(config.unused, ["plugin.docker.config.endpoint"]);
    let docker = &config.plugin.docker.config;
    assert!(docker.allow_privileged && docker.volumes.enabled && docker.gc.image && docker.allow_caps == Capabilities::ALL);
    assert_eq!((docker.gc.image_delay, docker.pids_limit), (Duration::from_secs(600), 100));
    let registries = docker.registries();
    assert_eq!(registries.credential_helper.as_deref(), Some("ecr-login"));
    assert!(registries.registries["lab:5000"].credentials.is_some() && !format!("{docker:?}").contains("\"b\""));
    for (wrong, wanted) in [
        (r#"{"volumes": {"enable": true}}"#, "volumes.enable: there is no such name"),
        (r#"{"gc": {"image_delay": "soon"}}"#, "gc.image_delay"),
        (r#"{"registry": {"lab": {"username": "a"}}}"#, "registry.lab: needs both"),
        (r#"{"allow_caps": ["net_wrong"]}"#, "net_wrong"),
        (r#"{"oci_runtime": "crun"}"#, "oci_runtime: must be"),
    ] {
        let problem = with(wrong).unwrap_err();
        assert!(problem.contains(wanted), "{problem}");
    }
}

#[test]
fn limits_of_artifacts_are_nomads() {
    let text = r#"{"client": {"artifact": {"http_max_size": "2 GiB", "git_timeout": "5m", "set_environment_variables": "A, B",
        "disable_artifact_inspection": true}}}"#;
    let options = read(text).unwrap().client.artifact;
    assert_eq!((options.http_max_size, options.git_timeout.as_secs()), (2 << 30, 300));
    assert_eq!(options.set_environment_variables, ["A", "B"]);
}

#[test]
fn later_files_add_to_maps_and_servers() {
    let first = read("client {\n meta { a = 1 }\n servers = [\"10.0.0.1\"]\n}\nlog_rotate_duration = \"1h\"\n").unwrap();
    let config = with(&first, "client {\n meta { b = 2 }\n servers = [\"10.0.0.2\"]\n}\nlog_file = \"/var/log/a\"\n").unwrap();
    assert_eq!((config.client.meta.len(), config.servers_in_files()), (2, vec!["10.0.0.1".to_owned(), "10.0.0.2".to_owned()]));
    assert_eq!(config.log_file().map(|log| log.max_age), Some(Duration::from_secs(3600)));
}

#[test]
fn everything_wrong_is_told_at_once_with_its_line() {
    let text = "datacentre = \"a\"\nserver {\n  heartbeat_grace = \"soon\"\n  bootstrap_expect = \"lots\"\n  encrypt = \"secret\"\n}\nclient {\n  servers = 3\n}\n";
    let problems = read(text).unwrap_err();
    for expected in [
        "agent:1:14: error: datacentre: there is no such name here; did you mean `datacenter`?",
        "agent:3:21: error: server.heartbeat_grace: ",
        "agent:4:22: error: server.bootstrap_expect: must be a whole number from 0 on, not \"lots\"",
        "agent:5:13: error: server.encrypt: ",
        "agent:8:13: error: client.servers: must be a list, not 3",
    ] {
        assert!(problems.contains(expected), "{expected}\n{problems}");
    }
    assert!(!without_secrets(&problems).contains("\"secret\""), "{problems}");
}

#[test]
fn rejections_say_why() {
    for (text, wanted) in [
        (r#"{"client": {"device": {"fpga": {"ids": ["0"]}}}}"#, "client.device.fpga: the label must be \"vendor/type/model\""),
        (r#"{"client": {"device": {"acme/fpga/": {"ids": ["0"]}}}}"#, "must not be empty"),
        (r#"{"client": {"device": {"acme/fpga/X1": {"ids": []}}}}"#, "name every device once"),
        (r#"{"client": {"device": {"acme/fpga/X1": {"ids": ["0", "0"]}}}}"#, "name every device once"),
        (r#"{"client": {"device": {"acme/fpga/X1": {"idz": ["0"]}}}}"#, "idz: there is no such name"),
        (r#"{"client": {"device": {"acme/fpga/X1": {"ids": ["0"], "attributes": 3}}}}"#, "attributes: must be an object, not 3"),
        (
            r#"{"plugin": {"java": [{"config": [{"allow_caps": ["chwon"]}]}]}}"#,
            "plugin.java.config.allow_caps: unknown capability \"chwon\"",
        ),
        (r#"{"client": {"artifact": {"http_max_size": "much"}}}"#, "client.artifact.http_max_size: \"much\" is not a size"),
        (r#"{"client": {"artifact": {"file_source_dirs": ["srv"]}}}"#, "srv is not an absolute path"),
        (r#"{"server": {"oidc_issuer": "cluster"}}"#, "server.oidc_issuer: \"cluster\" is not an address"),
        (r#"{"tls": {"verify_https_client": true}, "acl": {"enabled": false}}"#, "tls.verify_https_client"),
        (r#"{"client": {"host_network": {"public": {}}}}"#, "client.host_network.public: needs a `cidr`"),
        (r#"{"client": {"network_interface": "{{ GetMyInterface }}"}}"#, "there is no function \"GetMyInterface\""),
    ] {
        let problem = read(text).unwrap_err();
        assert!(problem.contains(wanted), "{text}: {problem}");
    }
}

#[test]
fn addresses_may_be_names_and_templates() {
    let text = "bind_addr = \"{{ GetInterfaceIP \\\"lo\\\" }}\"\nadvertise { rpc = \"localhost\" }\naddresses { http = \"0.0.0.0\" }\nlog_file = \"/var/log/\"\nlog_rotate_max_files = -1\n";
    let config = read(text).unwrap();
    assert!(config.bind_addr().is_loopback() && config.advertise.rpc.is_some_and(|address| address.ip().is_loopback()));
    assert_eq!((config.http_addresses(), config.rpc_address().port()), (vec!["0.0.0.0:4646".parse().unwrap()], 4647));
    assert_eq!(config.log_file().map(|log| (log.path, log.max_files)), Some((PathBuf::from("/var/log/"), 0)));
}

#[test]
fn the_api_may_have_several_addresses() {
    let addresses = |text: &str| read(&format!("addresses {{ http = \"{text}\" }}")).map(|config| config.http_addresses());
    let expected = ["127.0.0.1:4646", "10.0.0.5:4646"].map(|address| address.parse().unwrap());
    assert_eq!(addresses("127.0.0.1 10.0.0.5").unwrap(), expected);
    assert_eq!(addresses("{{ GetInterfaceIP \\\"lo\\\" }} 10.0.0.5").unwrap(), expected);
    assert!(read("addresses { http = \"127.0.0.1 10.0.0.5\" }").unwrap().is_clustered());
    assert!(!read("server { enabled = true }\naddresses { http = \"127.0.0.1 ::1\" }").unwrap().is_clustered());
    for text in ["addresses { rpc = \"127.0.0.1 10.0.0.5\" }", "bind_addr = \"127.0.0.1 10.0.0.5\""] {
        let problem = read(text).unwrap_err();
        assert!(problem.contains("there is more than one address in \"127.0.0.1 10.0.0.5\": name one"), "{problem}");
    }
}

#[test]
fn with_acl_enabled_an_agent_alone_has_tokens() {
    let config = read("server { enabled = true }\nacl { enabled = true }").unwrap();
    assert!(config.needs_token_on_loopback() && config.needs_token() && config.is_clustered() && !config.is_reachable());
    let default = read("server { enabled = true }").unwrap();
    assert!(!default.needs_token_on_loopback() && default.needs_token() && !default.is_clustered());
}

#[test]
fn host_volumes_must_be_there() {
    let problems = |volumes: &str| match with(&AgentConfig::dev(), &format!("{{\"client\": {{\"host_volume\": {volumes}}}}}")) {
        Ok(config) => config.problems(),
        Err(problem) => vec![problem],
    };
    assert_eq!(problems(r#"{"certs": [{"path": "/etc", "read_only": true}], "all": {"path": "/"}}"#), Vec::<String>::new());
    for (volume, wanted) in [
        (r#"{"path": "/no/such/directory"}"#, "client.host_volume \"v\": /no/such/directory: No such file"),
        (r#"{"path": "srv"}"#, "path must be absolute"),
        (r#"{"read_only": true}"#, "client.host_volume.v: `path` is missing"),
        (r#"{"path": "/", "readonly": true}"#, "readonly: there is no such name here; did you mean `read_only`?"),
        (r#"[{"path": "/"}, {"path": "/etc"}]"#, "`path` is there twice"),
    ] {
        let found = problems(&format!("{{\"v\": {volume}}}"));
        assert!(found.len() == 1 && found[0].contains(wanted), "{wanted}: {found:?}");
    }
}
