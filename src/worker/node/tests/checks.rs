//! Services whose checks pass and fail.

use tokio::net::TcpListener;

use super::*;
use pannier_model::AllocationUpdate;
use pannier_model::endpoint::ServiceStatus;
use pannier_model::service::CheckRestart;

/// A job whose service is checked by TCP connections to this port on the machine.
fn checked(port: u16, change: impl FnOnce(&mut Job)) -> Assignment {
    let mut service = testing::checked_service(&port.to_string());
    service.address = "127.0.0.1".into();
    service.checks[0].kind = "tcp".into();
    let mut job = testing::service_job("web");
    job.groups[0].services.push(service);
    change(&mut job);
    testing::assignment_of(job)
}

fn status(update: &AllocationUpdate) -> Option<ServiceStatus> {
    update.endpoints.services.first().map(|service| service.status)
}

#[tokio::test]
async fn a_deployment_waits_for_checks_and_the_registry_knows_them() {
    let machine = Machine::new();
    let node = machine.boot().await;
    // A free port on which nothing listens.
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    drop(socket);
    let min_healthy_time = Duration::from_millis(10);
    let mut web = checked(address.port(), |job| {
        job.groups[0].update = Some(UpdateStrategy { min_healthy_time, ..UpdateStrategy::default() });
    });
    Arc::make_mut(&mut web.allocation).deployment = Some(DeploymentId(1));
    machine.servers.assign(std::slice::from_ref(&web));
    let update = machine.servers.update(web.allocation.id, |update| status(update) == Some(ServiceStatus::Critical)).await;
    assert_eq!(update.health, None, "it runs long enough, and is no good");

    let _responses = TcpListener::bind(address).await.unwrap();
    let update = machine.servers.update(web.allocation.id, |update| update.health.is_some()).await;
    assert_eq!((update.health.unwrap().healthy, status(&update)), (true, Some(ServiceStatus::Passing)));
    let messages: Vec<String> = update.task_states["task"].events.iter().map(|event| event.message.to_string()).collect();
    let of_check = |text: &str| messages.iter().filter(|message| message.contains(text)).count();
    assert_eq!((of_check("check\" is critical"), of_check("check\" is passing")), (1, 1), "{messages:?}");
    let checks = node.alloc_checks(web.allocation.id).await.unwrap();
    assert_eq!((checks.len(), &*checks[0].service, checks[0].status), (1, "shop", ServiceStatus::Passing));
    node.shutdown(true).await;
}

#[tokio::test]
async fn what_fails_for_too_long_is_restarted_as_a_failure() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = socket.local_addr().unwrap().port();
    drop(socket);
    let web = checked(port, |job| {
        let restart = CheckRestart { limit: 1, grace: Duration::ZERO, ignore_warnings: false };
        job.groups[0].services[0].checks[0].check_restart = Some(restart);
    });
    machine.servers.assign(std::slice::from_ref(&web));
    // One restart, as the restart policy allows.
    let update = machine.reported(&web, AllocClientStatus::Failed).await;
    let state = &update.task_states["task"];
    assert_eq!((state.restarts, machine.runtime.launched().len()), (1, 2));
    assert!(state.events.iter().any(|event| &*event.message == "healthcheck: check \"service: \"shop\" check\" unhealthy"), "{state:?}");
    node.shutdown(false).await;
}
