//! Whether a standby can take over, when it is replaced, and what a change of the block does.

use super::super::requests::{self, Refusal};
use super::super::takeover::Step;
use super::super::{assignment, conversion, node_choice};
use super::fixture::{DATA, MINUTE, PRIMARY, SPARE, STANDBY, Site, register_node};
use pannier_model::download::DownloadStatus;
use pannier_model::node::{NodeEvent, NodeEventKind};
use pannier_model::standby::{CopyDefect, FailoverMode, KEEPER_ATTRIBUTE, LossEnd, Readiness, TakeoverKind};
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::{Eligibility, Job, MebiBytes, NodeId, NodeStatus, Volume, VolumeId};
use pannier_state::Command;
use pannier_state::objects::Write;

fn site_with(readiness: Readiness) -> Site {
    let mut site = Site::new();
    match readiness {
        Readiness::Unknown | Readiness::Ready => {}
        Readiness::NoAnswer => site.seen.standbys.clear(),
        Readiness::NoCopy => site.copy(STANDBY).volumes.clear(),
        Readiness::Behind => site.fail_copies(),
        Readiness::Damaged => site.copy(STANDBY).defect = Some(CopyDefect::Damaged),
        Readiness::NoRoom => site.copy(STANDBY).defect = Some(CopyDefect::NoRoom),
        Readiness::NotEligible => site.state.must(Command::SetNodeEligibility {
            node: STANDBY,
            eligibility: Eligibility::Ineligible,
            evaluations: Vec::new(),
            at: site.now,
            event: None,
        }),
        Readiness::CannotRunJobs => register_node(&mut site.state, STANDBY, |node| node.resources.memory = MebiBytes(1)),
        Readiness::LacksImages => site.finish_downloads(&DownloadStatus::Failed("not found".into())),
    }
    site
}

pub(super) fn choose(site: &mut Site) -> Vec<NodeId> {
    let choice = site.decide(node_choice::choose);
    site.change(|standby| standby.nodes = choice.nodes);
    site.standby().nodes.iter().map(|standby| standby.node).collect()
}

#[test]
fn each_obstacle_is_recorded_and_prevents_a_switch() {
    use Readiness::*;
    for readiness in [Ready, NoAnswer, NoCopy, Behind, Damaged, NoRoom, NotEligible, CannotRunJobs, LacksImages] {
        let mut site = site_with(readiness);
        site.update_status();
        assert_eq!(site.standby().nodes[0].readiness, readiness, "{:?}", site.standby().problem);
        assert_eq!(site.standby().problem.is_none(), readiness == Ready, "{readiness:?}");
        assert_eq!(site.decide(requests::hand_over).is_ok(), readiness == Ready, "{readiness:?}");
        assert_eq!(site.request_switch().is_ok(), readiness == Ready, "{readiness:?}");
    }
}

#[test]
fn a_dead_primary_is_replaced_only_by_a_standby_that_can_run_its_jobs() {
    use Readiness::*;
    for readiness in [Ready, Behind, NoRoom, Damaged, CannotRunJobs, LacksImages] {
        let mut site = site_with(readiness);
        site.state.must(Command::SetNodeStatus {
            node: PRIMARY,
            status: NodeStatus::Down,
            description: "".into(),
            evaluations: Vec::new(),
            at: site.now,
            event: None,
        });
        site.pass_in_silence(MINUTE);
        assert_eq!(site.step().is_some(), matches!(readiness, Ready | Behind | NoRoom), "{readiness:?}");
    }
}

#[test]
fn a_slow_download_is_a_problem_and_prevents_no_failover() {
    let mut site = Site::new();
    site.finish_downloads(&DownloadStatus::Pending);
    site.update_status();
    assert_eq!(site.standby().problem, None);

    site.seen.standbys.get_mut(&STANDBY).unwrap().downloading_for = MINUTE;
    site.update_status();
    let problem = site.standby().problem.clone().unwrap();
    assert!(problem.contains("is still downloading") && problem.contains("pannier image push"), "{problem}");
    site.pass_in_silence(MINUTE);
    assert_eq!(site.step(), Some(Step::Begin(TakeoverKind::Automatic)));
}

#[test]
fn a_successor_ends_the_lack_of_an_image_only_with_its_download() {
    let mut site = site_with(Readiness::LacksImages);
    site.update_status();
    assert_eq!(choose(&mut site), [STANDBY, SPARE]);
    site.report_copy(SPARE);
    site.update_status();
    let problem = site.standby().problem.clone().unwrap();
    assert!(problem.contains("not found") && problem.contains("pannier image push"), "{problem}");

    site.finish_downloads(&DownloadStatus::Complete);
    site.update_status();
    assert_eq!(site.standby().problem, None);
}

#[test]
fn a_switch_that_times_out_names_the_open_download() {
    let mut site = Site::new();
    site.finish_downloads(&DownloadStatus::Pending);
    site.request_switch().unwrap();
    site.seen.phase_for = MINUTE * 24 * 60;
    site.step();
    let reason = site.switch().reason.clone().unwrap();
    assert!(reason.contains("is still downloading"), "{reason}");
}

#[test]
fn a_standby_stays_until_its_successor_is_ready() {
    let mut site = site_with(Readiness::NotEligible);
    assert_eq!(choose(&mut site), [STANDBY, SPARE]);
    assert_eq!(choose(&mut site), [STANDBY, SPARE]);
    site.report_copy(SPARE);
    assert_eq!(choose(&mut site), [STANDBY, SPARE]);
    site.finish_downloads(&DownloadStatus::Complete);
    assert_eq!(choose(&mut site), [SPARE]);
}

#[test]
fn a_primary_that_may_have_no_lease_is_replaced_only_by_force_and_with_an_open_loss() {
    for has_heard in [false, true] {
        let mut site = Site::new();
        site.change(|standby| standby.policy.failover = FailoverMode::Manual);
        site.update_status();
        assert_eq!(site.request(requests::hand_over), Err(Refusal::Manual));
        site.change(|standby| standby.policy.failover = FailoverMode::Auto);
        site.seen.is_followed = has_heard;
        site.update_status();
        site.pass_in_silence(MINUTE);
        assert_eq!(site.step(), has_heard.then_some(Step::Begin(TakeoverKind::Automatic)));
        site.request(|situation| requests::force(situation, None)).unwrap();
        site.stop_instance();
        site.promote();
        assert_eq!(site.standby().failovers[0].loss.unwrap().end == LossEnd::Open, !has_heard);
    }
}

#[test]
fn a_volume_without_the_block_returns_to_a_directory_on_an_upgraded_node() {
    let conversion = |site: &Site| conversion::into_directories(&site.state, &assignment::wanted_sets(&site.state), site.now);
    let mut site = Site::new();
    assert!(conversion(&site).is_none());
    let mut job = Job::clone(site.state.jobs().next().unwrap());
    for request in job.groups[0].volumes.values_mut() {
        request.standby = None;
    }
    site.state.register(job, site.now);
    let removal = assignment::removals(&site.state, &assignment::wanted_sets(&site.state), site.now).remove(0);
    site.state.must(removal);
    let moving = conversion(&site).unwrap();
    assert!(moving.target == PRIMARY && !moving.into_images);

    register_node(&mut site.state, PRIMARY, |node| _ = node.attributes.remove(KEEPER_ATTRIBUTE));
    assert!(conversion(&site).is_none());
}

#[test]
fn no_firewall_is_blamed_for_a_standby_that_has_just_returned() {
    let mut site = Site::new();
    let at = site.now;
    site.state.must(Command::SetNodeStatus {
        node: STANDBY,
        status: NodeStatus::Down,
        description: "".into(),
        evaluations: Vec::new(),
        at,
        event: None,
    });
    register_node(&mut site.state, STANDBY, |node| node.events = vec![NodeEvent { kind: NodeEventKind::Registered, at, index: 0 }]);
    site.finish_downloads(&DownloadStatus::Complete);
    site.seen.unreachable = vec![STANDBY];
    site.update_status();
    assert_eq!(site.standby().problem, None);

    site.now = at + MINUTE;
    site.update_status();
    let problem = site.standby().problem.clone().unwrap();
    assert!(problem.contains("no UDP answers"), "{problem}");
}

#[test]
fn a_blocked_tcp_port_is_named_and_prevents_no_switch() {
    let mut site = Site::new();
    site.copy(STANDBY).blocked_port = Some(40123);
    site.update_status();
    let problem = site.standby().problem.clone().unwrap();
    assert!(problem.contains("cannot reach TCP port 40123"), "{problem}");
    assert_eq!(site.request_switch(), Ok(()));
}

#[test]
fn a_restored_volume_is_named_as_the_reason_why_its_set_cannot_fail_over() {
    let mut site = Site::new();
    let data = Volume::clone(site.volume());
    let uploads = Volume::new(VolumeId(2), "default".into(), "uploads".into(), PRIMARY, data.create_time);
    site.copy(STANDBY).volumes.push((uploads.id, 0));
    site.state.must(Write::put(Volume { status: data.status.clone(), standby: data.standby.clone(), ..uploads }).into());
    site.update_status();
    assert_eq!(site.standby().problem, None);

    // A restore gives the volume a generation that the copy does not have.
    site.copy(STANDBY).volumes[0].1 += 1;
    let backups = Backups::new(BackupSubject::Volume(DATA), "".into(), "".into(), site.now);
    site.state.must(Write::put(Backups { restored_at: Some(site.now), ..backups }).into());
    site.copy(STANDBY).age = MINUTE / 12;
    site.update_status();
    let problem = site.standby().problem.clone().unwrap();
    let cause = "(it has not yet received the restored data of data, and volumes that are used together can only fail over together)";
    assert!(problem.ends_with(cause), "{problem}");

    site.pass_in_silence(MINUTE);
    assert_eq!(site.step(), None);
}
