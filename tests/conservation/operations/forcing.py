"""Changes that the node refuses at first, because they drop or reorder work as a side effect."""

from typing import Any

from drivers.http import Refused
from model.rules import require
from world import World


def force_if_needed(world: World, method: str, path: str, changes: dict[str, Any], may_need_it: bool) -> None:
    """Makes a change. Only one that can lose something may be refused for lack of force."""
    try:
        world.http.call(method, path, changes)
    except Refused as error:
        if error.code != "conflict" or "force=true" not in str(error):
            raise
        require(may_need_it, "a change needed force although it gives nothing up", path, changes)
        world.http.call(method, f"{path}?force=true", changes)
