"""The Java and Go clients on one node. A client's name selects its cases."""

import re
import time

from drivers import (
    CLIENTS,
    MODERN,
    NEW_PROTOCOL,
    Settings,
    catches_up,
    command,
    consumer,
    for_each,
    prints,
    producer,
    redrive,
    requests,
)
from harness import Node, Process, equal, main, numbered, run, scram, wait_for
from wire import Connection


def round_trip(client: str, node: Node, topic: str, settings: Settings) -> None:
    node.create(topic, 3)
    values, writer = numbered(0, 100), producer(client, node.address, topic, settings)
    reader = consumer(client, node.address, topic, settings | {"group.id": topic})
    writer.send(values)
    prints(reader, values)
    catches_up(node, topic)
    equal((sorted(writer.finish()), sorted(reader.finish())), (values, values))
    stored = sorted((it["key"], it["value"], it["headers"]) for it in node.records(topic))
    equal(stored, [(value, value, [["source", "test"]]) for value in values])


def logs_in_over_tls(client: str) -> None:
    node = Node(secure=True)
    name, key = node.login("shop", "producer", "consumer")

    def login(password: str) -> Settings:
        # sarama brings no SCRAM of its own, so it uses PLAIN.
        return scram(name, password) if "java" in client else {"user": "shop" if client == "sarama" else name, "password": password}

    round_trip(client, node, "orders", login(key))
    refused = producer(client, node.address, "orders", login("wrong"))
    refused.send(["forged"])
    wait_for("the refusal", lambda: re.search("(?i)SaslAuthenticationException|authentication.failed", refused.log()))
    assert "forged" not in node.values("orders")


def shares_partitions(client: str, settings: Settings | None = None) -> None:
    node, sent = Node(), []
    node.create("orders", 4)

    def send() -> None:
        values = numbered(len(sent), len(sent) + 4)
        node.append("orders", [{"partition": index, "value": value} for index, value in enumerate(values)])
        sent.extend(values)

    def shares() -> list[int]:
        return [sum(len(it["partitions"]) for it in member["assignment"]) for member in node.get("/v1/groups/readers")["members"]]

    first = consumer(client, node.address, "orders", settings)
    send()
    prints(first, sent)
    catches_up(node)
    second = consumer(client, node.address, "orders", settings)
    wait_for("equal shares", lambda: shares() == [2, 2])
    send()
    catches_up(node)
    equal(len(first.finish()), 6)
    send()
    prints(second, sent[8:])
    equal(sorted(first.lines() + second.finish()), sent)


def shares_partitions_in_the_consumer_protocol(client: str) -> None:
    shares_partitions(client, NEW_PROTOCOL)


def administers(client: str) -> None:
    node = Node()
    now = int(time.time() * 1000)
    node.append("orders", [{"value": "tea", "timestamp": now - age} for age in (9, 8, 7, 0, 6)])
    changes, resets = ["partitions 3", "retention 7200000"], ["committed 2", "committed -2", "committed -1"]
    expected = {
        "java": ["again TopicExistsException", *changes, "committed 2", "members 0", "offset 1", "offset 3", "offset 5"],
        "franz-go": [*changes, "lag 3"],
        "sarama": [*changes, "reassignments 0", *resets],
        "kafka-go": ["partitions 3", *resets],
    }
    equal(run(command(client, "admin", node.address, "orders")).splitlines(), expected[client.removesuffix("3")])
    equal([topic["name"] for topic in node.get("/v1/topics")["topics"]], ["__groups", "orders"])


def reads_across_gaps(client: str) -> None:
    node = Node()
    node.produce("parcels", numbered(0, 5))
    node.create("prices", cleanup="compact", tombstone_retention_ms=0)

    def price(key: str, value: str | None) -> None:
        node.append("prices", [{"key": key, "value": value}])

    def is_compacted() -> bool:
        node.post("/v1/topics/prices/compact")
        return [record["offset"] for record in node.records("prices")] == [1, 3]

    # Compaction leaves gaps at the start, in the middle and at the end.
    for key, value in (("tea", "old"), ("tea", "green"), ("milk", "old"), ("milk", "fresh"), ("salt", "old"), ("salt", None)):
        price(key, value)
    wait_for("compaction", is_compacted)
    reader, expected = consumer(client, node.address, "parcels,prices"), [*numbered(0, 5), "green", "fresh"]
    prints(reader, expected)
    redrive(node, "parcels")
    began, before = time.monotonic(), requests(node)
    catches_up(node)
    wait_for("some requests at the gaps", lambda: requests(node) > before + 3 and time.monotonic() > began + 2)
    rate = (requests(node) - before) / (time.monotonic() - began)
    assert rate < 20, f"the idle consumer sends {rate:.0f} requests a second"

    node.produce("parcels", ["late"])
    price("rice", "brown")
    expected += ["late", "brown"]
    for process in (reader, consumer(client, node.address, "parcels,prices", {"group.id": "latecomers"})):
        prints(process, expected)
        equal(sorted(process.finish()), sorted(expected))


def compresses(client: str) -> None:
    node, codecs = Node(), ("gzip", "snappy", "lz4", "zstd")
    node.create("orders")
    for codec in codecs:
        run(command(client, "produce", node.address, "orders", {"compression.type": codec}), codec * 10000)
    equal(node.values("orders"), [codec * 10000 for codec in codecs])


def reads_zstd_without_its_library(client: str) -> None:
    """As in a read-only container. Only a topic whose config names zstd is sent in it."""
    node, value = Node(), "zstd" * 10000
    node.create("orders")
    node.create("stored", compression="zstd")
    topic = {"Name": "named", "NumPartitions": 1, "ReplicationFactor": 1, "Configs": [{"Name": "compression.type", "Value": "zstd"}]}
    equal(Connection(node.address).call("CreateTopics", 4, Topics=[topic])["Topics"][0]["ErrorCode"], 0)
    for name in ("orders", "stored", "named"):
        run(command(client, "produce", node.address, name, {"compression.type": "zstd"}), value)

    def conversions() -> list[str]:
        return re.findall(r'(?m)^pilgrimage_kafka_converted_batches_total{on="fetch"} ([1-9]\d*)', node.get("/metrics"))

    prints(consumer(client, node.address, "named", {"group.id": "complete"}), [value])
    equal(conversions(), [])
    usual = command(client, "consume", node.address, "orders,stored", {"group.id": "confined"})
    prints(Process("confined", ["-Djava.io.tmpdir=/dev/null/tmp" if it == "-Djava.io.tmpdir=." else it for it in usual]), [value, value])
    equal(conversions(), ["2"])


def takes_a_configured_version(client: str) -> None:
    node = Node()
    round_trip(client, node, "newest", {"version": "4.3.1"})
    round_trip(client, node, "fixed", {"version": "3.9.0", "negotiate": "false"})


main(
    **for_each(CLIENTS, logs_in_over_tls, shares_partitions, administers, reads_across_gaps),
    **for_each(MODERN, shares_partitions_in_the_consumer_protocol),
    **for_each(["java"], compresses, reads_zstd_without_its_library),
    **for_each(["sarama"], takes_a_configured_version),
)
