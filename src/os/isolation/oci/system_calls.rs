//! The default system call filter by names, for OCI runtimes. It is the same as in [`crate::seccomp`], except that it allows every
//! `personality`: this format cannot refuse all but a few values of an argument, and the call affects only the caller.

use serde_json::{Value, json};

use crate::capability::Capabilities;
use crate::seccomp::{NEW_NAMESPACES, REFUSED_FAMILIES, SOCKETCALL_CREATE};

const ADMIN: Capabilities = Capabilities::SYS_ADMIN;

/// Pairs of (capabilities, names). Each of the capabilities allows the calls.
const REFUSED: &[(Capabilities, &[&str])] = &[
    (
        Capabilities::NONE,
        &[
            "uselib",
            "ustat",
            "sysfs",
            "_sysctl",
            "swapon",
            "swapoff",
            "create_module",
            "get_kernel_syms",
            "query_module",
            "nfsservctl",
            "kexec_load",
            "add_key",
            "request_key",
            "keyctl",
            "migrate_pages",
            "move_pages",
            "kexec_file_load",
            "userfaultfd",
            "io_uring_setup",
            "io_uring_enter",
            "io_uring_register",
            "vm86",
            "vm86old",
        ],
    ),
    (
        ADMIN,
        &[
            "pivot_root",
            "mount",
            "umount",
            "umount2",
            "sethostname",
            "setdomainname",
            "quotactl",
            "lookup_dcookie",
            "unshare",
            "fanotify_init",
            "setns",
            "open_tree",
            "move_mount",
            "fsopen",
            "fsconfig",
            "fsmount",
            "fspick",
            "mount_setattr",
            "quotactl_fd",
            "open_tree_attr",
        ],
    ),
    (ADMIN.with(Capabilities::BPF), &["bpf"]),
    (ADMIN.with(Capabilities::PERFMON), &["perf_event_open"]),
    (ADMIN.with(Capabilities::SYSLOG), &["syslog"]),
    (Capabilities::SYS_CHROOT, &["chroot"]),
    (Capabilities::SYS_PACCT, &["acct"]),
    (Capabilities::SYS_TIME, &["settimeofday", "clock_settime", "clock_settime64", "stime"]),
    (Capabilities::SYS_BOOT, &["reboot"]),
    (Capabilities::SYS_RAWIO, &["iopl", "ioperm"]),
    (Capabilities::SYS_MODULE, &["init_module", "delete_module", "finit_module"]),
    (Capabilities::SYS_TTY_CONFIG, &["vhangup"]),
    (Capabilities::SYS_NICE, &["mbind", "set_mempolicy", "get_mempolicy", "set_mempolicy_home_node"]),
    (Capabilities::DAC_READ_SEARCH, &["open_by_handle_at"]),
    (Capabilities::SYS_PTRACE, &["kcmp", "pidfd_getfd", "process_madvise"]),
];

#[cfg(target_arch = "x86_64")]
const ARCHITECTURES: [&str; 2] = ["SCMP_ARCH_X86_64", "SCMP_ARCH_X86"];
#[cfg(target_arch = "aarch64")]
const ARCHITECTURES: [&str; 2] = ["SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"];

/// The `linux.seccomp` section for a container with these capabilities.
pub(super) fn profile(capabilities: Capabilities) -> Value {
    let refuse = |names: &[&str], errno: i32, conditions: Value| json!({"names": names, "action": "SCMP_ACT_ERRNO", "errnoRet": errno, "args": conditions});
    let (permission, missing) = (nix::libc::EPERM, nix::libc::ENOSYS);
    let refused = REFUSED.iter().filter(|(allowed_by, _)| capabilities.both(*allowed_by).is_empty());
    let mut rules: Vec<Value> = refused.map(|(_, names)| refuse(names, permission, json!([]))).collect();
    if !capabilities.includes(ADMIN) {
        rules.push(refuse(&["clone3"], missing, json!([])));
        // One rule for each flag, because a condition compares all masked bits with a single value.
        for bit in (0..u32::BITS).map(|bit| 1 << bit).filter(|bit| NEW_NAMESPACES & bit != 0) {
            rules.push(refuse(&["clone"], permission, json!([{"index": 0, "value": bit, "valueTwo": bit, "op": "SCMP_CMP_MASKED_EQ"}])));
        }
    }
    for family in REFUSED_FAMILIES {
        // The kernel ignores the upper half of the argument, so the comparison must ignore it, too.
        rules.push(refuse(
            &["socket"],
            permission,
            json!([{"index": 0, "value": u32::MAX, "valueTwo": family, "op": "SCMP_CMP_MASKED_EQ"}]),
        ));
    }
    rules.push(refuse(&["socketcall"], permission, json!([{"index": 0, "value": SOCKETCALL_CREATE, "op": "SCMP_CMP_EQ"}])));
    json!({"defaultAction": "SCMP_ACT_ALLOW", "architectures": ARCHITECTURES, "syscalls": rules})
}
