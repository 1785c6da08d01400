"""Measures the Kafka listener with librdkafka, beside the same node's binary HTTP batches.

usage: "$(.ci/install-tools tests/kafka)/venv/bin/python" -B benches/kafka.py PILGRIMAGE [--only CASE] [--rounds N] [--records N] [--storage DIR]

Each case starts its own node on loopback, and the two protocols take turns. The client shares the cores with the node and
handles each record in Python, so the node's CPU time per record is reported too. Memory is the resident set.
"""

import argparse
import json
import os
import resource
import socket
import statistics
import struct
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from encryption import READS
from memory import SETTLE_SECONDS
from security import BATCHES, node

TOPIC = "kafka-bench"
TIMEOUT = 120
# Batches as large as those of the HTTP side.
LARGE_BATCHES = {"batch.num.messages": 1000, "batch.size": 2**21, "message.max.bytes": 2**21, "queue.buffering.max.messages": 8000}
SINGLE_RECORDS = {"batch.num.messages": 1, "linger.ms": 0, "queue.buffering.max.messages": 1000}
# By default, librdkafka pauses for a second whenever its queue is full.
LARGE_FETCHES = {"fetch.queue.backoff.ms": 1, "max.partition.fetch.bytes": 2**22}
PIPELINED_RECORDS = 20_000
IDLE_CONNECTIONS = 1000
# ApiVersions of version 0 without a client id, after its length.
API_VERSIONS = struct.pack(">ihhih", 10, 18, 0, 1, -1)


class Turn(NamedTuple):
    records_per_second: float
    cpu_seconds_per_record: float


class Node:
    def __init__(self, program: str, url: str) -> None:
        self.program, self.url = program, url
        self.address: str = self.call("GET", "/v1/cluster")["nodes"][0]["kafka_address"]
        if not self.address:
            raise SystemExit("the node has no Kafka address")

    def call(self, method: str, path: str) -> Any:
        request = urllib.request.Request(self.url + path, method=method)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
            return json.loads(response.read() or "null")

    def figure(self, name: str) -> float:
        return self.call("GET", "/v1/node")[name]

    @contextmanager
    def topic(self) -> Iterator[None]:
        self.call("PUT", f"/v1/topics/{TOPIC}")
        yield
        self.call("DELETE", f"/v1/topics/{TOPIC}")

    def timed(self, records: int, work: Callable[[int], None]) -> Turn:
        cpu, began = self.figure("cpu_seconds"), time.perf_counter()
        work(records)
        return Turn(records / (time.perf_counter() - began), (self.figure("cpu_seconds") - cpu) / records)

    def over_http(self, load: list[str], records: int) -> Turn:
        flags = [f"--url={self.url}", f"--records={records}", "--warmup=300ms", "--rounds=1", "--no-baseline", "--output=json"]
        report = json.loads(subprocess.check_output([self.program, "bench", *load, *flags]))
        return Turn(report["rate"]["records_per_second"], report["node"]["cpu_seconds"] / records)

    def write(self, records: int, size: int, settings: dict[str, Any]) -> Turn:
        """Produces with acks=all, and stops the clock at the last acknowledgement."""

        def fail(error: KafkaError, _: Message) -> None:
            raise SystemExit(f"a record was not delivered: {error}")

        producer = Producer({"bootstrap.servers": self.address, "delivery.report.only.error": True, "on_delivery": fail} | settings)
        value = os.urandom(size)

        def send(count: int) -> None:
            while count:
                try:
                    producer.produce(TOPIC, value)
                    count -= 1
                except BufferError:
                    producer.poll(0.001)
            if producer.flush(TIMEOUT):
                raise SystemExit("records were not acknowledged")

        # The first record waits for the connection.
        send(1)
        return self.timed(records, send)

    def read(self, records: int) -> Turn:
        consumer = Consumer({"bootstrap.servers": self.address, "group.id": TOPIC, "enable.auto.commit": False} | LARGE_FETCHES)
        # Connects without fetching.
        consumer.get_watermark_offsets(TopicPartition(TOPIC, 0), TIMEOUT)

        def receive(count: int) -> None:
            consumer.assign([TopicPartition(TOPIC, 0, 0)])
            while count:
                messages = consumer.consume(min(count, 1000), TIMEOUT)
                if not messages or messages[-1].error():
                    raise SystemExit(f"{count} records did not arrive")
                count -= len(messages)

        turn = self.timed(records, receive)
        consumer.close()
        return turn


def compare(title: str, rounds: int, http: Callable[[], Turn], kafka: Callable[[], Turn]) -> None:
    turns: list[list[Turn]] = [[], []]
    for number in range(rounds):
        for side in (number % 2, 1 - number % 2):
            turns[side].append((http, kafka)[side]())
    ratios = [ours.records_per_second / base.records_per_second for base, ours in zip(*turns, strict=True)]
    low, median, high = statistics.quantiles(ratios, n=4)
    rates = [statistics.median(turn.records_per_second for turn in side) for side in turns]
    cpu = [1e6 * statistics.median(turn.cpu_seconds_per_record for turn in side) for side in turns]
    print(f"{title}: HTTP {rates[0]:,.0f}, Kafka {rates[1]:,.0f} records/s, ratio {median:.2f} (quartiles {low:.2f}, {high:.2f})")
    print(f"  the node's CPU time per record: HTTP {cpu[0]:.2f} µs, Kafka {cpu[1]:.2f} µs")


def produce(args: argparse.Namespace, target: Node) -> None:
    def kafka() -> Turn:
        with target.topic():
            return target.write(args.records, 1024, LARGE_BATCHES)

    compare("Produce, 1 KiB (goal: 0.85)", args.rounds, lambda: target.over_http(BATCHES, args.records), kafka)


def fetch(args: argparse.Namespace, target: Node) -> None:
    def kafka() -> Turn:
        with target.topic():
            target.write(args.records, 1024, LARGE_BATCHES)
            return target.read(args.records)

    compare("Fetch, 1 KiB (goal: 0.60)", args.rounds, lambda: target.over_http(READS, args.records), kafka)


def pipelined(_: argparse.Namespace, target: Node) -> None:
    for in_flight, records in ((1, PIPELINED_RECORDS // 10), (5, PIPELINED_RECORDS), (100, PIPELINED_RECORDS)):
        with target.topic():
            before = target.figure("fsyncs")
            turn = target.write(records, 100, SINGLE_RECORDS | {"max.in.flight": in_flight})
            shared = records / (target.figure("fsyncs") - before)
        print(f"Single records on one connection, {in_flight} in flight: {turn.records_per_second:,.0f} records/s, {shared:.1f} per flush")


def idle(_: argparse.Namespace, target: Node) -> None:
    host, port = target.address.rsplit(":", 1)
    time.sleep(SETTLE_SECONDS)
    before = target.figure("memory")
    with ExitStack() as stack:
        connections = [stack.enter_context(socket.create_connection((host, int(port)), TIMEOUT)) for _ in range(IDLE_CONNECTIONS)]

        def use_each() -> None:
            for connection in connections:
                connection.sendall(API_VERSIONS)
                length = connection.recv(4, socket.MSG_WAITALL)
                if len(length) != 4:
                    raise SystemExit("the node closed a connection; is the limit of open files high enough?")
                connection.recv(int.from_bytes(length, "big"), socket.MSG_WAITALL)

        # A connection that has been used may hold buffers that a new one does not.
        use_each()
        time.sleep(SETTLE_SECONDS)
        added = (target.figure("memory") - before) / 2**20
        # Fails if the node closed some before the measurement.
        use_each()
    print(f"{IDLE_CONNECTIONS:,} idle connections (goal: at most 40 MiB): {added:.1f} MiB")


def main() -> None:
    cases = {case.__name__: case for case in (produce, fetch, pipelined, idle)}
    parser = argparse.ArgumentParser(description="Measures the Kafka listener beside binary HTTP batches.")
    parser.add_argument("program", help="a release build of pilgrimage")
    parser.add_argument("--only", choices=cases, action="append", help="run this case; may be repeated")
    parser.add_argument("--rounds", type=int, default=9, help="at least 2")
    parser.add_argument("--records", type=int, default=500_000, help="of each turn that produces or fetches batches")
    parser.add_argument("--storage", help="a directory on the disk to measure")
    args = parser.parse_args()
    _, open_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (open_files, open_files))
    with tempfile.TemporaryDirectory(dir=args.storage) as root:
        for name in args.only or cases:
            with node(args.program, Path(root) / name, "--kafka-listen=127.0.0.1:0") as url:
                cases[name](args, Node(args.program, url))


if __name__ == "__main__":
    main()
