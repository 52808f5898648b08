"""The CPU time and the memory of each read, in a small and in a large cluster."""

import functools
import json
import pathlib
import re
import resource
import sys
import time
from collections.abc import Callable

from . import jobs
from .agent import Agent, wait

SIZES = (500, 5000)
SECONDS_PER_READ = 0.2
SUBJECT = "subject"

# These stream, change something, or send the program.
NO_READS = re.compile(r"/gc$|/stream|/monitor$|/program$|/exec$|/action$")
NO_PAGES = re.compile(r"^/ui/(assets|changes|output|terminal)|/download$")
# Parameters that a route needs.
QUERIES = {
    "/v1/metrics": "?format=prometheus",
    "/v1/job/{id}/submission": "?version=0",
    "/v1/client/fs/logs/{alloc}": "?task=t&type=stdout",
    "/v1/client/fs/search/{alloc}": "?task=t&type=stdout&text=word",
    "/v1/client/fs/cat/{alloc}": "?path=alloc/logs/t.stdout.0",
    "/v1/client/fs/readat/{alloc}": "?path=alloc/logs/t.stdout.0&offset=0&limit=1",
    "/v1/client/fs/stat/{alloc}": "?path=alloc",
}

# It returns whether it has succeeded.
Read = Callable[[], bool]


def start_subject(agent: Agent) -> dict[str, str]:
    """Returns the ids of one job and its objects, by the part of a path that precedes them."""
    service = {"Name": SUBJECT, "Provider": "nomad", "PortLabel": "http"}
    group = {"Count": 3, "Networks": [{"DynamicPorts": [{"Label": "http"}]}], "Services": [service], "Scaling": {"Min": 1, "Max": 5}}
    jobs.submit(agent, SUBJECT, "echo word; exec sleep 100000", {**group, "Update": {"MinHealthyTime": 1}})
    agent.api(f"/v1/var/{SUBJECT}", {"Items": {"key": "value"}})
    wait("the subject", lambda: (agent.api(f"/v1/job/{SUBJECT}/deployment") or {}).get("Status") == "successful")
    allocation = agent.api(f"/v1/job/{SUBJECT}/allocations")[0]
    return {
        **dict.fromkeys(["job", "service", "var"], SUBJECT),
        **dict.fromkeys(["namespace", "node/pool"], "default"),
        **dict.fromkeys(["deployment", "deployment/allocations"], agent.api(f"/v1/job/{SUBJECT}/deployment")["ID"]),
        "allocation": allocation["ID"],
        "evaluation": allocation["EvalID"],
        "node": allocation["NodeID"],
        "scaling/policy": agent.api("/v1/scaling/policies")[0]["ID"],
    }


def get(agent: Agent, path: str, body: object = None) -> Read:
    return lambda: agent.request(path, body)[0] == 200


def routes(agent: Agent, ids: dict[str, str]) -> dict[str, Read]:
    document = json.loads(pathlib.Path("src/interface/api/openapi/document.json").read_text())
    reads = {}
    for template in (path for path, methods in document["paths"].items() if "get" in methods and not NO_READS.search(path)):
        noun = template.removeprefix("/v1/").split("/{")[0].removeprefix("client/")
        value = ids["allocation"] if "{alloc}" in template else ids.get(noun, "missing")
        reads[template] = get(agent, re.sub(r"\{\w+\}", value, template) + QUERIES.get(template, ""))
    reads["/v1/jobs?prefix={id}"] = get(agent, f"/v1/jobs?prefix={SUBJECT}")
    reads["/v1/search {id}"] = get(agent, "/v1/search", {"Prefix": ids["allocation"][:8], "Context": "all"})
    reads["/v1/search/fuzzy"] = get(agent, "/v1/search/fuzzy", {"Text": SUBJECT, "Context": "all"})
    return reads


def pages(agent: Agent, ids: dict[str, str]) -> dict[str, Read]:
    """Follows the links, and takes one page of each kind."""
    waiting = ["/ui/", f"/ui/jobs/{SUBJECT}", f"/ui/allocations/{ids['allocation']}"]
    reads: dict[str, Read] = {}
    for path in waiting:
        kind = re.sub(r"^(/ui/(?!administration|jobs/run$|variables/new$)\w+)/[^/]+", r"\1/{id}", path)
        if kind not in reads and not NO_PAGES.search(path):
            reads[kind] = get(agent, path)
            waiting += re.findall(r'href="(/ui/[^"?#]*)', agent.request(path)[1].decode())
    return reads


def commands(agent: Agent, ids: dict[str, str]) -> dict[str, Read]:
    def succeeds(words: list[str]) -> bool:
        # `status` has this code if it has found problems.
        return agent.command(words).returncode in ((0, 2) if words == ["status"] else (0,))

    manual = agent.command(["docs", "commands"]).stdout.decode()
    names = re.findall(r"^## pannier ((?:.* )?(?:list|status|ls|members|list-peers))$", manual, re.MULTILINE)
    reads: dict[str, Read] = {name: functools.partial(succeeds, name.split()) for name in names}
    for noun, kind in {"job": "job", "alloc": "allocation", "node": "node", "eval": "evaluation", "deployment": "deployment"}.items():
        reads[f"{noun} status {{id}}"] = functools.partial(succeeds, [noun, "status", ids[kind][:8]])
    return reads


def measure(agent: Agent, read: Read) -> dict[str, float] | None:
    """The time of a command includes its own process. `None` if the read fails, as for an object that the cluster lacks."""

    def cpu() -> float:
        children = resource.getrusage(resource.RUSAGE_CHILDREN)
        return agent.cpu() + children.ru_utime + children.ru_stime

    agent.reset_peak()
    memory = agent.peak_mib()
    if not read():
        return None
    # The best of three is not disturbed by the agent's own work.
    costs = []
    for _ in range(3):
        count, before, deadline = 0, cpu(), time.monotonic() + SECONDS_PER_READ / 3
        while count == 0 or time.monotonic() < deadline:
            read()
            count += 1
        costs.append((cpu() - before) / count)
    return {"ms": min(costs) * 1000, "mib": agent.peak_mib() - memory}


def run(program: str, directory: pathlib.Path) -> None:
    agent = Agent.with_node(program, directory)
    ids = start_subject(agent)
    results = []
    for begin, size in zip((0, *SIZES), SIZES, strict=False):
        print(f"==> {directory.name}: {size} jobs", file=sys.stderr)
        jobs.submit_mixed(agent, range(begin, size))
        wait("the ends", lambda: all(job["Status"] == "dead" for job in agent.api("/v1/jobs?prefix=ended")), pause=1)
        agent.settle()
        reads = routes(agent, ids) | commands(agent, ids)
        # Nomad's pages are made in the browser.
        if directory.name != "nomad":
            reads |= pages(agent, ids)
        results.append({name: measure(agent, read) for name, read in reads.items()})
    (directory / "results.json").write_text(json.dumps(results))
