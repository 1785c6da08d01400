"""A queue with the default settings, whose workers and operators stay away for longer than retention."""

from drivers.waiting import eventually, expect
from world import IDLE, Skip, World

from operations.draining import catch_up
from operations.letters import make_letters, read_letters, redrive
from operations.nodes import restart_all
from operations.queues import create_with_topic
from operations.registry import operation
from operations.topics import SMALL_SEGMENTS, compact
from operations.writes import write_http

SHORT_LIVED = SMALL_SEGMENTS | {"retention_ms": 1000}
LETTERS = f"/v1/topics/{IDLE}.dead-letters"
# Nothing consumes it, so it shows when retention has passed.
WITNESS = "/v1/topics/idle-witness"


def outlast_retention(world: World) -> None:
    world.http.call("PUT", WITNESS, SHORT_LIVED | {"partitions": 1})
    [written] = world.http.call("POST", f"{WITNESS}/records", [{"value": 0}])["records"]

    def attempt() -> None:
        # After a restore, deletion by age is on hold.
        world.http.call("POST", "/v1/cluster/resume-retention")
        [partition] = world.http.partitions("idle-witness")
        expect(partition["log_start"] > written["offset"], "retention does not run", partition)

    eventually(attempt)


@operation(0, cleanup=["delete", "compact,delete"], restarts=[False, True])
def stay_idle(world: World, cleanup: str, restarts: bool) -> None:
    """Its unfinished messages and its pending letters must all be there afterwards."""
    if world.level() < 10:
        raise Skip
    create_with_topic(world, IDLE, SHORT_LIVED | {"cleanup": cleanup})
    make_letters(world, IDLE, 3)
    world.http.call("PATCH", LETTERS, SHORT_LIVED)
    write_http(world, topic=IDLE, count=20, keys=3)
    world.update_model()
    if restarts:
        restart_all(world, gracefully=False)
    outlast_retention(world)
    if world.log(IDLE).compacts:
        compact(world, IDLE)
    read_letters(world, IDLE)
    # The model knows no letters that expire, as the redriven ones would.
    world.http.call("PATCH", LETTERS, {"retention_ms": None})
    world.cluster.await_metadata()
    redrive(world, IDLE)
    catch_up(world, IDLE)
