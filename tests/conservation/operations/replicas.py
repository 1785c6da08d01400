"""Trims and cancelled reassignments while a replica is away."""

from drivers.cluster import Node
from drivers.http import Refused
from drivers.reassignments import alter_reassignments, has_unknown_outcome
from drivers.waiting import eventually, expect
from model.rules import require
from world import PERCENTS, TOPICS, World, pick

from operations.nodes import elect
from operations.reads import read
from operations.registry import operation
from operations.topics import REFUSED_TRIMS, alter_topic, trim
from operations.writes import write_http


@operation(3, needs={"nodes": 3}, topic=TOPICS, through=PERCENTS, then=["kill", "kill", "elect"])
def trim_beside_stopped_replica(world: World, topic: str, through: int, then: str) -> object:
    """The replica that missed the trim then becomes the leader: because the leader dies, or because an operator elects it."""
    cluster, log = world.cluster, world.log(topic)
    write_http(world, topic=topic, count=12, keys=30)
    world.update_model()
    partition = pick([it for it in log if it.position and not it.is_removed], through).position.partition
    cluster.heal()
    if then == "kill":
        # No write is acknowledged without the stopped replica, so it stays eligible.
        alter_topic(world, topic, {"replication_factor": 2, "min_insync_replicas": 2})
        cluster.heal()
    state, nodes = world.http.partitions(topic)[partition], {it.name: it for it in cluster.nodes}
    leader, follower = nodes[state["leader"]], nodes[pick([it for it in state["replicas"] if it != state["leader"]], 0)]
    cluster.stop([follower], gracefully=True)
    eventually(lambda: expect(follower.name not in world.http.partitions(topic)[partition]["isr"], "a stopped replica stays in sync"))
    try:
        result = trim(world, topic, through)
    except Refused as error:
        if error.code not in REFUSED_TRIMS:
            raise
        result = error
    world.update_model()
    if then == "kill":
        cluster.stop([leader], gracefully=False)
        cluster.start(follower)
        cluster.await_leader_change(topic, partition, leader)
    cluster.heal()
    if then == "kill":
        alter_topic(world, topic, {"min_insync_replicas": 1})
    else:
        elect(world, topic, partition, follower.name)
    read(world, topic)
    return result


@operation(2, needs={"nodes": 3}, topic=TOPICS, target=[0, 99], factor=[2, 3], cancels=["all", "all", "first"])
def cancel_reassignment(world: World, topic: str, target: int, factor: int, cancels: str) -> object:
    """Moves replicas to a node that hangs and then dies, so that the move cannot end before it is cancelled."""
    cluster, partitions = world.cluster, world.log(topic).settings["partitions"]
    world.join_writer()
    cluster.heal()
    ids, controller = dict(zip(cluster.nodes, world.kafka.broker_ids(), strict=True)), world.http.get("/v1/cluster").get("controller")
    # A controller that hangs would be fenced before the move begins.
    dying = pick([it for it in cluster.nodes if it.name != controller], target)
    staying, other = (it for it in cluster.nodes if it is not dying)

    def send(nodes: list[Node] | None, count: int = partitions) -> bytes | None:
        return alter_reassignments(staying.kafka, topic, [nodes and [ids[it] for it in nodes]] * count)

    eventually(lambda: expect(not (failure := send([staying, other])), "a reassignment keeps failing", failure))
    cluster.await_metadata()
    cluster.heal()
    with dying.running.paused():
        failure = send([staying, dying, other][:factor])
        cluster.stop([dying], gracefully=False)
    if failure:
        return failure
    before = world.descriptions()
    if failure := send(None, partitions if cancels == "all" else 1):
        # A request that timed out may have had its effect.
        if not has_unknown_outcome(failure):
            world.require_unchanged(before, failure)
    elif cancels == "all":
        factor = world.descriptions()[f"topic {topic}", "replication_factor"]
        require(factor == 2, "a cancelled reassignment changed the replication factor", factor)
    return failure
