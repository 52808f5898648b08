//! Backups of a running virtual machine.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use pannier_kit::sector_guest;

use super::*;

fn guest_job(image: &Path, backup: &str) -> String {
    format!(
        r#"job "vm" {{
  group "g" {{
    volume "v" {{
      type   = "host"
      source = "db"
      create = true
      backup {{
        {backup}
      }}
    }}
    task "t" {{
      driver = "qemu"
      config {{
        image_path        = {image:?}
        boot_disk         = "/data/root.qcow2"
        disk_size         = "1GiB"
        accelerator       = "tcg"
        graceful_shutdown = false
      }}
      volume_mount {{
        volume      = "v"
        destination = "/data"
      }}
      resources {{
        memory = 64
      }}
    }}
  }}
}}"#
    )
}

/// Waits until a running allocation other than `former` has printed the text, and returns its ID.
fn wait_for_output(agent: &TestAgent, former: &str, text: &str) -> String {
    let has_printed = |id: &str| String::from_utf8_lossy(&agent.cli(&["alloc", "logs", id]).stdout).contains(text);
    let mut found = None;
    agent.wait(text, || {
        let running = agent.allocations("vm").into_iter().filter(|allocation| allocation["ClientStatus"] == "running");
        let mut ids = running.map(|allocation| allocation["ID"].as_str().expect("an id").to_owned());
        found = ids.find(|id| id != former && has_printed(id));
        found.is_some()
    });
    found.expect("an allocation")
}

#[test]
fn a_guest_goes_on_after_its_backup_and_boots_from_the_restored_disk() {
    if !cfg!(target_arch = "x86_64") || !can_run(&["qemu-system-x86_64"]) {
        return;
    }
    let target = tempfile::tempdir().unwrap();
    let images = tempfile::tempdir().unwrap();
    fs::set_permissions(images.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let image = images.path().join("guest.raw");
    fs::write(&image, sector_guest::image("saved")).unwrap();
    let plugin = format!("plugin \"qemu\" {{\n config {{\n image_paths = [{:?}]\n}}\n}}\n", images.path());
    let agent = TestAgent::start_persistent(&(configuration(target.path()) + &plugin));
    super::store_password(&agent);
    agent.run_job(&guest_job(&image, &block(target.path(), "")));
    let first = wait_for_output(&agent, "", "start 1 of saved");

    agent.cli_ok(&["volume", "backup", "db"]);
    agent.cli_ok(&["volume", "backup", "db"]);
    assert_eq!(fs::read_dir(agent.data_dir().join("client/disk-copies")).unwrap().count(), 0);
    // A paused guest would not start after a reset.
    agent.cli_ok(&["alloc", "signal", "-s", "SIGHUP", &first]);
    wait_for_output(&agent, "", "start 2 of saved");
    let events = agent.get(&format!("/v1/allocation/{first}"))["TaskStates"].to_string();
    assert!(!events.contains("The backup"), "{events}");

    agent.cli_ok(&["volume", "restore", "-yes", "db"]);
    wait_for_output(&agent, &first, "start 2 of saved");
    let used_bytes = fs::metadata(data(&agent, "db").join("root.qcow2")).unwrap().blocks() * 512;
    assert!(used_bytes < 8 << 20, "{used_bytes}");
}
