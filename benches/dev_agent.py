"""A dev agent for the benchmarks that are written in Python. `run_python` in scripts/internal/env-bench sets the variables."""

import contextlib
import json
import os
import pathlib
import socket
import subprocess
import sys
import time
import urllib.request

WORK = pathlib.Path(os.environ["BENCH_WORK"])
LOG = WORK / "agent.log"
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))
with socket.create_server(("127.0.0.1", 0)) as probe:
    PORT = probe.getsockname()[1]


def api(path, body=None, headers=None, method=None):
    data = None if body is None else json.dumps(body).encode()
    with DIRECT.open(urllib.request.Request(f"http://127.0.0.1:{PORT}/v1/{path}", data, headers or {}, method=method)) as response:
        return json.load(response) if response.headers.get_content_type() == "application/json" else response.read()


def log_index():
    return int(api("agent/self")["stats"]["raft"]["applied_index"])


def wait(what, condition, pause=0.1, seconds=120):
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if condition():
                return
        time.sleep(pause)
    sys.exit(f"==> waited in vain for {what}; the agent's log ends with:\n{LOG.read_text()[-2000:]}")


@contextlib.contextmanager
def running_agent(*options: str):
    """Its data directory is temporary, so its tasks end with it. Its log is synced to disk like any other."""
    command = [os.environ["PANNIER_PROGRAM"], "agent", "-dev", "-http-port", str(PORT), "-cgroup-parent", os.environ["BENCH_CGROUP"], *options]
    with LOG.open("w") as log:
        agent = subprocess.Popen(command, stdout=log, stderr=log, env={**os.environ, "TMPDIR": str(WORK)})
    try:
        wait("the agent", lambda: [node["Status"] for node in api("nodes")] == ["ready"], seconds=30)
        yield agent
    finally:
        agent.terminate()
        agent.wait()
