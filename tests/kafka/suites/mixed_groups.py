"""A running group changes from the classic protocol to that of KIP-848 and back, one member at a time. A case names the classic client.

Java members check at every rebalance that no partition has two owners. For all clients, the settled group must deliver a record once.
"""

from functools import partial
from pathlib import Path

from drivers import NEW_PROTOCOL, Load, Settings, consumer, mark_ends
from harness import Node, Process, equal, main, wait_for

PARTITIONS = 6
MEMBERS = 2
OWNERS: Settings = {"owners": "owners"}


def rolls(classic: str, modern: str, assignor: str | None = None) -> None:
    node = Node()
    node.create("orders", PARTITIONS)
    load = Load(node.address, "orders", 0.1)
    Path("owners").mkdir()
    started: list[Process] = []
    running: list[Process] = []

    def start(client: str, settings: Settings) -> None:
        started.append(consumer(client, node.address, "orders", settings | (OWNERS if client == "java" else {})))
        running.append(started[-1])

    def has_equal_shares() -> bool:
        ends = mark_ends(node, "orders")
        written = ends | load.acknowledged()
        wait_for("all records", lambda: written <= {line for it in started for line in it.lines()})
        return all(len(ends.intersection(it.lines())) == PARTITIONS // len(running) for it in running)

    old: Settings = {"partition.assignment.strategy": assignor} if assignor else {}
    for client, settings in ((classic, old), (modern, NEW_PROTOCOL), (classic, old)):
        for _ in range(MEMBERS):
            start(client, settings)
            wait_for(f"a share for {running[-1].name}", has_equal_shares)
            if len(running) > MEMBERS:
                running.pop(0).finish()
                wait_for("equal shares after a member has left", has_equal_shares)
    for it in running:
        it.finish()
    # confluent-kafka prints its errors among the records.
    equal([line for it in started for line in it.lines() if not line.startswith("orders")], [])


main(
    **{
        "java.eager": partial(rolls, "java", "java"),
        "java.cooperative": partial(rolls, "java", "java", "org.apache.kafka.clients.consumer.CooperativeStickyAssignor"),
        "franz-go": partial(rolls, "franz-go", "franz-go"),
    },
    **{client: partial(rolls, client, "confluent-kafka") for client in ("sarama", "kafkajs", "kafka-python", "librdkafka2.6")},
)
