"""The Java and Go clients through the loss of a node, and through the loss of records that they have read (KIP-320)."""

import shutil
import signal
from collections.abc import Callable

from drivers import (
    CLIENTS,
    MODERN,
    NEW_PROTOCOL,
    Settings,
    catches_up,
    consumer,
    for_each,
    prints,
    producer,
    through_a_kill,
)
from harness import BINARY, Cluster, Node, equal, http, main, numbered, run, wait_for


def survives_a_kill(client: str) -> None:
    cluster = Cluster()
    cluster.node.create("orders", 6)
    # By default, sarama and kafka-go wait for no replica, and give up sooner than any election ends.
    writer = producer(client, cluster.address, "orders", {"acks": "all"})
    groups = {"readers": {}} | ({"modern": NEW_PROTOCOL} if client in MODERN else {})
    readers = [consumer(client, cluster.address, "orders", {"group.id": group} | settings) for group, settings in groups.items()]

    def arrived(total: int) -> None:
        for process in (writer, *readers):
            prints(process, numbered(0, total))

    through_a_kill(cluster, list(groups)[-1], lambda its: writer.send(numbered(its.start, its.stop)), arrived)
    stored = cluster.node.values("orders")
    is_idempotent = client not in ("sarama", "kafka-go")
    equal(sorted(stored if is_idempotent else set(stored)), numbered(0, 900))
    # A commit that failed is made up for by the next one, which needs a record in each partition.
    cluster.node.append("orders", [{"partition": it, "value": "last"} for it in range(6)])
    for group in groups:
        catches_up(cluster.node, group)


def notices(client: str, address: str, node: Node, lose: Callable[[], Node], settings: Settings | None = None, loses_group: bool = False) -> None:
    """The log loses the offsets 5 to 9, and grows past the consumer's position before the consumer looks again."""
    node.produce("orders", numbered(5, 10))
    reader = consumer(client, address, "orders", settings)
    prints(reader, numbered(0, 10))
    reader.process.send_signal(signal.SIGSTOP)
    node = lose()
    node.produce("orders", numbered(100, 110))
    equal(node.values("orders"), numbered(0, 5) + numbered(100, 110))
    reader.process.send_signal(signal.SIGCONT)
    prints(reader, numbered(100, 110))
    # A consumer that first hears of its lost membership drops its position, and starts over.
    has_started_over = loses_group and reader.lines().count(numbered(0, 1)[0]) == 2
    assert has_started_over or "lost from 5" in reader.lines() or "Truncation detected" in reader.log()


def notices_an_unclean_election(client: str) -> None:
    cluster = Cluster()
    cluster.node.create("orders", replication_factor=2, min_insync_replicas=1)
    cluster.node.produce("orders", numbered(0, 5))
    leader = cluster.leader("orders")
    wait_for("both replicas", lambda: len(leader.partitions("orders")[0]["isr"]) == 2)
    (follower,) = {cluster.named(name) for name in leader.partitions("orders")[0]["isr"]} - {leader}
    cluster.kill(follower)
    wait_for("one replica in sync", lambda: leader.partitions("orders")[0]["isr"] == [leader.name])

    def lose() -> Node:
        cluster.kill(leader)
        follower.start()
        wait_for("the setting", lambda: http("PATCH", f"{follower.url}/v1/topics/orders", {"unclean_election": "aggressive"}))
        wait_for("the election", lambda: follower.partitions("orders")[0].get("leader") == follower.name)
        return follower

    notices(client, cluster.address, leader, lose)


def notices_a_restore(client: str, settings: Settings | None = None) -> None:
    node = Node()
    node.produce("orders", numbered(0, 5))
    node.cli("backup", "backup")

    def lose() -> Node:
        node.kill()
        shutil.rmtree(node.name)
        run([BINARY, "restore", "backup", "--storage", node.name])
        node.start()
        return node

    notices(client, node.address, node, lose, settings, loses_group=not settings)


def notices_a_restore_without_a_group(client: str) -> None:
    """It has no membership to lose, so it must detect the truncation."""
    notices_a_restore(client, {"partition": 0})


main(**for_each(CLIENTS, survives_a_kill), **for_each(MODERN, notices_an_unclean_election, notices_a_restore, notices_a_restore_without_a_group))
