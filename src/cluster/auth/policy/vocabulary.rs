//! What the words of `policy` and `capabilities` grant in each kind of rule.

use super::rules::{Grant, Kind};
use crate::capability::Capability::{self, *};
use crate::capability::{Area, Capabilities};

const DENY: &str = "deny";

/// Nomad's capabilities of namespaces for features that pannier does not have. They grant nothing.
const UNUSED: [&str; 10] = [
    "cancel-deployment",
    "csi-list-volume",
    "csi-mount-volume",
    "csi-read-volume",
    "csi-register-plugin",
    "csi-write-volume",
    "gc-allocation",
    "pause-allocation",
    "sentinel-override",
    "submit-recommendation",
];

const READ_JOBS: &[Capability] =
    &[ListJobs, ParseJob, ReadJob, ListScalingPolicies, ReadScalingPolicy, HostVolumeRead, ImageList, SourceRead];

/// A word and what it grants.
type Word = (&'static str, Vec<Capability>);

/// The values of `policy`.
fn policies(kind: Kind) -> Vec<Word> {
    let read_write = |read: &[Capability], write: &[Capability]| vec![("read", read.to_vec()), ("write", [read, write].concat())];
    match kind {
        Kind::Namespace | Kind::Job => {
            let mut words = read_write(
                READ_JOBS,
                &[SubmitJob, DispatchJob, ReadFs, AllocExec, AllocLifecycle, HostVolumeCreate, ImagePush, SourceSync],
            );
            words.push(("scale", vec![ListScalingPolicies, ReadScalingPolicy, ScaleJob, ReadJob]));
            words
        }
        Kind::Variable => Vec::new(),
        Kind::NodePool => read_write(&[NodePoolRead], &[NodePoolWrite, NodePoolDelete]),
        Kind::HostVolume => read_write(&[MountReadOnly], &[MountReadWrite]),
        Kind::Node => read_write(&[NodeList, NodeRead, ServerList], &[NodeWrite]),
        Kind::Agent => read_write(&[AgentRead, AgentMonitor], &[AgentWrite]),
        Kind::Operator => read_write(&[OperatorRead, KeyringRead], &[OperatorWrite, KeyringRotate, KeyringDelete, SnapshotSave]),
        Kind::Quota => read_write(&[QuotaRead], &[QuotaWrite]),
        Kind::Unused => ["list", "read", "write"].map(|word| (word, Vec::new())).into(),
    }
}

/// The items of `capabilities`.
fn capabilities(kind: Kind) -> Vec<Word> {
    let own_name = |capability: &Capability| (capability.name(), vec![*capability]);
    let renamed = |words: &[(&'static str, Capability)]| words.iter().map(|(word, capability)| (*word, vec![*capability])).collect();
    match kind {
        Kind::Namespace | Kind::Job => {
            let used = Capability::ALL.iter().filter(|capability| capability.area() == Area::Job).map(own_name);
            used.chain(UNUSED.map(|word| (word, Vec::new()))).collect()
        }
        Kind::Variable => {
            renamed(&[("list", VariablesList), ("read", VariablesRead), ("write", VariablesWrite), ("destroy", VariablesDestroy)])
        }
        Kind::NodePool => renamed(&[("read", NodePoolRead), ("write", NodePoolWrite), ("delete", NodePoolDelete)]),
        Kind::HostVolume => [MountReadOnly, MountReadWrite].iter().map(own_name).collect(),
        Kind::Operator => {
            let used = [SnapshotSave, KeyringRead, KeyringRotate, KeyringDelete, AuditRead].iter().map(own_name);
            used.chain([("license-read", Vec::new())]).collect()
        }
        Kind::Node | Kind::Agent | Kind::Quota | Kind::Unused => Vec::new(),
    }
}

/// The capabilities that come with another one.
fn implied(capability: Capability) -> &'static [Capability] {
    match capability {
        SubmitJob => &[
            ParseJob,
            RegisterJob,
            PlanJob,
            RevertJob,
            StableJob,
            EvaluateJob,
            TagJobVersion,
            DeregisterJob,
            PurgeJob,
            ScaleJob,
            ForcePeriodicJob,
            PromoteDeployment,
            FailDeployment,
            PauseDeployment,
            UnblockDeployment,
            SetAllocHealthDeployment,
            DeleteServiceRegistration,
        ],
        PurgeJob => &[DeregisterJob],
        DispatchJob => &[ForcePeriodicJob],
        ReadJob => &[ReadJobScaling, ReadServices],
        ReadFs => &[ReadLogs],
        HostVolumeCreate | HostVolumeDelete => &[HostVolumeRead],
        HostVolumeRegister => &[HostVolumeRead, HostVolumeCreate],
        HostVolumeWrite => &[HostVolumeRead, HostVolumeCreate, HostVolumeRegister, HostVolumeDelete],
        ImagePush => &[ImageList],
        SourceSync => &[SourceRead],
        SourceWrite => &[SourceRead, SourceSync],
        VariablesRead => &[VariablesList, VariablesReadByJob],
        VariablesWrite => &[VariablesList],
        NodePoolRead => &[NodePoolList],
        MountReadWrite => &[MountReadOnly],
        _ => &[],
    }
}

/// The words that one attribute of a rule accepts.
pub(super) struct Vocabulary(Vec<Word>);

impl Vocabulary {
    /// `None` if rules of this kind have no such attribute.
    pub(super) fn of(kind: Kind, attribute: &str) -> Option<Self> {
        let words = match attribute {
            "policy" => policies(kind),
            "capabilities" => capabilities(kind),
            _ => return None,
        };
        (!words.is_empty()).then_some(Self(words))
    }

    pub(super) fn words(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().map(|(word, _)| *word).chain([DENY])
    }

    pub(super) fn grant(&self, word: &str) -> Option<Grant> {
        if word == DENY {
            return Some(Grant { capabilities: Capabilities::default(), denies: true });
        }
        let (_, named) = self.0.iter().find(|(known, _)| *known == word)?;
        let capabilities = named.iter().flat_map(|capability| implied(*capability).iter().copied().chain([*capability])).collect();
        Some(Grant { capabilities, denies: false })
    }
}
