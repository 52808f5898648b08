mod choices;

use std::sync::Arc;
use std::time::Duration;

use super::plan::{self, Refusal};
use super::step::{self, Step};
use super::wait::{Obstacle, Wait, WayOut};
use super::{requests, rows, write_of};
use crate::downloads::is_needed;
use crate::downloads::volumes::for_replacement;
use crate::volumes::moves::decision::writes_of;
use pannier_model::backup_policy::{BackupPolicy, BackupTarget};
use pannier_model::download;
use pannier_model::group::VolumeRequest;
use pannier_model::security::{Identity, SecurityChange};
use pannier_model::site::Site;
use pannier_model::volume::{MKDIR_PLUGIN, VolumeCreator, VolumeOperation, VolumeStatus, plugin_attribute};
use pannier_model::volume_access::{self, Grant, VolumeUse};
use pannier_model::volume_backup::{BackupProgress, BackupRun, BackupSubject, BackupTask, Backups, SavedBackup};
use pannier_model::volume_move::{MovePhase, VolumeMove};
use pannier_model::{AllocClientStatus, ConfigValue, JobType, NodeId, NodeStatus, Volume, VolumeId, fixtures};
use pannier_state::objects::{AnyWrite, Write};
use pannier_state::requests::sites::{Boxes, Consent};
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

const NOW: Timestamp = Timestamp(1);
const OLD: NodeId = NodeId(1);
const NEW: NodeId = NodeId(2);
const DATA: VolumeId = VolumeId(1);

/// The site `shop` has one box, on which a system job has made the volume `data` before sites had rows.
struct Shop(State);

impl Shop {
    fn new() -> Self {
        let mut shop = Self(State::default());
        shop.join(OLD, "shop");
        shop.make_volume(DATA, OLD);
        shop.write(rows::due(&shop.0, NOW));
        shop
    }

    fn write(&mut self, writes: Vec<AnyWrite>) {
        self.0.must(Command::WriteObjects { writes });
    }

    fn join(&mut self, id: NodeId, site: &str) {
        let mut node = fixtures::node(id.0);
        node.attributes.insert(plugin_attribute(MKDIR_PLUGIN).into(), "1".into());
        node.attributes.insert(download::ATTRIBUTE.into(), "true".into());
        node.meta.insert("site".into(), site.into());
        self.0.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: NOW });
    }

    fn make_volume(&mut self, id: VolumeId, node: NodeId) {
        let volume = Volume {
            status: VolumeStatus::Ready { path: "/v".into(), size: 0 },
            creator: Some(VolumeCreator { job: "till".into(), group: "db".into(), is_per_node: true }),
            site: self.0.site("shop").map(|site| site.name.clone()),
            ..Volume::new(id, "default".into(), "data".into(), node, NOW)
        };
        self.write(vec![Write::put(volume).into()]);
    }

    fn lose(&mut self, node: NodeId) {
        let status = NodeStatus::Down;
        let description = "".into();
        self.0.must(Command::SetNodeStatus { node, status, description, evaluations: Vec::new(), at: NOW, event: None });
    }

    fn assign(&mut self, node: NodeId, site: &str) {
        self.0.must(Command::ChangeSecurity { change: SecurityChange::SetNodeSite(node, Some(site.into())) });
    }

    fn site(&self) -> Arc<Site> {
        Arc::clone(self.0.site("shop").unwrap())
    }

    fn replace(&mut self, boxes: Boxes, consent: Consent) -> Result<(), Refusal> {
        let plan = plan::plan(&self.0, &self.site(), boxes)?;
        let next = plan::start(&self.0, &self.site(), &plan, consent, NOW)?;
        self.write(vec![write_of(next, NOW)]);
        Ok(())
    }

    fn revoke(&mut self, node: NodeId) {
        self.0.must(Command::ChangeSecurity { change: SecurityChange::Revoke(Identity::client(node)) });
    }

    /// Starts a replacement by the box `NEW`, and its move.
    fn start_copy(&mut self) {
        self.join(NEW, "shop");
        self.replace(Boxes { old: Some(OLD), new: Some(NEW) }, Consent::default()).unwrap();
        let site = self.site();
        let Step::Move(row) = step::next(&self.0, &site, site.replacement.as_ref().unwrap(), NOW) else { panic!("no move starts") };
        self.write(writes_of(&self.0, &row));
    }

    /// Runs a system job with an image and the volume on the old box.
    fn run_till(&mut self) {
        let mut job = fixtures::job("till", JobType::System, 1);
        job.groups[0].tasks[0].driver = "docker".into();
        job.groups[0].tasks[0].config = ConfigValue::Map([("image".into(), ConfigValue::String("till:1".into()))].into());
        let mut with_data = job.groups[0].clone();
        with_data.name = "store".into();
        let request = VolumeRequest { name: "data".into(), kind: "host".into(), source: "data".into(), ..VolumeRequest::default() };
        with_data.volumes.insert("data".into(), request);
        job.groups = vec![job.groups[0].clone(), with_data].into();
        let job = self.0.register(job, NOW);
        self.0.execute(fixtures::placing(&job, OLD, 0, 1, 1 << 64));
        let running = self.0.allocations_of_job(&job.key).next().unwrap().id;
        self.0.report(running, AllocClientStatus::Running, NOW);
    }

    fn due_downloads(&self) -> Vec<download::Download> {
        let site = self.site();
        for_replacement(&self.0, &site, site.replacement.as_ref().unwrap())
    }

    /// Takes steps, with moves that succeed, and returns the first one that does neither. `None`: the replacement has ended.
    fn advance(&mut self) -> Option<Step> {
        loop {
            let site = self.site();
            match step::next(&self.0, &site, site.replacement.as_ref()?, NOW) {
                Step::Write(writes) => self.write(writes),
                Step::Move(row) => {
                    self.write(writes_of(&self.0, &row));
                    self.write(writes_of(&self.0, &VolumeMove { phase: MovePhase::Done, ..*row }));
                }
                other => return Some(other),
            }
        }
    }

    /// What the system job gets for its volume on a node.
    fn grant(&self, node: NodeId) -> Result<Grant, volume_access::Refusal> {
        let job = fixtures::job("till", JobType::System, 1);
        let request = VolumeRequest { name: "data".into(), kind: "host".into(), source: "data".into(), create: true, ..Default::default() };
        let wanted = VolumeUse { job: &job, group: &job.groups[0].name, instance: 0, request: &request };
        self.0.named_volumes("default", &request.source, Some(node)).admit(&wanted, self.0.node(node).unwrap())
    }
}

#[test]
fn labels_become_sites_that_own_their_volumes() {
    let shop = Shop::new();
    assert_eq!(shop.0.volume(DATA).unwrap().site.as_deref(), Some("shop"));
    assert_eq!(shop.0.volumes_of_site("shop").count(), 1);
    assert!(rows::due(&shop.0, NOW).is_empty());
}

#[test]
fn a_box_that_joins_beside_a_lost_one_waits_until_an_operator_decides() {
    let mut shop = Shop::new();
    shop.lose(OLD);
    shop.join(NEW, "shop");
    shop.join(OLD, "shop");
    assert_eq!(shop.grant(NEW), Err(volume_access::Refusal::AwaitsSiteData));
    shop.write(requests::add(&shop.0, &shop.site(), NEW, false, NOW).unwrap());
    assert_eq!(shop.grant(NEW), Ok(Grant::New));
}

#[test]
fn a_restore_by_hand_ends_the_wait_and_retires_the_lost_box() {
    let mut shop = Shop::new();
    shop.lose(OLD);
    shop.join(NEW, "shop");
    let restored = Volume { node: NEW, copy: 9, ..Volume::clone(shop.0.volume(DATA).unwrap()) };
    shop.write(vec![Write::put(restored).into()]);
    assert!(!shop.0.is_waiting_for_data(NEW));
    shop.join(OLD, "elsewhere");
    assert!(shop.0.is_retired(OLD) && !shop.0.node(OLD).unwrap().is_placeable());

    shop.0.must(Command::ChangeSecurity { change: SecurityChange::SetNodeSite(OLD, Some("shop".into())) });
    assert!(!shop.0.is_retired(OLD) && shop.0.node(OLD).unwrap().is_placeable());
    assert_eq!(shop.grant(OLD), Err(volume_access::Refusal::AwaitsSiteData));
}

#[test]
fn starting_empty_needs_a_word() {
    let mut shop = Shop::new();
    shop.lose(OLD);
    shop.join(NEW, "shop");
    assert_eq!(shop.replace(Boxes::default(), Consent::default()), Err(Refusal::NeedsEmpty("data".into())));
    shop.replace(Boxes::default(), Consent { empty: true, ..Consent::default() }).unwrap();
    assert_eq!(shop.advance(), None);
    assert!(shop.0.is_retired(OLD) && shop.0.volume(DATA).unwrap().is_recoverable());
    assert_eq!(shop.grant(NEW), Ok(Grant::New));

    shop.assign(OLD, "shop");
    assert!(shop.0.is_waiting_for_data(OLD));
    shop.write(requests::add(&shop.0, &shop.site(), OLD, false, Timestamp(9)).unwrap());
    assert_eq!(shop.0.volume(DATA).unwrap().deleted_at, Some(Timestamp(9)));
}

#[test]
fn a_planned_replacement_waits_for_the_old_box_and_retires_it_last() {
    let mut shop = Shop::new();
    shop.join(NEW, "shop");
    shop.make_volume(VolumeId(2), NEW);
    assert!(matches!(shop.replace(Boxes::default(), Consent::default()), Err(Refusal::SeveralOld(_))));
    let boxes = Boxes { old: None, new: Some(NEW) };
    assert_eq!(shop.replace(boxes, Consent::default()), Err(Refusal::NeedsDeletion("data".into())));
    let all_but_deletion = Consent { deletion: false, empty: true, backups: true };
    assert_eq!(shop.replace(boxes, all_but_deletion), Err(Refusal::NeedsDeletion("data".into())));
    shop.replace(boxes, Consent { deletion: true, empty: true, backups: true }).unwrap();
    assert!(shop.0.volume(VolumeId(2)).unwrap().is_recoverable());

    shop.lose(OLD);
    assert!(matches!(shop.advance(), Some(Step::Blocked(Obstacle::UnreadableVolume(_, WayOut::MayReturn(_))))));
    assert!(!shop.0.is_retired(OLD));
    shop.join(OLD, "shop");
    assert_eq!(shop.advance(), None);
    assert_eq!(shop.0.volume(DATA).unwrap().node, NEW);
    assert!(shop.0.is_retired(OLD) && !shop.0.is_waiting_for_data(NEW));
}

#[test]
fn an_offline_box_stays_in_service_until_its_successor_is_there() {
    let mut shop = Shop::new();
    shop.0.must(Command::ChangeSecurity { change: SecurityChange::SetNodeSite(OLD, Some("shop".into())) });
    shop.lose(OLD);
    shop.replace(Boxes::default(), Consent { empty: true, ..Consent::default() }).unwrap();
    assert_eq!(shop.advance(), Some(Step::Wait(Wait::NewBox)));
    assert!(!shop.0.is_retired(OLD), "it may be selling without its link, and has no successor yet");
    assert!(shop.0.obstacle_to_assignment(OLD, "shop").unwrap().contains("-cancel"));
    shop.write(requests::cancel(&shop.0, &shop.site(), NOW).unwrap());
    assert!(!shop.0.is_retired(OLD) && shop.0.security().sites.nodes.contains_key(&OLD));
}

#[test]
fn the_only_box_of_a_site_takes_its_data_along() {
    let mut shop = Shop::new();
    shop.join(OLD, "labelled");
    assert_eq!(shop.0.volume(DATA).unwrap().site.as_deref(), Some("labelled"));
    shop.assign(OLD, "assigned");
    assert_eq!(shop.0.volume(DATA).unwrap().site.as_deref(), Some("assigned"));
    assert!(matches!(shop.grant(OLD), Ok(Grant::Existing(_))));
}

#[test]
fn a_box_that_enters_a_site_gives_it_the_volumes_without_an_owner() {
    let mut shop = Shop::new();
    shop.join(NEW, "");
    let unowned = Volume { id: VolumeId(2), node: NEW, site: None, ..Volume::clone(shop.0.volume(DATA).unwrap()) };
    shop.write(vec![Write::put(unowned).into()]);
    shop.join(NEW, "shop");
    assert_eq!(shop.0.volumes_of_site("shop").count(), 2);
}

#[test]
fn only_the_first_restore_gives_way_to_an_old_box_that_returns() {
    let mut shop = Shop::new();
    let policy = Arc::new(BackupPolicy::new(BackupTarget::of("/backups")));
    let mut row = Backups::new(BackupSubject::Volume(DATA), "repository".into(), "tag".into(), NOW);
    row.schedule(Arc::clone(&policy), NOW);
    row.set_snapshots(vec![SavedBackup { id: "0a".into(), time: NOW, files: 1, bytes: 1, added_bytes: 1 }]);
    shop.write(vec![Write::put(row).into()]);
    shop.lose(OLD);
    shop.join(NEW, "shop");
    shop.replace(Boxes::default(), Consent { backups: true, ..Consent::default() }).unwrap();
    for is_first in [true, false] {
        let mut row = Backups::clone(shop.0.object::<Backups>(&BackupSubject::Volume(DATA)).unwrap());
        row.run = Some(BackupRun {
            started_at: NOW,
            node: Some(NEW),
            policy: Arc::clone(&policy),
            repository: row.repository.clone(),
            task: BackupTask::Restore { snapshot: "".into(), copy: 1 },
            progress: BackupProgress::default(),
            needs_stopped_users: false,
            local: None,
        });
        let locked = Volume { operation: Some(VolumeOperation::Restore), ..Volume::clone(shop.0.volume(DATA).unwrap()) };
        shop.write(vec![Write::put(row).into(), Write::put(locked).into()]);
        shop.join(OLD, "shop");
        let site = shop.site();
        let step = step::next(&shop.0, &site, site.replacement.as_ref().unwrap(), NOW);
        assert_eq!(matches!(step, Step::Write(_)), is_first);
        if let Step::Write(writes) = step {
            shop.write(writes);
        }
    }
}

#[test]
fn a_box_takes_its_data_from_a_site_with_another_box_only_on_request() {
    let mut shop = Shop::new();
    shop.join(NEW, "shop");
    shop.join(OLD, "other");
    shop.write(rows::due(&shop.0, NOW));
    assert_eq!(shop.grant(OLD), Err(volume_access::Refusal::OtherSite));
    let other = Arc::clone(shop.0.site("other").unwrap());
    assert!(requests::add(&shop.0, &other, OLD, false, NOW).is_err());
    shop.write(requests::add(&shop.0, &other, OLD, true, NOW).unwrap());
    assert!(matches!(shop.grant(OLD), Ok(Grant::Existing(_))));
}

#[test]
fn the_copy_waits_for_a_lost_box_until_the_operator_accepts_another_source() {
    let mut shop = Shop::new();
    shop.join(NEW, "shop");
    let boxes = Boxes { old: Some(OLD), new: Some(NEW) };
    shop.replace(boxes, Consent::default()).unwrap();
    let site = shop.site();
    let Step::Move(row) = step::next(&shop.0, &site, site.replacement.as_ref().unwrap(), NOW) else { panic!("no move starts") };
    assert!(row.waits_for_nodes);
    shop.write(writes_of(&shop.0, &row));
    shop.lose(OLD);
    assert_eq!(shop.advance(), Some(Step::Blocked(Obstacle::OldBoxAway(WayOut::MayReturn("shop".into())))));
    shop.replace(boxes, Consent { empty: true, ..Consent::default() }).unwrap();
    assert_eq!(shop.advance(), None);
    assert_eq!(shop.0.moves_of_volume(DATA).next().unwrap().phase, MovePhase::Cancelled);
}

#[test]
fn a_closed_site_keeps_its_data_and_opens_only_with_it() {
    let mut shop = Shop::new();
    shop.assign(OLD, "shop");
    shop.lose(OLD);
    assert!(!shop.0.is_site_closed("shop"));
    shop.write(requests::close(&shop.0, &shop.site(), NOW).unwrap());
    shop.join(OLD, "shop");
    assert!(shop.0.is_site_closed("shop") && !shop.0.node(OLD).unwrap().is_placeable());
    assert!(shop.0.is_out_of_service(shop.0.volume(DATA).unwrap()));
    assert!(requests::close(&shop.0, &shop.site(), NOW).unwrap().is_empty());

    shop.join(NEW, "shop");
    assert_eq!(shop.grant(NEW), Err(volume_access::Refusal::AwaitsSiteData));
    shop.assign(OLD, "shop");
    assert!(!shop.0.is_out_of_service(shop.0.volume(DATA).unwrap()));
    assert!(matches!(shop.grant(OLD), Ok(Grant::Existing(_))));
}

#[test]
fn a_closed_site_opens_with_a_new_box() {
    let mut shop = Shop::new();
    shop.write(requests::close(&shop.0, &shop.site(), NOW).unwrap());
    shop.join(NEW, "shop");
    shop.replace(Boxes::default(), Consent::default()).unwrap();
    assert!(requests::close(&shop.0, &shop.site(), NOW).is_err());
    assert_eq!(shop.advance(), None);
    assert_eq!(shop.0.volume(DATA).unwrap().node, NEW);
    assert!(!shop.0.is_site_closed("shop"));
}

#[test]
fn a_revoked_box_is_no_source() {
    let mut shop = Shop::new();
    shop.revoke(OLD);
    assert_eq!(shop.replace(Boxes::default(), Consent::default()), Err(Refusal::NeedsEmpty("data".into())));
}

#[test]
fn a_copy_does_not_await_the_return_of_a_revoked_box() {
    let mut shop = Shop::new();
    shop.start_copy();
    shop.revoke(OLD);
    assert_eq!(shop.advance(), Some(Step::Blocked(Obstacle::OldBoxAway(WayOut::Revoked("shop".into())))));
    shop.replace(Boxes::default(), Consent { empty: true, ..Consent::default() }).unwrap();
    assert_eq!(shop.advance(), None);
}

#[test]
fn the_new_box_gets_the_downloads_of_a_copy_again_when_it_returns() {
    let mut shop = Shop::new();
    shop.start_copy();
    shop.run_till();
    shop.lose(NEW);
    assert!(shop.due_downloads().is_empty());
    shop.join(NEW, "shop");
    assert_eq!(shop.due_downloads().len(), 1);
}

#[test]
fn the_new_box_downloads_beside_a_restore() {
    let mut shop = Shop::new();
    shop.run_till();
    shop.revoke(OLD);
    shop.join(NEW, "shop");
    shop.replace(Boxes::default(), Consent { empty: true, ..Consent::default() }).unwrap();
    let locked = Volume { operation: Some(VolumeOperation::Restore), ..Volume::clone(shop.0.volume(DATA).unwrap()) };
    shop.write(vec![Write::put(locked).into()]);
    let [order] = &shop.due_downloads()[..] else { panic!("one download is due") };
    assert_eq!(order.key.node, NEW);
    shop.write(vec![Write::put(order.clone()).into()]);
    assert!(shop.due_downloads().is_empty());

    let later = NOW + Duration::from_secs(3600);
    assert!(is_needed(&shop.0, order, later));
    shop.write(vec![write_of(Site { replacement: None, ..Site::clone(&shop.site()) }, NOW)]);
    assert!(!is_needed(&shop.0, order, later));
}

#[test]
fn a_box_is_not_replaced_while_another_may_have_newer_data() {
    let mut shop = Shop::new();
    shop.join(NEW, "shop");
    let volume = Volume { conflict: Some("a newer copy".into()), ..Volume::clone(shop.0.volume(DATA).unwrap()) };
    shop.write(vec![Write::put(volume).into()]);
    assert_eq!(shop.replace(Boxes { old: Some(OLD), new: Some(NEW) }, Consent::default()), Err(Refusal::UnknownCopy("data".into())));
}
