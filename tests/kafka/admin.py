"""Uses the admin client of confluent-kafka."""

from common import (
    BOOTSTRAP,
    TIMEOUT,
    client,
    equal,
    http,
    main,
    new_topic,
    numbered,
    produce,
    refusal,
    request,
    stored,
    unique,
    values,
    wait_for,
)
from confluent_kafka import (
    ConsumerGroupState,
    ConsumerGroupTopicPartitions,
    KafkaError,
    TopicCollection,
    TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
)
from member import Member, poll_until

ADMIN = AdminClient(client())


def create(topic: str, config: dict[str, str], validate_only: bool = False) -> None:
    ADMIN.create_topics([NewTopic(topic, 3, config=config)], validate_only=validate_only)[topic].result(TIMEOUT)


def topics() -> None:
    topic, config = unique("managed"), {"cleanup.policy": "compact,delete", "retention.ms": "3600000"}
    create(topic, config, validate_only=True)
    equal(refusal(create, topic, {"no.such.setting": "1"}).code(), KafkaError.INVALID_CONFIG)
    equal(request("GET", f"/v1/topics/{topic}").status_code, 404)

    create(topic, config)
    equal(refusal(create, topic, config).code(), KafkaError.TOPIC_ALREADY_EXISTS)
    equal(refusal(create, "__consumer_offsets", {}).code(), KafkaError.TOPIC_EXCEPTION)
    settings = http("GET", f"/v1/topics/{topic}")
    equal((settings["partitions"], settings["cleanup"], settings["retention_ms"]), (3, "compact,delete", 3_600_000))

    metadata = ADMIN.list_topics(timeout=TIMEOUT)
    equal(sorted(f"{broker.host}:{broker.port}" for broker in metadata.brokers.values()), sorted(BOOTSTRAP.split(",")))
    assert metadata.controller_id in metadata.brokers and topic in metadata.topics
    equal([name for name in metadata.topics if name.startswith("__")], [])
    described = ADMIN.describe_topics(TopicCollection([topic]))[topic].result(TIMEOUT)
    equal([partition.id for partition in described.partitions], [0, 1, 2])
    (configs,) = ADMIN.describe_configs([ConfigResource("topic", topic)]).values()
    equal({name: configs.result(TIMEOUT)[name].value for name in config}, config)

    ADMIN.delete_topics([topic])[topic].result(TIMEOUT)
    equal(request("GET", f"/v1/topics/{topic}").status_code, 404)
    equal(refusal(ADMIN.delete_topics([topic])[topic].result, TIMEOUT).code(), KafkaError.UNKNOWN_TOPIC_OR_PART)


def groups() -> None:
    topic, group = new_topic("watched"), unique("watchers")
    produce(topic, values(numbered(5)))
    member = Member(group, topic, {"client.id": "watcher"})
    poll_until("the records", [member], lambda: len(member.received) == 5)
    member.consumer.commit(asynchronous=False)

    def listed(state: ConsumerGroupState) -> bool:
        result = ADMIN.list_consumer_groups(states={state}).result(TIMEOUT)
        equal(result.errors, [])
        return group in [listing.group_id for listing in result.valid]

    equal((listed(ConsumerGroupState.STABLE), listed(ConsumerGroupState.EMPTY)), (True, False))
    described = ADMIN.describe_consumer_groups([group])[group].result(TIMEOUT)
    equal((described.state, described.partition_assignor), (ConsumerGroupState.STABLE, "range"))
    (only,) = described.members
    equal((only.client_id, [(it.topic, it.partition) for it in only.assignment.topic_partitions]), ("watcher", [(topic, 0)]))
    offsets = ADMIN.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result(TIMEOUT)
    equal([(it.topic, it.partition, it.offset) for it in offsets.topic_partitions], [(topic, 0, 5)])

    equal(refusal(ADMIN.delete_consumer_groups([group])[group].result, TIMEOUT).code(), KafkaError.NON_EMPTY_GROUP)
    member.consumer.close()
    wait_for("an empty group", lambda: listed(ConsumerGroupState.EMPTY))
    ADMIN.delete_consumer_groups([group])[group].result(TIMEOUT)
    equal(request("GET", f"/v1/groups/{group}").status_code, 404)


def configs_partitions_and_records() -> None:
    topic = new_topic("altered")
    produce(topic, values(numbered(5)))
    (deleted,) = ADMIN.delete_records([TopicPartition(topic, 0, 3)]).values()
    equal((deleted.result(TIMEOUT).low_watermark, stored(topic)), (3, numbered(2, 3)))
    ADMIN.create_partitions([NewPartitions(topic, 4)])[topic].result(TIMEOUT)
    equal(refusal(ADMIN.create_partitions([NewPartitions(topic, 2)])[topic].result, TIMEOUT).code(), KafkaError.INVALID_PARTITIONS)

    changes = [
        ConfigEntry("cleanup.policy", "compact", incremental_operation=AlterConfigOpType.APPEND),
        ConfigEntry("retention.ms", "3600000", incremental_operation=AlterConfigOpType.SET),
    ]
    (altered,) = ADMIN.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=changes)]).values()
    altered.result(TIMEOUT)
    settings = http("GET", f"/v1/topics/{topic}")
    equal((settings["partitions"], settings["cleanup"], settings["retention_ms"]), (4, "compact,delete", 3_600_000))


main(topics, groups, configs_partitions_and_records)
