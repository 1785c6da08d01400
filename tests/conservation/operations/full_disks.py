"""Jobs on disks that fill. From cluster level 10.

Each operation frees the disks before it ends, because no other step expects a refusal for lack of space.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial

from drivers.disk import RESERVE
from drivers.http import DiskFull, to_json
from drivers.waiting import NotYet, eventually, expect
from model.jobs import PROGRESS, RESULT
from model.queue import Lease, Queue
from model.records import Outcome
from model.rules import require
from world import BACKLOG, Skip, World

from operations.completions import Completion, place_of, settle
from operations.draining import catch_up
from operations.jobs import check_results, result_sent, send, take_jobs
from operations.letters import read_letters
from operations.nodes import NODES
from operations.queues import create_with_topic
from operations.registry import operation
from operations.topics import alter_topic, trim
from operations.workers import acknowledge, acquire
from operations.writes import acknowledged, new_records, write_http

# What the other program leaves beside the reserve.
ROOM = 3 << 20
JOB_BYTES, RESULT_BYTES = 100_000, 500_000
# In seconds. No lock may end while a worker waits for space, because the next delivery would hide that.
LOCK = 600
RESULTS = f"/v1/topics/{BACKLOG}.results"


def create_backlog(world: World) -> Queue:
    if world.level() < 10:
        raise Skip
    create_with_topic(world, BACKLOG, {})
    return world.queue(BACKLOG)


@contextmanager
def nearly_full_disks(world: World) -> Iterator[None]:
    with ExitStack() as fillers:
        for disk in world.cluster.disks:
            fillers.enter_context(disk.filled(RESERVE + ROOM))
        yield
    world.cluster.heal()


def fill_with_jobs(world: World) -> None:
    """Submits and writes until each is refused. What was refused must never appear."""

    def is_stored(route: str) -> bool:
        records = new_records(world, BACKLOG, keys=0, size=JOB_BYTES)
        unknown, key, body = world.http.unknown_outcomes, f"write-{records[0].id}", [to_json(it) for it in records]
        try:
            if route == "jobs":
                [line] = world.http.lines(f"{World.path(BACKLOG)}/jobs", {"jobs": body}, key)
                acknowledged(records, [place_of(it) for it in line["ids"]])
            else:
                acknowledged(records, world.http.once("POST", f"/v1/topics/{BACKLOG}/records", body, key)["records"])
        except NotYet as error:
            if world.http.unknown_outcomes == unknown:
                records[0].outcome = Outcome.REFUSED
            if isinstance(error, DiskFull):
                return False
            raise
        return True

    for route in ("jobs", "records"):
        while eventually(partial(is_stored, route)):
            pass
    world.update_model()


def finish_each_way(world: World, queue: Queue) -> None:
    """Runs a job to each of its endings. Each waits until it succeeds, so a refusal that lasts fails the run."""
    jobs = world.jobs[queue.name]

    def take() -> Lease:
        leases = acquire(world, queue, "http", 1, LOCK)
        expect(leases, "a backlog is not delivered on a full disk")
        return leases[0]

    for action in ("accept", "reject"):
        acknowledge(world, queue, [eventually(take)], action)
    lease = eventually(take)
    require(send(world.http, queue, jobs.report(lease, PROGRESS)), "a locked job has lost its progress", lease)
    result = jobs.report(lease, RESULT)
    send(world.http, queue, result)
    result_sent(world, queue, result)
    complete(world, queue, [eventually(take) for _ in range(3)])

    def find_letter() -> None:
        read_letters(world, queue.name)
        expect(not world.letters[queue.name].due, "a dead message leaves no letter on a full disk")

    eventually(find_letter)
    check_results(world, queue.name)


def complete(world: World, queue: Queue, leases: list[Lease], padding: int = 0) -> None:
    results = [world.jobs[queue.name].report(it, RESULT, padding) for it in leases]
    settle(Completion(world, queue, results), results)


def trim_results(world: World) -> None:
    """Accounts for them first, after which the model forgets them."""
    check_results(world, BACKLOG)
    for it in world.http.partitions(f"{BACKLOG}.results"):
        world.http.call("DELETE", f"{RESULTS}/partitions/{it['partition']}/records?before={it['high_watermark']}")
    world.jobs[BACKLOG].forget()


@operation(0, frees=["trim", "retention"], kills=[False, True])
def finish_backlog_on_full_disk(world: World, frees: str, kills: bool) -> object:
    """A backlog fills every disk. Workers finish it, after which its space comes back."""
    queue = create_backlog(world)
    with nearly_full_disks(world):
        fill_with_jobs(world)
        backlog = len(queue.owed())
        finish_each_way(world, queue)
        if kills:
            # They are not ready while their disks are full, so `heal` would wait for ever.
            world.cluster.stop(world.cluster.nodes, gracefully=False)
            for node in world.cluster.nodes:
                world.cluster.start(node)
        fill_with_jobs(world)
        while leases := acquire(world, queue, "http", 8, LOCK):
            complete(world, queue, leases)
        catch_up(world, BACKLOG)
        check_results(world, BACKLOG)
        if frees == "trim":
            eventually(lambda: expect(not isinstance(ended := trim(world, BACKLOG, 99), NotYet), "a full disk keeps refusing a trim", ended))
        else:
            alter_topic(world, BACKLOG, {"retention_bytes": JOB_BYTES})
        world.update_model()
        # It is retried until the space is back.
        write_http(world, topic=BACKLOG, size=JOB_BYTES)
    return backlog


@operation(0)
def trim_large_results(world: World) -> None:
    """More results pass through the disks than they have space for, so their copies in `__groups` must go too."""
    queue = create_backlog(world)
    with nearly_full_disks(world):
        for _ in range((RESERVE + ROOM) // RESULT_BYTES):
            complete(world, queue, take_jobs(world, queue, 1), RESULT_BYTES)
            trim_results(world)


@operation(0, needs={"nodes": 3}, node=NODES)
def work_through_full_node(world: World, node: int) -> None:
    """Callers and workers reach only a node whose own disk is full."""
    queue, cluster = create_backlog(world), world.cluster
    full = cluster.nodes[node]
    with cluster.disks[node].filled(RESERVE // 3):
        eventually(lambda: expect(world.http.pool.request("GET", f"{full.url}/readyz").status == 503, "a node with a full disk stays ready"))
        world.http.urls = lambda: [full.url]
        try:
            write_http(world, topic=BACKLOG, count=6, keys=0)
            world.update_model()
            finish_each_way(world, queue)
        finally:
            world.http.urls = cluster.urls
    cluster.heal()
