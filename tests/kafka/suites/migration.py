"""Follows the manual's two ways from Apache Kafka, with only the addresses replaced: the guide's commands, and MirrorMaker's settings."""

import random
import re
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

from drivers import catches_up, consumer, prints, producer, script, tool, words
from harness import (
    BINARY,
    ROOT,
    Cluster,
    Kafka,
    Node,
    Process,
    equal,
    java,
    main,
    numbered,
    run,
    wait_for,
)
from scenarios import NOW
from sides import Pair, Run, Side, numbers, same_records, transact

GUIDE = (ROOT / "src/docs/from_kafka.md").read_text()
PARTITIONS = {"orders": 3, "prices": 1, "unusual": 1, "ledger": 1}
CONFIGS = {
    "orders": ["retention.ms=86400000"],
    "prices": ["cleanup.policy=compact", "min.cleanable.dirty.ratio=0.1"],
    "unusual": ["compression.type=gzip", "max.message.bytes=52428800", "message.timestamp.after.max.ms=60000"],
    "ledger": ["retention.bytes=1000"],
}
RECORDS = {
    "prices": [{"key": "tea", "value": "3"}, {"key": "salt"}],
    "unusual": [
        {"value": b"\0\xff", "headers": [("", b"no name"), ("null", None), ("deliver-at", b"front door")], "timestamp": NOW - 3600_000},
        {"key": b"", "value": b"", "headers": [("trace", b"t" * 70000), *[("hop", b"%d" % it) for it in range(100)]]},
        {"value": random.Random(1).randbytes(2_000_000)},
    ],
}


class Reader:
    """Types the guide's commands in their order, and compares what they print with the page, where "…" stands for any text."""

    def __init__(self, addresses: dict[str, str]) -> None:
        self.addresses, self.steps, self.exports = addresses, self.commands(), ""
        Path("packaging").symlink_to(ROOT / "packaging")
        Path("bin").mkdir()
        Path("bin/pilgrimage").symlink_to(BINARY)

    @staticmethod
    def commands() -> Iterator[list[str]]:
        for block in re.findall(r"(?s)```console\n(.*?)```", GUIDE):
            yield from (part.split("\n", 1) for part in re.split(r"(?m)^\$ ", block)[1:])

    def take(self, expected: str) -> tuple[list[str], str]:
        line, shown = next(self.steps)
        assert expected in line, f"the guide has `{line}` where this test expects `{expected}`"
        for address, actual in self.addresses.items():
            line = line.replace(address, actual)
        if line.startswith("export "):
            self.exports, line = f"{self.exports}{line}; ", "true"
        return ["bash", "-c", f"PATH=$PWD/bin:$PATH; {self.exports}exec {line}"], shown

    @staticmethod
    def shows(shown: str, printed: str) -> bool:
        pattern = ".*".join(re.escape("".join(part.split())) for part in shown.split("…"))
        return not shown or bool(re.fullmatch(pattern, "".join(printed.split())))

    def types(self, expected: str) -> None:
        command, shown = self.take(expected)
        printed = run(command)
        assert self.shows(shown, printed), f"`{expected}` printed:\n{printed}\nThe guide shows:\n{shown}"

    def starts(self, expected: str) -> Run:
        command, shown = self.take(expected)
        started = Run("mirror", command)
        started.wait_for(f"`{expected}` to print:\n{shown}", lambda: self.shows(f"{shown}…", "\n".join(started.lines())))
        return started


def the_guide() -> None:
    # The second node stands in for the old registry, whose API it has.
    kafka, node, registry = Kafka(), Node("one", *re.findall(r"`(--kafka-(?:fetch|read)[a-z-]+)`", GUIDE)), Node("registry")
    pair, topics = Pair(kafka, node), ("shop.orders", "shop.invoices")
    (settings,) = re.findall(r"(?s)```properties\n(# client.properties\n.*?)```", GUIDE)
    Path("client.properties").write_text(settings.replace("kafka:9092", kafka.address))
    # Now the ids differ from those that a new registry would give the shop's schemas.
    registry.post("/subjects/earlier-value/versions", {"schema": '"string"'})
    for topic, group in zip(topics, ("billing", "mailer"), strict=True):
        pair.old.create(topic, 3)
        for partition in range(3):
            pair.old.commit(group, topic, 0, partition=partition)

    def service(name: str, is_moved: bool) -> Process:
        address, url = (node.address, node.url) if is_moved else (kafka.address, registry.url)
        return Process(f"{name}-{next(numbers)}", [*script("shop.py"), name, url, *words(address)])

    services = {name: service(name, is_moved=False) for name in ("checkout", "billing", "mailer")}
    earlier: dict[str, list[str]] = {name: [] for name in services}

    def printed(name: str) -> list[str]:
        return earlier[name] + services[name].lines()

    def flows() -> None:
        """Waits until orders that are not yet placed have passed all services."""
        goal = len(printed("checkout")) + 50
        wait_for("the pipeline", lambda: all(len(printed(name)) >= goal for name in services))

    reader = Reader({"http://old-registry:8081": registry.url, "http://localhost:8080": node.url})
    flows()
    for command in ("import-schemas", "export", "mirror check"):
        reader.types(command)
    mirror = reader.starts("mirror run")
    mirror.wait_for("the first copies", lambda: all(any(pair.new.ends(it)) for it in topics))
    reader.types("mirror status")
    for name, command in (("mailer", "--group mailer"), ("billing", "--group billing"), ("checkout", "--topic shop.orders")):
        earlier[name] = services[name].finish()
        reader.types(command)
        services[name] = service(name, is_moved=True)
        flows()
    mirror.ends_with(0)
    for command in ("mirror status", "schema bind"):
        reader.types(command)
    equal(list(reader.steps), [])
    flows()

    orders = earlier["checkout"] + services["checkout"].finish()
    wait_for("the last invoices", lambda: set(orders) <= set(printed("mailer")))
    for name in ("billing", "mailer"):
        same_records(sorted(earlier[name] + services[name].finish()), sorted(orders))
    for topic in topics:
        ends, records = pair.old.ends(topic), pair.new.read(topic)
        same_records([it for it in records if it.offset < ends[it.partition]], pair.old.read(topic))
        same_records(sorted(it.key.decode() for it in records), sorted(orders))
        decoded = node.get(f"/v1/topics/{topic}/records?from=earliest&limit=10&decode=true")["records"]
        equal([it["value"]["order"] for it in decoded], [it["key"] for it in decoded])


def mirror_maker(old: str, new: str) -> Process:
    (settings,) = re.findall(r"(?s)```properties\n( *clusters=.*?)```", (ROOT / "src/docs/kafka.md").read_text())
    Path("mirror.properties").write_text(settings.replace("kafka:9092", old).replace("pilgrimage:9092", new))
    return Process("mirror", java("org.apache.kafka.connect.mirror.MirrorMaker", "mirror.properties", log="info"))


def contents(side: Side, topic: str) -> list[Any]:
    """The committed records without their offsets, which MirrorMaker changes."""
    return [it._replace(offset=None) for it in side.read(topic)] if side.ends(topic) else []


def wait_for_copies(mirror: Process, source: Any, target: Any, topics: dict[str, int]) -> None:
    old, new = Side(source.address), Side(target.address)
    for topic, count in topics.items():
        expected, copy = contents(old, topic), partial(contents, new, topic)
        equal({it.partition for it in expected}, set(range(count)))
        same_records(mirror.wait_for(f"the copy of {topic}", lambda copy=copy, expected=expected: len(found := copy()) >= len(expected) and found), expected)


def wait_for_offsets(mirror: Process, node: Node) -> None:
    first_seen: dict[tuple[int, ...], float] = {}

    def have_settled() -> bool:
        offsets = tuple(it["offset"] for it in node.get("/v1/groups/readers")["offsets"])
        return len(offsets) == PARTITIONS["orders"] and time.monotonic() > first_seen.setdefault(offsets, time.monotonic()) + 15

    mirror.wait_for("the group's offsets", have_settled)
    assert "orders" in node.cli("group", "describe", "readers")


def migrate(size: int) -> None:
    kafka, cluster = Kafka(), Cluster(size)
    for topic, configs in CONFIGS.items():
        run(tool("TopicCommand", kafka.address, " --config ".join([f"--create --topic {topic} --partitions {PARTITIONS[topic]}", *configs])))
    writer, reader = producer("java", kafka.address, "orders"), consumer("java", kafka.address, "orders")
    writer.send(numbered(0, 1000))
    prints(reader, numbered(0, 1000))
    old = Side(kafka.address)
    for topic, records in RECORDS.items():
        old.write(topic, records)
    transactor = old.transactor()
    for number in range(4):
        transact(transactor, "ledger", numbered(100 * number, 100 * number + 100), commits=number % 2 == 1)
    wait_for("the last commit", lambda: len(old.read("ledger")) == 200)
    old.commit("connect-sink", "ledger", 404)

    mirror = mirror_maker(kafka.address, cluster.address)
    wait_for_copies(mirror, kafka, cluster, PARTITIONS)
    writer.send(numbered(1000, 2000))
    prints(reader, numbered(0, 2000))
    reader.finish()
    writer.send(numbered(2000, 2100))
    wait_for_offsets(mirror, cluster.node)
    mirror.wait_for("the connector's offsets", lambda: cluster.node.get("/v1/groups/connect-sink")["offsets"])

    if size > 1:
        cluster.wait_until_in_sync()
    leader = cluster.leader("orders")
    writer.send(numbered(2100, 6000))
    if size > 1:
        cluster.kill(leader)

    # Without offsets this consumer would fail, instead of reading everything again.
    reader = consumer("java", cluster.address, "orders", {"auto.offset.reset": "none"})
    equal(len(writer.finish()), 6000)
    wait_for_copies(mirror, kafka, cluster, PARTITIONS)
    producer("java", cluster.address, "orders").send(numbered(6000, 6100))
    mirror.kill()
    prints(reader, numbered(2000, 6100))
    catches_up(cluster.node)
    again = len(reader.finish()) - 4100
    print(f"the moved group received {again} of 2000 records again")
    assert again < 2000

    described = run(tool("ConfigCommand", cluster.address, "--describe --entity-type topics")).split()
    equal([config for configs in CONFIGS.values() for config in configs if config not in described], CONFIGS["ledger"])


def back_to_kafka() -> None:
    kafka, node = Kafka(), Node()
    node.produce("orders", numbered(0, 1000))
    wait_for_copies(mirror_maker(node.address, kafka.address), node, kafka, {"orders": 1})


main(the_guide, back_to_kafka, to_one_node=partial(migrate, 1), to_three_nodes=partial(migrate, 3))
