"""Decides what happens with an observation: `Recorder` stores it, and `Comparer` checks it against the stored one."""

import json
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass

POLL_SECONDS = 0.2
DEADLINE_SECONDS = 20.0
# While recording there is no expected value to wait for, so a value counts when it has not changed for this long.
SETTLE_SECONDS = 1.0


@dataclass
class Observation:
    value: object
    command: str = ""
    stderr: str = ""


Probe = Callable[[], Observation]


class Mismatch(Exception):
    pass


class Judge(ABC):
    def __init__(self) -> None:
        # The value of each step so far, by its number and description.
        self.steps: dict[str, object] = {}
        self.last_action = Observation(None)

    def next_step(self, description: str) -> str:
        return f"{len(self.steps) + 1:02} {description}"

    @abstractmethod
    def action(self, description: str, observation: Observation) -> None:
        """The result of a command that cannot be repeated."""

    @abstractmethod
    def state(self, description: str, probe: Probe, steady: float) -> None:
        """A state that may need time to appear. It must then last for `steady` seconds."""


class Recorder(Judge):
    def action(self, description: str, observation: Observation) -> None:
        self.steps[self.next_step(description)] = observation.value

    def state(self, description: str, probe: Probe, steady: float) -> None:
        value = probe().value
        start = changed = time.monotonic()
        while time.monotonic() - changed < max(steady, SETTLE_SECONDS):
            time.sleep(SETTLE_SECONDS)
            if (current := probe().value) != value:
                value, changed = current, time.monotonic()
            if changed - start > DEADLINE_SECONDS:
                raise Mismatch(f"step:     {self.next_step(description)}\nits value does not settle: {value}")
        self.steps[self.next_step(description)] = value


class Comparer(Judge):
    def __init__(self, expected: dict[str, object]) -> None:
        super().__init__()
        self.expected = expected

    def action(self, description: str, observation: Observation) -> None:
        self.last_action = observation
        step = self.next_step(description)
        self.compare(step, observation)

    def state(self, description: str, probe: Probe, steady: float) -> None:
        step = self.next_step(description)
        deadline = time.monotonic() + DEADLINE_SECONDS
        pause = POLL_SECONDS
        while (observation := probe()).value != self.expected_at(step) and time.monotonic() < deadline:
            time.sleep(pause)
            pause = min(pause * 1.5, 2.0)
        self.compare(step, observation)
        end = time.monotonic() + steady
        while (remaining := end - time.monotonic()) > 0:
            time.sleep(min(remaining, 1.0))
            self.compare(step, probe())

    def expected_at(self, step: str) -> object:
        if step not in self.expected:
            raise Mismatch(f"step:     {step}\nit has no recorded result: run scripts/record-compose")
        return self.expected[step]

    def compare(self, step: str, observation: Observation) -> None:
        self.steps[step] = observation.value
        if observation.value == self.expected_at(step):
            return
        lines = [
            f"step:     {step}",
            f"command:  {observation.command}",
            f"stderr:   {observation.stderr.strip()}",
            f"expected: {json.dumps(self.expected[step])}",
            f"actual:   {json.dumps(observation.value)}",
        ]
        if observation is not self.last_action:
            lines += [f"after:    {self.last_action.command}", f"stderr:   {self.last_action.stderr.strip()}"]
        raise Mismatch("\n".join(lines))
