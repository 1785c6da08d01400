"""Deliveries with a timeout."""

import time

from drivers.waiting import eventually, expect
from model.queue import DELAY_TOLERANCE
from model.rules import require
from world import QUEUES, Skip, World

from operations.fairness import checked_queue
from operations.jobs import check_job
from operations.registry import operation
from operations.workers import LOCK, deliveries, take_leases
from operations.writes import write_http

# In seconds.
TIMEOUT = 1


@operation(0, queue=QUEUES, count=[1, 4])
def exceed_timeout(world: World, queue: str, count: int) -> object:
    """A worker hangs, but keeps renewing its locks. It must lose its jobs, which the queue still owes."""
    model, path = checked_queue(world, queue), world.path(queue)
    write_http(world, topic=max(model.topics), count=count, keys=1000)
    world.await_markers()
    world.update_model()
    asked_at, unknown = time.time(), world.http.unknown_outcomes
    acquired = world.http.call("POST", f"{path}/acquire", {"max": count, "lock": f"{LOCK}s", "timeout": f"{TIMEOUT}s", "last_attempts": True})
    model.lost_acquires += world.http.unknown_outcomes - unknown
    if not (leases := take_leases(world, model, deliveries(acquired), "http", TIMEOUT, asked_at, time.time())):
        raise Skip
    for lease in leases:
        is_last = lease.token in acquired.get("last_attempts", [])
        require(is_last in model.is_last_attempt(lease), "a worker is misinformed about its last attempt", queue, lease, is_last)
    held = {it.token: it for it in leases}
    # With shrunk thresholds, a partition may remember only why its latest job died.
    is_alone = len(model.leases) == 1 and not model.lost_acquires
    may_be_forgotten = [] if is_alone else acquired.get("last_attempts", [])

    def renew() -> None:
        response = world.http.call("POST", f"{path}/acknowledge", {"renew": [{"token": it, "lock": f"{LOCK}s"} for it in held]})
        for lease in map(held.pop, response["lost"]):
            model.leases.remove(lease)
            if not lease.record.removable and not model.exception_for(lease.record):
                require(lease.until - DELAY_TOLERANCE < time.time(), "a delivery ended before its timeout", queue, lease)
                require(lease.token in response.get("timed_out", []) + may_be_forgotten, "a worker does not learn of its timeout", queue, lease, response)
        expect(not held, "renewals keep a job beyond its timeout", queue, held)

    eventually(renew)
    world.update_model()
    for lease in leases:
        check_job(world, model, lease.record)
    return [it.record.id for it in leases]
