//! Tests of plans and steps, and the services and files that they use.

mod additions;
mod binds;
mod ended;
mod history;
mod plans;
mod sites;
mod steps;
mod turns;
mod world;

use self::world::World;
use crate::{Change, Files, SubmittedJob};
use pannier_model::container::ONE_OFF_KEY;
use pannier_model::group::VolumeRequest;
use pannier_model::job::Periodic;
use pannier_model::project::PROJECT_KEY;
use pannier_model::task::VolumeMount;
use pannier_model::{ConfigValue, Job, JobType, TaskGroup, fixtures};

const PROJECT: &str = "shop";

/// The service with this name has a schedule.
const REPORT: &str = "report";

/// A service that is named after its image, such as `web:1`. The service `db` has a volume.
fn service(image: &str) -> TaskGroup {
    let (name, _) = image.split_once(':').unwrap();
    let mut group = fixtures::group(name, JobType::Service, 1);
    group.tasks[0].driver = "docker".into();
    group.tasks[0].config = ConfigValue::Map([("image".to_owned(), ConfigValue::String(image.to_owned()))].into());
    if name == "db" { with_volume(group, "shop_data") } else { group }
}

fn with_volume(mut group: TaskGroup, source: &str) -> TaskGroup {
    let request = VolumeRequest { name: "data".into(), kind: "host".into(), source: source.into(), create: true, ..Default::default() };
    group.volumes.insert("data".into(), request);
    group.tasks[0].volume_mounts =
        vec![VolumeMount { volume: "data".into(), destination: "/data".into(), read_only: false, propagation_mode: "".into() }];
    group
}

fn files(images: &[&str]) -> Files {
    files_of(images.iter().copied().map(service))
}

fn files_of(services: impl IntoIterator<Item = TaskGroup>) -> Files {
    let (scheduled, others): (Vec<_>, Vec<_>) = services.into_iter().partition(|group| *group.name == *REPORT);
    let meta = [(PROJECT_KEY.into(), PROJECT.into())].into();
    let mut jobs = vec![Job { groups: others.into(), meta, ..fixtures::job(PROJECT, JobType::Service, 1) }];
    jobs.extend(scheduled.into_iter().map(|group| Job {
        groups: vec![group].into(),
        meta: [(ONE_OFF_KEY.into(), PROJECT.into())].into(),
        periodic: Some(Periodic {
            enabled: true,
            specs: vec!["@daily".into()],
            prohibit_overlap: true,
            time_zone: "UTC".into(),
            max_running: None,
        }),
        ..fixtures::job("shop-run-report", JobType::Batch, 1)
    }));
    Files { jobs: jobs.into_iter().map(|job| SubmittedJob { job, source: None }).collect(), removes_orphans: true, ..Files::default() }
}

fn up(files: Files) -> Change {
    Change::Files(Box::new(files))
}

fn scale(service: &str, count: u32) -> Change {
    Change::Scale([(service.into(), count)].into())
}
