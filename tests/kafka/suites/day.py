"""An operator's day on a cluster with racks. Each client reads throughout, once with a rack and once without, in a group of its own.

pinned  Has its leader on node one and a follower in the consumers' rack. Its leader epoch stays the same while that follower
        fails: a new epoch would send every client back to the leader, and so hide a stall.
spread  Is left to the rebalancer.
single  Has its only replicas on node two, and so has no leader while that node is down.
"""

import secrets
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

from drivers import Load, command, mark_ends, metric
from harness import BINARY, ENVIRONMENT, Cluster, Node, Process, main, wait_for

CLIENTS = ("java", "franz-go", "sarama", "kafkajs", "kafka-python", "confluent-kafka", "librdkafka2.6")
# The clients that a node sends to a follower by default.
REDIRECTED = ("java", "confluent-kafka", "librdkafka2.6")
RACKS = {"one": "a", "two": "b", "three": "near", "four": "near"}
TOPICS = ("pinned", "spread", "single")
# In seconds. kafkajs retries a former coordinator for up to 30 s; clients leave a follower by themselves only after 300 s.
CATCH_UP_TIMEOUT = 90


class Day:
    def __init__(self) -> None:
        self.cluster = Cluster(racks=RACKS)
        self.node = self.cluster.node
        self.node.create("pinned")
        self.node.create("spread", 4)
        self.node.create("single", 3, replication_factor=1, min_insync_replicas=1)
        self.place("pinned", "one", "two", "three")
        self.place("single", "two")
        self.loads = [Load(self.cluster.address, topic, 1) for topic in TOPICS]
        self.consumers = [self.consumer(client, rack) for client in CLIENTS for rack in ("", "near")]
        self.trimmed: set[str] = set()

    def consumer(self, client: str, rack: str) -> Process:
        name = f"{client}-{rack or 'anywhere'}"
        settings = {"group.id": name, "client.rack": rack} | ({"tuned": "false"} if client == "kafkajs" else {})
        return Process(name, command(client, "consume", self.cluster.address, ",".join(TOPICS), settings))

    def partitions(self) -> list[dict]:
        return [it for topic in (*TOPICS, "__groups") for it in self.node.partitions(topic)]

    def pinned(self) -> dict:
        return self.node.partitions("pinned")[0]

    def operate(self, *arguments: object) -> None:
        """Retries a command, which can conflict with the rebalancer."""
        words = [BINARY, "--url", self.node.url, *map(str, arguments)]
        wait_for(f"the command {arguments}", lambda: subprocess.call(words, stdout=subprocess.DEVNULL, env=ENVIRONMENT) == 0, 1)

    def place(self, topic: str, *nodes: str) -> None:
        for partition in range(len(self.node.partitions(topic))):
            self.operate("cluster", "reassign", topic, partition, *nodes)
        wait_for(f"{topic} on {nodes}", lambda: all(set(it["isr"]) == set(it["replicas"]) == set(nodes) for it in self.node.partitions(topic)))
        for it in self.node.partitions(topic):
            if it.get("leader") != nodes[0]:
                self.operate("cluster", "lead", topic, it["partition"], nodes[0])

    def settle(self) -> None:
        wait_for("all replicas to be in sync", lambda: all(it.get("leader") and set(it["isr"]) == set(it["replicas"]) for it in self.partitions()), 0.5)

    def all_read(self, step: str, values: set[str]) -> None:
        began, missing = time.monotonic(), dict.fromkeys(self.consumers, values)

        def is_done() -> bool:
            nonlocal missing
            last, elapsed = next(iter(missing)), time.monotonic() - began
            missing = {it: rest for it in missing if (rest := values.difference(it.lines()))}
            if not missing:
                print(f"{step}: the last consumer, {last.name}, caught up in {elapsed:.0f} s")
            return not missing or elapsed > CATCH_UP_TIMEOUT

        wait_for("the consumers", is_done, 0.5)
        assert not missing, f"{step}:" + "".join(f"\n{it.name} lacks {len(rest)} records: {sorted(rest)!r:.200}" for it, rest in missing.items())

    def check(self, step: str) -> None:
        """Every consumer reaches the end of every partition, and has all records that were acknowledged and not trimmed."""
        written = set().union(*(it.acknowledged() for it in self.loads), *(mark_ends(self.node, topic) for topic in TOPICS))
        self.all_read(step, written - self.trimmed)

    def serves_its_rack(self, follower: Node) -> bool:
        """Counts the follower's readers by the bytes that it sends for one large record."""
        value, before = secrets.token_urlsafe(200_000), metric(follower, "pilgrimage_kafka_sent_bytes_total")
        self.node.append("pinned", [{"value": value}])
        self.all_read("a large record", {value})
        return metric(follower, "pilgrimage_kafka_sent_bytes_total") - before >= len(REDIRECTED) * len(value)

    @contextmanager
    def reading_from(self, follower: Node, step: str, keeps_epoch: bool = True) -> Iterator[None]:
        """A step that begins with consumers on the follower of `pinned`."""
        self.settle()
        wait_for(f"consumers on node {follower.name}", lambda: self.serves_its_rack(follower), 3)
        epoch = self.pinned()["leader_epoch"]
        yield
        self.check(step)
        assert not keeps_epoch or self.pinned()["leader_epoch"] == epoch, f"{step}: the leader epoch has changed"

    def trim(self) -> None:
        """Deletes the offset of every consumer."""
        with ExitStack() as pauses:
            for it in self.consumers:
                pauses.enter_context(it.paused())
            # The first records still reach the consumers, in the responses to fetches that were waiting.
            end = self.pinned()["high_watermark"] + 4
            wait_for("unread records", lambda: self.pinned()["high_watermark"] > end)
            self.trimmed |= {it["value"] for it in self.node.records("pinned") if it["offset"] < end}
            self.operate("topic", "trim", "pinned", "--partition", 0, "--before", end)

    def restart(self, node: Node, end: Callable[[Node], None], step: str) -> None:
        """Keeps the node down until it leads nothing."""
        self.settle()
        end(node)
        other = next(it for it in self.cluster.nodes if it is not node)
        wait_for("the loss of its leaderships", lambda: all(it.get("leader") != node.name for topic in TOPICS for it in other.partitions(topic)))
        node.start()
        self.check(step)


def no_consumer_stalls() -> None:
    day = Day()
    one, two, three = day.cluster.nodes
    day.check("the consumers start")
    with day.reading_from(three, "the follower stops"):
        three.stop()
    three.start()
    with day.reading_from(three, "the follower is killed"):
        three.kill()
    three.start()
    with day.reading_from(three, "the topic is trimmed"):
        day.trim()

    day.restart(two, Node.stop, "the only replica restarts")
    day.restart(two, Node.kill, "the only replica is killed")

    with day.reading_from(three, "a node is added"):
        four = day.cluster.add("four")
        wait_for("replicas on the new node", lambda: any("four" in it["isr"] for it in day.partitions()), 0.5)
    with day.reading_from(three, "the follower loses its replica", keeps_epoch=False):
        day.place("pinned", "one", "two", "four")
    with day.reading_from(four, "the follower is drained", keeps_epoch=False):
        day.operate("node", "drain", "four")
        wait_for("an empty node", lambda: all("four" not in it["replicas"] for it in day.partitions()), 0.5)
    with day.reading_from(three, "the drained node is removed"):
        four.stop()
        day.operate("node", "remove", "four")

    day.restart(one, Node.stop, "the leader restarts")
    day.settle()
    day.restart(day.cluster.leader("pinned"), Node.kill, "the leader is killed")
    for it in day.consumers:
        it.finish()


if __name__ == "__main__":
    main(no_consumer_stalls)
