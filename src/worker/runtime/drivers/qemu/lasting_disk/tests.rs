//! Lasting disks in a temporary directory, without QEMU.

use std::fs;

use super::*;
use crate::drivers::qemu::settings::tests::{config, text};
use crate::drivers::resources::tests::context;
use pannier_isolation::plan::MountPlan;
use pannier_model::machine::declared_disks;

/// A volume at `/data` with an image of 1 MiB.
struct Volume(tempfile::TempDir);

impl Volume {
    fn new() -> Self {
        let volume = Self(tempfile::tempdir().unwrap());
        fs::write(volume.path("image"), pannier_kit::sector_guest::image("a")).unwrap();
        volume
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn open(&self, name: &str) -> File {
        File::options().read(true).write(true).open(self.path(name)).unwrap()
    }

    fn start(&self, name: &str, more: &[(&str, &str)]) -> Result<LastingGuest, DiskError> {
        self.start_for(DiskOwner::default(), name, more)
    }

    fn start_for(&self, owner: DiskOwner, name: &str, more: &[(&str, &str)]) -> Result<LastingGuest, DiskError> {
        let path = Path::new("/data").join(name);
        let mut pairs = vec![("boot_disk", text(path.to_str().unwrap())), ("image_path", text("/data/image"))];
        pairs.extend(more.iter().map(|(key, value)| (*key, text(value))));
        let mut context = context(Default::default(), Vec::new());
        context.config = config(&pairs);
        context.sandbox.disk_owner = owner;
        context.sandbox.volumes.push(MountPlan::bind(self.0.path(), "/data", false));
        let settings = Settings::read(&context.config).unwrap();
        let cancellation = CancellationToken::default();
        let disk = LastingDisk::new(declared_disks(&context.config)[0], &context, &settings, None, &cancellation)?;
        disk.prepare_guest(&mut Files::new(&context, &[]))
    }

    /// Prepares a `disk` block of a guest that starts from an image.
    fn start_data(&self, name: &str, size: &str) -> Result<DataDisk, DiskError> {
        let block = config(&[("path", text(&format!("/data/{name}"))), ("size", text(size))]);
        let mut context = context(Default::default(), Vec::new());
        context.config = config(&[("image_path", text("/data/image")), ("disk", block)]);
        context.sandbox.volumes.push(MountPlan::bind(self.0.path(), "/data", false));
        let settings = Settings::read(&context.config).unwrap();
        let cancellation = CancellationToken::default();
        let disk = LastingDisk::new(declared_disks(&context.config)[0], &context, &settings, None, &cancellation)?;
        disk.prepare_data(&mut Files::new(&context, &[]))
    }

    fn error(&self, name: &str, more: &[(&str, &str)]) -> String {
        self.start(name, more).unwrap_err().to_string()
    }
}

#[test]
fn an_imported_disk_changes_its_owner_only_in_a_managed_volume_and_with_one_link() {
    if !nix::unistd::geteuid().is_root() {
        return;
    }
    let volume = Volume::new();
    fs::set_permissions(volume.path("image"), std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let user = Credentials { uid: 65534, gid: 65534, groups: Vec::new() };
    let start = |managed_volumes: Vec<PathBuf>| {
        let mut context = context(Default::default(), Vec::new());
        context.config = config(&[("boot_disk", text("/data/image"))]);
        context.sandbox.volumes.push(MountPlan::bind(volume.0.path(), "/data", false));
        context.sandbox.managed_volumes = managed_volumes;
        let settings = Settings::read(&context.config).unwrap();
        let cancellation = CancellationToken::default();
        let disk = LastingDisk::new(declared_disks(&context.config)[0], &context, &settings, Some(&user), &cancellation).unwrap();
        disk.prepare_guest(&mut Files::new(&context, &[]))
    };
    assert!(start(Vec::new()).unwrap_err().to_string().contains("chown 65534:65534 '/"));
    fs::hard_link(volume.path("image"), volume.path("link")).unwrap();
    assert!(start(vec![volume.path("")]).is_err());
    fs::remove_file(volume.path("link")).unwrap();
    start(vec![volume.path("")]).unwrap();
    assert_eq!(volume.open("image").metadata().unwrap().uid(), user.uid);
}

#[test]
fn a_disk_is_copied_once_and_only_grows() {
    for (name, format) in [("root.qcow2", "qcow2"), ("root.img", "raw")] {
        let volume = Volume::new();
        let first = volume.start(name, &[]).unwrap();
        assert_eq!(first.disk.format, format);
        fs::remove_file(volume.path("image")).unwrap();
        assert_eq!(volume.start(name, &[("disk_size", "3GiB")]).unwrap(), first);
        assert_eq!(volume.start(name, &[("disk_size", "2GiB")]).unwrap(), first);
        assert_eq!(disk::read_base(&volume.open(name)).unwrap().size, 3 << 30);
        assert!(volume.open(name).metadata().unwrap().blocks() * 512 < (1 << 20));
    }
}

#[test]
fn a_raw_disk_does_not_end_in_a_hole() {
    let volume = Volume::new();
    volume.start("root.img", &[("disk_size", "1GiB")]).unwrap();
    let last = (1 << 30) - 1;
    assert_eq!(nix::unistd::lseek(volume.open("root.img"), last, nix::unistd::Whence::SeekData), Ok(last));
}

#[test]
fn a_damaged_or_missing_disk_is_not_replaced() {
    for name in ["root.qcow2", "root.img"] {
        let volume = Volume::new();
        volume.start(name, &[]).unwrap();
        volume.open(name).set_len(150_000).unwrap();
        assert!(volume.error(name, &[]).contains("truncated"));
        volume.open(name).write_all_at(&[7; 512], 0).unwrap();
        assert!(volume.error(name, &[]).contains("damaged"));
        fs::remove_file(volume.path(name)).unwrap();
        assert!(volume.error(name, &[]).contains("missing"));
        assert!(!volume.path(name).exists());
    }
}

#[test]
fn a_disk_needs_an_image_and_a_volume() {
    let volume = Volume::new();
    assert!(volume.error("root.img", &[("image_path", ""), ("disk_size", "1GiB")]).contains("missing"));
    assert!(volume.error("/local/root.img", &[]).contains("not in a writable volume"));
    std::os::unix::fs::symlink(volume.path("image"), volume.path("link")).unwrap();
    assert!(volume.start("link", &[]).is_err());
}

#[test]
fn a_disk_in_use_is_left_alone() {
    let volume = Volume::new();
    let file = volume.open("image");
    let _lock = Lock::take(&file).unwrap();
    assert!(matches!(volume.start("image", &[("disk_size", "1GiB")]), Err(DiskError::InUse)));
    assert_eq!(file.metadata().unwrap().len(), 1 << 20);
}

#[test]
fn only_a_clone_gets_a_new_identity() {
    let volume = Volume::new();
    let identity = |instance: &str, name: &str| {
        let owner = DiskOwner { instance: instance.to_owned(), volume: name.to_owned() };
        volume.start_for(owner, "root", &[]).unwrap().identity
    };
    let first = identity("mail", "system");
    assert_eq!(identity("renamed", "system"), first);
    assert_eq!(identity("renamed", "restored"), first);
    assert_ne!(identity("trial", "copy"), first);
}

#[test]
fn a_header_cannot_name_another_file() {
    // The offset of a backing file's name, and the flag for a data file.
    for position in [15, 79] {
        let volume = Volume::new();
        volume.start("root.qcow2", &[]).unwrap();
        volume.open("root.qcow2").write_all_at(&[4], position).unwrap();
        assert!(volume.error("root.qcow2", &[]).contains("backing file"));

        volume.start("root.img", &[]).unwrap();
        let image = fs::read(volume.path("root.qcow2")).unwrap();
        volume.open("root.img").write_all_at(&image[..104], 0).unwrap();
        assert_eq!(volume.start("root.img", &[]).unwrap().disk.format, RAW);
    }
}

#[test]
fn an_interrupted_copy_is_repeated() {
    let volume = Volume::new();
    assert!(volume.error("root", &[("disk_size", "1MB")]).contains("cannot shrink"));
    fs::write(volume.path(".root.unfinished"), "half").unwrap();
    volume.start("root", &[]).unwrap();
    assert_eq!(fs::read(volume.path("root")).unwrap(), fs::read(volume.path("image")).unwrap());
    assert!(volume.error("root", &[("firmware", "/data/OVMF_CODE_4M.qcow2")]).contains("raw file"));
}

#[test]
fn firmware_variables_are_kept() {
    let volume = Volume::new();
    fs::write(volume.path("OVMF_CODE_4M.secboot.fd"), "code").unwrap();
    fs::write(volume.path("OVMF_VARS_4M.fd"), "initial").unwrap();
    let firmware = [("firmware", "/data/OVMF_CODE_4M.secboot.fd")];
    assert_eq!(volume.start("root", &firmware).unwrap().flash[1].path, Path::new("/data/root.firmware"));
    fs::write(volume.path("root.firmware"), "changed").unwrap();
    volume.start("root", &firmware).unwrap();
    assert_eq!(fs::read_to_string(volume.path("root.firmware")).unwrap(), "changed");
}

#[test]
fn a_further_disk_is_created_once_and_only_grows() {
    for (name, format) in [("db.qcow2", "qcow2"), ("db.raw", "raw")] {
        let volume = Volume::new();
        assert!(volume.start_data(name, "").unwrap_err().to_string().contains("set `size`"));
        for (size, expected) in [("1GiB", 1 << 30), ("3GiB", 3 << 30), ("2GiB", 3 << 30), ("", 3 << 30)] {
            assert_eq!(volume.start_data(name, size).unwrap().format, format);
            assert_eq!(disk::read_base(&volume.open(name)).unwrap().size, expected);
        }
        assert!(volume.open(name).metadata().unwrap().blocks() * 512 < (1 << 20));
        fs::remove_file(volume.path(name)).unwrap();
        assert!(volume.start_data(name, "3GiB").unwrap_err().to_string().contains("has had a disk"));
        assert!(!volume.path(name).exists());
    }
}

#[test]
fn an_existing_file_keeps_its_data_as_a_further_disk() {
    let volume = Volume::new();
    fs::write(volume.path("db.raw"), [7_u8; 512]).unwrap();
    volume.start_data("db.raw", "2MiB").unwrap();
    let content = fs::read(volume.path("db.raw")).unwrap();
    assert_eq!(content.len(), 2 << 20);
    assert_eq!(content[..512], [7_u8; 512]);
}
