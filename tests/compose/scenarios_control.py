"""Commands for containers that exist: `stop`, `start`, `restart`, `kill`, `rm`, `pause`, `wait`, `down` and `cp`."""

from project import Project
from scenario import host_scenario, once, scenario, service


def run_on_stack(p: Project, *commands: str) -> None:
    """Observes the containers after each command."""
    p.define(db=service("touch /tmp/ready"), app=service("touch /tmp/ready", depends_on=["db"]), worker=service(restart="always"))
    p.up()
    p.containers()
    for command in commands:
        p.compose(command)
        p.containers()


@scenario
def stop_and_start_one(p: Project) -> None:
    run_on_stack(p, "stop db", "stop db", "start db", "stop unknown")


@scenario
def stop_all_and_start_one(p: Project) -> None:
    run_on_stack(p, "stop", "start app", "up -d")


@scenario
def stopped_service_and_other_update(p: Project) -> None:
    run_on_stack(p, "stop worker")
    p.edit("app")
    p.up("app")
    p.containers(steady=1)


@scenario
def start_ignores_edits(p: Project) -> None:
    p.define(app=service())
    p.up()
    p.compose("stop")
    p.edit("app")
    p.compose("start")
    p.see("app", "echo edits=$EDITS")


@scenario
def stop_with_timeout(p: Project) -> None:
    p.define(app=service("touch /tmp/ready", on_term="sleep 100", stop_grace_period="5m"))
    p.up()
    p.wait_until("app", "test -e /tmp/ready")
    p.compose("stop -t 1")
    p.containers()


@scenario
def restart_command(p: Project) -> None:
    p.define(app=service("echo run >>/runs"), other=service("echo run >>/runs"))
    p.up()
    p.containers()
    p.compose("restart app")
    p.files("app", "/runs")
    p.files("other", "/runs")
    p.compose("stop other")
    p.compose("restart -t 1")
    p.containers()


@host_scenario
def restart_reads_edited_file(p: Project) -> None:
    p.write("conf/settings", "first")
    p.define(app=service("cat /conf/settings >>/read", volumes=["./conf:/conf:ro"]))
    p.up()
    p.files("app", "/read")
    p.write("conf/settings", "second")
    p.compose("restart")
    p.files("app", "/read")


@scenario
def kill_is_final(p: Project) -> None:
    run_on_stack(p)
    p.compose("kill app worker")
    p.containers(steady=2.5)
    p.up()
    p.containers()


@scenario
def kill_with_signal(p: Project) -> None:
    p.define(app=service("trap 'echo HUP >>/signals' HUP; touch /signals; sleep 900 & wait"))
    p.up()
    p.wait_until("app", "test -e /signals")
    p.containers()
    p.compose("kill -s SIGHUP app")
    p.files("app", "/signals")
    p.containers()


@scenario
def rm_only_stopped(p: Project) -> None:
    run_on_stack(p, "stop worker", "rm -f", "rm -f -s app", "up -d")


@scenario
def rm_keeps_named_volumes(p: Project) -> None:
    p.volumes("data")
    p.define(app=service(volumes=["data:/named", "/anonymous"]))
    p.up()
    p.do("app", "echo rows | tee /named/file /anonymous/file /own")
    p.compose("rm -f -s -v")
    p.up()
    p.files("app", "/named", "/anonymous", "/own")


@scenario
def pause_and_unpause(p: Project) -> None:
    run_on_stack(p, "pause app", "exec -T app true", "unpause app", "pause", "down")


@scenario
def pause_freezes_processes(p: Project) -> None:
    p.volumes("data")
    answer = "(until [ -e /data/question ]; do sleep 0.1; done; echo yes >/data/answer) & true"
    p.define(app=service(answer, volumes=["data:/data"]), viewer=service(volumes=["data:/data"]))
    p.up()
    p.compose("pause app")
    p.do("viewer", "touch /data/question")
    p.files("viewer", "/data", steady=1)
    p.compose("unpause app")
    p.files("viewer", "/data")


@scenario
def wait_for_exit_code(p: Project) -> None:
    p.define(job=once("until [ -e /tmp/go ]; do sleep 0.1; done; sleep 3; exit 9", restart="no"), other=service())
    p.up()
    p.do("job", "touch /tmp/go")
    p.exit_code("wait job")
    p.containers()


@scenario
def down_one_service(p: Project) -> None:
    run_on_stack(p, "down worker", "down app", "up -d", "down db")


@scenario
def down_one_service_with_volumes(p: Project) -> None:
    p.volumes("first", "second")
    p.define(first=service(volumes=["first:/data"]), second=service(volumes=["second:/data"]))
    p.up()
    for name in p.services:
        p.do(name, "echo rows >/data/file")
    p.compose("down -v first")
    p.up()
    for name in p.services:
        p.files(name, "/data")


@scenario
def commands_without_containers(p: Project) -> None:
    p.define(app=service())
    for command in ["down", "stop", "restart", "rm -f", "ps", "logs", "exec -T app true"]:
        p.compose(command)


@scenario
def cp_into_container(p: Project) -> None:
    p.write("tree/branch/leaf", "leaf", mode=0o640)
    p.write("single", "single", mode=0o755)
    p.define(app=service("mkdir -p /in"))
    p.up()
    p.wait_until("app", "test -d /in")
    for arguments in ["single app:/in/renamed", "single app:/in", "tree app:/in", "tree app:/in/copy", "tree/. app:/in", "missing app:/in"]:
        p.compose(f"cp {arguments}")
    p.files("app", "/in")
    p.see("app", "stat -c '%n %u %a' /in/single /in/tree/branch/leaf")


@scenario
def cp_out_of_container(p: Project) -> None:
    p.write("out/present", "host")
    p.define(app=service(volumes=["/data"]))
    p.up()
    p.do("app", "mkdir /data/tree; echo leaf >/data/tree/leaf; echo own >/own")
    for arguments in ["app:/own out", "app:/data/tree out", "app:/data/tree out/copy", "app:/missing out"]:
        p.compose(f"cp {arguments}")
    p.compose("stop")
    p.compose("cp app:/own out/after-stop")
    p.host_files("out")
