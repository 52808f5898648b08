//! Backups of a guest that writes without rest to a disk with 5 GiB of data. It needs 16 GiB of space.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use pannier_kit::TestAgent;
use pannier_kit::wait::comes_true_within;

const DISK_BYTES: u64 = 5 << 30;
const BACKUPS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(1800);

const WRITER: &str = "mkdir /mnt && mount -t ext4 /dev/vda /mnt || exit 1
(while dd if=/dev/urandom of=/mnt/file bs=1M count=200 conv=notrunc; do :; done) </dev/null >/dev/null 2>&1 &";

/// The longest times of all backups.
#[derive(Default)]
pub struct Times {
    /// From the request to freeze until the guest confirms the thaw.
    pub pause: Duration,
    pub backup: Duration,
}

pub fn measure(guest: &Path) -> Times {
    let target = tempfile::tempdir().expect("a directory");
    let images = tempfile::tempdir().expect("a directory");
    fs::set_permissions(images.path(), fs::Permissions::from_mode(0o755)).expect("the directory exists");
    let image = images.path().join("disk.raw");
    write_image(&image);
    let agent = TestAgent::start_persistent(&format!(
        "server {{\n enabled = true\n bootstrap_expect = 1\n}}\nclient {{\n enabled = true\n backup_dirs = [{:?}]\n}}\n\
         plugin \"qemu\" {{\n config {{\n image_paths = [{guest:?}, {:?}]\n}}\n}}\n",
        target.path(),
        images.path()
    ));
    agent.run_job(&job(guest, &image, target.path()));
    assert!(comes_true_within(TIMEOUT, || agent.count("saved", "running") == 1), "the guest does not start");
    super::wait_ready(&agent, "saved", 1);
    fs::remove_file(&image).expect("the image exists");
    let allocation = agent.allocations("saved")[0]["ID"].as_str().expect("an id").to_owned();
    let exec = |script: &str| agent.cli_ok(&["alloc", "exec", "-i=false", "-t=false", &allocation, "sh", "-c", script]);
    exec(WRITER);
    agent.cli_ok(&["var", "put", "-force", "backup", "password=of-the-benchmark"]);

    let status = || agent.get("/v1/volume/host/disk/backups");
    let mut times = Times::default();
    for _ in 0..BACKUPS {
        let began = Instant::now();
        agent.cli_ok(&["volume", "backup", "-detach", "disk"]);
        assert!(comes_true_within(TIMEOUT, || status()["Run"].is_null()), "the backup does not end");
        times.backup = times.backup.max(began.elapsed());
        let ended = status();
        assert_eq!(ended["Error"], "");
        times.pause = times.pause.max(Duration::from_nanos(ended["PausedFor"].as_u64().expect("a duration")));
        exec("touch /mnt/thawed");
    }
    times
}

/// The free blocks of the file system keep their random data.
fn write_image(path: &Path) {
    let mut random = File::open("/dev/urandom").expect("a device").take(DISK_BYTES);
    io::copy(&mut random, &mut File::create(path).expect("a file")).expect("room for the image");
    let formatted = Command::new("mkfs.ext4").args(["-q", "-F", "-E", "nodiscard"]).arg(path).status().expect("mkfs.ext4 runs");
    assert!(formatted.success(), "mkfs.ext4 failed");
}

fn job(guest: &Path, image: &Path, target: &Path) -> String {
    let guest = guest.display();
    format!(
        r#"job "saved" {{
  group "g" {{
    volume "v" {{
      type   = "host"
      source = "disk"
      create = true
      backup {{
        target          = {target:?}
        verify_interval = "0s"
      }}
    }}
    task "t" {{
      driver = "qemu"
      config {{
        kernel          = "{guest}/kernel"
        initrd          = "{guest}/initrd-agent"
        kernel_args     = "console=ttyS0 quiet"
        image_path      = {image:?}
        boot_disk       = "/data/root.qcow2"
        drive_interface = "virtio"
        guest_agent     = true
      }}
      volume_mount {{
        volume      = "v"
        destination = "/data"
      }}
      resources {{
        memory = 256
      }}
    }}
  }}
}}"#
    )
}
