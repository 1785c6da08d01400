"""Makes the calls of Kafka Connect, Debezium and MirrorMaker 2 with confluent-kafka. It does not run those tools."""

from typing import Any

from common import (
    TIMEOUT,
    Record,
    client,
    equal,
    fetch,
    http,
    main,
    new_consumer,
    new_topic,
    numbered,
    produce,
    take,
    unique,
    values,
)
from confluent_kafka import (
    ConsumerGroupState,
    ConsumerGroupTopicPartitions,
    KafkaError,
    TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
    OffsetSpec,
)

ADMIN = AdminClient(client())
# What MirrorMaker deletes at the target while the source has its default.
DEFAULTS = """cleanup.policy compression.gzip.level compression.lz4.level compression.type compression.zstd.level delete.retention.ms
    file.delete.delay.ms flush.messages flush.ms index.interval.bytes local.retention.bytes local.retention.ms max.compaction.lag.ms
    max.message.bytes message.timestamp.after.max.ms message.timestamp.before.max.ms min.cleanable.dirty.ratio min.compaction.lag.ms
    preallocate remote.log.copy.disable remote.log.delete.on.disable remote.storage.enable retention.bytes segment.bytes
    segment.index.bytes segment.jitter.ms segment.ms""".split()


def result(futures: dict[Any, Any]) -> Any:
    (future,) = futures.values()
    return future.result(TIMEOUT)


def configs(kind: str, name: str) -> dict[str, str]:
    return {key: entry.value for key, entry in result(ADMIN.describe_configs([ConfigResource(kind, name)])).items()}


def connect_reads_its_compacted_topics_to_their_end() -> None:
    assert ADMIN.describe_cluster().result(TIMEOUT).cluster_id
    for name, partitions in (("connect-configs", 1), ("connect-offsets", 25), ("connect-status", 5)):
        topic = unique(name)
        result(ADMIN.create_topics([NewTopic(topic, partitions, config={"cleanup.policy": "compact"})]))
        equal(configs("topic", topic)["cleanup.policy"], "compact")
        produce(topic, [Record(b"a", b"1"), Record(b"b", b"2"), Record(b"a", None)], partition=0)
        http("POST", f"/v1/topics/{topic}/compact")
        end = result(ADMIN.list_offsets({TopicPartition(topic, 0): OffsetSpec.latest()})).offset
        equal([(it.offset(), it.key(), it.value()) for it in fetch(topic, 2)], [(1, b"b", b"2"), (end - 1, b"a", None)])


def debezium_creates_its_history_and_sends_heartbeats() -> None:
    broker = ADMIN.describe_cluster().result(TIMEOUT).nodes[0]
    replicas = int(configs("broker", str(broker.id))["default.replication.factor"])
    history, config = unique("schema-history"), {"cleanup.policy": "delete", "retention.ms": str(2**63 - 1), "retention.bytes": "-1"}
    result(ADMIN.create_topics([NewTopic(history, 1, replicas, config=config)]))
    assert config.items() <= configs("topic", history).items()

    heartbeats = unique("__debezium-heartbeat.shop")
    produce(heartbeats, [Record(b"shop", b"alive")])
    consumer = new_consumer(unique("monitor"))
    consumer.subscribe([heartbeats])
    equal([message.value() for message in take(consumer, 1)], [b"alive"])
    consumer.close()


def mirrormaker_follows_the_source_and_moves_a_group() -> None:
    # A sink connector's group has the connector's name, which may be any text.
    topic, group, sent = unique("orders"), unique("connect-Orders to S3"), numbered(5)
    result(ADMIN.create_topics([NewTopic(topic, 1, 2, config={"segment.bytes": "1048576", "max.compaction.lag.ms": "60000"})]))
    result(ADMIN.create_partitions([NewPartitions(topic, 2)]))
    changes = [ConfigEntry(name, None, incremental_operation=AlterConfigOpType.DELETE) for name in DEFAULTS]
    changes.append(ConfigEntry("retention.ms", "3600000", incremental_operation=AlterConfigOpType.SET))
    result(ADMIN.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=changes)]))
    equal(configs("topic", topic), configs("topic", new_topic("plain", retention_ms=3_600_000, min_insync_replicas=1)))
    produce(topic, values(sent), partition=0)

    def state() -> ConsumerGroupState:
        return result(ADMIN.describe_consumer_groups([group])).state

    def move(offset: int) -> list[KafkaError | None]:
        wanted = ConsumerGroupTopicPartitions(group, [TopicPartition(topic, 0, offset)])
        return [it.error for it in result(ADMIN.alter_consumer_group_offsets([wanted])).topic_partitions]

    equal((state(), move(1), state(), move(3)), (ConsumerGroupState.DEAD, [None], ConsumerGroupState.EMPTY, [None]))
    consumer = new_consumer(group)
    consumer.subscribe([topic])
    equal([message.value() for message in take(consumer, 2)], sent[3:])
    equal([error and error.code() for error in move(0)], [KafkaError.UNKNOWN_MEMBER_ID])
    consumer.close()
    assert group in [it.group_id for it in ADMIN.list_consumer_groups().result(TIMEOUT).valid]


main(connect_reads_its_compacted_topics_to_their_end, debezium_creates_its_history_and_sends_heartbeats, mirrormaker_follows_the_source_and_moves_a_group)
