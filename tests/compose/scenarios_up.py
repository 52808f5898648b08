"""`up`, `create`, `pull` and `scale`: which containers they start, keep and replace."""

from project import Project
from registry import HOST
from scenario import health, once, scenario, service


def define_stack(p: Project) -> None:
    p.define(db=service(), app=service(depends_on=["db"]), worker=service())


def start_stack(p: Project) -> None:
    define_stack(p)
    p.up()
    p.containers()


@scenario
def up_replaces_only_changes(p: Project) -> None:
    start_stack(p)
    p.up()
    p.containers()
    p.edit("db")
    p.up()
    p.containers()


@scenario
def up_one_service(p: Project) -> None:
    define_stack(p)
    for name in ["app", "worker", "unknown"]:
        p.up(name)
        p.containers()


@scenario
def up_one_service_ignores_other_edits(p: Project) -> None:
    start_stack(p)
    for name in p.services:
        p.edit(name)
    for arguments in ["--no-deps app", "app", ""]:
        p.up(arguments)
        p.containers()


@scenario
def up_no_deps(p: Project) -> None:
    define_stack(p)
    p.up("--no-deps app")
    p.containers()


@scenario
def up_force_recreate(p: Project) -> None:
    start_stack(p)
    for arguments in ["--force-recreate app", "--force-recreate", ""]:
        p.up(arguments)
        p.containers()


@scenario
def up_no_recreate(p: Project) -> None:
    start_stack(p)
    p.edit("app")
    p.define(added=service())
    p.up("--no-recreate")
    p.containers()
    p.up("--no-recreate --force-recreate")
    p.up()
    p.containers()


@scenario
def up_after_env_file_edit(p: Project) -> None:
    p.write("app.env", "WORD=first")
    p.define(app=service(env_file="app.env"), other=service())
    p.up()
    p.containers()
    p.write("app.env", "WORD=second")
    p.compose("restart app")
    p.see("app", "echo $WORD")
    p.up()
    p.see("app", "echo $WORD")
    p.containers()


@scenario
def up_wait(p: Project) -> None:
    p.define(app=service("sleep 1; touch /tmp/ready", healthcheck=health("test -e /tmp/ready")))
    p.compose("up --wait")
    p.do("app", "test -e /tmp/ready")


@scenario
def up_no_start(p: Project) -> None:
    define_stack(p)
    for command in ["up --no-start", "start app", "up -d"]:
        p.compose(command)
        p.containers()


@scenario
def create_then_start(p: Project) -> None:
    define_stack(p)
    for command in ["start", "create app", "start"]:
        p.compose(command)
        p.containers()


@scenario
def up_exit_code_from(p: Project) -> None:
    p.define(db=service(), tests=once("sleep 0.5; exit 5", depends_on=["db"]))
    p.exit_code("up --exit-code-from tests")
    p.containers()
    p.define(tests=once("sleep 0.5", depends_on=["db"]))
    p.exit_code("up --exit-code-from tests")


@scenario
def up_abort_on_container_exit(p: Project) -> None:
    p.define(db=service(), tests=once("sleep 0.5; exit 6", depends_on=["db"]))
    p.exit_code("up --abort-on-container-exit")
    p.containers()


@scenario
def up_attached_ends_with_services(p: Project) -> None:
    p.define(first=once("true"), second=once("sleep 0.5; exit 3", restart="no"))
    p.exit_code("up")
    p.containers()


@scenario
def profiles(p: Project) -> None:
    p.define(app=service(), debug=service(profiles=["debug"]), tool=service(profiles=["tools"]))
    for command in ["up -d", "--profile debug up -d", "up -d --remove-orphans", "up -d tool", "down", "--profile '*' down"]:
        p.compose(command)
        p.containers()


@scenario
def profiles_from_environment(p: Project) -> None:
    p.write(".env", "COMPOSE_PROFILES=first,second")
    p.define(**{name: service(profiles=[name]) for name in ["first", "second", "third"]})
    p.up()
    p.containers()


@scenario
def orphans_and_up(p: Project) -> None:
    start_stack(p)
    del p.services["worker"]
    for arguments in ["", "--remove-orphans"]:
        p.up(arguments)
        p.containers()


@scenario
def orphans_and_down(p: Project) -> None:
    start_stack(p)
    del p.services["worker"]
    for command in ["down", "down --remove-orphans"]:
        p.compose(command)
        p.containers()


@scenario
def up_scale(p: Project) -> None:
    p.define(app=service())
    for arguments in ["", "--scale app=3", "", "--scale app=0"]:
        p.up(arguments)
        p.containers()


@scenario
def scale_command(p: Project) -> None:
    p.define(app=service(deploy={"replicas": 2}), other=service())
    for command in ["up -d", "scale app=3", "scale app=1", "scale unknown=1"]:
        p.compose(command)
        p.containers()


@scenario
def pull_then_up(p: Project) -> None:
    p.define(app=service(image=p.push("old")), other=service())
    p.up()
    p.containers()
    p.push("new")
    for command in ["up -d", "pull", "restart app", "up -d"]:
        p.compose(command)
        p.see("app", "cat /version")
    p.containers()


@scenario
def up_pull_always(p: Project) -> None:
    p.define(app=service(image=p.push("old")))
    p.up()
    p.containers()
    p.up("--pull always")
    p.containers()
    p.push("new")
    p.up("--force-recreate")
    p.see("app", "cat /version")
    p.up("--pull always")
    p.see("app", "cat /version")


@scenario
def pull_policy_always(p: Project) -> None:
    p.define(app=service(image=p.push("old"), pull_policy="always"))
    p.up()
    p.containers()
    p.up()
    p.containers()
    p.push("new")
    p.up()
    p.see("app", "cat /version")


@scenario
def up_pull_never(p: Project) -> None:
    p.define(app=service(image=p.push("old")))
    p.up("--pull never")
    p.compose("pull app")
    p.up("--pull never")
    p.containers()


@scenario
def missing_image_keeps_container(p: Project) -> None:
    p.define(app=service())
    p.up()
    p.containers()
    p.services["app"]["image"] = f"{HOST}/missing:1"
    p.compose("pull")
    p.compose("pull --ignore-pull-failures")
    p.up()
    p.containers()
