"""The list of scenarios, and of the alerts that they cause."""

from collections.abc import Callable
from typing import Literal

from harness import equal

Scenario = Callable[[], None]

SCENARIOS: dict[str, Scenario] = {}
COVERED: set[str] = set()
# The alerts that the current scenario has waited for, and seen.
fired: set[str] = set()


def scenario(tier: Literal["gate", "soak"], *alerts: str) -> Callable[[Scenario], Scenario]:
    """Registers a scenario, which fails unless it has seen these alerts fire."""

    def register(function: Scenario) -> Scenario:
        def checked() -> None:
            fired.clear()
            function()
            equal(fired, set(alerts))

        SCENARIOS[f"{tier}.{function.__name__}"] = checked
        COVERED.update(alerts)
        return function

    return register
