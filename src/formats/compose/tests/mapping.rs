use serde_json::{Value, json};

use super::{Directory, group, task, warnings};
use crate::WatchAction;

fn sources(group: &Value) -> Vec<&str> {
    group["Volumes"].as_object().unwrap().values().map(|volume| volume["Source"].as_str().unwrap()).collect()
}

/// The manual shows a Compose file, and the job that it becomes.
#[test]
fn the_example_of_the_manual_is_exact() {
    let manual = include_str!("../../../manual/compose.md");
    let block = |language: &str| manual.split_once(&format!("```{language}\n")).unwrap().1.split_once("```").unwrap().0;
    let project = Directory::new(block("yaml")).with(".env", "DB_PASSWORD=x").project();
    let text = project.jobspecs().remove(0).text;
    assert_eq!(text, block("hcl"));
    assert_eq!(pannier_jobspec::format::format(&text, "job").unwrap(), text);
    assert_eq!(warnings(&project), "");
}

#[test]
fn services_that_end_run_once() {
    let compose = "
services:
  web: {image: a, ports: [80], depends_on: {migrate: {condition: service_completed_successfully}, db: {condition: service_healthy}}}
  migrate: {image: a, restart: always}
  seed: {image: a, restart: 'no'}
  db: {image: a, restart: 'no'}
  retried: {image: a, restart: 'on-failure:3', x-pannier: {run_once: true}}
";
    let project = Directory::new(compose).project();
    assert_eq!(project.services.iter().map(|service| service.runs_once).collect::<Vec<_>>(), [false, true, false, false, true]);
    let restart = |name: &str| ["Attempts", "Mode"].map(|key| group(&project, name)["RestartPolicy"][key].clone());
    assert_eq!(json!([restart("web"), restart("db"), restart("retried")]), json!([[10, "delay"], [0, "fail"], [3, "fail"]]));
    let text = project.jobspecs().remove(0).text;
    assert!(text.contains("depends_on \"migrate\" {\n      condition = \"succeeded\"") && text.contains("healthcheck {}"), "{text}");
}

#[test]
fn servers_keep_their_files_and_are_no_steps() {
    let compose = "
services:
  db: {image: 'postgres:17', restart: 'no'}
  seed: {image: 'postgres:17', restart: 'no', depends_on: [db]}
";
    let project = Directory::new(compose).project();
    assert_eq!(project.services.iter().map(|service| service.runs_once).collect::<Vec<_>>(), [false, false]);
    for key in ["keep_rootfs", "keep_volumes", "stop_on_success"] {
        assert_eq!(json!(["db", "seed"].map(|name| task(&project, name)["Config"][key].clone())), json!([true, true]), "{key}");
    }
    assert!(project.warnings.is_empty(), "{}", warnings(&project));
}

#[test]
fn services_can_follow_their_images() {
    let compose = "
services:
  a: {image: a, x-pannier: {follow_image: true}}
  b: {image: a, x-pannier: {follow_image: {mode: notify, interval: 1h}}}
  c: {image: a, x-pannier: {follow_image: false}}
";
    let project = Directory::new(compose).project();
    let expected =
        json!([{"Mode": "deploy", "Interval": 300_000_000_000_u64}, {"Mode": "notify", "Interval": 3_600_000_000_000_u64}, null]);
    assert_eq!(json!(["a", "b", "c"].map(|name| task(&project, name)["FollowImage"].clone())), expected);
}

#[test]
fn volumes_are_named_and_shared() {
    let compose = "
services:
  a: {image: a, volumes: ['shared:/a', 'shared:/again:ro', 'own:/own', 'old:/old']}
  b: {image: a, volumes: ['shared:/b', 'own:/own:ro', 'forgotten:/f']}
  c: {image: a, scale: 2, volumes: [/cache]}
volumes:
  shared: {x-pannier: {backup: {target: 's3://b', keep_daily: 3}}}
  own: {name: mine, x-pannier: {capacity: 1GiB}}
  old: {external: true}
";
    let project = Directory::new(compose).project();
    let names: Vec<_> = project.volumes.iter().map(|volume| (volume.name.as_str(), volume.is_external)).collect();
    assert_eq!(names, [("shop_shared", false), ("mine", false), ("old", true), ("shop_forgotten", false), ("shop_c-cache", false)]);
    let [a, b, c] = ["a", "b", "c"].map(|name| group(&project, name)["Volumes"].clone());
    assert_eq!([&a["shared"]["AccessMode"], &b["shared"]["AccessMode"]], ["single-node-multi-writer"; 2]);
    assert_ne!(a["own"]["AccessMode"], "single-node-multi-writer");
    assert_eq!([&b["own"]["ReadOnly"], &c["c-cache"]["PerAlloc"]], [true; 2]);
    assert_eq!(a["shared"]["Backup"]["KeepDaily"], 3);
    assert!(warnings(&project).contains("\"forgotten\" is not declared"));
}

#[test]
fn a_volume_with_a_backup_may_have_readers_and_neighbours() {
    let compose = "
services:
  app: {image: a, volumes: ['media:/media', 'static:/static']}
  files: {image: a, volumes: ['media:/srv:ro']}
volumes:
  media: {x-pannier: {backup: 's3://b'}}
  static: {}
";
    let project = Directory::new(compose).project();
    assert_eq!(warnings(&project), "");
    assert_eq!(group(&project, "files")["Volumes"]["media"]["ReadOnly"], true);
}

#[test]
fn volumes_from_says_what_it_does_not_share() {
    let mut directory = Directory::new("services: {php: {image: php, volumes: [/uploads]}, web: {image: web, volumes_from: [php]}}");
    directory.options.target.is_of_cluster = true;
    assert!(warnings(&directory.project()).contains("`volumes_from` shares only the mounts in the file"));
}

#[test]
fn a_bind_becomes_files_a_volume_or_a_path_of_the_node() {
    let compose = "
services:
  a:
    image: a
    tmpfs: /run:size=1m,mode=755
    volumes:
      - ./site:/srv:ro
      - ./empty:/empty
      - ./missing/data:/data
      - ../files/data:/more
      - ${STORAGE:-/no/such}/app:/app
      - /no/such/media:/media:ro,rslave
      - /etc/localtime:/etc/localtime:ro
";
    let project =
        Directory::new(compose).with("site/css/a.css", "a {}\n").with("empty/.gitkeep", "").with_variable("TZ", "Asia/Tokyo").project();
    let mut volumes: Vec<String> = sources(&group(&project, "a")).into_iter().map(str::to_owned).collect();
    volumes.sort();
    assert_eq!(volumes, ["shop_bind-STORAGE-app", "shop_bind-empty", "shop_bind-files-data", "shop_bind-missing-data"]);
    let task = task(&project, "a");
    assert_eq!(task["Config"]["volumes"], json!(["local/binds/srv:/srv:ro", "/no/such/media:/media:ro,rslave"]));
    assert_eq!(task["Templates"][0]["DestPath"], "local/binds/srv/css/a.css");
    assert_eq!(task["Env"], json!({"TZ": "Asia/Tokyo"}));
    assert_eq!(task["Config"]["mount"][0]["tmpfs_options"][0], json!({"size": 1 << 20, "mode": 0o755}));
    assert_eq!(project.warnings.len(), 6, "{}", warnings(&project));
}

#[test]
fn names_ports_and_routes() {
    let compose = "
services:
  dns:
    image: a
    container_name: resolver
    ports: ['53:53/udp', '53:53/tcp']
    networks: {back: {aliases: [ns]}}
  web:
    image: a
    links: ['dns:linked']
    labels:
      - traefik.docker.network=proxy
      - traefik.http.routers.web.rule=Host(`a.test`)
      - traefik.http.routers.admin.rule=Host(`b.test`)
      - traefik.http.routers.admin.service=b
      - traefik.http.services.a.loadbalancer.server.port=80
      - traefik.http.services.b.loadbalancer.server.port=81
networks: {back: }
";
    let project = Directory::new(compose).project();
    assert_eq!(group(&project, "dns")["Networks"][0]["Aliases"], json!(["dns", "resolver", "linked", "ns"]));
    assert!(matches!(&project.services[0].ports[..], [port] if port.published == Some(53) && !port.is_udp));
    let services = group(&project, "web")["Services"].clone();
    assert_eq!([&services[0]["PortLabel"], &services[1]["PortLabel"]], ["p80", "p81"]);
    assert_eq!(services[0]["Tags"][1], "traefik.http.routers.web.rule=Host(`a.test`)");
    assert_eq!(services[1]["Tags"][1], "traefik.http.routers.admin.rule=Host(`b.test`)");
    let network = |name| task(&project, name)["Config"]["network"][0]["name"].clone();
    assert_eq!(["dns", "web"].map(network), ["shop_back", "shop_default"]);
}

#[test]
fn deploy_and_container_settings() {
    let compose = "
x-pannier: {node: one, constraints: [{attribute: '$${meta.rack}', value: r1}]}
services:
  a:
    image: a
    user: '1000:1000'
    cap_drop: [ALL]
    sysctls: [net.core.somaxconn=1024]
    ulimits: {nofile: {soft: 10, hard: 20}, nproc: 5}
    shm_size: 1.5g
    devices: ['/dev/kvm:/dev/vm']
    logging: {options: {max-size: 100m, max-file: '5'}}
    healthcheck: {start_period: 30m}
    deploy:
      replicas: 3
      resources: {limits: {memory: 1G}, reservations: {cpus: '0.5', devices: [{capabilities: [gpu], count: 1}]}}
      update_config: {parallelism: 2, failure_action: rollback, order: start-first}
      placement: {constraints: [node.labels.disk-type != hdd]}
  agent: {image: a, deploy: {mode: global}}
";
    let project = Directory::new(compose).project();
    assert_eq!(project.jobspecs().iter().map(|jobspec| jobspec.id.as_str()).collect::<Vec<_>>(), ["shop", "shop-global"]);
    let (group, task) = (group(&project, "a"), task(&project, "a"));
    let (update, config) = (&group["Update"], &task["Config"]);
    assert_eq!(json!([group["Count"], update["MaxParallel"], update["AutoRevert"], update["Canary"]]), json!([3, 2, true, 1]));
    assert_eq!(group["Constraints"][0]["LTarget"], "${meta.disk-type}");
    assert_eq!(json!([task["User"], task["Resources"]["CPU"], config["memory_hard_limit"]]), json!(["1000:1000", 500, 1024]));
    assert_eq!(json!([config["cap_drop"], config["shm_size"], config["ulimit"][0]["nofile"]]), json!([["all"], 3 << 29, "10:20"]));
}

#[test]
fn build_and_watch_are_passed_on() {
    let compose = "
services:
  web:
    build: {context: app, target: dev, args: [A=1, FROM_SHELL, UNSET], no_cache: true}
    develop:
      watch:
        - {action: sync+exec, path: app/src, target: /src, ignore: [tmp/], exec: {command: kill -HUP 1}}
";
    let directory = Directory::new(compose).with_variable("FROM_SHELL", "2");
    let project = directory.project();
    let service = project.services[0].clone();
    let (build, rule) = (service.build.unwrap(), &service.watch[0]);
    assert_eq!((service.image.as_str(), build.context), ("shop-web", directory.path("app").display().to_string()));
    assert_eq!(json!([build.args, build.flags]), json!([[["A", "1"], ["FROM_SHELL", "2"]], ["--no-cache"]]));
    assert_eq!((rule.action, &rule.path, rule.exec.len()), (WatchAction::SyncExec, &directory.path("app/src"), 3));
    assert_eq!(task(&project, "web")["Config"]["image"], "shop-web");
}

#[test]
fn each_route_keeps_its_hosts() {
    let routes = |ingress: &str| {
        let file = format!("services:\n  web:\n    image: web\n    x-pannier: {{hosts: [shop.test], port: 80, ingress: {ingress}}}\n");
        let blocks = group(&Directory::new(&file).project(), "web")["Services"][0]["Ingresses"].as_array().unwrap().clone();
        blocks.iter().map(|block| format!("{} {}", block["Hosts"], block["Redirect"].is_object())).collect::<Vec<_>>()
    };
    let www = "{hosts: [www.shop.test], redirect: {url: 'https://shop.test'}}";
    let expected = [r#"["shop.test"] false"#, r#"["www.shop.test"] true"#];
    assert_eq!(routes(www), expected);
    assert_eq!(routes(&format!("[{{tls: 'off'}}, {www}]")), expected);
    assert_eq!(routes("{path: /api}"), expected[..1]);
}

#[test]
fn the_variables_of_the_cluster_come_last_and_have_their_own_items() {
    let file = "services:\n  web:\n    image: web\n    environment: {PASSWORD: $A, B: $B, C: $C, URL: $URL}\n";
    let mut directory = Directory::new(file).with(".env", "B=of-file\nURL=at-$A\n").with_variable("C", "of-shell");
    directory.options.target.variables.0.extend(["A", "B", "C"].map(|name| (name.to_owned(), "stored".to_owned())));
    let errors = directory.errors();
    assert_eq!(errors.len(), 1, "{errors:?}");
    assert!(errors[0].contains("B of `.env` differs"), "{errors:?}");
    directory.options.env_files.push(".env".into());
    let project = directory.project();
    assert_eq!(
        task(&project, "web")["Env"],
        serde_json::json!({"PASSWORD": "stored", "B": "of-file", "C": "of-shell", "URL": "at-stored"})
    );
    assert!(project.variables[0].items.contains_key("project_A"));
    assert!(project.warnings.len() == 2 && warnings(&project).contains("B of `.env` or the shell replaces"));
}

#[test]
fn a_port_at_all_addresses_gets_a_warning_with_legacy_defaults() {
    let file = "services: {web: {image: web, ports: ['[::]:8080:80', '0.0.0.0:8081:81']}}";
    assert!(!warnings(&Directory::new(file).project()).contains("published only"));
    let project = Directory::new(&format!("x-pannier: {{defaults: legacy}}\n{file}")).project();
    assert_eq!(warnings(&project).matches("only on IPv4").count(), 1);
    assert_eq!(warnings(&project).matches("only at the node's main address").count(), 1);
}

#[test]
fn a_path_that_must_exist_does_not_become_an_empty_volume() {
    let bind = json!({"create_host_path": false, "propagation": "rslave"});
    let mount = json!({"type": "bind", "source": "${DISK}/db", "target": "/data", "bind": bind});
    let file = json!({"services": {"db": {"image": "postgres:17", "volumes": [mount]}}});
    let project = Directory::new(&file.to_string()).with_variable("DISK", "/missing").project();
    assert!(project.volumes.is_empty());
    let mount = &task(&project, "db")["Config"]["mount"][0];
    assert_eq!(mount["source"], "/missing/db");
    assert_eq!(mount["bind_options"][0]["propagation"], "rslave");
}

#[test]
fn shared_names_become_meta_of_the_job() {
    let file = |lines: &str| Directory::new(&format!("x-pannier:\n  share: [{lines}]\nservices:\n  web:\n    image: nginx\n"));
    let project = file("network shop_default with blog, host shop.test/wiki with wiki").project();
    assert_eq!(project.parsed_jobs[0].1.job.shares().flatten().count(), 2);
    assert!(warnings(&project).contains("has no host shop.test/wiki"));
    assert_eq!(file("network shop_default").errors().len(), 1);
}
