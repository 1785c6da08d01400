"""What the clients of a node do in one day."""

import asyncio
import json
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing
from secrets import token_hex

from confluent_kafka import Consumer, Producer
from connections import Http, Kafka
from harness import TIMEOUT, Node, equal, http

PARTITIONS = {"orders": 4, "events": 16, "invoices": 2, "clicks": 8, "payments": 2, "jobs": 2, "chats": 2}
VALUE = "x" * 100
WRITERS = 64
JOBS_PER_WORKER = 20
# A node keeps the offsets of an abandoned group for this long.
GROUP_DAYS = 7


def records(count: int) -> list[object]:
    return [{"key": token_hex(4), "value": VALUE} for _ in range(count)]


def encode(content: object) -> bytes:
    return json.dumps({"records": content}).encode()


def ten_writes() -> list[tuple[str, bytes]]:
    """The paths and bodies of single records, a batch across partitions, and transactions across topics."""
    return [
        *(("/v1/topics/orders/records", encode(records(1))) for _ in range(7)),
        ("/v1/topics/events/records", encode(records(32))),
        *(("/v1/transactions", encode({"orders": records(1), "invoices": records(1)})) for _ in range(2)),
    ]


async def visits(visit: Callable[[], Awaitable[None]], count: int, concurrency: int) -> None:
    remaining = iter(range(max(count, 1)))

    async def in_turn() -> None:
        for _ in remaining:
            await visit()

    await asyncio.gather(*(in_turn() for _ in range(concurrency)))


class Traffic:
    def __init__(self, node: Node) -> None:
        self.node, self.day = node, 0
        self.api_key = node.post("/v1/api-keys", {"user": "admin", "name": "month"})["key"]
        self.writes = [write for _ in range(100) for write in ten_writes()]
        # By the day on which they were used.
        self.groups: dict[int, list[str]] = defaultdict(list)
        for topic, partitions in PARTITIONS.items():
            node.create(topic, partitions)
        http("PUT", f"{node.url}/v1/queues/jobs", {"topics": ["jobs"]})

    def connect(self) -> Http:
        return Http(self.node.url, self.api_key)

    def new_group(self) -> str:
        name = f"group-{token_hex(8)}"
        self.groups[self.day].append(name)
        return name

    async def play(self, day: int, writes: int) -> None:
        self.day, numbers = day, iter(range(writes))
        await asyncio.gather(
            *(self.writer(numbers) for _ in range(WRITERS)),
            visits(self.kafka_producer, writes // 30, 8),
            visits(self.worker, writes // 200, 4),
            visits(self.page, writes // 100, 16),
            visits(self.group_member, writes // 1000, 2),
            visits(lambda: asyncio.to_thread(self.kafka_pipeline), writes // 5000, 4),
            self.expire_groups(),
        )

    async def writer(self, numbers: Iterator[int]) -> None:
        async with self.connect() as client:
            for number in numbers:
                await client.write(*self.writes[number % len(self.writes)], token_hex(16))

    async def kafka_producer(self) -> None:
        async with Kafka(self.node.address, self.api_key) as client:
            await client.log_in()
            await client.produce_with_new_id("clicks", PARTITIONS["clicks"], (int(time.time() * 1000), None, VALUE.encode(), []))

    async def worker(self) -> None:
        """Adds jobs and takes what is ready. One job fails at its first attempt."""
        async with self.connect() as client:
            await client.write("/v1/topics/jobs/records", encode(records(JOBS_PER_WORKER)), token_hex(16))
            while jobs := (await client.call("POST", "/v1/queues/jobs/acquire", max=JOBS_PER_WORKER))["messages"]:
                tokens, failed = [job["token"] for job in jobs], int(jobs[0]["attempt"] == 1)
                await client.call("POST", "/v1/queues/jobs/acknowledge", release=tokens[:failed], accept=tokens[failed:])

    async def page(self) -> None:
        """Follows a key with a browser token until a record arrives."""
        key = token_hex(8)
        async with self.connect() as back_end:
            token = (await back_end.call("POST", "/v1/tokens", topic="chats", key=key))["token"]
            async with Http(self.node.url, token) as page:
                await page.begin("GET", "/v1/topics/chats/records?from=earliest", headers="accept: text/event-stream\r\n")
                await back_end.write("/v1/topics/chats/records", encode([{"key": key, "value": VALUE}]), token_hex(16))
                await page.reader.readuntil(VALUE.encode())

    async def group_member(self) -> None:
        """Reads and commits a few pages in a new group, and abandons it."""
        path, member = f"/v1/groups/{self.new_group()}", {}
        async with self.connect() as client:
            for _ in range(5):
                polled = await client.call("POST", f"{path}/poll", topics=["events"], wait="1s", **member)
                member = {"member": polled["member"], "generation": polled["generation"], "commit": polled["next"]}
            await client.call("POST", f"{path}/leave", member=member["member"])

    def kafka_pipeline(self) -> None:
        """With librdkafka, a new group and a new transactional id, aborts one transaction and commits another."""
        name = self.new_group()
        settings = {"bootstrap.servers": self.node.address, "security.protocol": "SASL_PLAINTEXT", "log_level": 3}
        settings |= {"sasl.mechanism": "PLAIN", "sasl.username": "admin", "sasl.password": self.api_key}
        with closing(Consumer(settings | {"group.id": name, "auto.offset.reset": "earliest"})) as consumer:
            consumer.subscribe(["clicks"])
            producer = Producer(settings | {"transactional.id": name})
            producer.list_topics("payments", TIMEOUT)
            producer.init_transactions(TIMEOUT)
            for end in (producer.abort_transaction, producer.commit_transaction):
                message = consumer.poll(TIMEOUT)
                assert message is not None, "a Kafka consumer got no record"
                equal(message.error(), None)
                producer.begin_transaction()
                producer.produce("payments", message.value())
                equal(producer.flush(TIMEOUT), 0)
                end(TIMEOUT)

    async def expire_groups(self) -> None:
        """Stands in for the node's expiry, because no real days pass."""
        async with self.connect() as client:
            for name in self.groups.pop(self.day - GROUP_DAYS, []):
                await client.call("DELETE", f"/v1/groups/{name}")

    async def write_with_known_keys(self) -> list[object]:
        """Sends each kind of write under keys that depend only on the day, and returns the records' positions."""
        async with self.connect() as client:
            responses = [await client.write(*write, f"day-{self.day}-{number}") for number, write in enumerate(self.writes[:10])]
        return [json.loads(response)["records"] for response in responses]
