//! Detects whether KVM runs guests at full speed.
//!
//! Opening `/dev/kvm` is not sufficient: inside of some virtual machines, KVM works but runs a guest's kernel a thousand times slower than
//! QEMU's own emulation. So a guest of a few bytes reads a control register in a loop, and its run time decides.
#![allow(unsafe_code)] // KVM is used by ioctls and shared memory.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

pub const DEVICE: &str = "/dev/kvm";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kvm {
    Works,
    /// KVM works, but is slower than emulation.
    #[cfg_attr(not(target_arch = "x86_64"), expect(dead_code, reason = "the speed is only measured on x86-64"))]
    Slow,
    Absent,
}

/// The group whose members may open the device, if there is one.
pub fn group() -> Option<u32> {
    fs::metadata(DEVICE).ok().filter(|data| data.mode() & 0o060 == 0o060).map(|data| data.gid())
}

/// Whether a user can open the device, assuming membership in its [`group`].
pub fn may_open(uid: u32) -> bool {
    fs::metadata(DEVICE).is_ok_and(|data| uid == 0 || uid == data.uid() || data.mode() & 0o060 == 0o060 || data.mode() & 0o006 == 0o006)
}

#[cfg(not(target_arch = "x86_64"))]
pub fn probe() -> Kvm {
    match fs::OpenOptions::new().read(true).write(true).open(DEVICE) {
        Ok(_) => Kvm::Works,
        Err(_) => Kvm::Absent,
    }
}

#[cfg(target_arch = "x86_64")]
pub fn probe() -> Kvm {
    match x86::time_of_guest() {
        Ok(time) if time <= x86::FAST => Kvm::Works,
        Ok(_) => Kvm::Slow,
        Err(error) => {
            tracing::debug!("{DEVICE} cannot be used: {error}");
            Kvm::Absent
        }
    }
}

#[cfg(target_arch = "x86_64")]
mod x86 {
    use std::fs::OpenOptions;
    use std::io;
    use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
    use std::time::{Duration, Instant};

    use nix::libc;

    const CREATE_VM: libc::c_ulong = 0xAE01;
    const VCPU_MMAP_SIZE: libc::c_ulong = 0xAE04;
    const CREATE_VCPU: libc::c_ulong = 0xAE41;
    const SET_TSS_ADDR: libc::c_ulong = 0xAE47;
    const SET_USER_MEMORY_REGION: libc::c_ulong = 0x4020_AE46;
    const RUN: libc::c_ulong = 0xAE80;

    /// Index of `kvm_run.exit_reason` in 32-bit words, and its value for a halted processor.
    const EXIT_REASON: usize = 2;
    const EXIT_HALTED: u32 = 5;

    /// The time limit for 2,000 rounds. They take about 20 microseconds on a processor, and at least 10 milliseconds if each instruction is
    /// emulated.
    pub const FAST: Duration = Duration::from_millis(2);

    /// Number of runs. The fastest one counts, since the machine may be busy.
    const RUNS: usize = 3;

    const PAGE: usize = 4096;

    /// A processor starts 16 bytes below 4 GiB. The guest's only page ends at 4 GiB.
    const PAGE_ADDRESS: u64 = (1 << 32) - PAGE as u64;
    const START: usize = PAGE - 16;
    const BEGINNING: usize = START - 0x70;

    /// `mov eax, 0x10; mov cr0, eax`, which enables the caches: until then, KVM on AMD's processors emulates each access to the register.
    /// Then `mov cx, 2000; again: mov eax, cr0; mov cr0, eax; dec cx; jnz again; hlt`, and `jmp` to `mov cx`.
    const CODE: [u8; 24] = [
        0x66, 0xB8, 0x10, 0, 0, 0, 0x0F, 0x22, 0xC0, 0xB9, 0xD0, 0x07, 0x0F, 0x20, 0xC0, 0x0F, 0x22, 0xC0, 0x49, 0x75, 0xF7, 0xF4, 0xEB,
        0xF1,
    ];

    /// `jmp` from the start to the beginning of the code.
    const JUMP: [u8; 2] = [0xEB, 0x8E];

    #[repr(C)]
    struct MemoryRegion {
        slot: u32,
        flags: u32,
        guest_address: u64,
        size: u64,
        address: u64,
    }

    /// Memory that is unmapped when it is dropped.
    struct Mapping {
        address: *mut libc::c_void,
        length: usize,
    }

    impl Mapping {
        /// `file`: the file to map. `None`: new anonymous memory.
        fn new(file: Option<&OwnedFd>, length: usize) -> io::Result<Self> {
            let (flags, descriptor) =
                file.map_or((libc::MAP_PRIVATE | libc::MAP_ANONYMOUS, -1), |file| (libc::MAP_SHARED, file.as_raw_fd()));
            // SAFETY: this is a new mapping at an address that the kernel chooses.
            let address = unsafe { libc::mmap(std::ptr::null_mut(), length, libc::PROT_READ | libc::PROT_WRITE, flags, descriptor, 0) };
            if address == libc::MAP_FAILED { Err(io::Error::last_os_error()) } else { Ok(Self { address, length }) }
        }
    }

    impl Drop for Mapping {
        fn drop(&mut self) {
            // SAFETY: the mapping belongs to `self`, and no references to it remain.
            unsafe { libc::munmap(self.address, self.length) };
        }
    }

    fn call(file: &OwnedFd, request: libc::c_ulong, argument: libc::c_ulong) -> io::Result<libc::c_int> {
        // SAFETY: each request takes a number, or the address of a structure that outlives the call.
        let result = unsafe { libc::ioctl(file.as_raw_fd(), request, argument) };
        if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
    }

    fn descriptor(file: &OwnedFd, request: libc::c_ulong) -> io::Result<OwnedFd> {
        let made = call(file, request, 0)?;
        // SAFETY: these requests return a new descriptor.
        Ok(unsafe { OwnedFd::from_raw_fd(made) })
    }

    pub fn time_of_guest() -> io::Result<Duration> {
        let kvm = OwnedFd::from(OpenOptions::new().read(true).write(true).open(super::DEVICE)?);
        let length = usize::try_from(call(&kvm, VCPU_MMAP_SIZE, 0)?).map_err(io::Error::other)?;
        let machine = descriptor(&kvm, CREATE_VM)?;
        // Older Intel processors need three pages of guest memory for internal use.
        call(&machine, SET_TSS_ADDR, 0xFFFB_D000)?;
        let memory = Mapping::new(None, PAGE)?;
        // SAFETY: the mapping has PAGE bytes, and nothing else refers to it yet.
        let page = unsafe { std::slice::from_raw_parts_mut(memory.address.cast::<u8>(), PAGE) };
        page[BEGINNING..BEGINNING + CODE.len()].copy_from_slice(&CODE);
        page[START..START + JUMP.len()].copy_from_slice(&JUMP);
        let region = MemoryRegion { slot: 0, flags: 0, guest_address: PAGE_ADDRESS, size: PAGE as u64, address: memory.address as u64 };
        call(&machine, SET_USER_MEMORY_REGION, &raw const region as libc::c_ulong)?;
        let processor = descriptor(&machine, CREATE_VCPU)?;
        let state = Mapping::new(Some(&processor), length)?;
        let mut best = Duration::MAX;
        for _ in 0..RUNS {
            let started = Instant::now();
            call(&processor, RUN, 0)?;
            best = best.min(started.elapsed());
            // SAFETY: the kernel wrote the value during the call, and the mapping is larger than this offset.
            let reason = unsafe { state.address.cast::<u32>().add(EXIT_REASON).read_volatile() };
            if reason != EXIT_HALTED {
                return Err(io::Error::other(format!("the guest ended with reason {reason}")));
            }
        }
        Ok(best)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_guest_runs_wherever_the_device_opens() {
        let opens = fs::OpenOptions::new().read(true).write(true).open(DEVICE).is_ok();
        assert_eq!(probe() != Kvm::Absent, opens);
    }
}
