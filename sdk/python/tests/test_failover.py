"""kill -9 of one of three nodes, under a producer and every kind of consumer."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import httpx
import pytest
from pilgrimage import AsyncClient, Client
from pilgrimage._partitioner import partition_of
from pilgrimage.testing import Node
from support import TIMEOUT, running, wait_until

KEYS = 7


def get(node, route):
    return httpx.get(node.url + route, timeout=TIMEOUT).json()


def by_key(numbers):
    return [[n for n in numbers if n % KEYS == key] for key in range(KEYS)]


def cluster(stack):
    nodes = {"one": stack.enter_context(Node("--id=one"))}
    join = [f"--join={nodes['one'].peer_address}", f"--cluster-secret-file={nodes['one'].storage}/cluster.key"]
    nodes |= {name: stack.enter_context(Node(f"--id={name}", *join)) for name in ("two", "three")}
    wait_until(lambda: sum(node["voter"] for node in get(nodes["one"], "/v1/cluster")["nodes"]) == 3)
    return nodes


@pytest.mark.parametrize("in_use", [False, True])
def test_a_partition_without_a_leader_holds_up_no_other(in_use):
    with ExitStack() as stack:
        nodes = cluster(stack)
        client = stack.enter_context(Client([node.url for node in nodes.values()], retry_for=2 * TIMEOUT))
        client.topics.create("in", partitions=3, replication_factor=1, cleanup="compact", min_compaction_lag_ms="1h")
        for partition in range(3):
            client.publish("in", -1, key="first", partition=partition)
        [dead] = [p["partition"] for p in get(nodes["one"], "/v1/topics/in/partitions")["partitions"] if p["leader"] == "three"]
        producer, deliveries = client.producer("in"), []
        if in_use:
            # The producer has then seen every partition healthy, and must still keep them apart.
            for key in range(KEYS):
                producer.send(-1, key=str(key))
            producer.flush()
        nodes["three"].kill()
        healthy = [n for n in range(210) if partition_of(str(n % KEYS), 3) != dead]
        assert 0 < len(healthy) < 210
        try:
            for _ in range(3):
                deliveries += [producer.send(len(deliveries) + n, key=str(n % KEYS)) for n in range(70)]
                wait_until(lambda: all(deliveries[n].done() for n in healthy if n < len(deliveries)))  # noqa: B023
            assert [n for n, delivery in enumerate(deliveries) if delivery.done()] == healthy
        finally:
            nodes["three"].start()
        producer.close()
        assert by_key([record.value for record in client.read("in") if record.value >= 0]) == by_key(range(210))


def test_a_call_returns_while_another_in_its_request_waits_for_a_leader():
    async def main(url, dead):
        async with AsyncClient(url, retry_for=2 * TIMEOUT) as shared:
            calls = [asyncio.create_task(shared.publish("in", n, partition=n)) for n in range(3)]
            stuck = calls.pop(dead)
            await asyncio.gather(*calls)
            assert not stuck.done()
            await asyncio.to_thread(nodes["three"].start)
            await stuck

    with ExitStack() as stack:
        nodes = cluster(stack)
        client = stack.enter_context(Client(nodes["one"].url))
        client.topics.create("in", partitions=3, replication_factor=1)
        for partition in range(3):
            client.publish("in", -1, partition=partition)
        [dead] = [p["partition"] for p in get(nodes["one"], "/v1/topics/in/partitions")["partitions"] if p["leader"] == "three"]
        nodes["three"].kill()
        asyncio.run(main(nodes["one"].url, dead))
        assert sorted(record.value for record in client.read("in")) == [-1, -1, -1, 0, 1, 2]


def test_a_killed_node_loses_and_doubles_nothing():
    with ExitStack() as stack:
        nodes = cluster(stack)
        first = nodes["one"]
        # All clients start on the node that dies, which is the controller and leads a partition.
        urls = [node.url for node in nodes.values()]
        client = stack.enter_context(Client(urls, retry_for=TIMEOUT))
        for topic in ("in", "out"):
            client.topics.create(topic, partitions=3, replication_factor=3, min_insync_replicas=2)
            wait_until(lambda: all(len(p["isr"]) == 3 for p in get(first, f"/v1/topics/{topic}/partitions")["partitions"]))  # noqa: B023
        assert "one" in [partition["leader"] for partition in get(first, "/v1/topics/in/partitions")["partitions"]]
        client.queue("queue").configure(topics=["in"], lock="5s", max_deliveries=100)

        read, worked, consumed, processed, deliveries = [], [], [], [], []
        finish, cancel = threading.Event(), threading.Event()

        def produce():
            with client.producer("in", buffer_bytes=4000) as producer:
                while not finish.is_set():
                    deliveries.append(producer.send(len(deliveries), key=str(len(deliveries) % KEYS)))
                    # Paces the load.
                    time.sleep(0.005)

        async def follow():
            async def collect():
                async with AsyncClient(urls) as reader:
                    async for record in reader.read("in", follow=True):
                        read.append(record.value)

            task = asyncio.create_task(collect())
            await asyncio.to_thread(cancel.wait)
            task.cancel()

        def process(record, transaction):
            transaction.send("out", record.value, key=record.key)
            processed.append(record.value)

        def everyone_has(count):
            return all(len(set(seen)) >= count for seen in (read, worked, consumed, processed))

        with ExitStack() as load:
            pool = load.enter_context(ThreadPoolExecutor(2))
            load.callback(cancel.set)
            load.callback(finish.set)
            producing, following = pool.submit(produce), pool.submit(asyncio.run, follow())
            load.enter_context(running(client.queue("queue").work, lambda message: worked.append(message.value), concurrency=200))
            load.enter_context(running(client.group("consume", "in", session_timeout=6, limit=500).consume, lambda record: consumed.append(record.value)))
            for _ in range(2):
                load.enter_context(running(client.group("process", "in", session_timeout=6, limit=500).process, process))
            wait_until(lambda: everyone_has(100))
            first.kill()
            at_kill = len(deliveries)
            wait_until(lambda: everyone_has(at_kill + 200))
            finish.set()
            producing.result(TIMEOUT)
            wait_until(lambda: everyone_has(len(deliveries)) and len(list(client.read("out"))) >= len(deliveries))
        following.result()

        sent = range(len(deliveries))
        stored = {(record.partition, record.offset): record.value for record in client.read("in")}
        assert stored == {delivery.result()[:2]: n for n, delivery in enumerate(deliveries)}
        assert by_key(stored.values()) == by_key(read) == by_key([record.value for record in client.read("out")]) == by_key(sent)
        assert set(worked) == set(consumed) == set(sent)
