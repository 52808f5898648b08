//! The default system call filter, as a BPF program.
//!
//! It refuses the same calls as docker's default profile: calls that change the machine instead of the task, and rarely used ones in which
//! kernel bugs were found. A capability of the task allows the calls that need it. Refused calls fail with EPERM. Calls newer than this
//! list fail with ENOSYS, as on a kernel without them, so that programs use their fallback. `clone3` also fails with ENOSYS, because a
//! filter cannot read its flags.

use nix::libc::{self, sock_filter};

use crate::capability::Capabilities;

/// The newest call that this list covers (`file_setattr`, Linux 6.17). From 424 on, the numbers are the same on all architectures.
const LAST_KNOWN: u32 = 469;
const CLONE3: u32 = 435;

/// `CLONE_NEWNS`, `NEWCGROUP`, `NEWUTS`, `NEWIPC`, `NEWUSER`, `NEWPID`, `NEWNET`.
pub(crate) const NEW_NAMESPACES: u32 = 0x7E02_0000;
/// `AF_ALG` exposes the kernel's cryptography, where CVE-2026-31431 lets any user write to the page cache. `AF_VSOCK` leads to the
/// hypervisor.
pub(crate) const REFUSED_FAMILIES: [u32; 2] = [libc::AF_ALG as u32, libc::AF_VSOCK as u32];
/// The operation of `socketcall` that creates a socket. Its address family is behind a pointer, which a filter cannot follow, so the
/// operation is refused for all families. Docker allows it and checks the family with AppArmor or SELinux, which tasks do not have here.
pub(crate) const SOCKETCALL_CREATE: u32 = 1;
/// `PER_LINUX`, `PER_LINUX32`, both with `UNAME26`, and the value that only queries the current personality.
const PERSONALITIES: [u32; 5] = [0, 0x8, 0x2_0000, 0x2_0008, u32::MAX];

const EPERM: u32 = libc::SECCOMP_RET_ERRNO | libc::EPERM as u32;
const ENOSYS: u32 = libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32;

/// Calls with the same number on all architectures, as pairs of (capabilities, numbers). Each of the capabilities allows the calls.
const COMMON: &[(Capabilities, &[u32])] = &[
    // io_uring_setup, io_uring_enter, io_uring_register
    (Capabilities::NONE, &[425, 426, 427]),
    // open_tree, move_mount, fsopen, fsconfig, fsmount, fspick, mount_setattr, quotactl_fd, open_tree_attr
    (Capabilities::SYS_ADMIN, &[428, 429, 430, 431, 432, 433, 442, 443, 467]),
    // pidfd_getfd, process_madvise
    (Capabilities::SYS_PTRACE, &[438, 440]),
    // set_mempolicy_home_node
    (Capabilities::SYS_NICE, &[450]),
];

/// The numbers of the older calls on one architecture.
struct Architecture {
    /// The `AUDIT_ARCH_*` constant.
    id: u32,
    clone: u32,
    personality: u32,
    socket: u32,
    socketcall: Option<u32>,
    refused: &'static [(Capabilities, &'static [u32])],
}

#[cfg(target_arch = "x86_64")]
const ARCHITECTURES: [Architecture; 2] = [
    Architecture {
        id: 0xC000_003E,
        clone: 56,
        personality: 135,
        socket: 41,
        socketcall: None,
        refused: &[
            // uselib, ustat, sysfs, _sysctl, swapon, swapoff, create_module, get_kernel_syms, query_module, nfsservctl, kexec_load, add_key,
            // request_key, keyctl, migrate_pages, move_pages, kexec_file_load, userfaultfd
            (Capabilities::NONE, &[134, 136, 139, 156, 167, 168, 174, 177, 178, 180, 246, 248, 249, 250, 256, 279, 320, 323]),
            // pivot_root, mount, umount2, sethostname, setdomainname, quotactl, lookup_dcookie, unshare, fanotify_init, setns
            (Capabilities::SYS_ADMIN, &[155, 165, 166, 170, 171, 179, 212, 272, 300, 308]),
            (Capabilities::SYS_ADMIN.with(Capabilities::BPF), &[321]),
            (Capabilities::SYS_ADMIN.with(Capabilities::PERFMON), &[298]),
            (Capabilities::SYS_ADMIN.with(Capabilities::SYSLOG), &[103]),
            (Capabilities::SYS_CHROOT, &[161]),
            (Capabilities::SYS_PACCT, &[163]),
            // settimeofday, clock_settime
            (Capabilities::SYS_TIME, &[164, 227]),
            (Capabilities::SYS_BOOT, &[169]),
            // iopl, ioperm
            (Capabilities::SYS_RAWIO, &[172, 173]),
            // init_module, delete_module, finit_module
            (Capabilities::SYS_MODULE, &[175, 176, 313]),
            (Capabilities::SYS_TTY_CONFIG, &[153]),
            // mbind, set_mempolicy, get_mempolicy
            (Capabilities::SYS_NICE, &[237, 238, 239]),
            (Capabilities::DAC_READ_SEARCH, &[304]),
            (Capabilities::SYS_PTRACE, &[312]),
        ],
    },
    // 32-bit programs.
    Architecture {
        id: 0x4000_0003,
        clone: 120,
        personality: 136,
        socket: 359,
        socketcall: Some(102),
        refused: &[
            // ustat, uselib, swapon, vm86old, swapoff, create_module, get_kernel_syms, sysfs, _sysctl, vm86, query_module, nfsservctl, kexec_load,
            // add_key, request_key, keyctl, migrate_pages, move_pages, userfaultfd
            (Capabilities::NONE, &[62, 86, 87, 113, 115, 127, 130, 135, 149, 166, 167, 169, 283, 286, 287, 288, 294, 317, 374]),
            // mount, umount, umount2, sethostname, setdomainname, quotactl, pivot_root, lookup_dcookie, unshare, fanotify_init, setns
            (Capabilities::SYS_ADMIN, &[21, 22, 52, 74, 121, 131, 217, 253, 310, 338, 346]),
            (Capabilities::SYS_ADMIN.with(Capabilities::BPF), &[357]),
            (Capabilities::SYS_ADMIN.with(Capabilities::PERFMON), &[336]),
            (Capabilities::SYS_ADMIN.with(Capabilities::SYSLOG), &[103]),
            (Capabilities::SYS_CHROOT, &[61]),
            (Capabilities::SYS_PACCT, &[51]),
            // stime, settimeofday, clock_settime, clock_settime64
            (Capabilities::SYS_TIME, &[25, 79, 264, 404]),
            (Capabilities::SYS_BOOT, &[88]),
            // ioperm, iopl
            (Capabilities::SYS_RAWIO, &[101, 110]),
            // init_module, delete_module, finit_module
            (Capabilities::SYS_MODULE, &[128, 129, 350]),
            (Capabilities::SYS_TTY_CONFIG, &[111]),
            // mbind, get_mempolicy, set_mempolicy
            (Capabilities::SYS_NICE, &[274, 275, 276]),
            (Capabilities::DAC_READ_SEARCH, &[342]),
            (Capabilities::SYS_PTRACE, &[349]),
        ],
    },
];

#[cfg(target_arch = "aarch64")]
const ARCHITECTURES: [Architecture; 1] = [Architecture {
    id: 0xC000_00B7,
    clone: 220,
    personality: 92,
    socket: 198,
    socketcall: None,
    refused: &[
        // nfsservctl, kexec_load, add_key, request_key, keyctl, swapon, swapoff, migrate_pages, move_pages, userfaultfd, kexec_file_load
        (Capabilities::NONE, &[42, 104, 217, 218, 219, 224, 225, 238, 239, 282, 294]),
        // lookup_dcookie, umount2, mount, pivot_root, quotactl, unshare, sethostname, setdomainname, fanotify_init, setns
        (Capabilities::SYS_ADMIN, &[18, 39, 40, 41, 60, 97, 161, 162, 262, 268]),
        (Capabilities::SYS_ADMIN.with(Capabilities::BPF), &[280]),
        (Capabilities::SYS_ADMIN.with(Capabilities::PERFMON), &[241]),
        (Capabilities::SYS_ADMIN.with(Capabilities::SYSLOG), &[116]),
        (Capabilities::SYS_CHROOT, &[51]),
        (Capabilities::SYS_PACCT, &[89]),
        // clock_settime, settimeofday
        (Capabilities::SYS_TIME, &[112, 170]),
        (Capabilities::SYS_BOOT, &[142]),
        // init_module, delete_module, finit_module
        (Capabilities::SYS_MODULE, &[105, 106, 273]),
        (Capabilities::SYS_TTY_CONFIG, &[58]),
        // mbind, get_mempolicy, set_mempolicy
        (Capabilities::SYS_NICE, &[235, 236, 237]),
        (Capabilities::DAC_READ_SEARCH, &[265]),
        (Capabilities::SYS_PTRACE, &[272]),
    ],
}];

/// Offsets in the kernel's `struct seccomp_data`: number, architecture, the lower half of the first argument.
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;
const FIRST_ARGUMENT: u32 = 16;

/// The filter for a task with these capabilities.
pub(crate) fn default_filter(capabilities: Capabilities) -> Vec<sock_filter> {
    let mut program = vec![load(ARCHITECTURE)];
    for architecture in &ARCHITECTURES {
        let rules = rules(architecture, capabilities);
        program.push(jump(libc::BPF_JEQ, architecture.id, 1, 0));
        program.push(statement(libc::BPF_JMP | libc::BPF_JA, u32::try_from(rules.len()).unwrap_or_default()));
        program.extend(rules);
    }
    program.push(end(ENOSYS));
    program
}

fn rules(architecture: &Architecture, capabilities: Capabilities) -> Vec<sock_filter> {
    let mut program = vec![load(NUMBER), jump(libc::BPF_JGT, LAST_KNOWN, 0, 1), end(ENOSYS)];
    let mut on = |number: u32, then: &[sock_filter]| {
        program.push(jump(libc::BPF_JEQ, number, 0, u8::try_from(then.len()).unwrap_or_default()));
        program.extend_from_slice(then);
    };
    for (allowed_by, numbers) in architecture.refused.iter().chain(COMMON) {
        if capabilities.both(*allowed_by).is_empty() {
            numbers.iter().for_each(|number| on(*number, &[end(EPERM)]));
        }
    }
    if !capabilities.includes(Capabilities::SYS_ADMIN) {
        on(CLONE3, &[end(ENOSYS)]);
        let checked = [load(FIRST_ARGUMENT), jump(libc::BPF_JSET, NEW_NAMESPACES, 0, 1), end(EPERM), end(libc::SECCOMP_RET_ALLOW)];
        on(architecture.clone, &checked);
    }
    on(architecture.socket, &refuse_first_arguments(&REFUSED_FAMILIES));
    if let Some(socketcall) = architecture.socketcall {
        on(socketcall, &refuse_first_arguments(&[SOCKETCALL_CREATE]));
    }
    let mut personality = vec![load(FIRST_ARGUMENT)];
    for allowed in PERSONALITIES {
        personality.extend([jump(libc::BPF_JEQ, allowed, 0, 1), end(libc::SECCOMP_RET_ALLOW)]);
    }
    personality.push(end(EPERM));
    on(architecture.personality, &personality);
    program.push(end(libc::SECCOMP_RET_ALLOW));
    program
}

/// Allows a call unless its first argument has one of the values.
fn refuse_first_arguments(values: &[u32]) -> Vec<sock_filter> {
    let mut program = vec![load(FIRST_ARGUMENT)];
    for value in values {
        program.extend([jump(libc::BPF_JEQ, *value, 0, 1), end(EPERM)]);
    }
    program.push(end(libc::SECCOMP_RET_ALLOW));
    program
}

fn load(offset: u32) -> sock_filter {
    statement(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset)
}

fn end(action: u32) -> sock_filter {
    statement(libc::BPF_RET | libc::BPF_K, action)
}

fn statement(code: u32, k: u32) -> sock_filter {
    sock_filter { code: code as u16, jt: 0, jf: 0, k }
}

/// Compares with `k`. `if_true` and `if_false` are the numbers of instructions to skip.
fn jump(comparison: u32, k: u32, if_true: u8, if_false: u8) -> sock_filter {
    sock_filter { code: (libc::BPF_JMP | comparison | libc::BPF_K) as u16, jt: if_true, jf: if_false, k }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates the kernel's decision about a call: an interpreter for the instructions that the filter uses.
    fn run(program: &[sock_filter], architecture: u32, number: u32, argument: u32) -> u32 {
        let (mut at, mut value) = (0, 0);
        loop {
            let instruction = program[at];
            let code = u32::from(instruction.code);
            at += 1;
            let holds = match code {
                _ if code == libc::BPF_RET | libc::BPF_K => return instruction.k,
                _ if code == libc::BPF_LD | libc::BPF_W | libc::BPF_ABS => {
                    value = match instruction.k {
                        NUMBER => number,
                        ARCHITECTURE => architecture,
                        FIRST_ARGUMENT => argument,
                        other => unreachable!("offset {other}"),
                    };
                    continue;
                }
                _ if code == libc::BPF_JMP | libc::BPF_JA => {
                    at += instruction.k as usize;
                    continue;
                }
                _ if code == libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K => value == instruction.k,
                _ if code == libc::BPF_JMP | libc::BPF_JGT | libc::BPF_K => value > instruction.k,
                _ if code == libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K => value & instruction.k != 0,
                other => unreachable!("code {other}"),
            };
            at += usize::from(if holds { instruction.jt } else { instruction.jf });
        }
    }

    fn native(capabilities: Capabilities, number: libc::c_long, argument: u32) -> u32 {
        run(&default_filter(capabilities), ARCHITECTURES[0].id, u32::try_from(number).unwrap(), argument)
    }

    #[test]
    fn calls_are_refused_by_their_real_numbers() {
        let allow = libc::SECCOMP_RET_ALLOW;
        let standard = |number, argument| native(Capabilities::STANDARD, number, argument);
        let refused = [
            libc::SYS_mount,
            libc::SYS_umount2,
            libc::SYS_unshare,
            libc::SYS_setns,
            libc::SYS_pivot_root,
            libc::SYS_move_mount,
            libc::SYS_keyctl,
            libc::SYS_add_key,
            libc::SYS_request_key,
            libc::SYS_bpf,
            libc::SYS_perf_event_open,
            libc::SYS_reboot,
            libc::SYS_swapon,
            libc::SYS_swapoff,
            libc::SYS_kexec_load,
            libc::SYS_kexec_file_load,
            libc::SYS_init_module,
            libc::SYS_finit_module,
            libc::SYS_delete_module,
            libc::SYS_open_by_handle_at,
            libc::SYS_settimeofday,
            libc::SYS_clock_settime,
            libc::SYS_userfaultfd,
            libc::SYS_io_uring_setup,
            libc::SYS_quotactl,
            libc::SYS_acct,
            libc::SYS_kcmp,
            libc::SYS_syslog,
            libc::SYS_sethostname,
            libc::SYS_setdomainname,
            libc::SYS_fanotify_init,
            libc::SYS_vhangup,
            libc::SYS_move_pages,
            libc::SYS_migrate_pages,
            libc::SYS_lookup_dcookie,
            libc::SYS_nfsservctl,
            libc::SYS_mbind,
            libc::SYS_set_mempolicy,
            libc::SYS_get_mempolicy,
        ];
        for number in refused {
            assert_eq!(standard(number, 0), EPERM, "{number}");
        }
        let needed = [
            libc::SYS_read,
            libc::SYS_execve,
            libc::SYS_setuid,
            libc::SYS_capset,
            libc::SYS_prctl,
            libc::SYS_close_range,
            libc::SYS_chroot,
            libc::SYS_ptrace,
            libc::SYS_futex,
            libc::SYS_memfd_create,
            libc::SYS_mknodat,
        ];
        for number in needed {
            assert_eq!(standard(number, 0), allow, "{number}");
        }
        assert_eq!(standard(libc::SYS_clone, 0x0100_0000), allow);
        assert_eq!(standard(libc::SYS_clone, 0x1000_0000), EPERM, "a user namespace");
        assert_eq!((standard(libc::SYS_clone3, 0), standard(470, 0)), (ENOSYS, ENOSYS));
        assert_eq!(standard(libc::SYS_socket, 2), allow);
        assert_eq!(standard(libc::SYS_socket, 38), EPERM, "AF_ALG");
        assert_eq!(standard(libc::SYS_socket, 40), EPERM, "AF_VSOCK");
        assert_eq!((standard(libc::SYS_personality, u32::MAX), standard(libc::SYS_personality, 1)), (allow, EPERM));
        assert_eq!(run(&default_filter(Capabilities::ALL), 77, 0, 0), ENOSYS, "a foreign architecture");
    }

    #[test]
    fn a_capability_allows_what_it_is_for() {
        let admin = Capabilities::SYS_ADMIN;
        for number in [libc::SYS_mount, libc::SYS_unshare, libc::SYS_clone3, libc::SYS_bpf] {
            assert_eq!(native(admin, number, 0), libc::SECCOMP_RET_ALLOW, "{number}");
        }
        assert_eq!(native(admin, libc::SYS_init_module, 0), EPERM);
        assert_eq!(native(Capabilities::NONE, libc::SYS_chroot, 0), EPERM);
    }
}
