"""Times the same Compose commands and runs on Docker and on pannier. `scripts/bench peers docker` runs it, once for each engine.

    compose_peers.py ENGINE RESULTS ROUNDS SERVICES...     appends a line with a label and the median seconds for each command
"""

import http.client
import json
import os
import socket
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path

import sandbox
from engines import Docker, Engine, Pannier
from registry import BOX, Registry

FIRST_PORT = 20000
API_PORT = 4646
RUNS_PER_ROUND = 7
TIMEOUT_SECONDS = 1800
# The shell ends at once on SIGTERM, so that no engine waits for a grace period.
COMMAND = ["sh", "-c", "trap 'exit 0' TERM; httpd -p 80 -h /etc; sleep 100000 & wait"]


class Project:
    """Services that have one published port each."""

    def __init__(self, engine: Engine, count: int) -> None:
        self.engine, self.count = engine, count
        self.directory = engine.directory / f"services-{count}"
        self.directory.mkdir()

    def write(self, version: int) -> None:
        """Only the first service has the version."""
        services = {
            f"s{number}": {
                "image": BOX,
                "command": COMMAND,
                "ports": [f"{FIRST_PORT + number}:80"],
                "environment": {"VERSION": str(version if number == 0 else 0)},
            }
            for number in range(self.count)
        }
        (self.directory / "compose.yaml").write_text(json.dumps({"services": services}))

    def run(self, *words: str) -> str:
        command = self.engine.command(list(words), False)
        result = subprocess.run(
            command, cwd=self.directory, env=self.engine.environment, stdin=subprocess.DEVNULL, capture_output=True, text=True,
            timeout=TIMEOUT_SECONDS, check=False,
        )  # fmt: skip
        if result.returncode != 0:
            sys.exit(f"==> {' '.join(command)} failed:\n{result.stderr[-2000:]}\n{self.engine.log.read_text()[-2000:]}")
        return result.stdout

    def up(self) -> None:
        """Returns when every service has answered on its port."""
        self.run("up", "-d")
        deadline = time.monotonic() + TIMEOUT_SECONDS
        for port in range(FIRST_PORT, FIRST_PORT + self.count):
            while not answers(port):
                if time.monotonic() > deadline:
                    sys.exit(f"==> nothing answers on port {port}")
                time.sleep(0.002)

    def change(self, version: int) -> None:
        self.write(version)
        self.run("up", "-d")
        while not answers(FIRST_PORT):
            time.sleep(0.002)


def answers(port: int) -> bool:
    try:
        with socket.create_connection((sandbox.NODE, port), timeout=1) as connection:
            connection.sendall(b"HEAD /passwd HTTP/1.0\r\n\r\n")
            return connection.recv(100).startswith(b"HTTP/")
    except OSError:
        return False


def measure(project: Project, rounds: int) -> dict[str, list[float]]:
    steps = {
        "up": project.up,
        "up without a change": lambda: project.run("up", "-d"),
        "up with one changed": lambda: project.change(1),
        "exec": lambda: project.run("exec", "-T", "s0", "sh", "-c", 'test "$VERSION" = 1'),
        "down": lambda: project.run("down"),
    }
    seconds = defaultdict(list)
    for _ in range(rounds):
        project.write(0)
        for name, step in steps.items():
            # The engine first finishes what the previous command has left to do.
            time.sleep(1 + project.count / 50)
            began = time.monotonic()
            step()
            seconds[name].append(time.monotonic() - began)
    return seconds


def run_once(engine: Engine, command: list[str]) -> str:
    """Runs a container of an image that the engine has, and returns its output."""
    if isinstance(engine, Docker):
        words = ["docker", "run", "--rm", BOX, *command]
        return subprocess.check_output(words, env=engine.environment, stdin=subprocess.DEVNULL, text=True, timeout=TIMEOUT_SECONDS)
    connection = http.client.HTTPConnection("127.0.0.1", API_PORT, timeout=TIMEOUT_SECONDS)
    connection.request("POST", "/v1/runs?wait=5m", json.dumps({"Image": BOX, "Command": command}))
    response = connection.getresponse()
    body = response.read().decode()
    connection.close()
    if response.status != 200 or json.loads(body)["Status"] != "succeeded":
        sys.exit(f"==> the run failed: {response.status} {body}")
    return json.loads(body)["Stdout"]


def measure_runs(engine: Engine, count: int) -> list[float]:
    seconds = []
    for _ in range(count):
        time.sleep(0.5)
        began = time.monotonic()
        output = run_once(engine, ["echo", "hello"])
        seconds.append(time.monotonic() - began)
        if output != "hello\n":
            sys.exit(f"==> the run printed {output!r}")
    return seconds


def main() -> None:
    name, results, rounds, *counts = sys.argv[1:]
    directory = sandbox.enter()
    Registry()
    engine = Docker(directory) if name == "docker" else Pannier(directory, Path(os.environ["PANNIER_PROGRAM"]), False)
    print(f"==> {name}: single runs", file=sys.stderr)
    runs = measure_runs(engine, int(rounds) * RUNS_PER_ROUND)
    with open(results, "a") as file:
        print(f"one run to its result, median of {len(runs)}\t{statistics.median(runs)}", file=file)
    for count in map(int, counts):
        print(f"==> {name}: {count} services", file=sys.stderr)
        with open(results, "a") as file:
            for step, seconds in measure(Project(engine, count), int(rounds)).items():
                print(f"{count} services, {step}\t{statistics.median(seconds)}", file=file)


if __name__ == "__main__":
    main()
