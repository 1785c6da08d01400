"""A consumer with `client.rack` reads in its rack, and misses nothing when its node is lost. Needs three nodes in three racks.

Prints the id of a node on stdout. Whoever runs the script then kills that node with SIGKILL.
"""

import json
import os
from typing import Any

from common import (
    URL,
    equal,
    http,
    main,
    new_consumer,
    new_topic,
    nodes,
    produce,
    take,
    unique,
    values,
    wait_for,
)
from confluent_kafka import TopicPartition

PARTITIONS = 3
RECORDS = 20
RECORD_BYTES = 20_000


def reads_in_its_rack_until_that_is_lost() -> None:
    topic = new_topic("parcels", PARTITIONS, replication_factor=3, min_insync_replicas=2)

    def partitions() -> list[Any]:
        return http("GET", f"/v1/topics/{topic}/partitions")["partitions"]

    wait_for("three replicas in sync", lambda: all(len(it["isr"]) == 3 for it in partitions()))
    near = next(node for node in nodes() if node["url"] != URL)
    assert any(it["leader"] != near["id"] for it in partitions())
    statistics: dict[str, Any] = {}
    settings = {"client.rack": near["rack"], "auto.offset.reset": "error", "enable.auto.commit": False, "statistics.interval.ms": 100}
    consumer = new_consumer(unique("reader"), settings | {"stats_cb": lambda text: statistics.update(json.loads(text))})
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])

    def write_and_read() -> None:
        sent = [[os.urandom(RECORD_BYTES) for _ in range(RECORDS)] for _ in range(PARTITIONS)]
        for partition, contents in enumerate(sent):
            produce(topic, values(contents), {"enable.idempotence": True}, partition=partition)
        received = take(consumer, PARTITIONS * RECORDS)
        equal([[it.value() for it in received if it.partition() == partition] for partition in range(PARTITIONS)], sent)

    def bytes_from_other_racks() -> int:
        """Of one more round of records."""

        def totals() -> tuple[int, int]:
            statistics.clear()
            wait_for("statistics", lambda: consumer.poll(0.05) is None and statistics)
            brokers = statistics["brokers"].values()
            return sum(it["rxbytes"] for it in brokers), sum(it["rxbytes"] for it in brokers if it["nodename"] != near["kafka_address"])

        total, far = totals()
        write_and_read()
        wait_for("the records in the statistics", lambda: totals()[0] >= total + PARTITIONS * RECORDS * RECORD_BYTES)
        return totals()[1] - far

    # On a busy machine, a follower may leave its consumers to the leader for a while.
    wait_for("records from the consumer's rack only", lambda: bytes_from_other_racks() < RECORD_BYTES)
    print(near["id"])
    wait_for("the loss of the node", lambda: all(near["id"] not in it["isr"] for it in partitions()))
    write_and_read()
    consumer.close()


main(reads_in_its_rack_until_that_is_lost)
