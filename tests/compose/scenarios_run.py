"""`run` and `exec`."""

from project import Project
from registry import BOX
from scenario import after, health, host_scenario, once, scenario, service, web


@scenario
def run_output_and_exit_code(p: Project) -> None:
    p.define(app=once("echo default command"))
    p.output("run --rm -T app")
    p.output("run --rm app sh -c 'echo out; echo err >&2; exit 7'")
    p.compose("run --rm -T app no-such-command")
    p.compose("run --rm -T unknown true")
    p.containers()


@scenario
def run_stdin(p: Project) -> None:
    p.define(app=service())
    p.output("run --rm -T app tr a-z A-Z", stdin="first\nsecond\n")


@scenario
def run_overrides(p: Project) -> None:
    p.environment["INHERITED"] = "shell"
    p.define(app=service(environment={"KEPT": "file", "CHANGED": "file"}))
    p.output("run --rm -T -e CHANGED=flag -e INHERITED -u app -w /tmp app sh -c 'echo $KEPT $CHANGED $INHERITED; id; pwd'")


@scenario
def run_entrypoint(p: Project) -> None:
    p.define(app={"image": BOX, "entrypoint": ["echo", "entrypoint"], "command": ["command"]})
    for arguments in ["app --flag argument", "--entrypoint 'echo other' app", "--entrypoint '' app echo bare"]:
        p.output(f"run --rm -T {arguments}")


@scenario
def run_starts_dependencies(p: Project) -> None:
    db = web("db", healthcheck=health("wget -qO- http://127.0.0.1:8080/"))
    p.define(db=db, app=service(depends_on=after("db", "healthy")), other=service())
    p.output("run --rm -T app wget -qO- http://db:8080/")
    p.containers()


@scenario
def run_no_deps(p: Project) -> None:
    p.define(db=service(), app=service(depends_on=["db"]))
    p.output("run --rm -T --no-deps app echo alone")
    p.containers()


@scenario
def run_beside_service(p: Project) -> None:
    p.volumes("data")
    p.define(app=web("app", volumes=["data:/data", "./bound:/bound", "/anonymous"], ports=["9020:8080"]))
    p.up()
    p.containers()
    p.do("app", "echo service | tee /data/first /bound/first /anonymous/first")
    p.output("run --rm -T app sh -c 'grep -r . /data /bound /anonymous; wget -qO- app:8080; echo run | tee /data/new /bound/new /own'")
    p.files("app", "/data", "/bound", "/own")
    p.containers()


@scenario
def run_before_first_up(p: Project) -> None:
    p.volumes("data")
    p.define(app=service(volumes=["data:/data", "./bound:/bound"]))
    p.output("run --rm -T app sh -c 'echo prepared | tee /data/file /bound/file'")
    p.up()
    p.files("app", "/data", "/bound")


@scenario
def run_uses_edited_file(p: Project) -> None:
    p.define(app=service(restart="always"), tool=once("echo tool", profiles=["tools"]))
    p.up()
    p.containers()
    p.edit("app")
    p.output("run --rm -T app sh -c 'echo edits=$EDITS; exit 2'")
    p.output("run --rm -T tool")
    p.containers()


@scenario
def run_without_rm(p: Project) -> None:
    p.define(app=service())
    p.output("run -T app sh -c 'exit 3'")
    for command in ["up -d", "down", "down --remove-orphans"]:
        p.compose(command)
        p.containers()


@scenario
def run_with_read_only_bind(p: Project) -> None:
    p.write("import/dump", "rows")
    p.define(app=service())
    p.output("run --rm -T -v ./import:/import:ro app cat /import/dump")


@host_scenario
def run_with_bind(p: Project) -> None:
    p.define(app=service())
    p.output("run --rm -T -v ./backup:/backup app sh -c 'echo rows >/backup/dump'")
    p.host_files("backup")


@scenario
def exec_output_and_exit_code(p: Project) -> None:
    p.define(app=service())
    p.up()
    p.output("exec -T app sh -c 'echo out; echo err >&2; exit 42'")
    p.output("exec app tr a-z A-Z", stdin="piped\n")
    p.compose("exec -T app no-such-command")
    p.compose("stop")
    p.compose("exec -T app true")


@scenario
def exec_overrides(p: Project) -> None:
    p.define(app=service(user="app", working_dir="/tmp", environment={"KEPT": "file", "CHANGED": "file"}))
    p.up()
    for flags in ["", "-u root -w /etc -e CHANGED=flag ", "-u 1234:1600 "]:
        p.output(f"exec -T {flags}app sh -c 'echo $KEPT $CHANGED $HOME; id -u; id -G; pwd'")
    p.compose("exec -T -u nobody-here app true")
