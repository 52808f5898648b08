//! Prints the steps that the operator of this cluster must take for an upgrade.
//!
//! The steps come from the manual in the running command. A dry run does not execute the new program, which may be for another processor.

use std::io;

use super::Program;
use super::features::Survey;
use super::members::Member;
use super::report::Report;
use super::steps::{self, Step};
use crate::output::note;
use pannier_client::Client;
use pannier_util::version::VERSION;

pub async fn print_steps(client: &Client, members: &[Member], program: &Program, report: &Report) -> io::Result<()> {
    let steps = steps_of_cluster(client, members).await;
    report.manual_steps(&steps)?;
    if !is_running_program(program) {
        note(&format!("This command knows the steps up to version {VERSION}. For a later version, run the dry run with the new program."));
    }
    Ok(())
}

async fn steps_of_cluster(client: &Client, members: &[Member]) -> Vec<Step> {
    let Some(oldest) = members.iter().filter_map(|member| member.release).min() else { return Vec::new() };
    let mut steps = steps::since(oldest);
    let mut survey = Survey::new(client);
    for feature in steps::features(&steps) {
        match survey.users_of(feature).await {
            Ok(Some(names)) => {
                steps.iter_mut().filter(|step| step.feature == Some(feature)).for_each(|step| step.affected.clone_from(&names));
            }
            Ok(None) => steps.retain(|step| step.feature != Some(feature)),
            Err(error) => note(&format!("Some steps may not apply, because the servers do not tell what the cluster uses: {error}")),
        }
    }
    steps
}

fn is_running_program(program: &Program) -> bool {
    std::env::current_exe().and_then(std::fs::read).is_ok_and(|own| own[..] == program.content[..])
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::super::affected::JobTrait;
    use super::super::features::Feature;
    use super::super::members;
    use super::*;
    use pannier_client::ClientOptions;
    use pannier_client::loopback::{FakeResponse, agent};
    use pannier_util::version::Release;

    async fn steps_with(response_for: fn(&str) -> FakeResponse) -> Vec<Step> {
        let (address, _) = agent(response_for).await;
        let client = Client::new(ClientOptions { address, token: None, namespace: None, region: None, tls: None });
        let members = members::all(&client, "new", "x86_64", &BTreeMap::new()).await.unwrap();
        steps_of_cluster(&client, &members).await
    }

    fn oldest_release(steps: &[Step]) -> Option<Release> {
        steps.iter().map(|step| step.release).min()
    }

    /// One server of 0.17 that uses no feature.
    fn empty_cluster(path: &str) -> FakeResponse {
        let body = match path {
            "/v1/operator/autopilot/health" => r#"{"Healthy": true, "Servers": [{"ID": "s", "Healthy": true, "Leader": true}]}"#,
            "/v1/agent/program" => r#"{"Version": "0.17.0+218ef15", "Processor": "x86_64"}"#,
            _ => "[]",
        };
        (200, vec![body])
    }

    #[tokio::test]
    async fn steps_for_unused_features_are_left_out() {
        let steps = steps_with(empty_cluster).await;
        assert_eq!(oldest_release(&steps), Some(Release(17)));
        assert_eq!(steps::features(&steps), BTreeSet::new());
    }

    #[tokio::test]
    async fn a_node_that_is_down_adds_the_steps_of_its_release() {
        let steps = steps_with(|path| match path {
            "/v1/nodes" => (200, vec![r#"[{"ID": "n", "Status": "down", "PannierVersion": "0.16.0"}]"#]),
            "/v1/sites" => (200, vec![r#"[{"Name": "shop-17"}]"#]),
            "/v1/volumes" => (200, vec![r#"[{"ID": "v", "Standby": {}}]"#]),
            _ => empty_cluster(path),
        })
        .await;
        assert_eq!(oldest_release(&steps), Some(Release(16)));
        assert_eq!(steps::features(&steps), BTreeSet::from([Feature::Site, Feature::Standby]));
    }

    #[tokio::test]
    async fn a_step_names_what_it_concerns() {
        let steps = steps_with(|path| {
            let body = match path {
                "/v1/jobs" => {
                    r#"[{"ID": "web", "Namespace": "shop"}, {"ID": "db", "Namespace": "shop"}, {"ID": "web/1", "ParentID": "web"}]"#
                }
                "/v1/job/web" => {
                    r#"{"ID": "web", "Namespace": "shop", "TaskGroups": [{"Name": "g", "Tasks": [
                        {"Name": "t", "Driver": "exec", "Artifacts": [{"GetterSource": "s3://acme/web"}]}]}]}"#
                }
                "/v1/job/db" => {
                    r#"{"ID": "db", "Namespace": "shop", "TaskGroups": [{"Name": "g", "Tasks": [{"Name": "t"}],
                        "Networks": [{"Mode": "bridge", "DynamicPorts": [{"Label": "sql", "To": 5432}]}],
                        "Services": [{"Name": "db", "PortLabel": "sql", "Connect": {"SidecarService": {}}}]}]}"#
                }
                "/v1/volumes/backups" => r#"[{"Namespace": "shop", "Name": "db", "GeneratedPasswordVariable": "backup/generated"}, {}]"#,
                "/v1/acl/auth-methods" => r#"[{"Name": "ci"}, {"Name": "sso"}]"#,
                "/v1/acl/auth-method/ci" => r#"{"Config": {"OIDCDiscoveryURL": "https://gitlab.com"}}"#,
                "/v1/acl/auth-method/sso" => r#"{"Config": {"OIDCDiscoveryURL": "https://sso.example.org"}}"#,
                _ => return empty_cluster(path),
            };
            (200, vec![body])
        })
        .await;
        let affected = |feature| steps.iter().find(|step| step.feature == Some(feature)).map(|step| step.affected.join(" "));
        assert_eq!(affected(Feature::OfJobs(JobTrait::Artifacts)).as_deref(), Some("shop/web"));
        assert_eq!(affected(Feature::OfJobs(JobTrait::ProtectedPort)).as_deref(), Some("shop/db"));
        assert_eq!(affected(Feature::OfJobs(JobTrait::ReadOnlyVolume)), None);
        assert_eq!(affected(Feature::GeneratedPassword).as_deref(), Some("shop/db"));
        assert_eq!(affected(Feature::PublicIssuer).as_deref(), Some("ci"));
    }

    #[tokio::test]
    async fn steps_stay_if_the_servers_do_not_tell_whether_they_apply() {
        let steps = steps_with(|path| if path == "/v1/sources" { (403, vec!["Permission denied"]) } else { empty_cluster(path) }).await;
        assert_eq!(steps::features(&steps), BTreeSet::from([Feature::GitSource]));
    }

    #[tokio::test]
    async fn the_second_release_is_recognised_although_it_reports_the_first_version() {
        let steps = steps_with(|path| match path {
            "/v1/agent/program" => (200, vec![r#"{"Version": "0.1.0", "Processor": "x86_64"}"#]),
            _ => empty_cluster(path),
        })
        .await;
        assert_eq!(oldest_release(&steps), Some(Release(3)));
    }
}
