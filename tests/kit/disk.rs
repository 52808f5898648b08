//! Disks that a test can fill, and disks that can lose power.

#![allow(unsafe_code, reason = "only an ioctl stops a file system without a flush")]

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::mount::{MntFlags, umount2};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};

use crate::must;

/// The image is sparse, so only written blocks take memory.
const SIZE: u64 = 32 << 30;

const EXT4_IOC_SHUTDOWN: libc::Ioctl = 0x8004_587D;
const EXT4_GOING_FLAGS_NOLOGFLUSH: u32 = 2;
const LOOP_MAJOR: u64 = 7;

/// A file system that is unmounted when this is dropped.
pub(crate) struct Mount(PathBuf);

/// A small file system for the data of one agent.
pub struct SmallDisk(Mount);

/// An ext4 file system in an image file.
pub(crate) struct Disk {
    image: PathBuf,
    pub dir: PathBuf,
    mount: Option<Mount>,
}

impl Mount {
    pub fn tmpfs(path: &Path, options: &str) -> Self {
        Self::new("tmpfs", Path::new("tmpfs"), path, options)
    }

    fn new(kind: &str, source: &Path, path: &Path, options: &str) -> Self {
        fs::create_dir_all(path).expect("a directory");
        must(Command::new("mount").args(["-t", kind, "-o", options]).args([source, path]));
        Self(path.to_owned())
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        // The unmount is lazy, since after a failed assertion the agent still runs.
        let _ = umount2(&self.0, MntFlags::MNT_DETACH);
    }
}

impl SmallDisk {
    pub fn at(path: PathBuf) -> Self {
        Self(Mount::tmpfs(&path, "size=128m,mode=0700"))
    }

    pub fn of_mib(path: &Path, mib: u32) -> Self {
        Self(Mount::tmpfs(path, &format!("size={mib}m,mode=0700")))
    }

    /// Fills the disk until this much is free. Returns the file to remove to free the space.
    pub fn leave_mib(&self, mib: u64) -> PathBuf {
        let filler = self.0.0.join("filler");
        let usage = pannier_files::space::usage(&self.0.0).expect("the disk is mounted");
        let length = usage.available_bytes.checked_sub(mib << 20).expect("more than that is free");
        // A tmpfs allocates page by page, and an agent would act on each smaller shortage on the way. So it is larger meanwhile.
        self.resize_tmpfs(usage.total_bytes + length);
        must(Command::new("fallocate").args(["-l", &length.to_string()]).arg(&filler));
        self.resize_tmpfs(usage.total_bytes);
        filler
    }

    fn resize_tmpfs(&self, bytes: u64) {
        if statfs(&self.0.0).expect("the disk is mounted").filesystem_type() == TMPFS_MAGIC {
            must(Command::new("mount").args(["-o", &format!("remount,size={bytes}")]).arg(&self.0.0));
        }
    }

    /// A Btrfs file system of 1 GiB in the file `image`. It counts deleted files as free only after its next commit.
    pub fn btrfs(path: &Path, image: &Path) -> Self {
        File::create(image).and_then(|file| file.set_len(1 << 30)).expect("the image is made");
        must(Command::new("mkfs.btrfs").arg("-q").arg(image));
        Self(Mount::new("btrfs", image, path, "loop"))
    }

    pub fn with_inodes(path: &Path, count: u32) -> Self {
        Self(Mount::tmpfs(path, &format!("size=128m,nr_inodes={count},mode=0700")))
    }

    /// Fills the disk. Returns the file to remove to free the space.
    pub fn fill(&self) -> PathBuf {
        let filler = self.0.0.join("filler");
        let mut file = File::create(&filler).expect("a file");
        while file.write_all(&[7; 4096]).is_ok() {}
        filler
    }
}

impl Disk {
    pub fn create(image: PathBuf, dir: PathBuf) -> Self {
        File::create(&image).and_then(|file| file.set_len(SIZE)).expect("the image is made");
        let options = "-q -m 0 -b 4096 -J size=32 -O ^resize_inode -E lazy_itable_init,lazy_journal_init";
        must(Command::new("mkfs.ext4").args(options.split(' ')).arg(&image));
        let mut disk = Self { image, dir, mount: None };
        disk.mount();
        disk
    }

    fn mount(&mut self) {
        self.mount = Some(Mount::new("ext4", &self.image, &self.dir, "loop,noinit_itable"));
    }

    pub fn sync(&self) {
        nix::unistd::syncfs(File::open(&self.dir).expect("the disk is mounted")).expect("the disk is synced");
    }

    /// Stops the file system. What it has not written yet never reaches the image.
    pub fn stop(&self) {
        let root = File::open(&self.dir).expect("the disk is mounted");
        let device = |path: &Path| fs::metadata(path).expect("a directory").dev();
        let is_mounted = device(&self.dir) != device(&self.dir.join(".."));
        assert!(is_mounted && nix::sys::stat::major(device(&self.dir)) == LOOP_MAJOR, "{} is not the machine's disk", self.dir.display());
        // SAFETY: The descriptor is open, and the call only reads the flags.
        let result = unsafe { libc::ioctl(root.as_raw_fd(), EXT4_IOC_SHUTDOWN, &EXT4_GOING_FLAGS_NOLOGFLUSH) };
        assert_eq!(result, 0, "{}", io::Error::last_os_error());
    }

    /// Mounts a stopped disk again. It gets a copy of the image, because an open file can keep the stopped file system on the old one.
    pub fn recover(&mut self) {
        self.mount = None;
        let copy = self.image.with_extension("copy");
        must(Command::new("cp").arg("--sparse=always").args([&self.image, &copy]));
        fs::rename(copy, &self.image).expect("the image is replaced");
        self.mount();
    }
}
