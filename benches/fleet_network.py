"""The machines of scripts/bench fleet: the centre with the server, and sites behind their links. Each is a network namespace."""

import collections
import contextlib
import ctypes
import fcntl
import json
import os
import pathlib
import random
import select
import shutil
import struct
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Callable, Sequence
from typing import Any, NoReturn

WORK = pathlib.Path(os.environ["BENCH_WORK"])
PREFIX = os.environ["BENCH_CGROUP"]
PROGRAM = os.environ["PANNIER_PROGRAM"]
CENTRE = "10.79.0.1"
REGISTRY = f"{CENTRE}:5000"
DELAY, LOSS = 0.1, 0.02
# A link with a rate drops the packets that would wait longer.
QUEUE_SECONDS = 0.2
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))
DOCKER = f"""
plugin "docker" {{
  config {{
    registry "{REGISTRY}" {{ plain_http = true }}
  }}
}}
"""
RAW_EXEC = """
plugin "raw_exec" {
  config { enabled = true }
}
"""


def within(machine: str) -> list[str]:
    return ["nsenter", f"--net=/run/netns/{PREFIX}-{machine}"]


def shell(machine: str, script: str) -> None:
    subprocess.run([*within(machine), "sh", "-ec", script], check=True)


def background(function: Callable[..., object], *arguments: object) -> None:
    threading.Thread(target=function, args=arguments, daemon=True).start()


def enter(machine: str) -> None:
    """Moves the calling thread to the network of a machine."""
    with open(f"/run/netns/{PREFIX}-{machine}") as namespace:
        assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0


def api(path: str, body: object = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    with DIRECT.open(f"http://127.0.0.1:4646/v1/{path}", data, timeout=30) as response:
        return json.load(response)


def give_up(reason: str) -> NoReturn:
    logs = "".join(f"--- {log.name}\n{log.read_text()[-1500:]}" for log in sorted(WORK.glob("*.log")))
    sys.exit(f"{logs}==> {reason}")


def wait(what: str, condition: Callable[[], object], seconds: float = 240) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if condition():
                return
        time.sleep(0.1)
    give_up(f"waited {seconds:.0f} s in vain for {what}")


def pannier(*arguments: str) -> str:
    """Runs a command in the centre, and returns its output."""
    result = subprocess.run([PROGRAM, *arguments], stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=600, check=False)
    if result.returncode != 0:
        give_up(f"`pannier {' '.join(arguments)}` has failed: {result.stdout}{result.stderr}")
    return result.stdout.strip()


class Link:
    """Carries packets between two TUN devices. Many kernels lack netem."""

    def __init__(self, names: list[str]) -> None:
        self.bytes = 0
        self.bits_per_second: int | None = None
        self.devices = [os.open("/dev/net/tun", os.O_RDWR) for _ in names]
        for device, name in zip(self.devices, names):
            # TUNSETIFF, with IFF_TUN and IFF_NO_PI.
            fcntl.ioctl(device, 0x400454CA, struct.pack("16sH22x", name.encode(), 0x1001))

    def carry(self) -> None:
        queues: dict[int, collections.deque[tuple[float, Any]]] = {device: collections.deque() for device in self.devices}
        free_at = dict.fromkeys(self.devices, 0.0)
        while True:
            due = min((queue[0][0] for queue in queues.values() if queue), default=None)
            readable, _, _ = select.select(self.devices, [], [], due and max(due - time.monotonic(), 0))
            now = time.monotonic()
            for device in readable:
                packet = os.read(device, 2048)
                # The kernel's own IPv6 packets are not pannier's.
                if packet[0] >> 4 == 4 and random.random() >= LOSS and free_at[device] - now < QUEUE_SECONDS:
                    free_at[device] = max(free_at[device], now) + (len(packet) * 8 / self.bits_per_second if self.bits_per_second else 0)
                    queues[device].append((free_at[device] + DELAY, packet))
            for source, target in zip(self.devices, reversed(self.devices)):
                while queues[source] and queues[source][0][0] <= now:
                    self.bytes += os.write(target, queues[source].popleft()[1])


class Router:
    """A site's router with NAT. The caller has made the link, whose ends are `siteNUMBER` and `wan`.

    The machine at position N of its bridge has the address 192.168.1.(N + 2)."""

    def __init__(self, name: str, number: int, nodes: list[str]) -> None:
        self.name, self.nodes = name, nodes
        for machine in [name, *nodes]:
            subprocess.run(["ip", "netns", "add", f"{PREFIX}-{machine}"], check=True)
        shell("centre", f"""ip link set wan netns {PREFIX}-{name}; ip link set site{number} up
            ip route add 10.79.{number}.1 dev site{number} src {CENTRE}""")
        shell(name, f"""ip address add 10.79.{number}.1/32 dev wan; ip link set wan up; ip route add default via {CENTRE} dev wan onlink
            ip link add lan up type bridge; ip address add 192.168.1.1/24 dev lan; echo 1 >/proc/sys/net/ipv4/ip_forward
            nft 'add table ip nat; add chain ip nat out {{ type nat hook postrouting priority 100; }}'
            nft add rule ip nat out oifname wan masquerade""")
        for position, node in enumerate(nodes):
            shell(name, f"ip link add port{position} up master lan type veth peer name eth0 netns {PREFIX}-{node}")
            shell(node, f"""ip link set lo up; ip address add 192.168.1.{position + 2}/24 dev eth0; ip link set eth0 up
                ip route add default via 192.168.1.1""")

    def wait_ready(self) -> None:
        wait("the nodes", lambda: set(self.nodes) <= {node["Name"] for node in api("nodes") if node["Status"] == "ready"})


class Site(Router):
    """Nodes behind a link with delay and loss."""

    def __init__(self, name: str, number: int, nodes: int, settings: str = "") -> None:
        self.link = Link([f"site{number}", "wan"])
        super().__init__(name, number, [f"{name}{position}" for position in range(nodes)])
        background(self.link.carry)
        token = pannier("token", "join", "create", "-role", "client", "-uses", str(nodes + 1))
        client = f'client {{\n  meta {{ site = "{name}" }}\n  {settings}\n}}\n'
        for node in self.nodes:
            start_agent(node, RAW_EXEC + DOCKER + client, joining(token))


def joining(token: str) -> list[str]:
    return ["-client", "-join", CENTRE, "-token", token, "-memory-total-mb", "1024"]


def start_agent(
    machine: str, configuration: str, arguments: list[str], program: str = PROGRAM, launcher: Sequence[str] = ()
) -> subprocess.Popen[bytes]:
    """The agent runs a copy of the program, because an upgrade replaces its file."""
    (WORK / f"{machine}.bin").mkdir()
    copy = shutil.copy(program, f"{WORK}/{machine}.bin/pannier")
    (WORK / f"{machine}.hcl").write_text(configuration)
    own = ["-config", f"{WORK}/{machine}.hcl", "-data-dir", f"{WORK}/{machine}", "-node", machine, "-cgroup-parent", f"{PREFIX}-{machine}"]
    with (WORK / f"{machine}.log").open("w") as log:
        return subprocess.Popen([*launcher, *within(machine), copy, "agent", *own, *arguments], stdout=log, stderr=log)


def start_server(program: str) -> None:
    start_agent("centre", DOCKER, ["-server", "-bootstrap", "-bind", CENTRE], program)
    wait("the server", lambda: api("status/leader") and (WORK / "centre/server/operator-token").exists())
