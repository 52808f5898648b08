"""Seeded random sequences of edits and commands on one project with volumes and binds. They avoid the accepted differences."""

import random
from collections.abc import Sequence

from judges import Observation
from project import Project
from registry import WITH_VOLUME
from scenario import register, service

SEEDS = range(1, 7)
STEPS = 12
STEPS_BETWEEN_READS = 6
# The paths at which each service keeps data.
STORAGE = {"db": ["/named", "/bound"], "app": ["/bound"], "worker": ["/data"]}
# `{}` is a service. Starting is more likely than stopping, so that most steps find containers with data.
STARTING = ["up -d", "up -d {}", "up -d --no-deps {}", "up -d --force-recreate {}", "up -d --no-recreate", "up -d --remove-orphans"]
STOPPING = ["stop {}", "stop", "start {}", "restart {}", "kill {}"]
REMOVING = ["rm -f", "rm -f -s {}", "down {}", "down --remove-orphans", "down -v --remove-orphans"]
COMMANDS = 3 * STARTING + 2 * STOPPING + REMOVING


class RandomSequence:
    def __init__(self, project: Project, seed: int, edits_host_files: bool) -> None:
        self.project = project
        self.generator = random.Random(seed)
        self.edits = ["environment", "environment", "extra", "data", "data"] + ["host file"] * (2 if edits_host_files else 0)

    def choose(self, options: Sequence[str]) -> str:
        # Python only promises the same sequence in all versions for `random`.
        return options[int(self.generator.random() * len(options))]

    def run(self) -> None:
        p = self.project
        p.volumes("named")
        p.write("bound/seed", "host")
        p.define(db=service(volumes=["named:/named", "./bound:/bound"]), worker=service(image=WITH_VOLUME, restart="unless-stopped"))
        p.define(app=service(volumes=["./bound:/bound"], depends_on=["db"]))
        p.up()
        p.containers()
        for name in STORAGE:
            self.write_data(name, 0)
        for step in range(1, STEPS + 1):
            self.edit(step)
            p.compose(self.choose(COMMANDS).format(self.choose(list(STORAGE))))
            p.containers()
            if step % STEPS_BETWEEN_READS == 0:
                self.read_data()

    def read_data(self) -> None:
        p = self.project
        p.up()
        p.containers()
        for name, paths in STORAGE.items():
            p.files(name, *paths)
        if "host file" in self.edits:
            p.host_files("bound")

    def edit(self, step: int) -> None:
        p, kind, name = self.project, self.choose(self.edits), self.choose(list(STORAGE))
        if kind == "data":
            self.write_data(name, step)
            return
        p.judge.action(f"edit: {kind}" + (f" of {name}" if kind == "environment" else ""), Observation("done"))
        if kind == "environment":
            p.edit(name)
        elif kind == "host file":
            p.write(f"bound/host-{step}", "host")
        elif p.services.pop("extra", None) is None:
            p.define(extra=service())

    def write_data(self, name: str, step: int) -> None:
        """Fails if the service does not run, which is an observation too."""
        self.project.do(name, f"echo {step} | tee -a {' '.join(f'{path}/{name}' for path in STORAGE[name])}")


def register_seed(seed: int) -> None:
    edits_host_files = seed % 3 == 0
    register(f"random-{seed}", lambda project: RandomSequence(project, seed, edits_host_files).run(), edits_host_files)


for each_seed in SEEDS:
    register_seed(each_seed)
