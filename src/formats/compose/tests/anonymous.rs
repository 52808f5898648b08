//! The generations of the volume of a mount without a source.

use super::{Directory, group};

const FILE: &str = "services: {a: {image: a, volumes: ['/srv:/app', /app/modules, /data]}}";
const FIRST: [&str; 2] = ["shop_a-app-modules", "shop_a-data"];

fn sources(directory: &Directory) -> [String; 2] {
    let volumes = &group(&directory.project(), "a")["Volumes"];
    ["a-app-modules", "a-data"].map(|label| volumes[label]["Source"].as_str().unwrap().to_owned())
}

/// A project whose job names the first generations.
fn deployed(is_stopped: bool) -> Directory {
    let mut directory = Directory::new(FILE);
    let text = directory.project().jobspecs().remove(0).text;
    let mut job = pannier_jobspec::parse_hcl(&text, "job", &Default::default()).unwrap().job;
    job.stop = is_stopped;
    directory.options.target.note_job(&job);
    directory.options.target.is_of_cluster = true;
    directory
}

#[test]
fn down_renews_only_a_mount_inside_a_bind() {
    assert_eq!(sources(&deployed(false)), FIRST);
    assert_eq!(sources(&deployed(true)), ["shop_a-app-modules.renewed-2", "shop_a-data"]);
}

#[test]
fn the_volume_of_a_failed_renewal_is_never_used_again() {
    let mut directory = deployed(false);
    directory.options.target.volumes.insert("shop_a-data.renewed-2".to_owned());
    assert_eq!(sources(&directory), FIRST);
    directory.options.renewed_services = vec!["a".to_owned()];
    assert_eq!(sources(&directory), ["shop_a-app-modules.renewed-2", "shop_a-data.renewed-3"]);
}

#[test]
fn several_generations_without_a_job_are_refused() {
    let mut directory = Directory::new(FILE);
    directory.options.target.volumes.extend(["shop_a-data", "shop_a-data.renewed-2"].map(str::to_owned));
    assert!(directory.errors()[0].contains("which of these volumes"));
}
