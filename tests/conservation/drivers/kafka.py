"""Kafka's protocol, through librdkafka."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import cycle
from typing import Any

from confluent_kafka import (
    OFFSET_BEGINNING,
    OFFSET_INVALID,
    Consumer,
    ElectionType,
    IsolationLevel,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, OffsetSpec
from harness import TIMEOUT
from model.records import Position, Record, Seen
from model.rules import require

from drivers.waiting import NotYet, eventually, expect

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
# The node converts batches for these names to lz4, gzip, zstd, lz4 and no codec.
SOFTWARE = ["confluent-kafka-python", "kafka-python", "kgo", "apache-kafka-java", "unknown"]


def retry[T](call: Callable[[], T]) -> T:
    def attempt() -> T:
        try:
            return call()
        except KafkaException as error:
            raise NotYet("a Kafka request keeps failing", error) from None

    return eventually(attempt)


def from_message(message: Any) -> Seen:
    key, value = (None if it is None else it.decode() for it in (message.key(), message.value()))
    headers = {name: text.decode() for name, text in message.headers() or []}
    return Seen(message.topic(), key, value, headers, Position(message.partition(), message.offset()), message.timestamp()[1])


class Kafka:
    def __init__(self, addresses: list[str]) -> None:
        self.settings = {"bootstrap.servers": ",".join(addresses), "log_level": 0, "reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 200}
        # An idle producer would otherwise bring a deleted topic back.
        self.settings["allow.auto.create.topics"] = False
        # The addresses never change. An abort can hang if librdkafka replaces its brokers at that moment.
        self.settings["metadata.recovery.strategy"] = "none"
        # By transactional id, or else by codec.
        self.producers: dict[str, Producer] = {}
        self.software = cycle(SOFTWARE)

    def producer(self, codec: str, transactional_id: str | None = None) -> Producer:
        """A transactional producer keeps its first codec."""

        def create() -> Producer:
            settings = {"enable.idempotence": True, "compression.type": codec, "partitioner": "murmur2_random", "linger.ms": 100}
            if transactional_id:
                settings |= {"transactional.id": transactional_id, "transaction.timeout.ms": 3_600_000}
            producer = Producer(self.settings | settings)
            producer.list_topics(timeout=10)
            if transactional_id:
                producer.init_transactions(TIMEOUT)
            return producer

        name = transactional_id or codec
        if name not in self.producers:
            self.producers[name] = retry(create)
        return self.producers[name]

    def refresh_brokers(self) -> None:
        """After a shutdown, a producer may know only the node that stopped last, which a later step may kill."""
        for producer in self.producers.values():
            with suppress(KafkaException):
                producer.list_topics(timeout=10)

    @staticmethod
    def send(producer: Producer, records: list[Record]) -> dict[Record, Seen | KafkaError]:
        results: dict[Record, Seen | KafkaError] = {}
        # The partitioner must know of partitions that were just added.
        retry(lambda: producer.list_topics(records[0].topic, timeout=10))
        for record in records:

            def report(error: KafkaError | None, message: Any, record: Record = record) -> None:
                results[record] = error or from_message(message)

            try:
                producer.produce(record.topic, record.value, record.key, headers=record.headers, on_delivery=report)
            except KafkaException as error:
                results[record] = error.args[0]
        try:
            require(producer.flush(TIMEOUT) == 0, "a Kafka write does not end", records)
        except KafkaException as error:
            return dict.fromkeys(records, error.args[0]) | results
        return results

    @contextmanager
    def consumer(self, group: str, isolation: str = "read_committed", rack: str = "") -> Iterator[Consumer]:
        settings = {"group.id": group, "isolation.level": isolation, "client.rack": rack, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        settings["client.software.name"] = next(self.software)
        with closing(Consumer(self.settings | settings | {"enable.partition.eof": True, "fetch.wait.max.ms": 20, "check.crcs": True})) as consumer:
            yield consumer

    @staticmethod
    def read(consumer: Consumer, topic: str, partitions: int, starts: dict[int, int] | None = None) -> tuple[list[Seen], dict[int, int]]:
        """Returns the records from `starts` or else from the beginning, and the offset at which each partition ended."""
        retry(lambda: consumer.list_topics(topic, timeout=10))
        consumer.assign([TopicPartition(topic, it, starts[it] if starts else OFFSET_BEGINNING) for it in range(partitions)])
        read, ends, errors = [], {}, set()

        def poll() -> None:
            while len(ends) < partitions:
                message = consumer.poll(1)
                expect(message is not None, "a Kafka consumer does not reach the end", topic, ends, errors, read[-1:])
                if not message.error():
                    read.append(from_message(message))
                    ends.pop(message.partition(), None)
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    ends[message.partition()] = message.offset()
                else:
                    errors.add(str(message.error()))
                    raise NotYet("a Kafka consumer keeps failing", errors)

        eventually(poll)
        return read, ends

    def read_all(self, topic: str, partitions: int, isolation: str, rack: str) -> list[Seen]:
        """Reads from the replicas in `rack`, if there is one. Followers hear of commits later, so the leaders serve the rest."""
        near, ends = [], None
        if rack:
            with self.consumer("unused", isolation, rack) as consumer:
                near, ends = self.read(consumer, topic, partitions)
        with self.consumer("unused", isolation) as consumer:
            return near + self.read(consumer, topic, partitions, ends)[0]

    @staticmethod
    def commit(consumer: Consumer, topic: str, offsets: dict[int, int]) -> None:
        def attempt() -> None:
            results = consumer.commit(offsets=[TopicPartition(topic, *it) for it in offsets.items()], asynchronous=False)
            expect(not any(it.error for it in results), "a Kafka commit keeps failing", results)

        retry(attempt)

    def commit_while_changing_protocol(self, group: str, topic: str, offsets: dict[int, int]) -> None:
        """A classic member commits after a member with the consumer protocol has joined its group."""
        members, assigned = [], []

        def poll() -> None:
            for member in members:
                member.consume(1000, 0.05)
            # The second member may get no partition, but the first is then assigned its own again.
            expect(len(assigned) >= len(members), "a Kafka group does not rebalance", assigned)

        def attempt() -> None:
            poll()
            results = members[0].commit(offsets=[TopicPartition(topic, *it) for it in offsets.items()], asynchronous=False)
            expect(not any(it.error for it in results), "a Kafka commit keeps failing", results)

        with ExitStack() as stack:
            for own in [{"heartbeat.interval.ms": 100}, {"group.protocol": "consumer"}]:
                members.append(stack.enter_context(closing(Consumer(self.settings | own | {"group.id": group, "enable.auto.commit": False}))))
                members[-1].subscribe([topic], on_assign=lambda _, partitions: assigned.append(partitions))
                eventually(poll)
            retry(attempt)

    def seek(self, topic: str, partition: int, timestamp: int, isolation: str) -> int:
        """Falls back to the end if no record is that new, as Flink and Kafka's tools do."""
        wanted, level = TopicPartition(topic, partition), IsolationLevel[isolation.upper()]

        def offset(spec: OffsetSpec) -> int:
            # A new client for each attempt, because one may have cached a partition without a leader.
            admin = AdminClient(self.settings)
            found = admin.list_offsets({wanted: spec}, isolation_level=level, request_timeout=10)[wanted].result().offset
            # librdkafka returns this instead of an error if the leader does not respond. "No such record" is -1.
            expect(found != OFFSET_INVALID, "a lookup of an offset keeps timing out", topic, partition)
            return found

        found = retry(lambda: offset(OffsetSpec.for_timestamp(timestamp)))
        return found if found >= 0 else retry(lambda: offset(OffsetSpec.latest()))

    def broker_ids(self) -> list[int]:
        """In the order of the nodes, which must all be running."""
        admin, addresses = AdminClient(self.settings), self.settings["bootstrap.servers"].split(",")

        def attempt() -> list[int]:
            ids = {f"{it.host}:{it.port}": it.id for it in admin.list_topics(timeout=10).brokers.values()}
            expect(ids.keys() >= set(addresses), "a running node is no broker", ids)
            return [ids[it] for it in addresses]

        return retry(attempt)

    def elect_preferred(self, topic: str, partitions: int) -> list[str]:
        """Returns the errors of the partitions that kept their leader."""
        admin, wanted = AdminClient(self.settings), [TopicPartition(topic, it) for it in range(partitions)]
        results = retry(lambda: admin.elect_leaders(ElectionType.PREFERRED, wanted).result())
        return [error.name() for error in results.values() if error]
