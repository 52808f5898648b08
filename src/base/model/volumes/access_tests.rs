use super::*;
use crate::node::HostVolume;
use crate::standby::StandbyPolicy;
use crate::volume::{VolumeCapability, VolumeStatus};
use crate::{ClaimId, fixtures};

const MIB: u64 = 1 << 20;

/// The first instance of the service `shop`, which asks for the volume `data` on node 1.
struct Case {
    job: Job,
    request: VolumeRequest,
    named: NamedVolumes,
    node: Node,
}

impl Case {
    fn new(volumes: Vec<Volume>) -> Self {
        let mut node = fixtures::node(1);
        node.attributes.insert(plugin_attribute(MKDIR_PLUGIN).as_str().into(), "1".into());
        Self {
            job: fixtures::job("shop", JobType::Service, 2),
            request: VolumeRequest { source: "data".into(), ..VolumeRequest::default() },
            named: NamedVolumes { name: "data".into(), volumes: volumes.into_iter().map(Arc::new).collect(), ..NamedVolumes::default() },
            node,
        }
    }

    fn wanted(&self) -> VolumeUse<'_> {
        VolumeUse { job: &self.job, group: &self.job.groups[0].name, instance: 0, request: &self.request }
    }

    fn admit(&self) -> Result<Grant, Refusal> {
        self.named.admit(&self.wanted(), &self.node)
    }

    fn volume(&self, position: usize) -> Arc<Volume> {
        Arc::clone(&self.named.volumes[position])
    }

    fn claim(&self, instance: u32, position: usize) -> VolumeClaim {
        VolumeClaim {
            id: ClaimId(1),
            job: self.job.key.clone(),
            group: self.job.groups[0].name.clone(),
            instance,
            volume_name: "data".into(),
            volume: self.volume(position).id,
            allocation: AllocId(1),
            create_index: 1,
            modify_index: 1,
        }
    }
}

fn on_node(node: u128) -> Volume {
    Volume::new(VolumeId(node), "default".into(), "data".into(), NodeId(node), Timestamp(10))
}

fn made_by_job(volume: Volume, is_per_node: bool) -> Volume {
    Volume { creator: Some(VolumeCreator { job: "shop".into(), group: "web".into(), is_per_node }), ..volume }
}

fn offering(modes: &[AccessMode]) -> Volume {
    let capability = |mode: &AccessMode| VolumeCapability { access_mode: *mode, attachment_mode: AttachmentMode::FileSystem };
    Volume { capabilities: modes.iter().map(capability).collect(), ..on_node(1) }
}

#[test]
fn a_claim_binds_only_its_own_instance_to_its_volume() {
    let mut case = Case::new(vec![on_node(1), on_node(2)]);
    let (here, elsewhere) = (case.claim(0, 0), case.claim(0, 1));
    case.named.claims = vec![Arc::new(elsewhere.clone())];
    assert_eq!(case.admit(), Ok(Grant::Existing(case.volume(0))), "the block is not sticky");
    case.request.sticky = true;
    assert_eq!(case.admit(), Err(Refusal::Elsewhere(case.volume(1))));
    for harmless in [
        here,
        VolumeClaim { instance: 1, ..elsewhere.clone() },
        VolumeClaim { group: "other".into(), ..elsewhere.clone() },
        VolumeClaim { job: JobKey::new("default", "other"), ..elsewhere },
    ] {
        case.named.claims = vec![Arc::new(harmless)];
        assert_eq!(case.admit(), Ok(Grant::Existing(case.volume(0))), "{:?}", case.named.claims);
    }
}

#[test]
fn a_deleted_volume_binds_its_instance_until_a_newer_one_exists() {
    let status = VolumeStatus::Ready { path: "/srv/data".into(), size: 0 };
    let deleted = Volume { status, deleted_at: Some(Timestamp(20)), ..made_by_job(on_node(2), false) };
    let mut case = Case::new(vec![deleted, on_node(1)]);
    case.request.sticky = true;
    case.named.claims = vec![Arc::new(case.claim(0, 0))];
    assert_eq!(case.admit(), Err(Refusal::Deleted(case.volume(0))));
    Arc::make_mut(&mut case.named.volumes[1]).create_time = Timestamp(20);
    assert_eq!(case.admit(), Ok(Grant::Existing(case.volume(1))));
}

#[test]
fn a_single_writer_does_not_take_the_volume_that_another_instance_has_claimed() {
    let mut case = Case::new(vec![offering(&[AccessMode::SingleWriter]), on_node(2)]);
    case.named.claims = vec![Arc::new(case.claim(1, 0))];
    assert!(case.admit().is_ok(), "the block is not sticky");
    case.request.sticky = true;
    assert_eq!(case.admit(), Err(Refusal::Claimed(1)));
    case.request.read_only = true;
    assert!(case.admit().is_ok());

    case.request.read_only = false;
    case.named.claims = vec![Arc::new(case.claim(1, 1))];
    assert!(case.admit().is_ok(), "the claim is for another volume");
}

#[test]
fn a_second_writer_is_refused_if_either_of_the_two_writes_alone() {
    for (other_node, is_other_exclusive, mode, is_admitted) in [
        (1, false, "single-node-multi-writer", true),
        (1, true, "single-node-multi-writer", false),
        (1, false, "single-node-single-writer", false),
        (2, true, "single-node-single-writer", true),
        (1, true, "single-node-reader-only", true),
    ] {
        let mut case = Case::new(vec![on_node(1)]);
        case.request.access_mode = mode.into();
        let node = NodeId(other_node);
        case.named.writers = vec![VolumeWriter { allocation: AllocId(7), name: "other".into(), node, is_exclusive: is_other_exclusive }];
        let expected = if is_admitted { Ok(Grant::Existing(case.volume(0))) } else { Err(Refusal::InUse("other".into())) };
        assert_eq!(case.admit(), expected, "{other_node} {is_other_exclusive} {mode}");
    }
}

#[test]
fn a_block_without_a_mode_writes_alone_if_the_volume_offers_nothing_else() {
    use AccessMode::{MultiWriter, ReaderOnly, SingleWriter, Writer};
    let writes_alone = |modes: &[AccessMode]| is_exclusive(&VolumeRequest::default(), &offering(modes));
    assert!(writes_alone(&[SingleWriter]) && writes_alone(&[SingleWriter, ReaderOnly]));
    assert!(!writes_alone(&[]) && !writes_alone(&[SingleWriter, Writer]) && !writes_alone(&[SingleWriter, MultiWriter]));
}

#[test]
fn a_volume_must_offer_the_modes_of_the_block() {
    for (offered, mode, attachment, read_only, is_admitted) in [
        (AccessMode::Writer, "single-node-writer", "", false, true),
        (AccessMode::Writer, "single-node-multi-writer", "", false, false),
        (AccessMode::Writer, "single-node-writer", "block-device", false, false),
        (AccessMode::Writer, "", "", false, true),
        (AccessMode::ReaderOnly, "", "", false, false),
        (AccessMode::ReaderOnly, "", "", true, true),
    ] {
        let mut case = Case::new(vec![offering(&[offered])]);
        case.request = VolumeRequest { access_mode: mode.into(), attachment_mode: attachment.into(), read_only, ..case.request };
        let expected = if is_admitted { Ok(Grant::Existing(case.volume(0))) } else { Err(Refusal::Mode(case.volume(0))) };
        assert_eq!(case.admit(), expected, "{offered:?} {:?}", case.request);
    }
}

#[test]
fn a_read_only_volume_of_the_configuration_gets_no_writer() {
    let mut case = Case::new(Vec::new());
    assert_eq!(case.admit(), Err(Refusal::Absent));
    for (is_offered_read_only, is_wanted_read_only, expected) in
        [(true, false, Err(Refusal::ReadOnly)), (true, true, Ok(Grant::Configured)), (false, false, Ok(Grant::Configured))]
    {
        case.node.host_volumes.insert("data".into(), HostVolume { path: "/srv".into(), read_only: is_offered_read_only });
        case.request.read_only = is_wanted_read_only;
        assert_eq!(case.admit(), expected);
    }
}

#[test]
fn a_node_does_not_use_the_data_of_another_site() {
    let mut case = Case::new(vec![Volume { site: Some("north".into()), ..made_by_job(on_node(1), true) }]);
    case.node.meta.insert("site".into(), "north".into());
    assert_eq!(case.admit(), Ok(Grant::Existing(case.volume(0))));
    case.node.meta.insert("site".into(), "south".into());
    assert_eq!(case.admit(), Err(Refusal::OtherSite));
}

#[test]
fn only_a_system_job_gets_a_new_volume_beside_its_own_on_other_nodes() {
    for (job_type, is_per_node, is_made) in
        [(JobType::System, true, true), (JobType::System, false, false), (JobType::Service, true, false)]
    {
        let mut case = Case::new(vec![made_by_job(on_node(2), is_per_node)]);
        case.job.job_type = job_type;
        case.request.create = true;
        let expected = if is_made { Ok(Grant::New) } else { Err(Refusal::Elsewhere(case.volume(0))) };
        assert_eq!(case.admit(), expected, "{job_type:?} {is_per_node}");
    }
}

#[test]
fn a_claim_is_needed_unless_the_name_or_the_node_identifies_the_volume() {
    for (job_type, sticky, create, volume, expected) in [
        (JobType::Service, false, false, on_node(1), false),
        (JobType::Service, true, false, on_node(1), true),
        (JobType::Service, false, true, on_node(1), true),
        (JobType::Service, false, true, made_by_job(on_node(1), false), false),
        (JobType::System, true, false, on_node(1), false),
    ] {
        let mut case = Case::new(Vec::new());
        case.job.job_type = job_type;
        case.request = VolumeRequest { sticky, create, ..case.request };
        assert_eq!(case.wanted().needs_claim(&volume), expected, "{job_type:?} {sticky} {create}");
    }
}

#[test]
fn a_new_volume_has_the_settings_of_its_block() {
    let mut case = Case::new(Vec::new());
    let parameters = [("mode".into(), "0700".into())].into();
    case.request = VolumeRequest { create: true, capacity: 3 * MIB, plugin: Some("zfs".into()), parameters, ..case.request };
    case.request.standby = Some(StandbyPolicy::default());
    let made = case.wanted().volume_after(&Grant::New, VolumeId(1), NodeId(1), Timestamp(10)).unwrap();
    assert_eq!((&*made.plugin, made.capacity_min, made.capacity_max), ("zfs", 3 * MIB, 3 * MIB));
    assert!(made.parameters == case.request.parameters && made.has_unique_name() && made.standby.is_some());

    let mut added = AddedCapacity::default();
    added.add(&case.wanted(), &Grant::New);
    assert_eq!(added, AddedCapacity { disk: MebiBytes::ZERO, total: MebiBytes(3), is_unlimited: false });
    case.request.capacity = 0;
    added.add(&case.wanted(), &Grant::New);
    assert!(added.is_unlimited);
}

#[test]
fn only_a_volume_that_a_job_has_made_grows_and_none_shrinks() {
    let by_hand = Volume { capacity_min: 2 * MIB, capacity_max: 2 * MIB, ..on_node(1) };
    let own = made_by_job(by_hand.clone(), false);
    for (volume, create, asked, expected) in
        [(&own, true, 5, 5), (&own, true, 2, 2), (&own, true, 1, 2), (&own, false, 5, 2), (&by_hand, true, 5, 2)]
    {
        let mut case = Case::new(vec![volume.clone()]);
        case.request = VolumeRequest { create, capacity: asked * MIB, ..case.request };
        let grant = Grant::Existing(case.volume(0));
        let after = case.wanted().volume_after(&grant, VolumeId(9), NodeId(1), Timestamp(30)).unwrap();
        assert_eq!((after.capacity_min, after.capacity_max), (expected * MIB, expected * MIB));
        assert_eq!(after.modify_time == Timestamp(30), expected > 2);

        let mut added = AddedCapacity::default();
        added.add(&case.wanted(), &grant);
        assert_eq!(added, AddedCapacity { disk: MebiBytes(expected - 2), total: MebiBytes(expected - 2), is_unlimited: false });
    }
}
