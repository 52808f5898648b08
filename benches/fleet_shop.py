"""A site of scripts/bench fleet with one small device, a Compose project, and a link that can be cut."""

import contextlib
import dataclasses
import filecmp
import http.client
import itertools
import json
import pathlib
import subprocess
import time
from collections.abc import Callable
from typing import Any

from fleet_network import (
    DIRECT,
    DOCKER,
    PREFIX,
    PROGRAM,
    WORK,
    Link,
    Router,
    api,
    background,
    enter,
    give_up,
    joining,
    pannier,
    shell,
    start_agent,
    wait,
    within,
)

MEMORY_LIMIT = 128 * 10**6
DROP_SECONDS = 30
# Each start of a container has an ID of its own, which its page shows before the image's tag.
SERVE = "/busybox cat /proc/sys/kernel/random/uuid /version >/page; exec /busybox httpd -f -p 8080 -h /"


class MemoryLimit:
    """A cgroup for an agent and its helpers. Tasks have their own."""

    def __init__(self, machine: str) -> None:
        root = pathlib.Path("/sys/fs/cgroup")
        is_v2 = (root / "cgroup.controllers").exists()
        self.directory = (root if is_v2 else root / "memory") / f"{PREFIX}-{machine}-agent"
        self.anonymous, self.events = ("anon", "memory.events") if is_v2 else ("total_rss", "memory.oom_control")
        self.peak = 0
        self.directory.mkdir()
        limit = self.directory / ("memory.max" if is_v2 else "memory.limit_in_bytes")
        if not limit.exists():
            give_up(f"the memory limit needs the memory controller in {self.directory.parent}")
        limit.write_text(str(MEMORY_LIMIT))
        no_swap = {"memory.swap.max": 0} if is_v2 else {"memory.swappiness": 0, "memory.memsw.limit_in_bytes": MEMORY_LIMIT}
        for name, value in no_swap.items():
            # A kernel that does not account for swap lacks the file.
            if (self.directory / name).exists():
                (self.directory / name).write_text(str(value))

    def launcher(self) -> list[str]:
        return ["sh", "-ec", 'echo $$ >"$0"; exec "$@"', str(self.directory / "cgroup.procs")]

    def read(self, file: str, key: str) -> int:
        return int(dict(line.split() for line in (self.directory / file).read_text().splitlines())[key])

    def watch(self, agent: subprocess.Popen[bytes]) -> None:
        """The kernel's own peak includes the page cache, so this takes samples."""
        while agent.poll() is None:
            self.peak = max(self.peak, self.read("memory.stat", self.anonymous))
            time.sleep(0.02)

    def has_killed(self) -> bool:
        return self.read(self.events, "oom_kill") > 0

    def __str__(self) -> str:
        fate = "KILLED" if self.has_killed() else "not killed"
        return f"at most {self.peak / 1e6:.0f} MB of anonymous memory under a limit of {MEMORY_LIMIT / 1e6:.0f} MB, {fate}"


@dataclasses.dataclass
class Answer:
    at: float
    start: str
    tag: str


class Visitor:
    """Asks a service for its page from within the site."""

    def __init__(self, site: str, port: int, agent: subprocess.Popen[bytes]) -> None:
        self.answers: list[Answer] = []
        background(self.visit, site, port, agent)

    def visit(self, site: str, port: int, agent: subprocess.Popen[bytes]) -> None:
        enter(site)
        while agent.poll() is None:
            with contextlib.suppress(OSError, http.client.HTTPException), DIRECT.open(f"http://192.168.1.2:{port}/page", timeout=1) as got:
                start, tag = got.read().decode().split()
                self.answers.append(Answer(time.monotonic(), start, tag))
            time.sleep(0.2)

    def tag(self) -> str | None:
        return self.answers[-1].tag if self.answers else None

    def since(self, began: float) -> list[Answer]:
        """Begins with the last answer before that time."""
        answers = list(self.answers)
        return answers[max(sum(answer.at < began for answer in answers) - 1, 0) :]

    def restarts(self, began: float) -> int:
        return len({answer.start for answer in self.since(began)}) - 1

    def silences(self, began: float) -> tuple[float, float]:
        """The longest time without an answer at a restart, and the longest at any other time up to now."""
        answers = self.since(began)
        answers.append(dataclasses.replace(answers[-1], at=time.monotonic()))
        gaps = [(later.at - earlier.at, later.start != earlier.start) for earlier, later in itertools.pairwise(answers)]
        return max((gap for gap, is_restart in gaps if is_restart), default=0), max(gap for gap, is_restart in gaps if not is_restart)


class Shop(Router):
    """Its project has the service `till`, which releases change, and the service `stock`, which keeps the first image and has a volume."""

    def __init__(self, name: str, number: int, program: str = PROGRAM, is_lossy: bool = False, has_memory_limit: bool = True) -> None:
        self.node, self.uplink, self.job = f"{name}0", f"site{number}", f"{name}-global"
        self.link = Link([self.uplink, "wan"]) if is_lossy else None
        if not self.link:
            # Without segmentation offload, each packet counts with its headers.
            shell("centre", f"ip link add {self.uplink} gso_max_segs 1 type veth peer name wan")
        super().__init__(name, number, [self.node])
        if self.link:
            background(self.link.carry)
        shell(name, """nft 'add table ip uplink; add counter ip uplink received
            add chain ip uplink gate { type filter hook forward priority 0; }
            add chain ip uplink tally { type filter hook forward priority 1; }
            add rule ip uplink tally iifname wan counter name received'""")
        self.memory = MemoryLimit(self.node) if has_memory_limit else None
        token = pannier("token", "join", "create", "-role", "client", "-site", name)
        self.agent = start_agent(self.node, DOCKER, joining(token), program, self.memory.launcher() if self.memory else [])
        if self.memory:
            background(self.memory.watch, self.agent)
        self.till, self.stock = Visitor(name, 8080, self.agent), Visitor(name, 8081, self.agent)
        self.first_image = ""
        self.wait_ready()

    def received(self) -> int:
        listed = subprocess.check_output([*within(self.name), "nft", "-j", "list", "counter", "ip", "uplink", "received"])
        return json.loads(listed)["nftables"][-1]["counter"]["bytes"]

    def limit(self, bits_per_second: int) -> None:
        if self.link:
            self.link.bits_per_second = bits_per_second
        else:
            shell("centre", f"tc qdisc replace dev {self.uplink} root tbf rate {bits_per_second}bit burst 16k latency 100ms")

    def drop(self) -> None:
        """The router discards all packets for a while, and tells neither end."""
        shell(self.name, "nft add rule ip uplink gate drop")
        time.sleep(DROP_SECONDS)
        shell(self.name, "nft flush chain ip uplink gate")

    def wait(self, what: str, condition: Callable[[], object], seconds: float = 240) -> None:
        def is_met() -> object:
            if self.agent.poll() is not None or (self.memory and self.memory.has_killed()):
                give_up(f"the site's agent or a helper of it has ended before {what}: {self.memory or 'it had no memory limit'}")
            return condition()

        wait(what, is_met, seconds)

    def begin_release(self, image: str) -> None:
        self.first_image = self.first_image or image
        services = {"till": service(image, 8080), "stock": service(self.first_image, 8081) | {"volumes": ["data:/stock"]}}
        project = {"name": self.name, "x-pannier": {"sites": [self.name]}, "services": services, "volumes": {"data": {}}}
        file = WORK / f"{self.name}.project/compose.yaml"
        file.parent.mkdir(exist_ok=True)
        file.write_text(json.dumps(project))
        # The command may follow the release, and the link must be cut meanwhile.
        with (WORK / f"{self.name}-compose.log").open("w") as log:
            subprocess.Popen([PROGRAM, "compose", "-f", str(file), "up", "-d"], stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def wait_for_release(self, image: str, seconds: float = 240) -> None:
        self.wait(f"an answer of {image}", lambda: self.till.tag() == image.rsplit(":", 1)[1] and self.stock.tag(), seconds)

    def wait_until_stable(self) -> None:
        self.wait("the end of the deployment", lambda: api(f"job/{self.job}")["Stable"])

    def release(self, image: str) -> int:
        """Returns the bytes that the site has received until the new version answered."""
        before = self.received()
        self.begin_release(image)
        self.wait_for_release(image)
        used = self.received() - before
        self.wait_until_stable()
        return used

    def runs(self, program: str) -> bool:
        # The path stays the same in an upgrade, so earlier results must not count.
        filecmp.clear_cache()
        return filecmp.cmp(f"/proc/{self.agent.pid}/exe", program, shallow=False)

    def confirm_upgrade(self, program: str) -> None:
        """An agent that does not become ready returns to its earlier program."""
        time.sleep(10)
        self.wait_ready()
        self.wait("the new program to stay", lambda: self.runs(program), 5)


def service(image: str, port: int) -> dict[str, Any]:
    check = {"test": ["CMD", "/busybox", "wget", "-qO", "/dev/null", "http://127.0.0.1:8080/page"], "interval": "5s"}
    command = ["/busybox", "sh", "-c", SERVE]
    lifecycle = {"healthcheck": check, "restart": "always", "stop_signal": "SIGKILL"}
    return {"image": image, "command": command, "ports": [f"{port}:8080"], **lifecycle}
