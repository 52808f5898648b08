"""Runs the program in network, mount and PID namespaces of its own, so that no engine changes the machine or outlives the run."""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

NODE = "10.77.0.1"
# The node's router, in a second network namespace. It has a web server on port 8080, and refuses DNS queries at once.
NEIGHBOUR = "10.77.0.2"
DIRECTORY_VARIABLE = "PANNIER_COMPOSE_SANDBOX"
CGROUPS = Path("/sys/fs/cgroup")

SETUP = f"""
mount -n -t tmpfs -o mode=755 tmpfs /run
mkdir /run/etc-changes /run/etc-work /run/neighbour
mount -n -t overlay overlay -o lowerdir=/etc,upperdir=/run/etc-changes,workdir=/run/etc-work /etc
rm -f /etc/resolv.conf
echo nameserver {NEIGHBOUR} >/etc/resolv.conf
ip link set lo up
ip netns add neighbour
ip link add uplink type veth peer name downlink netns neighbour
ip address add {NODE}/24 dev uplink
ip link set uplink up
ip -n neighbour address add {NEIGHBOUR}/24 dev downlink
ip -n neighbour link set downlink up
ip route add default via {NEIGHBOUR}
ip netns exec neighbour sh -c 'echo 0 >/proc/sys/net/ipv4/icmp_ratemask'
echo neighbour >/run/neighbour/index.html
ip netns exec neighbour busybox httpd -p 8080 -h /run/neighbour
"""


def enter() -> Path:
    """Starts the program again inside the namespaces. Returns only there, with a temporary directory."""
    if DIRECTORY_VARIABLE not in os.environ:
        sys.exit(run_inside())
    subprocess.run(["sh", "-ec", SETUP], check=True)
    return Path(os.environ[DIRECTORY_VARIABLE])


def run_inside() -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="compose-") as name:
        directory = Path(name).resolve()
        directory.chmod(0o755)
        # The shell is process 1, which reaps orphans. Its end kills all other processes.
        unshare = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", '"$@"; exit $?', "-"]
        environment = {**os.environ, DIRECTORY_VARIABLE: str(directory), "PATH": os.environ["PATH"] + ":/usr/sbin:/sbin"}
        child = subprocess.Popen([*unshare, sys.executable, "-B", *sys.argv], env=environment)
        try:
            return child.wait()
        finally:
            child.kill()
            thaw(directory)
            child.wait()
            remove_cgroups(directory)


def cgroup_parent(directory: Path) -> str:
    return directory.name.replace("_", "-")


def thaw(directory: Path) -> None:
    """With cgroup v1, a paused container does not end by SIGKILL, and would keep the namespaces."""
    for state in (CGROUPS / "freezer" / cgroup_parent(directory)).rglob("freezer.state"):
        with contextlib.suppress(OSError):
            state.write_text("THAWED")


def remove_cgroups(directory: Path) -> None:
    parent = cgroup_parent(directory)
    for top in [CGROUPS / parent, *CGROUPS.glob(f"*/{parent}")]:
        for group, _, _ in os.walk(top, topdown=False):
            with contextlib.suppress(OSError):
                os.rmdir(group)


def as_neighbour(*command: str) -> list[str]:
    return ["nsenter", "--net=/run/netns/neighbour", *command]
