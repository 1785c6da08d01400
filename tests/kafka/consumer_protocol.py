"""Runs groups with `group.protocol=consumer` (KIP-848) with confluent-kafka."""

import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial

from common import (
    TIMEOUT,
    Settings,
    client,
    equal,
    http,
    main,
    new_consumer,
    new_topic,
    numbered,
    produce,
    take,
    unique,
    values,
    wait_for,
)
from confluent_kafka import (
    Consumer,
    ConsumerGroupState,
    ConsumerGroupType,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient
from member import Member, poll_until, share

PROTOCOL = {"group.protocol": "consumer"}
PARTITIONS = 12
ADMIN = AdminClient(client())


class Ledger:
    """What the members of a group own and receive. Each member has a thread, and commits as the client does by default."""

    def __init__(self, group: str, topic: str) -> None:
        self.group, self.topic = group, topic
        self.lock = threading.Lock()
        self.owners: dict[int, int] = {}
        self.received: dict[int, list[bytes]] = {partition: [] for partition in range(PARTITIONS)}

    def run_member(self, member: int, settings: Settings, stop: threading.Event) -> None:
        def on_assign(_: Consumer, partitions: list[TopicPartition]) -> None:
            with self.lock:
                for it in partitions:
                    equal(self.owners.setdefault(it.partition, member), member)

        def on_revoke(_: Consumer, partitions: list[TopicPartition]) -> None:
            # A slow member keeps sending heartbeats while it has not given its partitions up.
            stop.wait(0.6 if member == 0 else 0)
            with self.lock:
                for it in partitions:
                    equal(self.owners.pop(it.partition), member)

        consumer = new_consumer(self.group, settings)
        consumer.subscribe([self.topic], on_assign=on_assign, on_revoke=on_revoke)
        try:
            while not stop.is_set():
                if (message := consumer.poll(0.05)) is not None:
                    equal(message.error(), None)
                    with self.lock:
                        equal(self.owners.get(message.partition()), member)
                        self.received[message.partition()].append(message.value())
        finally:
            consumer.close()

    def shares(self) -> dict[int, int]:
        with self.lock:
            owners = list(self.owners.values())
        return {member: owners.count(member) for member in owners}

    def count(self) -> int:
        """Without duplicates."""
        with self.lock:
            return sum(len(set(it)) for it in self.received.values())


def run_under_load(stages: list[set[int]], settings: Callable[[int], Settings]) -> int:
    """Takes a group through these sets of members. Returns the number of duplicates that they received."""
    topic, group = new_topic("work", PARTITIONS), unique("workers")
    ledger, producer = Ledger(group, topic), Producer(client({"enable.idempotence": True}))
    sent: list[bytes] = []
    running: dict[int, tuple[threading.Event, Future[None]]] = {}

    def check_members() -> None:
        for _, future in running.values():
            assert not future.done(), future.result()

    def is_settled(goal: int) -> bool:
        check_members()
        for value in numbered(2 * PARTITIONS, len(sent)):
            producer.produce(topic, value, partition=len(sent) % PARTITIONS)
            sent.append(value)
        return ledger.shares() == dict.fromkeys(running, PARTITIONS // len(running)) and ledger.count() >= goal

    with ThreadPoolExecutor(10) as threads:
        try:
            for members in stages:
                for member in members - running.keys():
                    stop = threading.Event()
                    running[member] = (stop, threads.submit(ledger.run_member, member, settings(member), stop))
                for member in running.keys() - members:
                    stop, future = running.pop(member)
                    stop.set()
                    future.result(TIMEOUT)
                wait_for(f"equal shares for {members}", partial(is_settled, len(sent) + 500))
            equal(producer.flush(TIMEOUT), 0)
            wait_for("all records", lambda: check_members() or ledger.count() >= len(sent))
            # A cooperative member loses its last commit if it closes during the rebalance that another's close has begun.
            if any(settings(it).get("partition.assignment.strategy") == "cooperative-sticky" for it in running):
                wait_for("the commits", lambda: http("GET", f"/v1/groups/{group}")["lag"] == 0)
        finally:
            for stop, _ in running.values():
                stop.set()
    for _, future in running.values():
        future.result()
    for partition, received in ledger.received.items():
        equal(list(dict.fromkeys(received)), sent[partition::PARTITIONS])
    described = http("GET", f"/v1/groups/{group}")
    equal((described["members"], described["lag"]), ([], 0))
    return sum(map(len, ledger.received.values())) - len(sent)


def members_come_and_go_under_load() -> None:
    equal(run_under_load([{0}, {0, 1, 2}, {0, 1, 2, 3, 4, 5}, {0, 2, 6, 7}, {7, 8}], lambda _: PROTOCOL), 0)


def roll(assignor: str) -> int:
    """Members 2 and 3 have the new protocol. In each direction, one member joins before its predecessor leaves, and one after."""
    classic = {"group.protocol": "classic", "partition.assignment.strategy": assignor, "heartbeat.interval.ms": 300}
    # A sticky assignor adds data of its own from the second assignment on.
    stages = [{0}, {0, 1}, {0, 1, 2}, {0, 2}, {2}, {2, 3}, {2, 3, 4}, {3, 4}, {4}, {4, 5}]
    return run_under_load(stages, lambda member: PROTOCOL if member in (2, 3) else classic)


def an_eager_group_rolls_to_this_protocol_and_back() -> None:
    equal(roll("range"), 0)


def a_cooperative_group_rolls_to_this_protocol_and_back() -> None:
    # A cooperative member commits while it rejoins. Such a commit can be refused, so duplicates are allowed.
    roll("cooperative-sticky")


def static_members_restart_without_a_rebalance() -> None:
    topic, group = new_topic("work", 4), unique("static")
    first, second = (Member(group, topic, PROTOCOL | {"group.instance.id": name}) for name in ("one", "two"))
    share([first, second], 4)
    owned = set(first.owned)
    second.revoked.clear()
    first.consumer.close()
    first = Member(group, topic, PROTOCOL | {"group.instance.id": "one"})
    share([first, second], 4)
    equal((first.owned, second.revoked), (owned, []))
    first.consumer.close()
    second.consumer.close()


def a_regular_expression_finds_new_topics() -> None:
    prefix = unique("region")
    consumer = new_consumer(unique("regions"), PROTOCOL)
    consumer.subscribe([f"^{prefix}-(eu|us)-.*"])
    produce(new_topic(f"{prefix}-asia"), values([b"other"]))
    for region in ("eu", "us"):
        topic = new_topic(f"{prefix}-{region}")
        produce(topic, values([b"wanted"]))
        equal([message.topic() for message in take(consumer, 1)], [topic])
    equal(len(consumer.assignment()), 2)
    consumer.close()


def a_classic_group_continues_in_this_protocol_and_is_described() -> None:
    topic, group, sent = new_topic("invoices"), unique("billing"), numbered(4)
    produce(topic, values(sent))
    classic = new_consumer(group)
    classic.commit(offsets=[TopicPartition(topic, 0, 2)], asynchronous=False)
    classic.close()
    member = Member(group, topic, PROTOCOL | {"client.id": "biller"})
    poll_until("the records", [member], lambda: member.received == sent[2:])

    described = ADMIN.describe_consumer_groups([group])[group].result(TIMEOUT)
    equal((described.type, described.state, described.partition_assignor), (ConsumerGroupType.CONSUMER, ConsumerGroupState.STABLE, "uniform"))
    (only,) = described.members
    equal((only.client_id, [(it.topic, it.partition) for it in only.target_assignment.topic_partitions]), ("biller", [(topic, 0)]))
    listed = ADMIN.list_consumer_groups(types={ConsumerGroupType.CONSUMER}).result(TIMEOUT)
    assert group in [listing.group_id for listing in listed.valid]
    (shown,) = http("GET", f"/v1/groups/{group}")["members"]
    assert shown["client"].startswith("Kafka client biller at "), shown
    member.consumer.close()


main(
    members_come_and_go_under_load,
    an_eager_group_rolls_to_this_protocol_and_back,
    a_cooperative_group_rolls_to_this_protocol_and_back,
    static_members_restart_without_a_rebalance,
    a_regular_expression_finds_new_topics,
    a_classic_group_continues_in_this_protocol_and_is_described,
)
