//! What the tunnel reads: datagrams from anybody, packets of a peer, frames of the tun device, and the stream of the relay.

use pannier::overlay::userspace::{Engine, Joiner, Output, split};
use pannier::rpc::relay::Decoder;

pub fn run(bytes: &[u8]) {
    let mut output = Output::default();
    Engine::default().receive(([192, 0, 2, 1], 4649).into(), bytes, &mut output);
    assert!(output.packets.is_empty() && output.datagrams.is_empty());

    let mut joiner = Joiner::default();
    let mut write = |frame: &[u8]| assert!(split(frame, &mut |_| ()).is_some());
    split(bytes, &mut |packet| joiner.push(&packet, &mut write));
    bytes.chunks(64).for_each(|packet| joiner.push(packet, &mut write));
    joiner.flush(&mut write);

    let mut decoder = Decoder::default();
    decoder.push(bytes);
    while let Ok(Some(_)) = decoder.pop() {}
}
