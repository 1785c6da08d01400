"""Messages with a delay that ends during the run."""

import time

from world import SUBSCRIPTIONS, World

from operations.nodes import restart_all
from operations.registry import operation
from operations.workers import work
from operations.writes import write_http

DELAY = 1


@operation(3, queue=["orders", "audit", *SUBSCRIPTIONS], count=[5, 30], size=[10, 300], then=[None, None, "wait", "kill"])
def remind(world: World, queue: str, count: int, size: int, then: str | None) -> None:
    """A queue is asked for them before they are due, and may park them. The next step meets them while they are pending."""
    write_http(world, topic=max(world.queue(queue).topics), count=count, keys=1000, size=size, delay=DELAY)
    due = time.monotonic() + DELAY
    world.update_model()
    accept_all(world, queue)
    if then == "kill":
        restart_all(world, gracefully=False)
    if then:
        time.sleep(max(due - time.monotonic(), 0))
        accept_all(world, queue)


def accept_all(world: World, queue: str) -> None:
    while queue not in SUBSCRIPTIONS and work(world, queue, 1000, "accept"):
        pass
