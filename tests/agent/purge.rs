//! Tests that no mount of a task keeps the data directory from being removed.

use pannier_kit::hosts::Host;
use pannier_kit::{program, shell};

#[test]
fn a_purge_removes_the_mounts_that_an_agent_has_left() {
    let Some(_host) = Host::enter() else { return };
    let root = tempfile::tempdir().unwrap();
    shell(&format!(
        "cd {root}; mkdir -p etc/systemd/system usr/lib/systemd var/lib/pannier; touch usr/lib/systemd/systemd; cd var/lib/pannier
         mkdir -p client/network/netns alloc/a/t/secrets; touch client/network/netns/a
         unshare --net=client/network/netns/a true; mount -t tmpfs tmpfs alloc/a/t/secrets
         cd /; {program} uninstall -purge -root {root}",
        root = root.path().display(),
        program = program()
    ));
    assert!(!root.path().join("var/lib/pannier").exists());
}
