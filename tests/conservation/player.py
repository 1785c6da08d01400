"""Plays a sequence against new nodes, and shortens one that fails."""

import shutil
import tempfile
import time
import traceback
from collections import Counter
from collections.abc import Callable
from contextlib import chdir, nullcontext
from pathlib import Path
from typing import NamedTuple

from audit import audit
from drivers.http import Refused
from harness import cleanup
from model.rules import Violation
from operations.registry import OPERATIONS
from sequence import Step
from world import Skip, World

SKIPPED = "skipped"


class Failure(NamedTuple):
    kind: str
    message: str
    # Up to the one that failed.
    steps: list[Step]
    # Has the nodes' logs and data, and the file `steps` with the result of each step.
    directory: Path


def play(steps: list[Step], reached: Counter[str]) -> Failure | None:
    """Counts in `reached` the operations that were not skipped, and the rare paths."""
    directory, played = Path(tempfile.mkdtemp(prefix="conservation-")), steps[:1]
    with chdir(directory), cleanup, open("steps", "w", buffering=1) as trace:
        try:
            print(steps[0], file=trace)
            world = World(**steps[0].arguments)
            for step in steps[1:]:
                played.append(step)
                print(f"{step}  # {time.strftime('%T', time.gmtime())} ", end="", file=trace, flush=True)
                result = take(world, step)
                reached[step.name] += result is not SKIPPED
                print("" if result is None else " ".join(str(result).split()), file=trace)
            audit(world)
            reached.update(world.cluster.rare_paths())
        except Violation as violation:
            return Failure(violation.kind, str(violation), played, directory)
        except Exception as error:
            return Failure(type(error).__name__, traceback.format_exc(), played, directory)
    shutil.rmtree(directory)
    return None


def take(world: World, step: Step) -> object:
    operation, writer = OPERATIONS[step.name], world.writer
    try:
        with world.unchanged_if_refused() if operation.refusals else nullcontext():
            result = operation.run(world, **step.arguments)
    except Skip:
        result = SKIPPED
    except Refused as refusal:
        if refusal.code not in operation.refusals:
            raise
        result = refusal
    if world.writer is writer:
        world.join_writer()
    world.cluster.check_alive()
    world.update_model()
    return result


def shrink(failure: Failure, seconds: float) -> Failure:
    """Removes whole operations and then steps, by delta debugging.

    It has a time limit, because a run takes seconds, and many failures are races.
    """
    deadline = time.monotonic() + seconds

    def still_fails(kept: list[Step]) -> bool:
        nonlocal failure
        found = time.monotonic() < deadline and play([*steps[:2], *kept], Counter())
        if not found:
            return False
        if is_same := found.kind == failure.kind:
            failure, found = found, failure
        shutil.rmtree(found.directory)
        return is_same

    # The set-up and the topic stay.
    steps = failure.steps
    names = sorted({it.name for it in steps[2:]}, key=lambda name: (name.startswith("create"), OPERATIONS[name].weight, name))
    minimise(names, lambda kept: still_fails([it for it in failure.steps[2:] if it.name in kept]))
    minimise(failure.steps[2:], still_fails)
    return failure


def minimise(items: list, still_fails: Callable[[list], bool]) -> None:
    size = len(items)
    while size > 1:
        size = (size + 1) // 2
        for start in reversed(range(0, len(items), size)):
            if still_fails(rest := items[:start] + items[start + size :]):
                items = rest
