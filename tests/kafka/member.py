"""Members of a consumer group that record what happens to them."""

from collections.abc import Callable

from common import Settings, equal, new_consumer, wait_for
from confluent_kafka import Consumer, TopicPartition


class Member:
    def __init__(self, group: str, topic: str, settings: Settings | None = None) -> None:
        self.owned: set[int] = set()
        self.revoked: list[int] = []
        self.received: list[bytes] = []
        self.consumer = new_consumer(group, settings)
        self.consumer.subscribe([topic], on_assign=self.on_assign, on_revoke=self.on_revoke)

    def on_assign(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        self.owned |= {partition.partition for partition in partitions}

    def on_revoke(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        numbers = {partition.partition for partition in partitions}
        self.owned -= numbers
        self.revoked += sorted(numbers)

    def poll(self) -> None:
        for message in self.consumer.consume(10_000, 0.01):
            equal(message.error(), None)
            self.received.append(message.value())


def poll_until(what: str, members: list[Member], condition: Callable[[], bool]) -> None:
    def holds() -> bool:
        for member in members:
            member.poll()
            assert not any(member.owned & other.owned for other in members if other is not member), "a partition has two owners"
        return condition()

    wait_for(what, holds)


def share(members: list[Member], partitions: int) -> None:
    """Polls until the members have equal shares."""
    poll_until("equal shares", members, lambda: all(len(member.owned) == partitions // len(members) for member in members))
