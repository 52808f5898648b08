"""How long a service and a colleague's run wait while a sweep fills two nodes. `scripts/bench queue` runs this."""

import contextlib
import os
import socket
import subprocess
import time
from collections.abc import Iterator
from datetime import datetime
from typing import Any

from dev_agent import LOG, PORT, WORK, api, wait

MAX_BATCH = 10_000
RUN_MEMORY_MB = 1_000
# Four runs fit on a node.
NODE_MEMORY_MB = 4_500


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return int(probe.getsockname()[1])


@contextlib.contextmanager
def agent(name: str, http_port: int, rpc_port: int, *options: str) -> Iterator[subprocess.Popen[bytes]]:
    config = WORK / f"{name}.hcl"
    config.write_text(
        f'name = "{name}"\ndata_dir = "{WORK / name}"\nbind_addr = "127.0.0.1"\n'
        f"ports {{\nhttp = {http_port}\nrpc = {rpc_port}\ndns = {free_port()}\n}}\n"
        f"client {{\nenabled = true\nmemory_total_mb = {NODE_MEMORY_MB}\n}}\n"
        'plugin "raw_exec" {\nconfig {\nenabled = true\n}\n}\n'
    )
    cgroup = f"{os.environ['BENCH_CGROUP']}-{name}"
    command = [os.environ["PANNIER_PROGRAM"], "agent", "-config", str(config), "-cgroup-parent", cgroup, *options]
    with LOG.open("a") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log)
    try:
        wait(name, lambda: any(node["Name"] == name and node["Status"] == "ready" for node in api("nodes")), seconds=30)
        yield process
    finally:
        process.terminate()
        process.wait()


def register(name: str, seconds: int, **fields: Any) -> None:
    config = {"command": "/bin/sleep", "args": [str(seconds)]}
    task = {"Name": "t", "Driver": "raw_exec", "Config": config, "Resources": {"MemoryMB": RUN_MEMORY_MB}}
    api("jobs", {"Job": {"ID": name, "TaskGroups": [{"Name": "g", "Tasks": [task]}], **fields}})


def started_at(job: str, node: str | None = None) -> float:
    """Waits for the start of the job's task, and returns its time."""

    def starts() -> list[str]:
        rows = [row for row in api(f"job/{job}/allocations") if node in (None, row["NodeName"])]
        return [task["StartedAt"] for row in rows for task in (row["TaskStates"] or {}).values() if task["StartedAt"]]

    wait(f"the start of {job}", starts, pause=0.05)
    return datetime.fromisoformat(starts()[0]).timestamp()


def measure(waiting: int) -> None:
    rpc_port = free_port()
    with agent("server", PORT, rpc_port, "-server"):
        command = [os.environ["PANNIER_PROGRAM"], "token", "join", "create", "-role", "client", "-address", f"http://127.0.0.1:{PORT}"]
        token = max(subprocess.check_output(command, text=True).split(), key=len)
        with agent("worker", free_port(), free_port(), "-join", f"127.0.0.1:{rpc_port}", "-token", token) as worker:
            on_worker = {"LTarget": "${node.unique.name}", "Operand": "=", "RTarget": "worker", "Weight": 100}
            register("web", 100_000, Affinities=[on_worker])
            started_at("web", "worker")
            register("sweep", 1, Type="batch", ParameterizedJob={})
            batch = ""
            for first in range(0, waiting, MAX_BATCH):
                runs: list[object] = [{}] * min(MAX_BATCH, waiting - first)
                batch = api("batches", {"Defaults": {"Job": "sweep"}, "Runs": runs, "BatchID": batch})["ID"]
            wait("the sweep", lambda: api(f"batch/{batch}")["Counts"]["Succeeded"] >= 20)

            submitted = time.time()
            register("colleague", 1, Type="batch")
            print(f"a colleague's run beside {waiting:,} waiting runs starts after {started_at('colleague') - submitted:.2f} s")

            worker.kill()
            wait("the loss", lambda: any(node["Status"] in ("down", "disconnected") for node in api("nodes")), pause=0.02)
            lost = time.time()
            print(f"a lost instance runs again {started_at('web', 'server') - lost:.2f} s after its node was declared down")
