//! A standby that is needed for the quorum.

use super::super::requests::{self, Refusal};
use super::super::takeover::Step;
use super::fixture::{MINUTE, PRIMARY, SPARE, STANDBY, Site, register_node};
use super::protection::choose;
use pannier_model::NodeId;
use pannier_model::download::DownloadStatus;
use pannier_model::standby::{BTRFS_ATTRIBUTE, KEEPER_ATTRIBUTE, LossEnd, TakeoverKind};

fn site_with_servers(servers: &[NodeId]) -> Site {
    let mut site = Site::new();
    site.indispensable = servers.iter().map(|id| site.state.node(*id).unwrap().name.to_string()).collect();
    site.update_status();
    site
}

fn assert_force_is_advised(site: &Site) {
    let problem = site.standby().problem.clone().unwrap();
    assert!(problem.contains("`pannier volume failover -force data`"), "{problem}");
}

#[test]
fn a_standby_that_the_quorum_needs_takes_over_only_by_force() {
    for servers in [&[STANDBY][..], &[STANDBY, SPARE]] {
        let mut site = site_with_servers(servers);
        assert!(site.standby().waives_lease());
        assert_force_is_advised(&site);
        site.pass_in_silence(MINUTE);
        site.update_status();
        assert_eq!(site.step(), None);
        assert_force_is_advised(&site);
        assert!(matches!(site.request_switch(), Err(Refusal::MayStillWrite { .. })));
        site.request(|situation| requests::force(situation, None)).unwrap();
        site.stop_instance();
        site.promote();
        assert_eq!(site.standby().failovers[0].loss.unwrap().end, LossEnd::Open);
    }
}

#[test]
fn more_servers_make_the_failover_automatic_once_the_primary_has_heard_of_it() {
    for has_heard in [false, true] {
        let mut site = site_with_servers(&[STANDBY]);
        site.indispensable.clear();
        site.update_status();
        assert!(!site.standby().waives_lease());
        site.seen.is_followed = has_heard;
        site.update_status();
        site.pass_in_silence(MINUTE);
        assert_eq!(site.step(), has_heard.then_some(Step::Begin(TakeoverKind::Automatic)));
    }
}

#[test]
fn a_shutdown_switches_to_and_from_the_only_server() {
    for server in [PRIMARY, STANDBY] {
        let mut site = site_with_servers(&[server]);
        site.seen.is_leaving = true;
        site.request(requests::hand_over).unwrap();
        site.stop_instance();
        site.promote();
        assert_eq!(site.standby().waives_lease(), server == PRIMARY);
    }
}

#[test]
fn a_third_node_replaces_the_standby_on_the_only_server() {
    let mut site = site_with_servers(&[STANDBY]);
    assert_eq!(choose(&mut site), [STANDBY, SPARE]);
    site.report_copy(SPARE);
    site.finish_downloads(&DownloadStatus::Complete);
    assert_eq!(choose(&mut site), [SPARE]);
    site.update_status();
    assert!(!site.standby().needs_force());
}

#[test]
fn a_standby_on_a_server_stays_without_a_better_node() {
    assert_eq!(choose(&mut site_with_servers(&[STANDBY, SPARE])), [STANDBY]);

    let mut site = site_with_servers(&[STANDBY]);
    register_node(&mut site.state, SPARE, |node| _ = node.attributes.remove(BTRFS_ATTRIBUTE));
    assert_eq!(choose(&mut site), [STANDBY]);
}

#[test]
fn the_removal_of_a_dead_server_does_not_prevent_its_failover() {
    let mut site = Site::new();
    site.pass_in_silence(MINUTE);
    site.indispensable = site_with_servers(&[STANDBY, SPARE]).indispensable;
    site.update_status();
    assert_eq!(site.step(), Some(Step::Begin(TakeoverKind::Automatic)));
}

#[test]
fn the_problem_names_a_primary_that_cannot_waive_its_lease() {
    let mut site = site_with_servers(&[STANDBY]);
    register_node(&mut site.state, PRIMARY, |node| _ = node.attributes.remove(KEEPER_ATTRIBUTE));
    site.update_status();
    let problem = site.standby().problem.clone().unwrap();
    assert!(problem.contains("is upgraded, the volume's tasks also stop"), "{problem}");
}

#[test]
fn the_problem_names_a_successor_that_does_not_become_ready() {
    let mut site = site_with_servers(&[STANDBY]);
    assert_eq!(choose(&mut site), [STANDBY, SPARE]);
    site.now = site.now + MINUTE;
    site.update_status();
    let problem = site.standby().problem.clone().unwrap();
    assert!(problem.contains(&format!("its standby {}", site.state.node(SPARE).unwrap().name)), "{problem}");
}

#[test]
fn a_volume_on_the_only_server_is_not_reported_as_protected() {
    let problem = site_with_servers(&[PRIMARY]).standby().problem.clone().unwrap();
    assert!(problem.contains("cannot fail over") && problem.contains("`pannier volume failover data`"), "{problem}");
    assert_eq!(site_with_servers(&[SPARE]).standby().problem, None);
}
