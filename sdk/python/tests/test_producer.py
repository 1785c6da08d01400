"""The batching producer."""

import asyncio
import json
import threading
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from pilgrimage import (
    AsyncClient,
    Client,
    InvalidError,
    PilgrimageError,
    UnavailableError,
)
from pilgrimage._partitioner import partition_of
from support import TIMEOUT, first_of_each, proxy, serving, values, wait_until


def test_each_record_gets_its_own_position_when_threads_share_a_producer(client, name):
    client.topics.create(name, partitions=3)
    with client.producer(name, batch_bytes=8000, buffer_bytes=20_000) as producer, ThreadPoolExecutor(4) as pool:
        sent = list(pool.map(lambda key: [producer.send(n, key=key) for n in range(300)], "abcd"))
    stored = list(client.read(name))
    for key, deliveries in zip("abcd", sent, strict=True):
        found = [(record.value, (record.partition, record.offset, record.timestamp)) for record in stored if record.key == key]
        assert found == [(n, delivery.result()) for n, delivery in enumerate(deliveries)]


def test_a_batch_leaves_after_its_linger_when_it_is_full_or_on_close(node, name):
    with Client(node.url) as client:
        assert client.producer(name, linger=0.01).send(0).result(TIMEOUT).offset == 0
        producer = client.producer(name, linger="1h", batch_bytes=1000)
        first = producer.send("a" * 600)
        with pytest.raises(TimeoutError):
            first.result(0.1)
        second = producer.send("b" * 600)
        assert first.result(TIMEOUT).offset == 1
    assert second.result(0).offset == 2
    with pytest.raises(RuntimeError, match="closed"):
        producer.send(3)


@pytest.mark.parametrize("loses_responses", [False, True])
def test_bad_records_fail_alone(node, client, name, loses_responses):
    client.topics.create(name, max_record_bytes=2000)
    bad = {0: ("x" * 3000, {}), 5: (5, {"partition": 9}), 6: (json.loads("[" * 200 + "]" * 200), {}), 11: (11, {"timestamp": 1_800_000_000})}
    with proxy(node.url, first_of_each("/records" if loses_responses else "/none")) as url, Client(url) as flaky:
        producer = flaky.producer(name, linger="1h")
        deliveries = [producer.send(value, **options) for value, options in (bad.get(n, (n, {})) for n in range(12))]
        with pytest.raises(PilgrimageError):
            producer.flush()
        producer.flush()
    good = [n for n in range(12) if n not in bad]
    assert values(client, name) == good
    assert [deliveries[n].result().offset for n in good] == list(range(len(good)))
    for n in bad:
        with pytest.raises(PilgrimageError) as raised:
            deliveries[n].result()
        assert not raised.value.retryable


def test_a_batch_that_is_too_large_for_a_proxy_is_split():
    stored = []

    def respond(method, path, headers, body):
        if len(body) > 100:
            return 413, {}, b"too large"
        records = json.loads(body)["records"]
        stored.extend(record["value"] for record in records)
        return 200, {}, json.dumps({"records": [{"partition": 0, "offset": 0, "timestamp": 0}] * len(records)}).encode()

    with serving(respond) as url, Client(url) as client, pytest.raises(InvalidError), client.producer("topic", linger="1h") as producer:
        for value in [*range(10), "x" * 200, *range(10, 20)]:
            producer.send(value)
    assert stored == list(range(20))


def test_when_retries_run_out_the_rest_of_the_buffer_is_not_sent():
    buffered, bodies = threading.Event(), set()

    def hang_up(method, path, headers, body):
        bodies.add(body)
        buffered.wait(TIMEOUT)

    with serving(hang_up) as url, Client(url, retry_for=0.2) as client:
        producer = client.producer("topic", batch_bytes=1)
        deliveries = [producer.send(n) for n in range(3)]
        buffered.set()
        with pytest.raises(UnavailableError):
            producer.close()
    errors = [pytest.raises(UnavailableError, delivery.result).value for delivery in deliveries]
    assert [(error.code, error.outcome) for error in errors] == [("connection_failed", "unknown"), *[("not_sent", "refused")] * 2]
    assert len(bodies) == 1


def test_memory_is_bounded_while_the_node_is_down(pilgrimage_node, caplog):
    buffer_bytes, total, sent = 2**19, 8000, 0
    caplog.set_level("INFO", "pilgrimage")
    with Client(pilgrimage_node.url, retry_for=TIMEOUT) as client, ThreadPoolExecutor(1) as pool:
        client.publish("topic", "before")
        pilgrimage_node.kill()

        def send():
            nonlocal sent
            with client.producer("topic", batch_bytes=2**17, buffer_bytes=buffer_bytes) as producer:
                for n in range(total):
                    producer.send(f"{n:01000}")
                    sent += 1

        tracemalloc.start()
        sending = pool.submit(send)
        try:
            wait_until(lambda: sent > 400 and len(caplog.records) >= 5)
            held, (_, peak) = sent, tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
            pilgrimage_node.start()
        sending.result(TIMEOUT)
        assert held * 1000 <= buffer_bytes and peak < 4 * buffer_bytes
        assert values(client, "topic") == ["before", *(f"{n:01000}" for n in range(total))]


def test_asyncio_keeps_order_under_backpressure_and_a_cancelled_wait_loses_nothing(node, client, name):
    async def main():
        async with AsyncClient(node.url) as client, client.producer(name, buffer_bytes=2000) as producer:
            deliveries = await asyncio.gather(*(producer.send(n) for n in range(200)))
            with suppress(TimeoutError):
                await asyncio.wait_for(deliveries[-1], 0.001)
            return [(await delivery).offset for delivery in deliveries]

    assert asyncio.run(main()) == values(client, name) == list(range(200))


def test_keys_are_hashed_as_the_node_hashes_them(client, http, name):
    client.topics.create(name, partitions=7)
    keys = ["é" * (n % 3) + "k" * n for n in range(140)]
    stored = http.post(f"/v1/topics/{name}/records", json={"records": [{"key": key, "value": 1} for key in keys]}).json()["records"]
    assert [partition_of(key, 7) for key in keys] == [position["partition"] for position in stored]


def test_keys_keep_their_order_and_follow_a_topic_that_grows(client, name):
    client.topics.create(name, partitions=2)
    with client.producer(name, batch_bytes=4000) as producer:
        producer.send(0, key="first").result(TIMEOUT)
        client.topics.alter(name, partitions=5)
        deliveries = [producer.send(n, key=str(n % 20)) for n in range(1000)]
    for key in range(20):
        positions = [delivery.result() for delivery in deliveries[key::20]]
        assert positions == sorted(positions) and {position.partition for position in positions} == {partition_of(str(key), 5)}


def test_every_concurrent_flush_raises_a_failure(node, name):
    async def main():
        async with AsyncClient(node.url) as client:
            producer = client.producer(name, linger="1h")
            await producer.send(1, partition=9)
            # Holding the lock lets both flushes begin before the record fails.
            with producer._outlet.senders.get()._lock:
                flushes = asyncio.gather(producer.flush(), producer.flush(), return_exceptions=True)
                await asyncio.sleep(0)
            return await flushes

    assert [error.code for error in asyncio.run(main())] == ["partition_not_found"] * 2


def test_a_producer_continues_in_a_partition_that_has_forgotten_its_writes(client: Client, name: str) -> None:
    with client.producer(name) as producer:
        for value in range(2):
            client.topics.create(name, partitions=1)
            producer.send(value).result()
            assert [record.value for record in client.read(name)] == [value]
            client.topics.delete(name)
