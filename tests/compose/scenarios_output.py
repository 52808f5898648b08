"""Output that scripts read. Most of these scenarios call pannier through a link named `docker-compose`."""

import json
import re

from project import Project, json_rows
from registry import BOX, WITH_VOLUME
from scenario import health, once, scenario, service, web


def start_as_docker_compose(p: Project) -> None:
    p.as_docker_compose = True
    p.define(app=service(), db=service(), stopped=service())
    p.up()
    p.compose("stop stopped")


@scenario
def link_version(p: Project) -> None:
    p.as_docker_compose = True
    # conda-forge's build has the version `dev`, so only the form can be compared.
    p.query("version --short", lambda text: {"words": len(text.split())})
    p.query("version", lambda text: text.split()[:3])


@scenario
def link_ps_json(p: Project) -> None:
    p.as_docker_compose = True
    p.define(app=service(healthcheck=health("true"), ports=["127.0.0.1:9040:8080"]), db=service())
    p.compose("up --wait")
    fields = ["Name", "Project", "Service", "Image", "State", "Health", "ExitCode"]
    p.query("ps --format json", lambda text: [{field: row[field] for field in fields} for row in json_rows(text, as_lines=True)])
    p.query("ps --format json app", lambda text: [dict(sorted(port.items())) for port in json.loads(text)["Publishers"]])


@scenario
def link_ps_lists(p: Project) -> None:
    start_as_docker_compose(p)
    for arguments in ["-q", "-a -q", "-q app", "-q stopped"]:
        p.query(f"ps {arguments}", lambda text: [re.sub(r"^[0-9a-f-]{8,}$", "ID", line) for line in text.splitlines()])
    for arguments in ["--services", "-a --services", "--services --status exited", "--services --filter status=running"]:
        p.query(f"ps {arguments}")
    p.query("ps", lambda text: text.splitlines()[0].split())


@scenario
def link_config(p: Project) -> None:
    p.as_docker_compose = True
    p.write(".env", "WORD=interpolated")
    p.volumes("data", "unused")
    p.define(db=service(image=WITH_VOLUME, volumes=["data:/data"]), debug=service(profiles=["debug"]))
    p.define(app={"image": BOX, "environment": ["WORD=${WORD}"], "ports": ["9041:80"], "depends_on": ["db"]})
    for arguments in ["--services", "--volumes", "--images", "--profiles", "-q"]:
        p.query(f"config {arguments}")
    p.query("--profile debug config --services")

    def summary(text: str) -> object:
        model = json.loads(text)
        app = model["services"]["app"]
        ports = [{key: port[key] for key in ["target", "published", "protocol"]} for port in app["ports"]]
        return [model["name"], sorted(model["services"]), app["image"], app["environment"], ports, model["volumes"]]

    p.query("config --format json", summary)
    p.services["app"]["depends_on"] = ["unknown"]
    p.compose("config -q")


@scenario
def link_port(p: Project) -> None:
    p.as_docker_compose = True
    p.define(app=web("app", ports=["9042:8080", "127.0.0.1:9043:81", "9044:53/udp", "82"]))
    p.up()
    for arguments in ["app 8080", "app 81", "--protocol udp app 53", "app 53", "app 99"]:
        p.query(f"port {arguments}")
    p.query("port app 82", lambda text: re.sub(r":[1-9]\d+$", ":PORT", text.strip()))


@scenario
def link_ls(p: Project) -> None:
    def own_rows(text: str) -> object:
        rows = [row for row in json_rows(text, as_lines=False) if row["Name"] == p.name]
        return [[row["Name"], row["Status"], row["ConfigFiles"].replace(str(p.directory), ".")] for row in rows]

    start_as_docker_compose(p)
    p.query("ls --format json", own_rows)
    p.compose("stop")
    p.query("ls --format json", own_rows)
    p.query("ls -a --format json", own_rows)


@scenario
def link_down_v_asks_nothing(p: Project) -> None:
    p.as_docker_compose = True
    p.volumes("data")
    p.define(app=service(volumes=["data:/data"]))
    p.up()
    p.do("app", "echo rows >/data/file")
    p.output("down -v")
    p.containers()
    p.output("up -d")
    p.files("app", "/data")


@scenario
def link_logs(p: Project) -> None:
    p.as_docker_compose = True
    p.define(app=service("echo first; echo second"), step=once("echo finished"))
    p.up()
    for arguments in ["--no-log-prefix app", "--no-log-prefix --tail 1 app", "--no-color step"]:
        p.query(f"logs {arguments}", str.splitlines)


@scenario
def lists_name_what_runs(p: Project) -> None:
    p.define(app=service(ports=["127.0.0.1:9045:8080"]), db=service(image=WITH_VOLUME))
    p.up()
    p.query("top app", lambda text: {"lines with the child": sum(line.rstrip().endswith("sleep 900") for line in text.splitlines())})
    p.query("images", lambda text: [name for name in ["/box", "/with-volume", "/with-files"] if name in text])
    p.query("ls -q", lambda text: [name for name in text.split() if name == p.name])
    p.query("port app 8080")
    p.query("config --services")
    p.compose("stats --no-stream")
    p.compose("version")
