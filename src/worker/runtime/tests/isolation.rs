//! Tests isolated tasks with real shims. Needs root. Tests that the machine does not support are skipped with a message.

#![allow(clippy::unwrap_used, clippy::panic)] // A test says so by failing.

mod exec;
mod support;

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::mount::{MsFlags, mount};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use pannier_isolation::disk_quota::Project;
use pannier_isolation::plan::{IsolationPlan, MountPlan, NetworkPlan, RootPlan};
use pannier_runtime::driver::{StartError, TaskDriver as _};
use pannier_runtime::drivers::isolated::IsolationOptions;
use pannier_runtime::drivers::java::JavaDriver;
use pannier_runtime::drivers::raw_exec::RawExecOptions;
use pannier_runtime::drivers::{DriversConfig, builtin};
use pannier_runtime::launch::{LaunchKind, LaunchPlan, ProcessPlan};

use pannier_util::skipped::skipped;
use support::{Bench, eventually, is_running};

fn message(error: StartError) -> String {
    match error {
        StartError::Permanent(message) => message,
        other => panic!("another try would not help: {other}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_sees_its_own_view_of_the_host_and_cannot_change_it() {
    let Some(bench) = Bench::new() else { return };
    let script = r#"
        echo user $(id -u) $(id -g)
        echo init $(cat /proc/1/comm)
        echo processes $(find /proc -maxdepth 1 -name '[0-9]*' | wc -l)
        echo capabilities $(grep CapEff /proc/self/status)
        echo home > /local/file; echo shared > /alloc/file; echo secret > /secrets/file; echo temporary > /tmp/file
        for place in / /etc /usr /proc/sys/kernel/panic; do [ -w $place ] && echo "may write $place"; done
        [ -e /root ] || [ -e "$HOST_DIR" ] && echo sees the host
        kill -0 $HOST_PID 2>/dev/null && echo reaches the host
        ls /proc/1/root 2>/dev/null && echo looked into init
        true"#;
    let mut context = bench.context("view", script);
    context.env.insert("HOST_DIR".into(), bench.root().display().to_string());
    context.env.insert("HOST_PID".into(), std::process::id().to_string());
    let output = bench.run(&context).await;
    let lines: Vec<&str> = output.lines().collect();
    assert_eq!(lines[..2], ["user 65534 65534", "init init"], "{output}");
    // The init, the shell, its subshell, `find` and `wc`.
    let processes: usize = lines[2].strip_prefix("processes ").unwrap().parse().unwrap();
    assert!(processes <= 5, "{output}");
    assert_eq!(lines[3..], ["capabilities CapEff: 0000000000000000"], "{output}");
    for (file, text) in
        [("web/local/file", "home\n"), ("alloc/file", "shared\n"), ("web/secrets/file", "secret\n"), ("web/tmp/file", "temporary\n")]
    {
        assert_eq!(fs::read_to_string(bench.alloc_dir().join(file)).unwrap(), text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn set_user_id_bits_have_no_effect_in_the_tasks_directories() {
    let Some(bench) = Bench::new() else { return };
    let script = r#"for place in /alloc /local /secrets /tmp /data; do grep -c " $place [^ ]*nosuid" /proc/self/mountinfo; done; true"#;
    let volume = bench.root().join("volume");
    fs::create_dir(&volume).unwrap();
    let mut context = bench.context("nosuid", script);
    context.sandbox.volumes = vec![MountPlan::bind(&volume, "/data", true)];
    assert_eq!(bench.run(&context).await, "1\n1\n1\n1\n1\n");
}

/// Only checks what would be possible: if the isolation fails, the test must not harm the machine.
const TRY_THE_HOST: &str = r#"
    echo $(id -u) $(grep -c . /proc/self/status >/dev/null && echo reads)
    try() { "$@" >/dev/null 2>&1 && echo "could: $*"; }
    try mount -t tmpfs none /tmp
    try kill -0 $HOST_PID
    for place in / /usr/bin/env /etc/passwd /proc/sys/kernel/panic /proc/self/exe /sys/kernel; do try [ -w $place ]; done
    true"#;

#[tokio::test(flavor = "multi_thread")]
async fn root_inside_is_not_root_of_the_host() {
    let Some(bench) = Bench::new() else { return };
    let with_init = "try ls /proc/1/root/\n try cat /proc/1/environ\n try [ -w /proc/1/exe ]\n true";
    let mut context = bench.context("root", &format!("{TRY_THE_HOST}\n{with_init}"));
    context.user = "root".into();
    context.env.insert("HOST_PID".into(), std::process::id().to_string());
    assert_eq!(bench.run(&context).await, "0 reads\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn oci_runtimes_isolate_as_the_shim_does() {
    let Some(bench) = Bench::new() else { return };
    for runtime in ["/usr/bin/crun", "/usr/sbin/runc"].map(Path::new) {
        if !runtime.exists() {
            skipped(format_args!("isolation by {}: it is not installed", runtime.display()));
            continue;
        }
        let mut context = bench.context(&runtime.file_name().unwrap().to_string_lossy(), TRY_THE_HOST);
        context.user = "root".into();
        context.env.insert("HOST_PID".into(), std::process::id().to_string());
        let mut plan = bench.plan(&context).await;
        plan.cgroup.as_mut().unwrap().is_everywhere = true;
        let LaunchKind::Process(process) = &mut plan.kind else { unreachable!() };
        process.oci_runtime = Some(runtime.to_owned());
        assert_eq!(bench.launch_and_wait(&plan).await, "0 reads\n", "{}", runtime.display());
        assert!(bench.is_clean(), "{}", runtime.display());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_finds_its_memory_limit_with_each_runtime() {
    let Some(bench) = Bench::new() else { return };
    if !bench.has_memory_limit() {
        return skipped(format_args!("limits: there is no memory controller"));
    }
    let script = "cd /sys/fs/cgroup; cat memory.max || { [ -e cpuset/cpuset.cpus ] && cat memory/memory.limit_in_bytes; }";
    for (name, runtime) in [("shim", None), ("crun", Some("/usr/bin/crun")), ("runc", Some("/usr/sbin/runc"))] {
        if runtime.is_some_and(|path| !Path::new(path).exists()) {
            skipped(format_args!("limits with {name}: it is not installed"));
            continue;
        }
        let mut context = bench.context(&format!("limit-{name}"), script);
        context.user = "root".into();
        context.resources.memory = pannier_model::MebiBytes(128);
        let mut plan = bench.plan(&context).await;
        plan.cgroup.as_mut().unwrap().is_everywhere = runtime.is_some();
        let LaunchKind::Process(process) = &mut plan.kind else { unreachable!() };
        process.oci_runtime = runtime.map(PathBuf::from);
        assert_eq!(bench.launch_and_wait(&plan).await, "134217728\n", "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn capabilities_are_those_that_the_job_and_the_node_agree_on() {
    let Some(bench) = Bench::new() else { return };
    let status = "grep -E 'CapEff|CapBnd' /proc/self/status | tr -s '\\t\\n' ' '";
    let mut context = bench.context("caps", status);
    Bench::set(&mut context, "cap_add", &["net_bind_service"]);
    Bench::set(&mut context, "cap_drop", &["all"]);
    // `cap_drop` takes precedence over `cap_add`.
    assert_eq!(bench.run(&context).await, "CapEff: 0000000000000000 CapBnd: 0000000000000000 ");
    let mut context = bench.context("caps-added", status);
    Bench::set(&mut context, "cap_add", &["net_bind_service"]);
    Bench::set(&mut context, "cap_drop", &["mknod"]);
    assert_eq!(bench.run(&context).await, "CapEff: 0000000000000400 CapBnd: 00000000a00405fb ");
    Bench::set(&mut context, "cap_add", &["sys_admin"]);
    let refused = bench.exec().prepare(&context).await.unwrap_err();
    assert!(message(refused).contains("does not allow sys_admin"));
}

#[tokio::test(flavor = "multi_thread")]
async fn signals_reach_the_program_and_its_code_comes_back() {
    let Some(bench) = Bench::new() else { return };
    let launcher = bench.launcher();
    let trapped = bench.context("trap", "trap 'exit 7' TERM; echo up; while :; do sleep 0.01; done");
    let task = launcher.launch(&bench.plan(&trapped).await).await.unwrap();
    eventually("it is up", || bench.output("trap") == "up\n").await;
    task.signal("SIGTERM").await.unwrap();
    assert_eq!(task.wait().await.exit_code, 7);
    task.release().await;

    // As PID 1, the shell would ignore the signal.
    let plain = bench.context("plain", "echo up; exec sleep 1000");
    let task = launcher.launch(&bench.plan(&plain).await).await.unwrap();
    eventually("it is up", || bench.output("plain") == "up\n").await;
    task.stop("SIGTERM", Duration::from_secs(10)).await.unwrap();
    let exit = task.wait().await;
    assert_eq!((exit.signal, exit.exit_code), (15, 143));
    task.release().await;

    let mut inside = bench.context("inside", "trap 'exit 5' USR1; kill -USR1 1; while :; do sleep 0.01; done");
    inside.user = "root".into();
    let task = launcher.launch(&bench.plan(&inside).await).await.unwrap();
    assert_eq!(task.wait().await.exit_code, 5, "the init passes signals on");
    task.release().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn orphans_are_reaped_and_end_with_the_program() {
    let Some(bench) = Bench::new() else { return };
    let script = r#"
        i=0; while [ $i -lt 20 ]; do i=$((i+1)); sh -c 'sleep 0.01 & exit'; done
        sh -c 'sleep 4321 & exit'
        while [ $(find /proc -maxdepth 1 -name '[0-9]*' | wc -l) -gt 6 ]; do sleep 0.01; done
        echo reaped"#;
    let context = bench.context("orphans", script);
    assert_eq!(bench.run(&context).await, "reaped\n");
    assert!(bench.is_clean(), "the sleeper is gone");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_whose_shim_was_killed_is_adopted_with_its_code() {
    let Some(bench) = Bench::new() else { return };
    let launcher = bench.launcher();
    let context = bench.context("orphan", "trap 'exit 7' TERM; (while :; do sleep 0.1; done) & echo up; while :; do sleep 0.01; done");
    let task = launcher.launch(&bench.plan(&context).await).await.unwrap();
    eventually("it is up", || bench.output("orphan") == "up\n").await;
    let before = bench.state("orphan");
    kill(Pid::from_raw(before.shim_pid), Signal::SIGKILL).unwrap();
    eventually("another shim adopts it", || bench.state("orphan").shim_pid != before.shim_pid).await;
    assert!(bench.state("orphan").pid == before.pid && is_running(before.pid));
    task.signal("SIGTERM").await.unwrap();
    let exit = task.wait().await;
    if exit.unknown {
        pannier_util::skipped::skipped("this kernel does not tell an adopter the status (Linux 6.15)");
    } else {
        assert_eq!(exit.exit_code, 7, "{exit:?}");
    }
    task.release().await;
    eventually("nothing of it is left", || bench.is_clean()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn endless_forks_end_at_the_limit() {
    let Some(bench) = Bench::new() else { return };
    // The inner shell ends when it cannot fork. The processes that it has started continue.
    let context = bench.context("bomb", "sh -c 'i=0; while [ $i -lt 200 ]; do i=$((i+1)); sleep 1000 & done'; exec sleep 1000");
    let mut plan = bench.plan(&context).await;
    plan.cgroup.as_mut().unwrap().pids_max = Some(40);
    let task = bench.launcher().launch(&plan).await.unwrap();
    eventually("it reaches its limit", || bench.stream("bomb", "stderr").contains("fork")).await;
    assert!(bench.groups()[0].pids().len() <= 40);
    task.stop("SIGKILL", Duration::ZERO).await.unwrap();
    task.release().await;
    assert!(bench.is_clean());
}

/// Uses its own disk image, since few machines mount their disks with quotas.
#[test]
fn a_directory_takes_no_more_of_the_disk_than_its_limit() {
    const MIB: usize = 1 << 20;
    let dir = tempfile::tempdir().unwrap();
    let (image, disk) = (dir.path().join("disk"), dir.path().join("mounted"));
    fs::File::create(&image).unwrap().set_len(64 << 20).unwrap();
    fs::create_dir(&disk).unwrap();
    let run = |program: &str, arguments: &[&str]| {
        Command::new(program)
            .args(arguments)
            .args([&image])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()
            .is_ok_and(|end| end.success())
    };
    // The mount disappears with the thread that runs the test.
    let is_mounted = nix::unistd::geteuid().is_root()
        && run("mkfs.ext4", &["-q", "-O", "quota,project"])
        && nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS).is_ok()
        && mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).is_ok()
        && run("mount", &["-o", "loop,prjquota", "--target", disk.to_str().unwrap(), "--source"]);
    if !is_mounted {
        return skipped("limits of the disk: this kernel mounts no ext4 with project quotas");
    }
    let (project, other) = (Project::of(7), Project::of(8));
    let [mine, theirs] = ["mine", "theirs"].map(|name| disk.join(name));
    for place in [&mine, &theirs] {
        fs::create_dir(place).unwrap();
    }
    assert!(project.limit(&mine, 4 << 20).unwrap());
    assert_eq!((Project::of_directory(&mine), Project::of_directory(&theirs)), (Some(project), None));
    fs::create_dir(mine.join("below")).unwrap();
    fs::write(mine.join("below/half"), vec![1; 2 * MIB]).unwrap();
    let fill = || {
        let file = fs::File::create(mine.join("more")).unwrap();
        let output = Command::new("cat").arg("/dev/zero").stdout(file).stderr(Stdio::piped()).uid(65534).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains("quota"), "{output:?}");
        fs::metadata(mine.join("more")).unwrap().len() as usize / MIB
    };
    assert_eq!(fill(), 1, "of the four, two are taken, and the directories have some");
    fs::write(theirs.join("more"), vec![1; 8 * MIB]).unwrap();

    // A directory that moves to another project counts there.
    assert!(other.limit(&theirs, 16 << 20).unwrap());
    fs::rename(mine.join("below"), theirs.join("below")).unwrap_err();
    other.take(&mine.join("below")).unwrap();
    fs::rename(mine.join("below"), theirs.join("below")).unwrap();
    assert_eq!(fill(), 3);
    project.forget(&disk).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_missing_is_named() {
    let Some(bench) = Bench::new() else { return };
    let launcher = bench.launcher();
    let failure = async |name: &str, change: &dyn Fn(&mut ProcessPlan)| {
        let mut plan = bench.plan(&bench.context(name, "true")).await;
        let LaunchKind::Process(process) = &mut plan.kind else { unreachable!() };
        change(process);
        let text = message(launcher.launch(&plan).await.err().unwrap());
        assert!(!plan.run_dir.exists() && bench.is_clean(), "{text}");
        text
    };
    assert_eq!(
        failure("path", &|process| process.argv = vec!["/bin/nosuch".into()]).await,
        "fork/exec /bin/nosuch: no such file or directory; install it on this node"
    );
    let named = failure("name", &|process| process.argv = vec!["nosuch".into()]).await;
    assert_eq!(named, "\"nosuch\": executable file not found in the task's $PATH");
    let dir = failure("dir", &|process| process.work_dir = "/no/where".into()).await;
    assert_eq!(dir, "chdir /no/where: no such file or directory");
    let user = failure("user", &|process| process.user = "nosuch".into()).await;
    assert_eq!(user, "unknown user \"nosuch\": create it on this node, or install the package that does");
    let mount = failure("mount", &|process| {
        process.isolation.as_mut().unwrap().mounts.push(MountPlan::bind("/no/where", "/data", false));
    });
    assert_eq!(mount.await, "cannot mount /no/where: no such file or directory");
    // The shim's descriptors must not give access to the host (CVE-2024-21626).
    for number in 3..20 {
        let dir = failure("fd", &|process| process.work_dir = format!("/proc/self/fd/{number}").into()).await;
        assert!(dir.starts_with("chdir /proc/self/fd/"), "{dir}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn many_starts_leave_nothing() {
    let Some(bench) = Bench::new() else { return };
    let launcher = bench.launcher();
    let mounts = || fs::read_to_string("/proc/self/mountinfo").unwrap();
    let before = mounts();
    for round in 0..50 {
        let context = bench.context(&format!("round-{round}"), "sleep 1000 & sleep 1000");
        let task = launcher.launch(&bench.plan(&context).await).await.unwrap();
        task.stop(if round % 2 == 0 { "SIGKILL" } else { "SIGTERM" }, Duration::from_secs(5)).await.unwrap();
        task.release().await;
    }
    assert!(bench.is_clean());
    assert_eq!(mounts(), before);
    assert_eq!(fs::read_dir(bench.root().join("run")).unwrap().count(), 0);
}

/// A task without isolation sees the host's files, and its volumes in place of the directories that they cover.
#[tokio::test(flavor = "multi_thread")]
async fn a_bare_task_can_have_volumes() {
    let Some(bench) = Bench::new() else { return };
    let (volume, covered) = (bench.root().join("volume"), bench.root().join("covered"));
    for (dir, text) in [(&volume, "volume\n"), (&covered, "host\n")] {
        fs::create_dir(dir).unwrap();
        fs::write(dir.join("file"), text).unwrap();
    }
    let options = RawExecOptions { enabled: true, ..Default::default() };
    let raw_exec = builtin(&DriversConfig { raw_exec: options, ..DriversConfig::default() }).get("raw_exec").cloned().unwrap();
    let mounts = || fs::read_to_string("/proc/self/mountinfo").unwrap();
    let before = mounts();
    let script = r#"
        cat $COVERED/file local/data/file
        echo x > $COVERED/new; echo x 2>/dev/null > local/data/new2 || echo refused
        echo $(grep -vc nosuid /proc/self/mountinfo)"#;
    let mut context = bench.context("volumes", script);
    context.env.insert("COVERED".into(), covered.display().to_string());
    context.sandbox.volumes = vec![MountPlan::bind(&volume, &covered, false), MountPlan::bind(&volume, "local/data", true)];
    let output = bench.launch_and_wait(&raw_exec.prepare(&context).await.unwrap()).await;
    assert!(output.starts_with("volume\nvolume\nrefused\n") && !output.ends_with("\n0\n"), "{output}");
    assert_eq!(fs::read_to_string(volume.join("new")).unwrap(), "x\n");
    assert_eq!((fs::read_to_string(covered.join("file")).unwrap(), mounts()), ("host\n".to_owned(), before));

    // A volume could cover a file that a set-user-id program trusts. Such programs must not get root rights then.
    let mut context = bench.context("user", "grep -vc nosuid /proc/self/mountinfo; true");
    context.user = "nobody".into();
    context.sandbox.volumes = vec![MountPlan::bind(&volume, &covered, false)];
    assert_eq!(bench.launch_and_wait(&raw_exec.prepare(&context).await.unwrap()).await, "0\n");
}

/// An image that consists of links to the host's programs, which are mounted into it.
fn image(bench: &Bench) -> (Vec<PathBuf>, LaunchPlan) {
    let layers = ["upper", "lower"].map(|name| bench.root().join("layers").join(name));
    for dir in ["upper/etc", "lower/etc", "lower/srv"] {
        fs::create_dir_all(bench.root().join("layers").join(dir)).unwrap();
    }
    for dir in ["bin", "lib", "lib64", "sbin"] {
        symlink(format!("usr/{dir}"), layers[1].join(dir)).unwrap();
    }
    fs::write(layers[1].join("etc/passwd"), "app:x:1234:55::/srv/home:/bin/sh\n").unwrap();
    fs::write(layers[1].join("etc/group"), "app:x:55:\nextra:x:66:app\n").unwrap();
    fs::write(layers[1].join("srv/file"), "lower\n").unwrap();
    fs::write(layers[0].join("etc/issue"), "upper\n").unwrap();
    symlink("../run/nowhere/resolv.conf", layers[1].join("etc/resolv.conf")).unwrap();
    // A link that leads out of the layer's directory on the host.
    symlink("../../../../../../../..", layers[1].join("above")).unwrap();
    let own = bench.root().join("own");
    let isolation = IsolationPlan {
        root: RootPlan::Layers { lower: layers.to_vec(), upper: own.join("upper"), work: own.join("work"), read_only: false },
        mounts: vec![MountPlan::bind("/usr", "/usr", true)],
        ..IsolationPlan::default()
    };
    let mut plan = bench.bare_plan("image", "");
    let LaunchKind::Process(process) = &mut plan.kind else { unreachable!() };
    process.isolation = Some(Box::new(isolation));
    (layers.to_vec(), plan)
}

#[tokio::test(flavor = "multi_thread")]
async fn layers_are_the_root_of_a_container() {
    let Some(bench) = Bench::new().filter(|_| Bench::has_overlay()) else { return };
    let (layers, mut plan) = image(&bench);
    let file = bench.root().join("resolv.conf");
    fs::write(&file, "nameserver 192.0.2.1\n").unwrap();
    let LaunchKind::Process(process) = &mut plan.kind else { unreachable!() };
    process.user = "app".into();
    process.work_dir = "/srv/made".into();
    process.argv = ["sh", "-c", "echo $$ $(id -u) $(find /srv/given -user app) $(id -G) $HOME $PWD; cat /srv/file /etc/issue /etc/resolv.conf; cat /above/data/x; cat /proc/sys/net/core/somaxconn; cat /sys/class/net/lo/operstate; find /sys/class/net/ -mindepth 1; echo gone"]
        .map(str::to_owned)
        .to_vec();
    let isolation = process.isolation.as_mut().unwrap();
    fs::create_dir(bench.root().join("data")).unwrap();
    fs::write(bench.root().join("data/x"), "data\n").unwrap();
    isolation.mounts.push(MountPlan::bind(&file, "/etc/resolv.conf", true));
    isolation.mounts.push(MountPlan::bind(bench.root().join("data"), "/above/data", true));
    isolation.owned.push("/srv/given".into());
    isolation.mounts.push(MountPlan::bind(bench.alloc_dir().join("web/secrets"), "/srv/given", false));
    isolation.network = NetworkPlan::Private;
    isolation.sysctls.insert("net.core.somaxconn".into(), "77".into());
    let output = bench.launch_and_wait(&plan).await;
    let expected =
        "1 1234 /srv/given 55 66 /srv/home /srv/made\nlower\nupper\nnameserver 192.0.2.1\ndata\n77\nunknown\n/sys/class/net/lo\ngone\n";
    assert_eq!(output, expected);
    assert!(!Path::new("/data/x").exists() && !layers[1].join("srv/made").exists());
    assert!(bench.root().join("own/upper/srv/made").is_dir());

    let LaunchKind::Process(process) = &mut plan.kind else { unreachable!() };
    process.user = "app:nosuch".into();
    assert!(message(bench.launcher().launch(&plan).await.err().unwrap()).contains("unknown group \"nosuch\""));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_container_and_a_privileged_one() {
    let Some(bench) = Bench::new().filter(|_| Bench::has_overlay()) else { return };
    let (_, mut plan) = image(&bench);
    let set = |plan: &mut LaunchPlan, script: &str, change: &dyn Fn(&mut IsolationPlan)| {
        let LaunchKind::Process(process) = &mut plan.kind else { unreachable!() };
        process.argv = vec!["sh".into(), "-c".into(), script.into()];
        change(process.isolation.as_mut().unwrap());
    };
    set(
        &mut plan,
        "id -u; echo x > /srv/x || echo refused; echo x > /dev/null && echo device; mount -t tmpfs none /srv || echo no mount",
        &|isolation| {
            let RootPlan::Layers { read_only, .. } = &mut isolation.root else { unreachable!() };
            *read_only = true;
        },
    );
    assert_eq!(bench.launch_and_wait(&plan).await, "0\nrefused\ndevice\nno mount\n");
    pannier_files::removal::remove_tree(bench.logs()).unwrap();
    set(&mut plan, "mount -t tmpfs none /srv && echo mounted; [ -e /dev/pts/ptmx ] && echo devices", &|isolation| {
        isolation.privileged = true;
    });
    assert_eq!(bench.launch_and_wait(&plan).await, "mounted\ndevices\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn java_runs_on_the_hosts_java() {
    let Some(bench) = Bench::new() else { return };
    let driver = JavaDriver::new(IsolationOptions::default());
    let info = driver.fingerprint();
    if !info.healthy {
        return pannier_util::skipped::skipped(info.description);
    }
    let mut context = bench.context("java", "");
    context.config = pannier_model::ConfigValue::Null;
    Bench::set(&mut context, "jvm_options", &["-XX:+PrintFlagsFinal", "-XshowSettings:system", "-version"]);
    context.resources.memory = pannier_model::MebiBytes(256);
    let plan = driver.prepare(&context).await.unwrap();
    bench.launch_and_wait(&plan).await;
    let said = bench.stream("java", "stderr");
    assert!(said.contains("version \""), "{said}");
    if bench.has_memory_limit() {
        assert!(said.contains("Memory Limit: 256.00M"), "it knows its limit: {said}");
        // The virtual machine finds its limits by other code than the library that prints them.
        let flags = bench.output("java");
        let line = flags.lines().find(|line| line.contains(" MaxHeapSize ")).unwrap();
        let heap: u64 = line.split_whitespace().find_map(|word| word.parse().ok()).unwrap();
        assert!(heap < (256 << 20), "{line}");
    }
}

#[test]
fn programs_of_the_task_are_found_first() {
    let Some(bench) = Bench::new() else { return };
    let context = bench.context("find", "");
    let program = bench.alloc_dir().join("web/local/tool");
    fs::write(&program, "#!/bin/sh\necho mine\n").unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o644)).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let output = runtime.block_on(async {
        let mut context = context;
        Bench::set_text(&mut context, "command", "tool");
        Bench::set(&mut context, "args", &[]);
        bench.run(&context).await
    });
    assert_eq!(output, "mine\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_gets_the_limits_and_the_scratch_directories_of_a_container() {
    let Some(bench) = Bench::new() else { return };
    let script = r#"
        echo $(ls -A /var/tmp) $(ls -A /run | grep -v 'resolvconf\|systemd') empty
        echo pid > /var/run/pid && echo data > /var/tmp/file && cat /run/pid /var/tmp/file
        ulimit -n
        grep -c ' /dev/shm .*size=1024k' /proc/self/mountinfo
        cat /sys/fs/cgroup/pids.max /sys/fs/cgroup/pids/pids.max 2>/dev/null
        true"#;
    let mut context = bench.context("limits", script);
    Bench::set_text(&mut context, "shm_size", "1048576");
    let files = pannier_model::ConfigValue::String("77".to_owned());
    Bench::set_value(&mut context, "ulimit", pannier_model::ConfigValue::Map([("nofile".to_owned(), files)].into()));
    assert_eq!(bench.run(&context).await, "empty\npid\ndata\n77\n1\n16384\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_goes_to_the_background_is_told_from_one_that_ends() {
    let Some(bench) = Bench::new() else { return };
    for (name, script, has_left_processes) in [("daemon", "sleep 60 & exit 0", true), ("plain", "sleep 0 & wait", false)] {
        let isolated = bench.plan(&bench.context(name, script)).await;
        for plan in [isolated, bench.bare_plan(&format!("bare-{name}"), script)] {
            let task = bench.launcher().launch(&plan).await.unwrap();
            assert_eq!(task.wait().await.has_left_processes, has_left_processes, "{}", plan.run_dir.display());
            task.release().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_task_with_a_port_below_1024_may_listen_there() {
    let Some(bench) = Bench::new() else { return };
    for (port, capabilities) in [(1023, "0400"), (1024, "0000")] {
        let mut context = bench.context(&format!("port{port}"), "grep CapEff /proc/self/status");
        context.sandbox.node_ports = vec![port];
        assert_eq!(bench.run(&context).await, format!("CapEff:\t000000000000{capabilities}\n"));
    }
}
