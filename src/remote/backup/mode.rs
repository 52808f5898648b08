//! restic stores modes as Go's `fs.FileMode`, which has the type and the special bits in other places than Unix.

use rustic_core::repofile::NodeType;

const PERMISSIONS: u32 = 0o777;
/// Set-user-ID, set-group-ID and sticky, in Unix and in Go.
const SPECIAL: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

pub fn to_go(node_type: &NodeType, mode: u32) -> u32 {
    let type_bits = match node_type {
        NodeType::File => 0,
        NodeType::Dir => 1 << 31,
        NodeType::Symlink { .. } => 1 << 27,
        NodeType::Dev { .. } => 1 << 26,
        NodeType::Chardev { .. } => (1 << 26) | (1 << 21),
        NodeType::Fifo => 1 << 25,
        NodeType::Socket => 1 << 24,
    };
    SPECIAL.iter().filter(|(unix, _)| mode & unix != 0).fold(type_bits | (mode & PERMISSIONS), |bits, (_, go)| bits | go)
}

/// The argument for `chmod`.
pub fn from_go(mode: u32) -> u32 {
    SPECIAL.iter().filter(|(_, go)| mode & go != 0).fold(mode & PERMISSIONS, |bits, (unix, _)| bits | unix)
}
