//! The index and the cached columns find the same best nodes as a scan of every node.

use proptest::prelude::*;

use super::*;
use crate::packing::score::fixed;
use pannier_model::Eligibility;
use pannier_model::device::{AssignedDevice, DeviceGroup, DeviceInstance, DevicePosition, DeviceShare};

fn with_devices(mut node: Node, devices: usize) -> Node {
    let instance = |id: usize| DeviceInstance {
        id: id.to_string().into(),
        healthy: true,
        health_description: "".into(),
        pci_bus_id: "".into(),
        numa_node: None,
    };
    let instances = (0..devices).map(instance).collect();
    node.resources.devices = vec![DeviceGroup { kind: "gpu".into(), name: "a".into(), instances, ..DeviceGroup::default() }];
    node
}

fn any_gpu(fleet: &Fleet, count: u16, share: u16) -> DeviceDemand {
    let offers = fleet.classes().representatives().map(|node| match node.resources.devices.is_empty() {
        true => vec![vec![]],
        false => vec![vec![DeviceOffer { group: 0, weight: 0 }]],
    });
    DeviceDemand { needs: vec![DeviceNeed { count, share: DeviceShare(share) }], offers: Arc::new(offers.collect()), affinity_weight: 0 }
}

/// The best nodes by a scan of every node.
fn slowly(fleet: &Fleet, requested: ResourceRequest, devices: &DeviceDemand, count: usize) -> Vec<(i64, NodeOrd)> {
    let mut all: Vec<(i64, NodeOrd)> = fleet
        .placeable()
        .filter(|ord| fleet.has_capacity(*ord, requested))
        .filter_map(|ord| {
            let choice = fleet.choose_devices(ord, devices)?;
            let device_value = fleet.current_device_value(ord);
            Some((fixed(fleet.packing(ord, requested, devices, Some(&choice), device_value, SchedulerAlgorithm::Binpack)), ord))
        })
        .collect();
    all.sort_by_key(|(score, ord)| (std::cmp::Reverse(*score), *ord));
    all.truncate(count);
    all
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_shortlist_is_what_a_look_at_every_node_finds(
        // Few sizes, so that many nodes are in one bucket of the index.
        sizes in 1u64..5,
        nodes in prop::collection::vec((1u64..5, 1u64..5, 0u64..20, 0u64..20), 1..200),
        requests in prop::collection::vec((0u64..2000, 0u64..2000, 1usize..6), 1..40),
    ) {
        let nodes: Vec<_> = (1u128..).zip(nodes).map(|(id, (cpu, memory, used_cpu, used_memory))| {
            let (cpu, memory) = ((cpu % sizes + 1) * 2000, (memory % sizes + 1) * 2000);
            (sized(id, cpu, memory), requested((used_cpu * 400).min(cpu), (used_memory * 400).min(memory)))
        }).collect();
        let mut fleet = fleet(&nodes);
        let nothing = DeviceDemand::default();
        let start = fleet.checkpoint();
        for (number, (cpu, memory, count)) in requests.into_iter().enumerate() {
            let requested = requested(cpu, memory);
            let found = fleet.best_for(requested, &nothing, count, &|_| true);
            prop_assert_eq!(&found, &slowly(&fleet, requested, &nothing, count));
            if let Some((_, ord)) = found.first() {
                fleet.take(*ord, Grant { requested, ..Grant::default() }, 1).unwrap();
            }
            if number % 7 == 6 {
                fleet.roll_back(start);
            }
        }
    }

    #[test]
    fn a_shortlist_with_devices_is_what_a_look_at_every_node_finds(
        nodes in prop::collection::vec((1u64..5, 1u64..5, 0usize..5), 1..40),
        requests in prop::collection::vec((0u64..4, 0u64..4, 0u16..3, 1u16..11, happening()), 1..60),
    ) {
        let mut nodes: Vec<Node> = (0u128..).zip(nodes).map(|(id, (cpu, memory, devices))| {
            let node = sized(id, cpu * 2000, memory * 2000);
            if devices == 0 { node } else { with_devices(node, devices) }
        }).collect();
        let mut fleet = Fleet::default();
        let mut running: Vec<Vec<Arc<Allocation>>> = vec![Vec::new(); nodes.len()];
        for node in &nodes {
            fleet.set(&Arc::new(node.clone()), &[]);
        }
        for (cpu, memory, count, share, (what, whom)) in requests {
            let requested = requested(cpu * 300, memory * 300);
            let at = whom % nodes.len();
            happen(&mut fleet, what, &mut nodes[at], &mut running[at]);
            let devices = match count {
                0 => DeviceDemand::default(),
                1 => any_gpu(&fleet, 1, share * 100),
                _ => any_gpu(&fleet, count, 1000),
            };
            let found = fleet.best_for(requested, &devices, 3, &|_| true);
            prop_assert_eq!(&found, &slowly(&fleet, requested, &devices, 3));
            let Some((_, ord)) = found.first().copied() else {
                continue;
            };
            let choice = fleet.choose_devices(ord, &devices).unwrap();
            let start = fleet.checkpoint();
            let taken = choice.devices.iter().map(|(need, position)| (*position, devices.needs[*need].share)).collect();
            fleet.take(ord, Grant { requested, devices: taken, ..Grant::default() }, 1).unwrap();
            prop_assert_eq!(fleet.best_for(requested, &devices, 3, &|_| true), slowly(&fleet, requested, &devices, 3));
            fleet.roll_back(start);
            let assigned = |(need, DevicePosition(position)): &(usize, DevicePosition)| AssignedDevice {
                task: "main".into(),
                vendor: "".into(),
                kind: "gpu".into(),
                name: "a".into(),
                instance: position.to_string().into(),
                share: devices.needs[*need].share,
            };
            let node = fleet.node(ord).clone();
            let mut allocation = (*holding(node.id.0, requested)).clone();
            allocation.devices = choice.devices.iter().map(assigned).collect();
            let here = &mut running[usize::try_from(node.id.0).unwrap()];
            here.push(Arc::new(allocation));
            fleet.set(&node, here);
        }
    }
}

/// What happens to a node between two decisions.
#[derive(Clone, Copy, Debug)]
enum Happening {
    Nothing,
    AllocationsEnd,
    IsGone,
    TakesNothingNew,
    IsBack,
    DeviceBreaks,
    LosesDevices,
}

fn happening() -> impl Strategy<Value = (Happening, usize)> {
    use Happening::*;
    let what = prop_oneof![
        5 => Just(Nothing),
        1 => prop::sample::select(vec![AllocationsEnd, IsGone, TakesNothingNew, IsBack, DeviceBreaks, LosesDevices])
    ];
    (what, 0usize..40)
}

fn happen(fleet: &mut Fleet, what: Happening, node: &mut Node, running: &mut Vec<Arc<Allocation>>) {
    match what {
        Happening::Nothing => return,
        Happening::AllocationsEnd => running.clear(),
        Happening::IsGone => {
            running.clear();
            return fleet.remove(node.id);
        }
        Happening::TakesNothingNew => node.eligibility = Eligibility::Ineligible,
        Happening::IsBack => node.eligibility = Eligibility::Eligible,
        Happening::DeviceBreaks => {
            node.resources.devices.iter_mut().flat_map(|group| &mut group.instances).take(1).for_each(|instance| instance.healthy = false);
        }
        Happening::LosesDevices => {
            running.clear();
            node.resources.devices.clear();
        }
    }
    fleet.set(&Arc::new(node.clone()), running);
}

#[test]
fn work_without_devices_goes_where_no_device_is_lost() {
    let mut fleet = Fleet::default();
    let plain = sized(1, 4000, 4000);
    let beside = with_devices(sized(2, 4000, 4000), 1);
    let mut allocation = (*holding(2, requested(1000, 1000))).clone();
    allocation.devices = vec![AssignedDevice {
        task: "main".into(),
        vendor: "".into(),
        kind: "gpu".into(),
        name: "a".into(),
        instance: "0".into(),
        share: DeviceShare(500),
    }]
    .into();
    fleet.set(&Arc::new(plain), &[]);
    fleet.set(&Arc::new(beside), &[Arc::new(allocation)]);
    let nothing = DeviceDemand::default();
    let order: Vec<u32> = fleet.best_for(requested(1000, 1000), &nothing, 2, &|_| true).into_iter().map(|(_, ord)| ord.0).collect();
    assert_eq!(order, [0, 1], "the fuller node has half a device left, and room for whoever wants it");
    let half = any_gpu(&fleet, 1, 500);
    let order: Vec<u32> = fleet.best_for(requested(1000, 1000), &half, 2, &|_| true).into_iter().map(|(_, ord)| ord.0).collect();
    assert_eq!(order, [1]);
}
