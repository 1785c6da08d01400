"""Measures the Python client's batching producer, beside kafka-python through the Kafka listener of the same node.

usage: PYTHONPATH=sdk/python/src "$(.ci/install-tools sdk/python/tests)/venv/bin/python" -B -P benches/python_client.py PILGRIMAGE [--rounds N] [--records N]

The producers take turns. Each sends 100 B records with acks=all and idempotence, with the same linger and batch size, and its clock
stops at the last acknowledgement. The node's data is in the temporary directory, which TMPDIR sets.
Without -P, kafka.py in this directory would hide the package kafka.
"""

import argparse
import asyncio
import os
import statistics
import time

import httpx
from kafka import KafkaProducer
from pilgrimage import AsyncClient, Client
from pilgrimage.testing import Node

TOPIC = "python-bench"
LINGER_MS = 5
BATCH_BYTES = 2**20
VALUE = os.urandom(100)


def synchronous(url: str, keys: list[bytes | None]) -> float:
    with Client(url) as client, client.producer(TOPIC, linger=LINGER_MS / 1000, batch_bytes=BATCH_BYTES) as producer:
        # The first record waits for the connection.
        producer.send(VALUE).result()
        began = time.perf_counter()
        for key in keys:
            producer.send(VALUE, key=key)
        producer.flush()
        return time.perf_counter() - began


async def asynchronous(url: str, keys: list[bytes | None]) -> float:
    async with AsyncClient(url) as client, client.producer(TOPIC, linger=LINGER_MS / 1000, batch_bytes=BATCH_BYTES) as producer:
        await (await producer.send(VALUE))
        began = time.perf_counter()
        for key in keys:
            await producer.send(VALUE, key=key)
        await producer.flush()
        return time.perf_counter() - began


def kafka_python(address: str, keys: list[bytes | None]) -> float:
    settings = {"linger_ms": LINGER_MS, "batch_size": BATCH_BYTES, "max_request_size": 2 * BATCH_BYTES}
    producer = KafkaProducer(bootstrap_servers=address, acks="all", enable_idempotence=True, **settings)
    try:
        producer.send(TOPIC, VALUE).get()
        began = time.perf_counter()
        for key in keys:
            producer.send(TOPIC, VALUE, key=key)
        producer.flush()
        return time.perf_counter() - began
    finally:
        producer.close()


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures the Python client's producer beside kafka-python.")
    parser.add_argument("program", help="a release build of pilgrimage")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--records", type=int, default=200_000, help="of each turn")
    args = parser.parse_args()
    with Node("--kafka-listen=127.0.0.1:0", binary=args.program) as node, Client(node.url) as admin:
        address = httpx.get(f"{node.url}/v1/cluster", trust_env=False).json()["nodes"][0]["kafka_address"]
        producers = {
            "kafka-python": lambda keys: kafka_python(address, keys),
            "Client": lambda keys: synchronous(node.url, keys),
            "AsyncClient": lambda keys: asyncio.run(asynchronous(node.url, keys)),
        }
        for title, partitions, keyed in (("No keys, 1 partition", 1, False), ("1,000 keys, 4 partitions", 4, True)):
            keys = [b"key-%d" % (n % 1000) if keyed else None for n in range(args.records)]
            rates: dict[str, list[float]] = {name: [] for name in producers}
            for number in range(args.rounds):
                for name in reversed(producers) if number % 2 else producers:
                    admin.topics.create(TOPIC, partitions=partitions)
                    rates[name].append(args.records / producers[name](keys))
                    page = httpx.get(f"{node.url}/v1/topics/{TOPIC}/records?from=latest", trust_env=False).json()
                    if page["high_watermark"] != args.records + 1:
                        raise SystemExit(f"{name} stored {page['high_watermark']} of {args.records + 1} records")
                    admin.topics.delete(TOPIC)
            print(f"{title} (goal: a ratio of at least 1)")
            for name, turns in rates.items():
                ratio = statistics.median(ours / base for ours, base in zip(turns, rates["kafka-python"], strict=True))
                print(f"  {name}: {statistics.median(turns):,.0f} records/s ({min(turns):,.0f} to {max(turns):,.0f}), ratio {ratio:.2f}")


if __name__ == "__main__":
    main()
