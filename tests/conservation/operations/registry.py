"""The list of operations from which sequences are drawn."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any


@dataclass
class Operation:
    run: Callable[..., object]
    weight: int
    choices: dict[str, Sequence[Any]]
    refusals: Sequence[str]
    needs: dict[str, object]


OPERATIONS: dict[str, Operation] = {}


def operation(weight: int, refusals: Sequence[str] = (), needs: dict[str, object] | None = None, **choices: Sequence[Any]) -> Any:
    """Registers a function of the `World` and of one value from each of `choices`. What it returns goes into the trace.

    `refusals` are the error codes with which the step may end, and `needs` is what it requires of the set-up.
    An operation of weight 0 is never drawn, and runs only where `sequence.py` names it.
    """

    def register(function: Callable[..., object]) -> Callable[..., object]:
        OPERATIONS[function.__name__] = Operation(function, weight, choices, refusals, needs or {})
        return function

    return register


def each(**settings: Sequence[Any]) -> list[dict[str, Any]]:
    """Lists every change of one setting."""
    return [{name: value} for name, values in settings.items() for value in values]
