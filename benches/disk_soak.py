"""The course of scripts/soak-disk."""

import gzip
import hashlib
import io
import json
import os
import pathlib
import platform
import random
import shutil
import subprocess
import sys
import tarfile
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from dev_agent import DIRECT, LOG, PORT, WORK, api, wait

DATA = WORK / "data"
REGISTRY = "127.0.0.1:5000"
IMAGE_BYTES = 150_000_000
INPUT_BYTES = 10_000_000
RUNS_PER_SWEEP = 10

# It prints 100 kB a second, and keeps 10 MB of temporary files.
TILL = "head -c 10000000 /dev/urandom >/local/cache || exit 1; while :; do head -c 75000 /dev/urandom | base64; sleep 1; done"
# It prints 500 kB a second, and replaces a synced file of 20 MB in its volume. A failed write ends it.
WRITER = (
    "while :; do head -c 375000 /dev/urandom | base64; "
    "dd if=/dev/urandom of=/data/new bs=1M count=20 conv=fsync 2>/dev/null || exit 1; mv /data/new /data/table; sleep 1; done"
)
# It leaves a result of 500 kB.
RUN = "head -c 500000 /alloc/input/input >/alloc/data/part && wc -c </alloc/input/input"


def pannier(*arguments: str, text: str = "") -> str:
    command = [os.environ["PANNIER_PROGRAM"], *arguments]
    environment = {**os.environ, "NOMAD_ADDR": f"http://127.0.0.1:{PORT}"}
    ended = subprocess.run(command, input=text, capture_output=True, text=True, env=environment, check=False, timeout=300)
    if ended.returncode != 0:
        sys.exit(f"==> `pannier {' '.join(arguments[:2])}` has failed:\n{ended.stdout}{ended.stderr}")
    return ended.stdout


def digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def tar_entry(name: str, content: bytes, kind: bytes = tarfile.REGTYPE, target: str = "") -> bytes:
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    entry.type = kind
    entry.linkname = target
    entry.mode = 0o755
    return entry.tobuf() + content + bytes(-len(content) % tarfile.BLOCKSIZE)


class Images:
    """Each version has one layer of its own, which compresses to about half. Only its first entry is compressed anew."""

    def __init__(self, repository: str, megabytes: int) -> None:
        self.repository = repository
        busybox = pathlib.Path(shutil.which("busybox") or "")
        body = io.BytesIO()
        body.write(tar_entry("bin/busybox", busybox.read_bytes()))
        for command in ("sh", "head", "base64", "sleep", "dd", "mv", "wc"):
            body.write(tar_entry(f"bin/{command}", b"", tarfile.SYMTYPE, "busybox"))
        noise = random.Random(1)
        for number in range(megabytes):
            body.write(tar_entry(f"opt/{number}", noise.randbytes(500_000).hex().encode()))
        body.write(bytes(2 * tarfile.BLOCKSIZE))
        self.body = body.getvalue()
        self.packed_body = gzip.compress(self.body, compresslevel=1)

    def push(self, version: int) -> str:
        first = tar_entry("version", str(version).encode())
        layer = gzip.compress(first) + self.packed_body
        architecture = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
        rootfs = {"type": "layers", "diff_ids": [digest(first + self.body)]}
        config = json.dumps({"architecture": architecture, "os": "linux", "config": {}, "rootfs": rootfs}).encode()
        manifest_type = "application/vnd.oci.image.manifest.v1+json"
        manifest = {
            "schemaVersion": 2,
            "mediaType": manifest_type,
            "config": upload(self.repository, config, "application/vnd.oci.image.config.v1+json"),
            "layers": [upload(self.repository, layer, "application/vnd.oci.image.layer.v1.tar+gzip")],
        }
        send("PUT", f"http://{REGISTRY}/v2/{self.repository}/manifests/{version}", json.dumps(manifest).encode(), manifest_type)
        return f"{REGISTRY}/{self.repository}:{version}"


def send(method: str, address: str, body: bytes, content_type: str = "application/octet-stream") -> str:
    """Returns the location in the response."""
    with DIRECT.open(urllib.request.Request(address, body, {"Content-Type": content_type}, method=method)) as response:
        return str(response.headers["Location"])


def upload(repository: str, blob: bytes, media_type: str) -> dict[str, Any]:
    name = digest(blob)
    location = send("POST", f"http://{REGISTRY}/v2/{repository}/blobs/uploads/", b"")
    send("PUT", f"{location}&digest={name}", blob)
    return {"mediaType": media_type, "digest": name, "size": len(blob)}


def delete_old_layers() -> None:
    """Keeps the registry small. No machine needs a layer again after three further releases."""
    layers = [blob for blob in (WORK / "registry").rglob("data") if blob.stat().st_size > IMAGE_BYTES // 10]
    for layer in sorted(layers, key=lambda blob: blob.stat().st_mtime)[:-4]:
        layer.unlink()


def start_servers() -> None:
    registry = WORK / "registry.yml"
    registry.write_text(f"version: 0.1\nstorage: {{filesystem: {{rootdirectory: {WORK}/registry}}}}\nhttp: {{addr: '{REGISTRY}'}}\n")
    subprocess.Popen(["docker-registry", "serve", registry], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    roles = ["-server", "-client", "-bootstrap", "-data-dir", str(DATA), "-http-port", str(PORT)]
    with LOG.open("w") as log:
        subprocess.Popen([os.environ["PANNIER_PROGRAM"], "agent", *roles, "-cgroup-parent", os.environ["BENCH_CGROUP"]], stdout=log, stderr=log)
    wait("the agent", lambda: [node["Status"] for node in api("nodes")] == ["ready"])
    wait("the registry", lambda: DIRECT.open(f"http://{REGISTRY}/v2/").status == 200)


def deploy(name: str, image: str, script: str, group: str = "", task: str = "") -> None:
    job = f"""job "{name}" {{
      group "g" {{
        ephemeral_disk {{ size = 100 }}
        update {{
          min_healthy_time = "1s"
          auto_revert      = true
        }}
        {group}
        task "t" {{
          driver       = "docker"
          kill_timeout = "100ms"
          config {{
            image        = "{image}"
            network_mode = "host"
            args         = ["/bin/sh", "-c", {json.dumps(script)}]
          }}
          logs {{ max_files = 3 }}
          {task}
        }}
      }}
    }}"""
    pannier("job", "run", "-", text=job)


def start_writer(image: str) -> None:
    pannier("volume", "create", "-", text='type = "host"\nname = "table"\nplugin_id = "mkdir"\n')
    volume = 'volume "table" {\n type = "host"\n source = "table"\n }'
    deploy("writer", image, WRITER, volume, 'volume_mount {\n volume = "table"\n destination = "/data"\n }')


def sweep_until(has_ended: threading.Event, image: str) -> int:
    """Returns the number of sweeps. Each has another input file."""
    sweeps = 0
    while not has_ended.wait(2):
        (WORK / "input").write_bytes(os.urandom(INPUT_BYTES))
        lines = "".join(f"{number}\n" for number in range(RUNS_PER_SWEEP))
        options = ["-image", image, "-input", str(WORK / "input"), "-max-running", "2"]
        output = pannier("batch", "run", *options, "--", "/bin/sh", "-c", RUN, text=lines)
        assert output.split() == [str(INPUT_BYTES)] * RUNS_PER_SWEEP, output
        sweeps += 1
    return sweeps


def least_free_until(has_ended: threading.Event) -> int:
    least = shutil.disk_usage(DATA).free
    while not has_ended.wait(0.02):
        least = min(least, shutil.disk_usage(DATA).free)
    return least


def check_tasks() -> None:
    allocations = [row for row in api("allocations") if row["JobID"] in ("till", "writer")]
    troubled = [row for row in allocations if row["ClientStatus"] == "failed" or any(task["Restarts"] for task in row["TaskStates"].values())]
    assert not troubled, f"a write has failed: {troubled[0]}"


def run(releases: int) -> None:
    start_servers()
    images = Images("till", IMAGE_BYTES // 1_000_000)
    tools = Images("tools", 0).push(1)
    start_writer(tools)
    has_ended = threading.Event()
    began = time.monotonic()
    with ThreadPoolExecutor() as pool:
        sweeps = pool.submit(sweep_until, has_ended, tools)
        least_free = pool.submit(least_free_until, has_ended)
        try:
            for version in range(1, releases + 1):
                deploy("till", images.push(version), TILL)
                check_tasks()
                delete_old_layers()
                if sweeps.done():
                    break
                print(f"release {version}: {shutil.disk_usage(DATA).free >> 20} MiB free", file=sys.stderr)
        finally:
            has_ended.set()
            print(pannier("node", "status", "-self").partition("Disk at")[2], file=sys.stderr)
    print(f"{releases} releases and {sweeps.result()} sweeps of {RUNS_PER_SWEEP} runs in {time.monotonic() - began:.0f} s; none has failed")
    print(f"the disk had at least {least_free.result() >> 20} MiB free")
