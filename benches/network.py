"""The measurements of scripts/bench network, which starts this in namespaces for mounts, processes and the network."""

import base64
import contextlib
import ctypes
import json
import os
import socket
import statistics
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

PANNIER, WIREGUARD_GO, WORK, CGROUP, SECONDS = sys.argv[1:]
LIBC = ctypes.CDLL(None, use_errno=True)
CLONE_NEWNET = 0x40000000
PORT = 4649
NODES = {"a": 1, "b": 2}


def enter(namespace):
    if LIBC.setns(namespace.fileno(), CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "setns")


@contextlib.contextmanager
def inside(name):
    """Enters a network namespace, by its name or its path."""
    with open("/proc/thread-self/ns/net") as own, open(os.path.join("/run/netns", name)) as other:
        enter(other)
        try:
            yield
        finally:
            enter(own)


def run(namespace, *commands, text=None):
    with inside(namespace):
        for command in commands:
            done = subprocess.run(command.split(), input=text, text=True, capture_output=True, check=False)
            if done.returncode:
                sys.exit(f"==> {command}: {done.stdout}{done.stderr}")
    return done.stdout.strip()


def start(namespace, command, **options):
    with inside(namespace), open("log", "a") as log:
        return subprocess.Popen(command.split(), stdout=log, stderr=log, **options)


def wait(what, condition, pause=0.02):
    """Returns the seconds until the condition holds."""
    began = time.monotonic()
    while time.monotonic() - began < 120:
        with contextlib.suppress(OSError):
            if condition():
                return time.monotonic() - began
        time.sleep(pause)
    sys.exit(f"==> waited in vain for {what}\n" + "\n".join(Path("log").read_text().splitlines()[-30:]))


def connects(namespace, address, port):
    with inside(namespace), socket.socket() as probe:
        probe.settimeout(0.1)
        return probe.connect_ex((address, port)) == 0


def two_machines(prefix):
    for name in NODES:
        subprocess.run(["ip", "netns", "add", prefix + name], check=True)
    run(prefix + "a", f"ip link add eth0 type veth peer name eth0 netns {prefix}b")
    for name, n in NODES.items():
        run(prefix + name, "ip link set lo up", f"ip address add 192.0.2.{n}/24 dev eth0", "ip link set eth0 up")
        run(prefix + name, "ip route add default dev eth0")


def hand_made(kind):
    """Two machines with a routed namespace each, and a tunnel without rules. Returns the ends of a stream."""
    two_machines(kind)
    keys = {n: run(kind + "a", "wg genkey") for n in NODES.values()}
    for name, n in NODES.items():
        host, other, link = kind + name, 3 - n, "pannier-wg" if kind == "process" else kind + name
        public = run(host, "wg pubkey", text=keys[other])
        if kind == "process":
            os.mkdir(host)
            start(host, f"{PANNIER} network-tunnel", cwd=host, env={"PANNIER_TUNNEL_PORT": str(PORT)})
            settings = {"private_key": list(base64.b64decode(keys[n])), "port": PORT, "mtu": 1420}
            peer = {"key": list(base64.b64decode(public)), "endpoint": f"192.0.2.{other}:{PORT}", "blocks": [f"10.9.{other}.0/24"]}
            with socket.socket(socket.AF_UNIX) as control:
                wait("the tunnel's process", lambda host=host: control.connect_ex(f"{host}/control.sock") == 0)
                control.sendall(json.dumps({"settings": settings, "removed": [], "peers": [peer]}).encode() + b"\n")
                control.recv(4096)
        else:
            if kind == "kernel":
                run(host, f"ip link add {link} type wireguard")
            else:
                start(host, f"{WIREGUARD_GO} -f {link}")
                wait("wireguard-go", lambda link=link: os.path.exists(f"/run/wireguard/{link}.sock"))
            options = f"peer {public} endpoint 192.0.2.{other}:{PORT} allowed-ips 10.9.{other}.0/24"
            run(host, f"wg set {link} listen-port {PORT} private-key /dev/stdin {options}", text=keys[n])
        run(host, f"ip link set {link} mtu 1420 up", f"ip route add 10.9.{other}.0/24 dev {link}", "sysctl -qw net.ipv4.ip_forward=1")
        run(host, f"ip netns add {host}-task", f"ip link add task mtu 1420 type veth peer name eth0 mtu 1420 netns {host}-task")
        run(host, f"ip address add 10.9.{n}.1/24 dev task", "ip link set task up")
        run(f"{host}-task", f"ip address add 10.9.{n}.2/24 dev eth0", "ip link set eth0 up", f"ip route add default via 10.9.{n}.1")
    return f"{kind}a-task", f"{kind}b-task", "10.9.2.2"


def rate(client, server, address):
    """Of one TCP stream, in Gbit/s."""
    listener = start(server, "iperf3 -s -p 5201")
    wait("the stream's server", lambda: connects(client, address, 5201))
    time.sleep(0.2)
    result = json.loads(run(client, f"iperf3 -c {address} -p 5201 -t {SECONDS} -J"))
    listener.kill()
    listener.wait()
    return result["end"]["sum_received"]["bits_per_second"] / 1e9


def api(path, body=None, method=None):
    request = urllib.request.Request("http://127.0.0.1:4646/v1/" + path, body and json.dumps(body).encode(), method=method)
    with inside("a"), urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        return json.load(response)


def parse(name, node, group=""):
    """A job whose task writes its process ID and its time of start to a file."""
    script = f"echo $$ $(date +%s.%N) >{WORK}/{name}.new; mv {WORK}/{name}.new {WORK}/{name}.started; exec sleep 1000"
    hcl = f"""job "{name}" {{
      constraint {{
        attribute = "${{node.unique.name}}"
        value     = "{node}"
      }}
      group "{name}" {{
        network {{ mode = "bridge" }}
        update {{ max_parallel = 0 }}
        {group}
        task "task" {{
          driver = "raw_exec"
          config {{
            command = "/bin/sh"
            args    = ["-c", "{script}"]
          }}
          resources {{
            cpu    = 10
            memory = 16
          }}
        }}
      }}
    }}"""
    return {"Job": api("jobs/parse", {"JobHCL": hcl})}


def launch(name, node, group=""):
    """Returns the task's network namespace, and the seconds from the request to its start."""
    job = parse(name, node, group)
    began = time.time()
    api("jobs", job)
    wait(f"the job {name}", lambda: os.path.exists(f"{name}.started"))
    pid, started = Path(f"{name}.started").read_text().split()
    return f"/proc/{pid}/ns/net", float(started) - began


def service(name, port=5201, allow=None):
    rule = f"allow = {json.dumps(allow)}" if allow else ""
    return f'service {{\n name = "{name}"\n port = "{port}"\n address_mode = "alloc"\n {rule}\n}}\n'


def address_of(namespace, name):
    """Asks the node's name server, as a task does."""
    pid = namespace.split("/")[2]
    command = ["nsenter", "-n", "-t", pid, "dig", "+short", f"@{gateway(namespace)}", f"{name}.default.virtual.pannier"]

    def ask():
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()

    wait(f"the address of {name}", lambda: ask()[:1].isdigit())
    return ask()


def gateway(namespace):
    return run(namespace, "ip -4 route show default").split()[2]


def start_times(label):
    times = []
    for number in range(30):
        times.append(launch(f"{label}-{number}", "b")[1])
        api(f"job/{label}-{number}", method="DELETE")
        time.sleep(0.2)
    return statistics.median(times) * 1000


def change_times(label, callers):
    """The longest times from an accepted job until its rule, and the end of its instance, are in effect for all callers, in ms."""
    rules, instances = [], []
    for number in range(5):
        name = f"{label}-{number}"

        def group(allow, name=name):
            return 'shutdown_delay = "5s"\n' + service(name, allow=allow)

        namespace, _ = launch(name, "b", group(["nobody"]))
        address = address_of(callers[0], name)
        with inside(namespace), socket.create_server(("", 5201), backlog=4096):
            job = parse(name, "b", group(["caller-a", "caller-b"]))
            time.sleep(0.5)
            api("jobs", job)
            rules.append(wait("the rule", lambda address=address: all(connects(caller, address, 5201) for caller in callers), 0.002))
            api(f"job/{name}", method="DELETE")
            instances.append(
                wait("the refusal", lambda address=address: not any(connects(caller, address, 5201) for caller in callers), 0.002)
            )
    return max(rules) * 1000, max(instances) * 1000


def start_cluster():
    two_machines("")
    with open("agent.hcl", "w") as file:
        file.write('plugin "raw_exec" {\n  config {\n    enabled = true\n  }\n}\n')

    def common(name):
        return f"{PANNIER} agent -config agent.hcl -data-dir {WORK}/{name} -node {name} -cgroup-parent {CGROUP}-{name}"

    start("a", common("a") + " -bind 192.0.2.1 -server -bootstrap -client")
    wait("the server", lambda: api("nodes"))
    token = run("a", f"{PANNIER} token join create -role client")
    start("b", common("b") + f" -bind 192.0.2.2 -join 192.0.2.1 -token {token}")
    wait("the nodes", lambda: [node["Status"] for node in api("nodes")] == ["ready"] * 2)


def row(what, value, target):
    print(f"{what:<72} {value:>24}   {target}", flush=True)


def main():
    os.chdir(WORK)
    subprocess.run(["mount", "-t", "tmpfs", "run", "/run"], check=True)
    start_cluster()
    row("", "measured", "target")
    on_bridge = start_times("bridge")
    run("a", f"{PANNIER} network enable")
    callers = [launch(f"caller-{node}", node)[0] for node in NODES]
    server, _ = launch("stream", "b", service("stream"))
    own = (callers[0], server, address_of(callers[0], "stream"))
    wait("a direct path", lambda: "direct" in run("a", f"{PANNIER} network status"))

    kind = "kernel" if " wireguard " in run("a", "ip -d link show pannier-wg") else "process"
    ends = {"cluster": own, kind: hand_made(kind), "go": hand_made("go")}
    if kind == "kernel":
        ends["process"] = hand_made("process")
    rounds = [{name: rate(*pair) for name, pair in ends.items()} for _ in range(3)]
    rates = {name: statistics.median(one[name] for one in rounds) for name in ends}

    def beside(one, other):
        return f"{rates[one]:.2f} / {rates[other]:.2f} = {rates[one] / rates[other]:.0%}"

    row(f"Gbit/s of one TCP stream, beside a hand-made tunnel ({kind})", beside("cluster", kind), "90%")
    row("Gbit/s in user space, beside wireguard-go with offload", beside("process", "go"), "50%")

    in_network = start_times("network")
    row("ms to start an allocation, beside the bridge (medians of 30)", f"{in_network:.1f} / {on_bridge:.1f}", "10 more")

    times = "{:.0f}, {:.0f}".format(*change_times("few", callers))
    row("ms until a rule, and an instance's end, is in effect (slowest of 5)", times, "200")
    for job in range(20):
        launch(f"many-{job}", "b", "".join(service(f"many-{job}-{n}", 6000 + n) for n in range(50)))
    address_of(callers[0], "many-19-49")
    row("the same with 1,000 services", "{:.0f}, {:.0f}".format(*change_times("more", callers)), "200")

    with inside(server), socket.create_server(("", 5201), backlog=4096):
        wait("the service", lambda: connects(callers[0], own[2], 5201))
        block = f'table inet block {{ chain input {{ type filter hook input priority -9; iifname "eth0" udp dport {PORT} drop; }}; }}'
        run("b", "nft -f -", text=block + "\n")
        row("s to replace a dead path", f"{wait('another path', lambda: connects(callers[0], own[2], 5201)):.1f}", "20")
    row("Gbit/s of one TCP stream through the relay", f"{rate(*own):.2f}", "")


main()
