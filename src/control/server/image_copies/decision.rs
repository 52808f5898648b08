//! Decides which nodes hold a pushed image.

use pannier_model::pushed_image::{COPIES, CopyStatus, Holder, PushedImage, Targets};
use pannier_state::nodes::image_holders::ImageHolders;

/// The image with the holders that it should have. `is_wanted`: it has a name, or a job needs it.
///
/// A copy outside of `targets` is removed only when two others are complete.
pub fn with_holders(machines: &ImageHolders<'_>, image: &PushedImage, targets: &Targets, is_wanted: bool) -> PushedImage {
    let mut image = image.clone();
    image.holders.retain(|holder| machines.exists(holder.node));
    if !is_wanted {
        image.names.clear();
        image.holders.iter_mut().for_each(|holder| holder.status = CopyStatus::Removing);
        return image;
    }
    let stays = |holder: &Holder| machines.is_lasting(holder.node) && targets.contains(holder.node);
    let is_safe = |holder: &Holder| holder.status == CopyStatus::Complete && stays(holder);
    let safe = image.holders.iter().filter(|holder| is_safe(holder)).count();
    if safe >= COPIES {
        let mut kept = 0;
        for holder in &mut image.holders {
            if kept < COPIES && is_safe(holder) {
                kept += 1;
            } else {
                holder.status = CopyStatus::Removing;
            }
        }
        return image;
    }
    let begun = image.holders.iter().filter(|holder| holder.status == CopyStatus::Copying && stays(holder)).count();
    let has_source = image.holders.iter().any(|holder| holder.status == CopyStatus::Complete && machines.is_ready(holder.node));
    // If the source is damaged, all copies fail. They must not spread to every node.
    let failed = image.holders.iter().filter(|holder| matches!(holder.status, CopyStatus::Failed(_)) && stays(holder)).count();
    if has_source
        && safe + begun < COPIES
        && failed <= COPIES
        && let Some(node) = machines.best_for(&image, targets).filter(|id| machines.is_lasting(*id))
    {
        image.holders.push(Holder { node, status: CopyStatus::Copying });
    }
    image
}

#[cfg(test)]
mod tests {
    use super::CopyStatus::{Complete, Copying, Removing};
    use super::*;
    use pannier_model::NodeId;
    use pannier_state::State;
    use pannier_state::nodes::image_holders::ImageServer;

    fn with_holders(state: &State, image: &PushedImage, targets: &Targets, is_wanted: bool) -> PushedImage {
        super::with_holders(&ImageHolders { state, servers: Vec::new() }, image, targets, is_wanted)
    }

    #[test]
    fn a_server_replaces_the_copy_of_an_unreachable_one() {
        let state = State::default();
        let server = |number: u128| ImageServer { id: NodeId(number), name: String::new(), is_reachable: number != 1, is_local: false };
        let machines = ImageHolders { state: &state, servers: vec![server(1), server(2), server(3)] };
        let holder = |number, status| Holder { node: NodeId(number), status };
        let before = PushedImage { holders: vec![holder(1, Complete), holder(2, Complete)], ..PushedImage::default() };
        let after = super::with_holders(&machines, &before, &Targets::Only([NodeId(2), NodeId(3)].into()), true);
        assert_eq!(after.holders, [holder(1, Complete), holder(2, Complete), holder(3, Copying)]);
    }

    #[test]
    fn a_copy_leaves_a_node_only_when_two_targets_have_the_image() {
        let mut state = State::default();
        for number in 1..=4 {
            let mut node = Box::new(pannier_model::fixtures::node(number));
            node.attributes.insert(pannier_model::pushed_image::ATTRIBUTE.into(), "1".into());
            state.must(pannier_state::Command::RegisterNode { node, evaluations: Vec::new(), at: pannier_util::clock::Timestamp(0) });
        }
        let holder = |number, status| Holder { node: NodeId(number), status };
        let targets = Targets::Only([NodeId(2), NodeId(3)].into());
        let before = PushedImage { holders: vec![holder(1, Complete), holder(2, Complete)], ..PushedImage::default() };
        let mut image = with_holders(&state, &before, &targets, true);
        assert_eq!(image.holders, [holder(1, Complete), holder(2, Complete), holder(3, Copying)]);
        image.holders[2].status = Complete;
        assert_eq!(with_holders(&state, &image, &targets, true).holders, [holder(1, Removing), holder(2, Complete), holder(3, Complete)]);
    }

    #[test]
    fn copies_of_removed_nodes_are_forgotten_and_those_of_an_unwanted_image_are_removed() {
        let mut state = State::default();
        state.add_node(1, pannier_util::clock::Timestamp(0));
        let holders = vec![Holder { node: NodeId(1), status: Complete }, Holder { node: NodeId(2), status: Copying }];
        let image = PushedImage { names: vec!["app:1".into()], holders, ..PushedImage::default() };
        assert_eq!(with_holders(&state, &image, &Targets::All(1), true).holders, [Holder { node: NodeId(1), status: Complete }]);
        let unwanted = with_holders(&state, &image, &Targets::All(1), false);
        assert!(unwanted.is_removed());
        assert_eq!(unwanted.holders, [Holder { node: NodeId(1), status: Removing }]);
    }
}
