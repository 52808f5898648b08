"""The measurements of scripts/bench fleet. It runs in the network namespace of the server and the registry."""

import contextlib
import http.client
import http.server
import itertools
import os
import shutil
import statistics
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

from fleet_costs import delta, resume, soak, upgrade, writes
from fleet_images import Registry
from fleet_network import CENTRE, DIRECT, PROGRAM, REGISTRY, Link, Site, api, background, enter, shell, start_server, wait

MONTH = 30 * 24 * 3600


def run_job(kind: str, tag: str | None = None) -> None:
    """A web server with a check, at port 8080 of its node. With a tag it is a container, and serves that tag at /version."""
    config = {"command": shutil.which("busybox"), "args": ["httpd", "-f", "-p", "8080", "-h", "/" if tag else "local"]}
    if tag:
        config |= {"command": "/busybox", "image": f"{REGISTRY}/bench:{tag}", "network_mode": "host"}
    task = {"Name": "web", "Driver": "docker" if tag else "raw_exec", "Config": config, "KillSignal": "SIGKILL"}
    check = {"Type": "tcp", "Interval": 2 * 10**9, "Timeout": 10**9}
    group: dict[str, Any] = {
        "Name": "web",
        "Tasks": [task | {"Resources": {"CPU": 50, "MemoryMB": 32}}],
        "Networks": [{"ReservedPorts": [{"Label": "http", "Value": 8080}]}],
        "Services": [{"Name": "web", "PortLabel": "http", "Provider": "nomad", "Checks": [check]}],
    }
    if kind == "service":
        group["Update"] = {"MaxParallel": 1, "MinHealthyTime": 10**9}
    api("jobs", {"Job": {"ID": "web", "Type": kind, "Datacenters": ["*"], "TaskGroups": [group]}})


def running() -> list[Any]:
    return [row for row in api("job/web/allocations") if (row["ClientStatus"], row["DesiredStatus"]) == ("running", "run")]


def rates(links: list[Link], seconds: float) -> list[float]:
    """Bytes per second."""
    before = [link.bytes for link in links]
    time.sleep(seconds)
    return [(link.bytes - earlier) / seconds for link, earlier in zip(links, before)]


def image(kilobytes: int = 10_000) -> None:
    layers = Registry.publish("1", {"data": os.urandom(kilobytes * 1000)})
    size = sum(layer["size"] for layer in layers)
    site, plain = Site("shop", 1, 5), Site("plain", 2, 0)
    downloaded = threading.Event()

    def download() -> None:
        enter("plain")
        for layer in layers:
            DIRECT.open(f"http://{REGISTRY}/v2/bench/blobs/{layer['digest']}").read()
        downloaded.set()

    background(download)
    site.wait_ready()
    time.sleep(10)
    [idle_rate] = rates([site.link], 15)
    before, began = site.link.bytes, time.monotonic()
    run_job("system", "1")
    wait("five tasks", lambda: len(running()) == 5, 240 + kilobytes / 20)
    total, seconds = site.link.bytes - before, time.monotonic() - began
    wait("the plain download", downloaded.is_set, 240 + kilobytes / 20)
    print(f"image: {size / 1e6:.1f} MB on five nodes in {seconds:.0f} s, {total / 1e6:.1f} MB over the link: {total / size:.2f} times its size")
    print(f"image: without the traffic of the idle site: {(total - idle_rate * seconds) / size:.2f} times")
    print(f"image: one plain download: {plain.link.bytes / size:.2f} times")


def outage(rounds: int = 3) -> None:
    site = Site("shop", 1, 1)
    site.wait_ready()
    responses = []

    def probe() -> None:
        enter("shop")
        while True:
            with contextlib.suppress(OSError, http.client.HTTPException), DIRECT.open("http://192.168.1.2:8080/version", timeout=1) as got:
                responses.append((got.read().decode(), time.monotonic()))
            time.sleep(0.005)

    def release(tag: str) -> None:
        Registry.publish(tag, {"data": os.urandom(10**6)})
        run_job("service", tag)
        wait(f"version {tag}", lambda: responses and responses[-1][0] == tag)
        wait("the deployment", lambda: api("job/web/deployment")["Status"] == "successful")

    def restart() -> None:
        [row] = running()

        def restarts() -> int:
            return api(f"allocation/{row['ID']}")["TaskStates"]["web"]["Restarts"]

        before = restarts()
        api(f"client/allocation/{row['ID']}/restart", {})
        wait("the restart", lambda: restarts() > before and running())

    def longest_gap(change: Callable[..., None], *arguments: str) -> float:
        first = len(responses) - 1
        change(*arguments)
        ended = time.monotonic()
        wait("responses", lambda: responses[-1][1] > ended + 2)
        times = [at for _, at in responses[first:]]
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    site.link.bits_per_second = 1_000_000
    background(probe)
    release("0")
    gaps = [(longest_gap(restart), longest_gap(release, str(number + 1))) for number in range(rounds)]
    restarted, updated = map(statistics.median, zip(*gaps))
    print(f"outage: {updated:.2f} s in an update of 1 MB, {restarted:.2f} s in a restart, medians of {rounds}: {updated / restarted:.2f} times")


def idle(seconds: int = 171) -> None:
    """The default is three intervals of a metered node's heartbeats."""
    sites = [Site("usual", 1, 1), Site("metered", 2, 1, "metered_link = true")]
    for site in sites:
        site.wait_ready()
    run_job("system")
    wait("the tasks", lambda: len(running()) == 2)
    # A node sends some requests for the first time within its first minute.
    time.sleep(65)
    for site, rate in zip(sites, rates([site.link for site in sites], seconds)):
        print(f"idle, {site.name} link: {rate * 60:.0f} bytes a minute over {seconds} s, {rate * MONTH / 1e6:.0f} MB a month")
    assert len(running()) == 2 and all(node["Status"] == "ready" for node in api("nodes")), "a node or a task was lost"


def main(mode: str, arguments: list[str]) -> None:
    shell("centre", f"ip link set lo up; ip address add {CENTRE}/32 dev lo")
    background(http.server.ThreadingHTTPServer((CENTRE, 5000), Registry).serve_forever)
    if mode in ("upgrade", "soak"):
        old = arguments[0] if arguments else PROGRAM
        # The server starts with the old program too, as in a real cluster. So it has the base of a delta.
        start_server(old)
        {"upgrade": upgrade, "soak": soak}[mode](old)
    else:
        modes: dict[str, Callable[..., None]] = {one.__name__: one for one in (image, outage, idle, resume, delta, writes)}
        start_server(PROGRAM)
        modes[mode](*map(int, arguments))


main(sys.argv[1], sys.argv[2:])
