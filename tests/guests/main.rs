//! Tests that boot guests with QEMU: virtual machines as tasks, and the installation on a machine with systemd.

mod install;
mod machines;

#[path = "../support/mod.rs"]
mod support;
