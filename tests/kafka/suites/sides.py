"""What the suites of `pilgrimage mirror` share: confluent-kafka as an independent client of both sides, and the command itself."""

import itertools
import json
import os
import signal
import subprocess
import threading
import time
import traceback
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Any, NamedTuple

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    ConsumerGroupTopicPartitions,
    IsolationLevel,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient,
    ConfigResource,
    NewPartitions,
    NewTopic,
    OffsetSpec,
)
from harness import (
    BINARY,
    ENVIRONMENT,
    TIMEOUT,
    Kafka,
    Node,
    Process,
    cleanup,
    equal,
    properties,
    wait_for,
)

Settings = dict[str, Any]
# Kafka's retention and cleaner otherwise first run after 30 s, and then rarely.
EAGER: Settings = {"log.initial.task.delay.ms": 0, "log.retention.check.interval.ms": 500, "log.cleaner.backoff.ms": 200}
EAGER |= {"auto.create.topics.enable": "false"}

numbers = itertools.count()


class Record(NamedTuple):
    partition: int
    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]


def done(futures: dict[Any, Any]) -> dict[Any, Any]:
    return {key: future.result(TIMEOUT) for key, future in futures.items()}


def retried(what: str, call: Callable[[], Any]) -> Any:
    """Kafka applies changes of its metadata after it has responded, and elects leaders after a fault."""

    def attempt() -> list[Any]:
        try:
            return [call()]
        except KafkaException as error:
            raise OSError(error) from None

    return wait_for(what, attempt)[0]


class Side:
    """Apache Kafka, or our Kafka listener."""

    def __init__(self, address: str, settings: Settings | None = None) -> None:
        self.address, self.settings = address, {"bootstrap.servers": address, "log_level": 0} | (settings or {})
        self.admin = AdminClient(self.settings)

    def create(self, topic: str, partitions: int = 1, configs: Settings | None = None, replicas: Sequence[Sequence[int]] = ()) -> None:
        options = {"replica_assignment": list(replicas)} if replicas else {}
        new = NewTopic(topic, partitions, config={name: str(value) for name, value in (configs or {}).items()}, **options)
        retried(f"the creation of {topic}", lambda: done(self.admin.create_topics([new])))
        self.wait_for_partitions(topic, partitions)

    def grow(self, topic: str, partitions: int) -> None:
        done(self.admin.create_partitions([NewPartitions(topic, partitions)]))
        self.wait_for_partitions(topic, partitions)

    def wait_for_partitions(self, topic: str, count: int) -> None:
        wait_for(f"the partitions of {topic}", lambda: len(self.ends(topic)) == count)

    def delete(self, topic: str) -> None:
        done(self.admin.delete_topics([topic]))
        wait_for(f"the deletion of {topic}", lambda: topic not in self.topics())

    def trim(self, topic: str, offset: int) -> None:
        retried(f"the trim of {topic}", lambda: done(self.admin.delete_records([TopicPartition(topic, 0, offset)])))

    def topics(self) -> dict[str, Any]:
        return retried("the metadata", lambda: self.admin.list_topics(timeout=5).topics)

    def configs(self, topic: str) -> dict[str, str]:
        (entries,) = done(self.admin.describe_configs([ConfigResource("topic", topic)])).values()
        return {name: entry.value for name, entry in entries.items()}

    def offsets(self, topic: str, which: Any) -> list[int]:
        """By partition. The list is empty if there is no such topic."""

        def look() -> list[int]:
            places = [TopicPartition(topic, it) for it in sorted(getattr(self.topics().get(topic), "partitions", ()))]
            found = places and done(self.admin.list_offsets(dict.fromkeys(places, which), isolation_level=IsolationLevel.READ_COMMITTED, request_timeout=5))
            return [found[it].offset for it in places]

        return retried(f"the offsets of {topic}", look)

    def starts(self, topic: str) -> list[int]:
        return self.offsets(topic, OffsetSpec.earliest())

    def ends(self, topic: str) -> list[int]:
        """The last stable offsets."""
        return self.offsets(topic, OffsetSpec.latest())

    def producer(self, settings: Settings | None = None) -> Producer:
        return Producer(self.settings | {"enable.idempotence": True, "message.max.bytes": 64 << 20} | (settings or {}))

    def transactor(self) -> Producer:
        producer = self.producer({"transactional.id": f"writer-{next(numbers)}", "transaction.timeout.ms": 600_000})
        producer.init_transactions(TIMEOUT)
        return producer

    def write(self, topic: str, values: Iterable[Any], settings: Settings | None = None, **fields: Any) -> None:
        send(self.producer(settings), topic, values, **fields)

    def consumer(self, group: str, settings: Settings | None = None) -> Consumer:
        usual = {"group.id": group, "enable.auto.commit": False, "isolation.level": "read_committed", "auto.offset.reset": "error"}
        return Consumer(self.settings | usual | {"check.crcs": True, "fetch.wait.max.ms": 50} | (settings or {}))

    def read(self, topic: str) -> list[Record]:
        """All committed records. The reader must also reach the end of each partition."""
        unfinished, records = set(range(len(self.ends(topic)))), []
        assert unfinished, f"{self.address} has no topic {topic}"
        # librdkafka cannot unpack a zstd batch that comes near this limit, by default 100 MB.
        settings = {"enable.partition.eof": True, "receive.message.max.bytes": 1 << 30}
        consumer, deadline = self.consumer("comparison", settings), time.monotonic() + TIMEOUT
        try:
            consumer.assign([TopicPartition(topic, it, OFFSET_BEGINNING) for it in unfinished])
            while unfinished:
                assert time.monotonic() < deadline, f"the reader of {self.address} did not reach the end of {topic} {unfinished}"
                if (it := consumer.poll(0.1)) is None:
                    continue
                if not it.error():
                    records.append(Record(it.partition(), it.offset(), it.timestamp()[1], it.key(), it.value(), it.headers() or []))
                else:
                    assert it.error().code() == KafkaError._PARTITION_EOF, f"{topic} at {self.address}: {it.error()}"
                    unfinished.discard(it.partition())
        finally:
            consumer.close()
        # The sort is stable, so a partition's records stay in the order in which they came.
        return sorted(records, key=lambda it: it.partition)

    def commit(self, group: str, topic: str, offset: int, metadata: str = "", partition: int = 0) -> None:
        consumer = self.consumer(group)
        (result,) = retried("the commit", lambda: consumer.commit(offsets=[TopicPartition(topic, partition, offset, metadata)], asynchronous=False))
        consumer.close()
        assert not result.error, result

    def committed(self, group: str) -> dict[tuple[str, int], tuple[int, str]]:
        """The offsets with their metadata."""
        found = retried("the offsets", lambda: done(self.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])))[group]
        return {(it.topic, it.partition): (it.offset, it.metadata or "") for it in found.topic_partitions if it.offset >= 0}


def send(producer: Producer, topic: str, values: Iterable[Any], **fields: Any) -> None:
    """Waits for the acknowledgements. A dictionary has all fields of its record, and any other value is also its key."""
    errors = []
    # Otherwise the producer may first look for a new topic a second later.
    producer.list_topics(topic, TIMEOUT)
    for value in values:
        record = value if isinstance(value, dict) else {"key": value, "value": value, "headers": [("source", b"test")]}
        producer.produce(topic, **(fields | record), on_delivery=lambda error, _: errors.append(error))
    equal((producer.flush(TIMEOUT), [it for it in errors if it]), (0, []))


def transact(producer: Producer, topic: str, values: Iterable[Any], commits: bool = True, **fields: Any) -> None:
    producer.begin_transaction()
    send(producer, topic, values, **fields)
    (producer.commit_transaction if commits else producer.abort_transaction)(TIMEOUT)


@contextmanager
def repeating(step: Callable[[int], None]) -> Iterator[None]:
    """Calls `step` with 0, 1, 2 and so on, in the background."""
    stop, failures = threading.Event(), []

    def repeat() -> None:
        try:
            for number in itertools.count():
                step(number)
                if stop.wait(0.05):
                    return
        except Exception as error:
            failures.append(error)

    thread = threading.Thread(target=repeat, daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.set()
    thread.join()
    equal(failures, [])


def same_records(found: Sequence[Any], expected: Sequence[Any]) -> None:
    for index, pair in enumerate(itertools.zip_longest(found, expected)):
        assert pair[0] == pair[1], f"record {index} of {len(found)} and {len(expected)}:\n   found {pair[0]!r:.500}\nexpected {pair[1]!r:.500}"


class Run(Process):
    """`pilgrimage mirror` in the background."""

    def progress(self) -> dict[str, int]:
        return json.loads(lines[-1]) if (lines := self.lines()) else {}

    def ends_with(self, code: int) -> None:
        assert self.process.wait(TIMEOUT) == code, f"{self.name} ended with {self.process.returncode}:\n{self.log()[-3000:]}"

    def interrupt(self, code: int = 0) -> None:
        assert self.process.poll() is None, f"{self.name} had ended:\n{self.log()[-3000:]}"
        self.process.send_signal(signal.SIGINT)
        self.ends_with(code)


class Pair:
    """Kafka, our nodes, and the command between them."""

    def __init__(self, kafka: Kafka, *nodes: Node, settings: Settings | None = None) -> None:
        self.kafka, self.node = kafka, nodes[0]
        self.old, self.new = Side(kafka.address), Side(",".join(it.address for it in nodes), settings)
        self.program = [BINARY, "--url", ",".join(it.url for it in nodes)]
        self.origin = properties("client", {"bootstrap.servers": kafka.address})
        self.running = cleanup.enter_context(ExitStack())

    def command(self, line: str, origin: str = "") -> list[str]:
        return list(map(str, [*self.program, "mirror", *line.split(), "--from", origin or self.origin]))

    def mirror(self, line: str, codes: Sequence[int] = (0,), origin: str = "") -> subprocess.CompletedProcess[str]:
        ended = subprocess.run(self.command(line, origin), stdin=subprocess.DEVNULL, capture_output=True, text=True, env=ENVIRONMENT, timeout=TIMEOUT)
        with open("commands.log", "a") as log:
            print(f"$ mirror {line}\n{ended.stdout}{ended.stderr}[{ended.returncode}]", file=log)
        assert ended.returncode in codes, f"`mirror {line}` ended with {ended.returncode}:\n{ended.stdout[-3000:]}{ended.stderr[-3000:]}"
        return ended

    def start(self, line: str) -> Run:
        run = Run(f"mirror-{next(numbers)}", self.command(f"{line} -o json"))
        self.running.callback(run.kill)
        return run

    def copy(self, *topics: str) -> None:
        """Copies what Kafka has now, and compares both sides."""
        self.mirror(f"run {' '.join(topics)} --until-caught-up")
        self.compare(*topics)

    def compare(self, *topics: str) -> None:
        for topic in topics:
            same_records(self.new.read(topic), self.old.read(topic))
            equal((topic, self.new.ends(topic)), (topic, self.old.ends(topic)))

    def follows(self, run: Run, *topics: str) -> None:
        """Waits until the running command has caught up, and compares both sides."""
        run.wait_for(f"the copies of {topics}", lambda: all(self.new.ends(it) == self.old.ends(it) for it in topics))
        self.compare(*topics)

    def status(self, topic: str, code: int = 0) -> dict[str, Any]:
        (found,) = json.loads(self.mirror(f"status {topic} -o json", [code]).stdout)["topics"]
        return found

    def check(self, *checks: Callable[["Pair"], None]) -> None:
        """Runs checks that share these servers, since Kafka starts slowly. The variable CHECKS may name some of them."""
        failed, chosen = [], os.environ.get("CHECKS", "").split()
        for check in (it for it in checks if not chosen or it.__name__ in chosen):
            began = time.monotonic()
            try:
                with self.running:
                    check(self)
                print(f"  {check.__name__}: passed in {time.monotonic() - began:.0f} s")
            except Exception:
                traceback.print_exc()
                failed.append(check.__name__)
        assert not failed, f"these checks failed: {', '.join(failed)}"


def says(text: str, *parts: str) -> None:
    assert all(part in text for part in parts), f"expected all of {parts} in:\n{text}"


def settled(side: Side, topic: str, ends: list[int]) -> None:
    """Kafka writes a transaction's markers after it has responded."""
    wait_for(f"{topic} to end at {ends}", lambda: side.ends(topic) == ends)
