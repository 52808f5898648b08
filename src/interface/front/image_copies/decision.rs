//! Decides which nodes hold a pushed image.

use pannier_model::Eligibility;
use pannier_model::pushed_image::{COPIES, CopyStatus, Holder, PushedImage, can_hold_images};
use pannier_state::State;

/// The image with the holders that it should have. `is_wanted`: it has a name, or a job needs it.
pub fn with_holders(state: &State, image: &PushedImage, is_wanted: bool) -> PushedImage {
    let mut image = image.clone();
    image.holders.retain(|holder| state.node(holder.node).is_some());
    if !is_wanted {
        image.names.clear();
        image.holders.iter_mut().for_each(|holder| holder.status = CopyStatus::Removing);
        return image;
    }
    let ready = |holder: &Holder| state.node(holder.node).filter(|node| can_hold_images(node));
    // A node that is drained or ineligible may soon be gone.
    let stays = |holder: &Holder| ready(holder).is_some_and(|node| node.eligibility == Eligibility::Eligible);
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
    let has_source = image.holders.iter().any(|holder| holder.status == CopyStatus::Complete && ready(holder).is_some());
    // If the source is damaged, all copies fail. They must not spread to every node.
    let failed = image.holders.iter().filter(|holder| matches!(holder.status, CopyStatus::Failed(_)) && stays(holder)).count();
    if has_source
        && safe + begun < COPIES
        && failed <= COPIES
        && let Some(node) = state.node_for_image(&image).filter(|node| node.eligibility == Eligibility::Eligible)
    {
        image.holders.push(Holder { node: node.id, status: CopyStatus::Copying });
    }
    image
}

#[cfg(test)]
mod tests {
    use super::CopyStatus::{Complete, Copying, Removing};
    use super::*;
    use pannier_model::NodeId;

    #[test]
    fn copies_of_removed_nodes_are_forgotten_and_those_of_an_unwanted_image_are_removed() {
        let mut state = State::default();
        state.add_node(1, pannier_util::clock::Timestamp(0));
        let holders = vec![Holder { node: NodeId(1), status: Complete }, Holder { node: NodeId(2), status: Copying }];
        let image = PushedImage { names: vec!["app:1".into()], holders, ..PushedImage::default() };
        assert_eq!(with_holders(&state, &image, true).holders, [Holder { node: NodeId(1), status: Complete }]);
        let unwanted = with_holders(&state, &image, false);
        assert!(unwanted.is_removed());
        assert_eq!(unwanted.holders, [Holder { node: NodeId(1), status: Removing }]);
    }
}
