//! Services and templates: what a node reports of its tasks' services, and what it writes to their files.

use super::*;
use pannier_model::AssignedPort;
use pannier_model::service::{Service, ServiceProvider};
use pannier_rpc::node_data::{CatalogueEntry, Data, Subject};

const LIST: &str = "{{ range service \"api\" }}{{ .Address }}:{{ .Port }} {{ else }}nobody{{ end }}";

fn assignment_with(change: impl FnOnce(&mut Job)) -> Assignment {
    let mut web = testing::assignment("web");
    change(Arc::make_mut(&mut web.job));
    web
}

fn service(name: &str, port: &str) -> Service {
    Service {
        name: name.into(),
        provider: ServiceProvider::Consul,
        port_label: port.into(),
        tags: vec!["v${NOMAD_ALLOC_INDEX}".into()],
        canary_tags: Vec::new(),
        meta: Default::default(),
        canary_meta: Default::default(),
        ingress: Vec::new(),
        allow: None,
        virtual_port: None,
        address_mode: "auto".into(),
        address: "".into(),
        task: "".into(),
        on_update: "".into(),
        checks: Vec::new(),
    }
}

fn api() -> Subject {
    Subject::Service { name: "api".into(), namespace: None }
}

fn instances(ports: &[u16]) -> Data {
    let entry = |port: &u16| CatalogueEntry {
        id: port.to_string().into(),
        name: "api".into(),
        namespace: "default".into(),
        tags: Vec::new(),
        address: "10.0.0.1".into(),
        port: *port,
        datacenter: "dc1".into(),
        status: "passing".into(),
        is_fallback: false,
        meta: Default::default(),
        node: "n1".into(),
        node_id: "1".into(),
        node_address: "10.0.0.1".into(),
        job: "api".into(),
        allocation: port.to_string().into(),
    };
    Data::Instances(ports.iter().map(entry).collect())
}

#[tokio::test]
async fn services_are_reported_while_their_tasks_run() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let mut web = assignment_with(|job| {
        job.groups[0].services = vec![service("web", "http")];
        job.groups[0].tasks[0].services = vec![service("admin", "9000")];
    });
    let port = AssignedPort { label: "http".into(), value: 20_001, to: 0, host_ip: "10.0.0.7".into(), shared: false };
    Arc::make_mut(&mut web.allocation).ports = vec![port].into();
    machine.servers.assign(std::slice::from_ref(&web));
    let update = machine.servers.update(web.allocation.id, |update| !update.endpoints.services.is_empty()).await;
    let shown: Vec<_> =
        update.endpoints.services.iter().map(|found| (&*found.name, &*found.address, found.port, &*found.tags[0])).collect();
    let own = node.node().attributes["unique.network.ip-address"].to_string();
    assert_eq!(shown, [("web", "10.0.0.7", 20_001, "v0"), ("admin", &own, 9000, "v0")]);
    assert!(update.endpoints.services.iter().all(|found| !found.keeps_traffic), "0.9 can read the report");

    machine.runtime.running("task").await.exit(1);
    machine.runtime.running("task").await.exit(1);
    assert_eq!(machine.reported(&web, AllocClientStatus::Failed).await.endpoints.services, []);
    node.shutdown(false).await;
}

#[tokio::test]
async fn an_instance_passes_no_checks_while_its_machine_shuts_down() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let web = testing::assignment("web");
    machine.servers.assign(std::slice::from_ref(&web));
    assert!(machine.reported(&web, AllocClientStatus::Running).await.endpoints.passes_checks());
    node.halt().await;
    machine.servers.update(web.allocation.id, |update| !update.endpoints.passes_checks()).await;
}

#[tokio::test]
async fn a_template_waits_for_its_data_and_follows_it() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let web = assignment_with(|job| {
        job.groups[0].tasks[0].templates =
            vec![Template { change_mode: "signal".into(), change_signal: "sigusr1".into(), ..template(LIST) }];
    });
    machine.servers.assign(std::slice::from_ref(&web));
    let file = node.alloc_dir(web.allocation.id);
    assert!(machine.runtime.launched().is_empty(), "nothing is known of the service yet");
    drop(file);
    machine.servers.data.send_modify(|data| drop(data.insert(api(), (1, instances(&[1, 2])))));
    let task = machine.runtime.running("task").await;
    let file = node.alloc_dir(web.allocation.id).unwrap().join("task/local/x");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "10.0.0.1:1 10.0.0.1:2 ");

    machine.servers.data.send_modify(|data| drop(data.insert(api(), (2, instances(&[2])))));
    machine.reported(&web, AllocClientStatus::Running).await;
    let signalled = |update: &pannier_model::AllocationUpdate| kinds(update, "task").iter().any(|kind| kind == "Signaling");
    machine.servers.update(web.allocation.id, signalled).await;
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "10.0.0.1:2 ");
    assert_eq!(machine.runtime.launched().len(), 1);
    drop(task);
    node.shutdown(false).await;
}

#[tokio::test]
async fn a_changed_template_restarts_its_task_also_under_the_next_agent() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let web = assignment_with(|job| {
        job.groups[0].tasks[0].templates =
            vec![Template { change_mode: "restart".into(), env: true, ..template("COUNT={{ len (service \"api\") }}") }];
    });
    machine.servers.data.send_modify(|data| drop(data.insert(api(), (1, instances(&[1])))));
    machine.servers.assign(std::slice::from_ref(&web));
    machine.runtime.running("task").await;
    machine.reported(&web, AllocClientStatus::Running).await;
    node.shutdown(false).await;

    // Data that did not change in the meantime restarts nothing.
    let node = machine.boot().await;
    machine.servers.data.send_modify(|data| drop(data.insert(api(), (2, instances(&[1, 2])))));
    let restarted = machine.servers.update(web.allocation.id, |update| update.task_states["task"].restarts == 1).await;
    assert!(kinds(&restarted, "task").iter().any(|kind| kind == "Restart Signaled"));
    machine.runtime.running("task").await;
    assert_eq!(machine.runtime.launched().len(), 2);
    node.shutdown(false).await;
}
