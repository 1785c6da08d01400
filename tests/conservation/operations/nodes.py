"""Restarts, crashes, slow nodes, restores, moves and key rotation."""

import shutil
import subprocess
import time
from contextlib import suppress

from drivers.reassignments import alter_reassignments
from drivers.waiting import NotYet, eventually, expect
from harness import BINARY, ENVIRONMENT, TIMEOUT, run
from model.records import Outcome
from model.rules import require
from world import PERCENTS, TOPICS, Skip, World, pick

from operations.registry import operation

NODES = [0, 1, 2]


@operation(2, gracefully=[False, False, True])
def restart_all(world: World, gracefully: bool) -> None:
    world.cluster.heal()
    world.cluster.stop(world.cluster.nodes, gracefully)
    world.cluster.heal()
    world.kafka.refresh_brokers()


@operation(3, needs={"nodes": 3}, node=NODES, gracefully=[False, False, True])
def stop_node(world: World, node: int, gracefully: bool) -> None:
    """The node stays down until a step needs the whole cluster."""
    world.cluster.heal()
    world.cluster.stop([world.cluster.nodes[node]], gracefully)


@operation(2, needs={"nodes": 3}, node=NODES)
def starve_node(world: World, node: int) -> object:
    """The node is held out for being slow, and stays so until a step needs the whole cluster."""
    cluster = world.cluster
    # Each hold lasts twice as long as the one before.
    if cluster.starvations == 2:
        raise Skip
    cluster.heal()
    starved, witness = cluster.nodes[node], cluster.nodes[node - 1].http
    cluster.starve(starved)
    # Nodes measure their delays only while records are written.
    deadline = time.monotonic() + 20
    while time.monotonic() < deadline:
        with suppress(NotYet):
            witness.once("POST", "/v1/topics/pulse/records", [{"value": 0}])
            if f"node {starved.name} is slow" in str(witness.once("GET", "/v1/cluster")["findings"]):
                return None
    return "the other nodes were as slow, so it was not held out"


@operation(4, refusals=["conflict"], needs={"nodes": 3}, topic=TOPICS, partition=PERCENTS)
def move_leader(world: World, topic: str, partition: int) -> None:
    world.log(topic)
    world.cluster.heal()
    elect_follower(world, topic, pick(world.http.partitions(topic), partition))


@operation(2, refusals=["conflict"], needs={"nodes": 3})
def move_coordinators(world: World) -> None:
    world.cluster.heal()
    if world.http.find("GET", "/v1/topics/__groups"):
        for partition in world.http.partitions("__groups"):
            if partition["log_end"]:
                elect_follower(world, "__groups", partition)


def elect_follower(world: World, topic: str, partition: dict) -> None:
    elect(world, topic, partition["partition"], pick([it for it in partition["isr"] if it != partition["leader"]], 0))


def elect(world: World, topic: str, partition: int, node: str) -> None:
    with suppress(NotYet):
        world.http.once("PUT", f"/v1/topics/{topic}/partitions/{partition}/leader", {"node": node})


@operation(3, refusals=["conflict"], needs={"nodes": 3}, topic=TOPICS, partition=PERCENTS, first=NODES)
def move_replicas(world: World, topic: str, partition: int, first: int) -> None:
    """The next steps run while the records are copied."""
    world.log(topic)
    world.cluster.heal()
    chosen = pick(world.http.partitions(topic), partition)
    # After a change of the factor, the partition may still have its former number of replicas.
    factor = world.http.get(f"/v1/topics/{topic}")["replication_factor"]
    names = [it.name for it in world.cluster.nodes * 2][first : first + factor]
    world.http.call("PUT", f"/v1/topics/{topic}/partitions/{chosen['partition']}/replicas", {"nodes": names})


@operation(3, needs={"nodes": 3}, topic=TOPICS, factor=[2, 3], first=NODES, kills=[None, None, *NODES])
def reassign(world: World, topic: str, factor: int, first: int, kills: int | None) -> None:
    """Sets the replication factor as Kafka's tools do. A node may be killed while the records are copied."""
    cluster, partitions = world.cluster, range(world.log(topic).settings["partitions"])
    cluster.heal()
    brokers = world.kafka.broker_ids()
    replicas = [[brokers[(first + partition + it) % len(brokers)] for it in range(factor)] for partition in partitions]

    def attempt() -> None:
        failure = alter_reassignments(cluster.nodes[first].kafka, topic, replicas)
        expect(failure is None, "a reassignment keeps failing", failure)

    eventually(attempt)
    if kills is not None:
        cluster.stop([cluster.nodes[kills]], gracefully=False)
    cluster.await_metadata()
    described = world.http.get(f"/v1/topics/{topic}")
    require(described["replication_factor"] == factor, "a reassignment did not set the replication factor", described)


@operation(2, needs={"nodes": 3}, topic=TOPICS)
def elect_preferred(world: World, topic: str) -> object:
    """Does not wait for the whole cluster, so the preferred replica may be down or still be copied."""
    errors = world.kafka.elect_preferred(topic, world.log(topic).settings["partitions"])
    require(set(errors) <= {"ELECTION_NOT_NEEDED", "PREFERRED_LEADER_NOT_AVAILABLE", "REQUEST_TIMED_OUT"}, "a preferred election failed", errors)
    return errors


@operation(2, refusals=["conflict"], needs={"encrypted": True}, master=[False, False, True])
def rotate_keys(world: World, master: bool) -> None:
    world.cluster.heal()
    if master and world.cluster.master_keys < 8:
        world.cluster.master_keys += 1
        run([BINARY, "keys", "generate", "--append", "master.key"])
    world.http.call("POST", f"/v1/encryption/{'rewrap' if master else 'rotate'}")


@operation(1)
def restore_backup(world: World) -> None:
    """Takes a backup, and replaces the disks and the bucket with it."""
    cluster = world.cluster

    def back_up() -> None:
        shutil.rmtree("backup", ignore_errors=True)
        done = subprocess.run([BINARY, "--url", world.http.url(), "backup", "backup"], capture_output=True, env=ENVIRONMENT, timeout=TIMEOUT)
        expect(done.returncode == 0, "backups keep failing", done.stderr)

    cluster.heal()
    eventually(back_up)
    # The backup may lack what was written while it ran.
    world.join_writer(counts=False)
    cluster.stop(cluster.nodes, gracefully=False)
    cluster.erase_disks()
    shutil.rmtree("bucket", ignore_errors=True)
    run([BINARY, "restore", "backup", "--storage", cluster.nodes[0].name, *cluster.key_flags])
    start_restored(world)


@operation(1, needs={"store": True})
def restore_bucket(world: World) -> object:
    """Scales to zero, which loses nothing if all topics are tiered and all nodes exit with 0."""
    cluster = world.cluster
    world.join_writer()
    cluster.heal()
    if any(log.was_untiered for log in world.logs.values()):
        for topic in [*world.logs, *{it for letters in world.letters.values() for it in letters.topics if it}]:
            if world.http.find("GET", f"/v1/topics/{topic}"):
                world.http.call("PATCH", f"/v1/topics/{topic}", {"tiered": True})
                cluster.await_metadata()
        for log in world.logs.values():
            log.configure({"tiered": True})
    if not cluster.stop(cluster.nodes, gracefully=True):
        cluster.heal()
        return "a node did not exit with 0, so the disks were kept"
    cluster.erase_disks()
    start_restored(world, "--restore")
    return None


def start_restored(world: World, *flags: str) -> None:
    """A restore aborts open transactions, and voids producers and tokens."""
    world.kafka.producers.clear()
    while world.transactions:
        for record in world.transactions.popitem()[1]:
            record.outcome = Outcome.ABORTED
    world.retries = [(records, send) for records, send in world.retries if all(it.keeps_idempotency_key for it in records)]
    world.awaits_markers = world.was_restored = True
    for queue in world.queues.values():
        queue.leases.clear()
    world.cluster.found(*flags)
    world.http.call("POST", "/v1/cluster/resume-retention")
