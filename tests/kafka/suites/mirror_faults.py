"""`pilgrimage mirror` skips and doubles nothing through kills on either side, and stops a partition whose origin has changed."""

import itertools
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka import ElectionType, TopicPartition
from harness import (
    TIMEOUT,
    Cluster,
    Kafka,
    Node,
    equal,
    free_address,
    main,
    numbered,
    properties,
    wait_for,
)
from scenarios import NOW
from sides import (
    EAGER,
    Pair,
    Run,
    repeating,
    retried,
    same_records,
    says,
    send,
    settled,
    transact,
)

TOPICS = ("busy.plain", "busy.transactions")


@contextmanager
def under_writes(pair: Pair) -> Iterator[None]:
    """Afterwards, the copies must have each acknowledged and committed record once."""
    plain, transactor = pair.old.producer({"compression.type": "lz4"}), pair.old.transactor()
    written: dict[str, list[str]] = {topic: [] for topic in TOPICS}

    def write(step: int) -> None:
        values, commits = numbered(10 * step, 10 * step + 10), step % 3 != 1
        send(plain, TOPICS[0], values)
        transact(transactor, TOPICS[1], values, commits)
        written[TOPICS[0]] += values
        written[TOPICS[1]] += values * commits

    with repeating(write):
        yield
    # Kafka accepts this record only after it has written the markers of the last transaction.
    transactor.begin_transaction()
    send(transactor, "barrier", ["open"])
    pair.copy(*TOPICS)
    for topic, values in written.items():
        same_records(sorted(it.value.decode() for it in pair.new.read(topic)), values)


def advances(pair: Pair, *runs: Run) -> None:
    """Waits until these commands have copied every partition beyond Kafka's present end."""
    for topic in TOPICS:
        goal = pair.old.ends(topic)

        def is_beyond(topic: str = topic, goal: list[int] = goal) -> bool:
            ends = pair.new.ends(topic)
            return all(it.lines() is not None for it in runs) and len(ends) == len(goal) and all(map(int.__gt__, ends, goal))

        wait_for(f"the copy of {topic} to pass {goal}", is_beyond)


def kills_of_the_command_and_our_leaders() -> None:
    kafka, cluster = Kafka(EAGER), Cluster()
    pair = Pair(kafka, *cluster.nodes)
    for topic in (*TOPICS, "barrier"):
        pair.old.create(topic, 3)
    with under_writes(pair):
        for _ in range(5):
            run = pair.start("run busy.*")
            advances(pair, run)
            run.kill()
        runs = [pair.start("run busy.*") for _ in range(2)]
        advances(pair, *runs)
        # This one wakes up with positions that are out of date.
        with runs[0].paused():
            advances(pair, runs[1])
        runs.pop().kill()
        advances(pair, *runs)
        # Each node leads a partition in its turn, and one of them is the node that the command calls.
        for node in list(cluster.nodes):
            with cluster.killed(node):
                advances(pair, *runs)
        runs[0].interrupt()


def kill_of_a_kafka_leader() -> None:
    first, address = Kafka(EAGER | {"broker.session.timeout.ms": 6000}), free_address()
    pair = Pair(first, Node())
    # Kafka creates its internal topics now, on the broker that stays.
    pair.old.create("barrier")
    pair.old.transactor()
    pair.old.commit("early", "barrier", 0)
    joins = {"node.id": 2, "process.roles": "broker", "listeners": f"CLIENT://{address}", "controller.quorum.voters": first.settings["controller.quorum.voters"]}
    second = Kafka(EAGER | joins, name="second")
    pair.origin = properties("client", {"bootstrap.servers": f"{address},{first.address}"})
    for topic in TOPICS:
        pair.old.create(topic, 3, replicas=[[2, 1], [1, 2], [2, 1]])

    def partitions() -> list[tuple[int, int]]:
        return [(it.leader, len(it.isrs)) for topic in TOPICS for _, it in sorted(pair.old.topics()[topic].partitions.items())]

    with under_writes(pair):
        runs = [pair.start("run busy.*") for _ in range(2)]
        advances(pair, *runs)
        equal(partitions(), [(2, 2), (1, 2), (2, 2)] * 2)
        second.kill()
        wait_for("Kafka's failover", lambda: partitions() == [(1, 1)] * 6)
        advances(pair, *runs)
        second.start()
        wait_for("the replicas at Kafka", lambda: partitions() == [(1, 2)] * 6)
        # Now the leaders change while the old one still responds.
        places = [TopicPartition(topic, it) for topic in TOPICS for it in (0, 2)]
        retried("the election", lambda: pair.old.admin.elect_leaders(ElectionType.PREFERRED, places).result(TIMEOUT))
        wait_for("the preferred leaders", lambda: partitions() == [(2, 2), (1, 2), (2, 2)] * 2)
        advances(pair, *runs)
        for run in runs:
            run.interrupt()


def errors(log: str, topic: str) -> str:
    """Those about the first partition, or about the whole topic."""
    return "".join(line for line in log.splitlines(keepends=True) if line.startswith((f"error: {topic}/0: ", f"error: {topic}: ")))


def stops(pair: Pair, topic: str, cause: str) -> None:
    """A new command must stop the partition, and leave its copy as it is."""
    before = pair.new.read(topic), pair.new.ends(topic)
    says(errors(pair.mirror(f"run {topic} --until-caught-up", [1]).stderr, topic), cause)
    pair.mirror(f"move --topic {topic} --timeout 20s", [1])
    equal((pair.new.read(topic), pair.new.ends(topic)), before)


def the_remedy_works(pair: Pair, topic: str) -> None:
    pair.node.cli("topic", "delete", topic, "--yes")
    pair.copy(topic)


@contextmanager
def changing(pair: Pair, prefix: str, causes: dict[str, str]) -> Iterator[None]:
    """The block changes these topics at Kafka. A command that was paused meanwhile must notice, and so must a new one."""
    healthy = f"{prefix}.healthy"
    pair.old.create(healthy)
    run = pair.start(f"run {prefix}.*")
    pair.follows(run, healthy, *causes)
    copies = {topic: pair.new.read(topic) for topic in causes}
    with run.paused():
        yield
    for topic, cause in causes.items():
        says(run.wait_for(f"{topic} to be stopped", lambda topic=topic: errors(run.log(), topic)), cause)
    pair.old.write(healthy, numbered(0, 10))
    pair.follows(run, healthy)
    run.wait_for("the count of stopped partitions", lambda: run.progress().get("stopped") == len(causes))
    run.interrupt(1)
    for topic, cause in causes.items():
        same_records(pair.new.read(topic), copies[topic])
        stops(pair, topic, cause)
        status = pair.status(topic, 1)
        equal((status["state"], cause in status["problem"]), ("stopped", True))
        the_remedy_works(pair, topic)


def a_recreated_topic_is_stopped(pair: Pair) -> None:
    counts = {"again.shorter": 5, "again.longer": 50}
    for topic in counts:
        pair.old.create(topic)
        pair.old.write(topic, numbered(0, 20), timestamp=NOW)
    with changing(pair, "again", dict.fromkeys(counts, "recreated")):
        for topic, count in counts.items():
            pair.old.delete(topic)
            pair.old.create(topic)
            pair.old.write(topic, numbered(0, count), timestamp=NOW)


def a_trim_beyond_the_copy_is_stopped(pair: Pair) -> None:
    for topic in ("trim.beyond", "skipped", "exact"):
        pair.old.create(topic)
        pair.old.write(topic, numbered(0, 20))
    with changing(pair, "trim", {"trim.beyond": "deleted"}):
        # The restart ends the paused command's fetch, which would otherwise get these records.
        pair.kafka.kill()
        pair.kafka.start()
        pair.old.write("trim.beyond", numbered(20, 40), {"linger.ms": 1000})
        pair.old.trim("trim.beyond", 21)
    pair.copy("skipped")
    pair.old.write("skipped", numbered(20, 40), {"linger.ms": 1000})
    pair.old.trim("skipped", 25)
    says(pair.mirror("run skipped --until-caught-up --skip-deleted").stderr, "skipping the offsets from 20 to 2")
    equal([(it.offset, it.value.decode()) for it in pair.new.read("skipped")], [it for it in enumerate(numbered(0, 40)) if not 20 <= it[0] < 25])
    # A trim up to the copy's end loses nothing.
    pair.copy("exact")
    pair.old.write("exact", numbered(20, 40))
    pair.old.trim("exact", 20)
    pair.mirror("run exact --until-caught-up")
    equal([it.value.decode() for it in pair.new.read("exact")], numbered(0, 40))


def a_truncated_partition_is_stopped(pair: Pair) -> None:
    """Kafka loses the ends of its files, as in a power cut, and then gets this many other records."""
    counts = {"cut.shorter": 0, "cut.level": 10, "cut.longer": 30, "cut.transactions": 30}
    files, sizes = {topic: Path(f"kafka/{topic}-0/{0:020}.log") for topic in counts}, {}
    for topic in counts:
        pair.old.create(topic)
        pair.old.write(topic, numbered(0, 10))
        sizes[topic] = files[topic].stat().st_size
        if topic == "cut.transactions":
            # This copy ends in a gap, and its last record is one that Kafka keeps.
            transact(pair.old.transactor(), topic, numbered(10, 19), commits=False)
        else:
            pair.old.write(topic, numbered(10, 20))
        settled(pair.old, topic, [20])
    with changing(pair, "cut", dict.fromkeys(counts, "truncated")):
        pair.kafka.kill()
        for topic, size in sizes.items():
            os.truncate(files[topic], size)
        pair.kafka.start()
        for topic, count in counts.items():
            settled(pair.old, topic, [10])
            pair.old.write(topic, numbered(100, 100 + count), {"batch.num.messages": 5})


def a_record_that_cannot_be_stored_stops_its_partition(pair: Pair) -> None:
    for topic, record in (("huge.key", {"key": b"k" * ((64 << 10) + 1)}), ("huge.value", {"value": bytes(17 << 20)})):
        pair.old.create(topic, 2, {"max.message.bytes": 32 << 20})
        pair.old.write(topic, ["before"], partition=0)
        pair.old.write(topic, [record, "after"], {"compression.type": "gzip"}, partition=0)
        pair.old.write(topic, numbered(0, 10), partition=1)
        says(errors(pair.mirror(f"run {topic} --until-caught-up", [1]).stderr, topic), "cannot be stored")
        same_records(pair.new.read(topic), [it for it in pair.old.read(topic) if it.partition == 1 or it.offset == 0])
        stops(pair, topic, "cannot be stored")
        pair.mirror(f"run {topic} --until-caught-up --skip-unstorable")
        same_records(pair.new.read(topic), [it for it in pair.old.read(topic) if (it.partition, it.offset) != (0, 1)])


def a_missed_tombstone_stops_its_partition(pair: Pair) -> None:
    pair.old.create("state", 1, {"cleanup.policy": "compact", "segment.ms": 60_000, "min.cleanable.dirty.ratio": 0, "delete.retention.ms": 100})
    pair.old.write("state", ["removed", "kept"], timestamp=NOW - 10 * 3600_000)
    pair.copy("state")
    interrupted, minutes = time.monotonic(), itertools.count(NOW - 9 * 3600_000, 120_000)
    pair.old.write("state", [{"key": "removed", "value": None}], timestamp=next(minutes))

    def is_dropped() -> bool:
        # The cleaner comes back only for new records.
        pair.old.write("state", ["later"], timestamp=next(minutes))
        return b"removed" not in [it.key for it in pair.old.read("state")]

    wait_for("Kafka to drop the tombstone", is_dropped, 1)
    wait_for("the interruption to exceed a minute", lambda: time.monotonic() > interrupted + 65)
    stops(pair, "state", "compact")
    the_remedy_works(pair, "state")


def the_command_ends_when_every_partition_is_stopped(pair: Pair) -> None:
    pair.old.create("alone")
    run = pair.start("run alone")
    pair.follows(run, "alone")
    pair.old.write("alone", [{"key": b"k" * 70_000}])
    run.ends_with(1)


def changed_origins() -> None:
    Pair(Kafka(EAGER), Node()).check(
        a_recreated_topic_is_stopped,
        a_trim_beyond_the_copy_is_stopped,
        a_truncated_partition_is_stopped,
        a_record_that_cannot_be_stored_stops_its_partition,
        a_missed_tombstone_stops_its_partition,
        the_command_ends_when_every_partition_is_stopped,
    )


main(kills_of_the_command_and_our_leaders, kill_of_a_kafka_leader, changed_origins)
