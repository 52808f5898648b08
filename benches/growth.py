"""The time of one change among few and among many unchanged things. `scripts/bench growth` runs it."""

import os
import socket
import statistics
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable
from typing import Any

from dev_agent import DIRECT, PORT, WORK, api, running_agent, wait

ROUNDS = 9
INGRESS_PORT = 8080
FIRST_PORT = 10000
ROUTES_PER_JOB = 10
CONFIG = f"""
ingress {{
  enabled   = true
  http_port = {INGRESS_PORT}
}}
client {{
  cpu_total_compute = 1000000
  memory_total_mb   = 1000000
}}
"""


def submit(name: str, port: int, group: dict[str, Any]) -> None:
    """A web server in a container, with a published port."""
    task = {
        "Name": "t",
        "Driver": "docker",
        "KillSignal": "SIGKILL",
        "Config": {"image": "bench:1", "command": "/busybox", "args": ["httpd", "-f", "-p", "80", "-h", "/"]},
        "LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1},
    }
    network = {"Mode": "bridge", "ReservedPorts": [{"Label": "http", "Value": port, "To": 80}]}
    group = {"Name": "g", "Networks": [network], "EphemeralDisk": {"SizeMB": 10}, "Tasks": [task], **group}
    api("jobs", {"Job": {"ID": name, "TaskGroups": [group]}})


def accepts(port: int) -> bool:
    with socket.create_connection(("127.0.0.1", port), timeout=1):
        return True


def add_container(number: int) -> None:
    submit(f"container-{number}", FIRST_PORT + number, {})
    wait("the container", lambda: accepts(FIRST_PORT + number), pause=0.001)


def services(name: str, hosts: list[str]) -> list[dict[str, Any]]:
    return [{"Name": name, "PortLabel": "http", "Provider": "nomad", "Ingresses": [{"Hosts": [host], "TLS": "off"} for host in hosts]}]


def add_routes(number: int) -> None:
    hosts = [f"host-{number}-{index}.localhost" for index in range(ROUTES_PER_JOB)]
    submit(f"routes-{number}", FIRST_PORT - 2, {"Count": 0, "Services": services(f"routes-{number}", hosts)})


def change_route(_number: int) -> None:
    host = f"changed-{time.monotonic_ns()}.localhost"
    submit("changed", FIRST_PORT - 1, {"Services": services("changed", [host]), "Update": {"MinHealthyTime": 0}})
    request = urllib.request.Request(f"http://127.0.0.1:{INGRESS_PORT}/busybox", headers={"Host": host}, method="HEAD")
    wait(host, lambda: DIRECT.open(request).close() is None, pause=0.001)


def add_volume(number: int) -> None:
    volume = {"Name": f"volume-{number}", "PluginID": "mkdir"}
    created = api("volume/host/create", {"Volume": volume}, method="PUT")["Volume"]["ID"]
    wait("the volume", lambda: api(f"volume/host/{created}")["State"] == "ready", pause=0.001)


def is_settled() -> bool:
    """A container's deployment ends ten seconds after its start, and that is a change, too."""
    return all(row["Status"] != "running" for row in api("deployments") if row["JobID"].startswith("container-"))


def compare(name: str, largest: int, each: int, fill: Callable[[int], None], change: Callable[[int], None]) -> None:
    """`fill` adds `each` of the things."""
    medians, number = [], 0
    for amount in (largest // 10, largest):
        print(f"==> {amount} {name}", file=sys.stderr)
        while number * each < amount:
            fill(number)
            number += 1
        wait("the deployments to end", is_settled, pause=0.5)
        seconds = []
        for _ in range(ROUNDS):
            time.sleep(0.5)
            began = time.monotonic()
            change(number)
            seconds.append(time.monotonic() - began)
            number += change is fill
        medians.append(statistics.median(seconds) * 1000)
    print(f"{f'{largest // 10} and {largest} {name}':30} {medians[0]:10.1f} {medians[1]:10.1f} {medians[1] / medians[0]:8.1f}")


def main() -> None:
    containers, routes, volumes = map(int, sys.argv[1:])
    (WORK / "agent.hcl").write_text(CONFIG)
    with running_agent("-config", str(WORK / "agent.hcl")):
        command = [os.environ["PANNIER_PROGRAM"], "image", "import", f"-address=http://127.0.0.1:{PORT}", f"{WORK}/image.tar"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        print(f"{f'one more, median of {ROUNDS}, ms':30} {'few':>10} {'many':>10} {'ratio':>8}")
        compare("volumes", volumes, 1, add_volume, add_volume)
        compare("routes", routes, ROUTES_PER_JOB, add_routes, change_route)
        compare("containers", containers, 1, add_container, add_container)


main()
