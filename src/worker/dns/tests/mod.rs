mod answers;
mod dig;
pub(crate) mod fixtures;
mod forwarding;
mod names;
mod sockets;
