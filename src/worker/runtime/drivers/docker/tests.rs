//! Problems that are found before a job is registered.

use super::*;

fn text(text: &str) -> ConfigValue {
    ConfigValue::String(text.to_owned())
}

fn texts(texts: &[&str]) -> ConfigValue {
    ConfigValue::List(texts.iter().map(|item| text(item)).collect())
}

fn block(pairs: &[(&str, ConfigValue)]) -> ConfigValue {
    ConfigValue::List(vec![map(pairs)])
}

fn map(pairs: &[(&str, ConfigValue)]) -> ConfigValue {
    ConfigValue::Map(pairs.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect())
}

fn problems(pairs: &[(&str, ConfigValue)]) -> Vec<String> {
    let pairs: Vec<_> = [("image", text("redis:7"))].into_iter().chain(pairs.iter().cloned()).collect();
    Settings::read(&map(&pairs)).1.iter().map(ToString::to_string).collect()
}

#[test]
fn every_supported_key_is_accepted() {
    let yes = ConfigValue::Bool(true);
    let good = [
        ("args", texts(&["a"])),
        ("auth", block(&[("username", text("a")), ("password", text("${secret}")), ("server_address", text("b"))])),
        ("auth_soft_fail", yes.clone()),
        ("cap_add", texts(&["NET_BIND_SERVICE"])),
        ("cap_drop", texts(&["all"])),
        ("cgroupns", text("private")),
        ("command", text("a")),
        ("container_exists_attempts", ConfigValue::Int(5)),
        ("cpu_cfs_period", ConfigValue::Int(50_000)),
        ("cpu_hard_limit", yes.clone()),
        ("cpuset_cpus", text("0-2,5")),
        ("devices", block(&[("host_path", text("/dev/fuse")), ("cgroup_permissions", text("mrw"))])),
        ("dns_options", texts(&["ndots:1"])),
        ("dns_search_domains", texts(&["lan"])),
        ("dns_servers", texts(&["10.0.0.1", "${attr.unique.network.ip-address}"])),
        ("entrypoint", texts(&["/init"])),
        ("extra_hosts", texts(&["db:10.0.0.1", "six:::1", "node=host-gateway", "a b.lan.:10.0.0.2"])),
        ("force_pull", yes.clone()),
        ("group_add", texts(&["audio"])),
        ("healthcheck", block(&[("test", text("true"))])),
        ("healthchecks", block(&[("disable", yes.clone())])),
        ("hostname", text("web-1.lan")),
        ("image_pull_timeout", text("10m")),
        ("init", yes.clone()),
        ("interactive", yes.clone()),
        ("ipc_mode", text("shareable")),
        ("labels", block(&[("a", text("b"))])),
        ("load", text("redis.tar")),
        (
            "logging",
            block(&[
                ("type", text("json-file")),
                ("config", block(&[("max-size", text("10MiB")), ("labels", text("team")), ("max-file", ConfigValue::Int(3))])),
            ]),
        ),
        ("memory_hard_limit", ConfigValue::Int(512)),
        ("mount", block(&[("type", text("tmpfs")), ("target", text("/x"))])),
        ("mounts", block(&[("type", text("bind")), ("target", text("/y")), ("source", text("local"))])),
        ("network_mode", text("host")),
        ("oom_score_adj", ConfigValue::Int(100)),
        ("pid_mode", text("private")),
        ("pids_limit", ConfigValue::Int(100)),
        ("port_map", block(&[("db", ConfigValue::Int(6379))])),
        ("ports", texts(&["db"])),
        ("privileged", ConfigValue::Bool(false)),
        ("keep_rootfs", ConfigValue::Bool(false)),
        ("readonly_rootfs", yes.clone()),
        ("runtime", text("nvidia")),
        ("security_opt", texts(&["no-new-privileges", "apparmor=unconfined", "seccomp=unconfined", "label=type:spc_t", "label:disable"])),
        ("shm_size", ConfigValue::Int(1 << 20)),
        ("sysctl", block(&[("net.core.somaxconn", text("1024"))])),
        ("tty", yes.clone()),
        ("ulimit", block(&[("nofile", text("1024:2048")), ("nproc", ConfigValue::Int(100)), ("core", text("-1"))])),
        ("userns_mode", text("host")),
        ("uts_mode", text("private")),
        ("volumes", texts(&["local/x:/x:ro", "/srv:/srv"])),
        ("work_dir", text("/srv")),
    ];
    assert_eq!(problems(&good), Vec::<String>::new());
}

#[test]
fn what_is_wrong_or_needs_docker_is_named_with_its_key() {
    for (key, value) in [
        ("image", text("Redis")),
        ("auth", block(&[("username", text("a"))])),
        ("cap_add", texts(&["net_wrong"])),
        ("cpu_cfs_period", ConfigValue::Int(5)),
        ("cpuset_cpus", text("3-1")),
        ("devices", block(&[("host_path", text("fuse"))])),
        ("devices", block(&[("host_path", text("/dev/fuse")), ("cgroup_permissions", text("r"))])),
        ("dns_servers", texts(&["dns.lan"])),
        ("extra_hosts", texts(&["db"])),
        ("hostname", text("a b")),
        ("ipc_mode", text("container:x")),
        ("ipv4_address", text("10.0.0.9")),
        ("logging", block(&[("config", block(&[("max-age", text("x"))]))])),
        ("mac_address", text("02:42:ac:11:65:43")),
        ("mount", block(&[("type", text("bind"))])),
        ("network_aliases", texts(&["db"])),
        ("network_mode", text("backend")),
        ("oom_score_adj", ConfigValue::Int(-5)),
        ("pid_mode", text("hots")),
        ("port_map", block(&[("db", text("redis"))])),
        ("runtime", text("runsc")),
        ("security_opt", texts(&["seccomp=/profile.json"])),
        ("storage_opt", block(&[("size", text("1G"))])),
        ("ulimit", block(&[("files", text("1"))])),
        ("ulimit", block(&[("nofile", text("2:1"))])),
        ("userns_mode", text("keep-id")),
        ("volume_driver", text("pxd")),
        ("volumes", texts(&["/srv"])),
        ("work_dir", text("srv")),
        ("comand", text("a")),
    ] {
        let found = problems(&[(key, value.clone())]);
        assert!(found.len() == 1 && found[0].starts_with(&format!("config.{key}")), "{key} = {value:?}: {found:?}");
    }
    let both = problems(&[("hostname", text("web")), ("uts_mode", text("host"))]);
    assert!(both[0].contains("uts_mode"), "{both:?}");
}

#[test]
fn an_image_is_required() {
    let found = Settings::read(&ConfigValue::Null).1;
    assert_eq!(found.iter().map(ToString::to_string).collect::<Vec<_>>(), ["config: the docker driver needs `image`"]);
}
