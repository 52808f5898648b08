//! Tests an agent on simulated old kernels: a seccomp filter fails the system calls that they lack.

use libc::{BPF_ABS, BPF_JGT, BPF_JMP, BPF_K, BPF_LD, BPF_RET, BPF_W, SECCOMP_RET_ALLOW, SECCOMP_RET_ERRNO, sock_filter, sock_fprog};
use pannier_kit::TestAgent;

/// `clone3`, the newest call of Linux 5.4. From 424 on, all architectures have the same numbers.
const LINUX_5_4: u32 = 435;
/// The last number before the calls of Linux 5.1.
const LINUX_5_0: u32 = 423;

const JOB: &str = r#"
job "old" {
  type = "batch"
  group "g" {
    restart { attempts = 0 }
    reschedule { attempts = 0 }
    task "t" {
      driver = "raw_exec"
      template {
        data        = "rendered for {{ env \"NOMAD_JOB_NAME\" }}"
        destination = "local/etc/text"
      }
      config {
        command = "/bin/cat"
        args    = ["local/etc/text"]
      }
    }
  }
}
"#;

#[test]
fn raw_exec_has_templates_and_logs_on_linux_5_4() {
    allow_calls_up_to(LINUX_5_4);
    let agent = TestAgent::start();
    agent.run_job(JOB);
    agent.wait_count("old", "complete", 1);
    assert_eq!(agent.cli_ok(&["alloc", "logs", "-job", "old"]).trim(), "rendered for old");
    let findings = agent.cli_ok(&["doctor"]);
    assert!(findings.contains("isolating tasks needs Linux 5.12") || !pannier_kit::is_root(), "{findings}");
}

#[test]
fn a_kernel_that_cannot_run_tasks_is_named_as_the_reason() {
    allow_calls_up_to(LINUX_5_0);
    let agent = TestAgent::start();
    agent.run_job(JOB);
    agent.wait_count("old", "failed", 1);
    let status = agent.cli_ok(&["job", "status", "old"]);
    assert!(status.contains("tasks need Linux 5.3 or later"), "{status}");
    let findings = agent.cli_ok(&["doctor"]);
    assert!(findings.contains("can run a server, but no tasks"), "{findings}");
}

/// Newer calls fail with ENOSYS in the thread of this test, and in the processes that it starts.
#[allow(unsafe_code)] // There is no safe wrapper.
fn allow_calls_up_to(newest: u32) {
    let instruction = |code: u32, k: u32, jf: u8| sock_filter { code: code.try_into().expect("16 bits"), jt: 0, jf, k };
    let mut filter = [
        instruction(BPF_LD | BPF_W | BPF_ABS, 0, 0),
        instruction(BPF_JMP | BPF_JGT | BPF_K, newest, 1),
        instruction(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | libc::ENOSYS.cast_unsigned(), 0),
        instruction(BPF_RET | BPF_K, SECCOMP_RET_ALLOW, 0),
    ];
    let program = sock_fprog { len: filter.len().try_into().expect("a short filter"), filter: filter.as_mut_ptr() };
    nix::sys::prctl::set_no_new_privs().expect("the flag is set");
    // SAFETY: `program` and its instructions outlive the call, in which the kernel copies them.
    let result = unsafe { libc::prctl(libc::PR_SET_SECCOMP, libc::c_ulong::from(libc::SECCOMP_MODE_FILTER), &raw const program) };
    assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
}
