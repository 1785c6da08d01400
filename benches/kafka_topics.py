#!/usr/bin/env -S python3 -B
"""Measures the readers of uncompressed JSON events of 500 B that a Kafka client has written in batches of 60 kB.

`readers` compares HTTP readers and workers with those of a topic that has the same records from HTTP. `fetch` counts the
instructions of the whole process for a record that a Kafka consumer fetches, and exits with 1 above the limit. It needs Valgrind
and strace. Callgrind counts from start to exit, so a run with fewer fetches is subtracted.
"""

import signal
import struct
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from unittest.mock import patch

from apache_kafka.client import events
from apache_kafka.servers import request, wire
from counts import VALGRIND
from harness import (
    HOST,
    Figures,
    Node,
    Parser,
    compare,
    each_build,
    each_variant,
    free_port,
    scratch,
)
from sockets import Workers

MOST_INSTRUCTIONS = 450
RECORD_BYTES, BATCH_RECORDS, BATCHES = 500, 120, 500
PAGE_RECORDS = 10 * BATCH_RECORDS
RECORDS = BATCH_RECORDS * BATCHES
FETCH_BYTES = 1 << 20
COUNTED_PASSES = 10
TOPIC = "jobs"


def values() -> list[str]:
    return [line[:RECORD_BYTES].ljust(RECORD_BYTES) for line in events().split("\n", BATCH_RECORDS)[:-1]]


@contextmanager
def filled(build: str, writer: str, wrapper: Sequence[str] = ()) -> Iterator[tuple[Node, str]]:
    """A node whose topic has the records, and its address for Kafka clients."""
    address = f"{HOST}:{free_port()}"
    with Node(build, f"--kafka-listen={address}", wrapper=wrapper) as node:
        node.call("PUT", f"/v1/topics/{TOPIC}", {"partitions": 1})
        if writer == "HTTP":
            node.fill(TOPIC, [{"value": it} for it in values()] * BATCHES, batch=BATCH_RECORDS)
        else:
            batch = wire().batch(*((time.time_ns() // 10**6, None, it.encode(), []) for it in values()))
            data = [{"Name": TOPIC, "PartitionData": [{"Index": 0, "Records": batch}]}]
            for _ in range(BATCHES):
                response = request(address, "Produce", 9, Acks=-1, TimeoutMs=60_000, TopicData=data)
                if code := response["Responses"][0]["PartitionResponses"][0]["ErrorCode"]:
                    raise SystemExit(f"a produce request failed with error {code}")
        yield node, address


def fetch_all(address: str, passes: int) -> None:
    connection = wire().Connection(address)
    for _ in range(passes):
        offset = 0
        while offset < RECORDS:
            topics = [{"Topic": TOPIC, "Partitions": [{"Partition": 0, "FetchOffset": offset, "PartitionMaxBytes": FETCH_BYTES}]}]
            # Decoding every record in Python would take minutes.
            with patch.object(wire(), "read_records", bytes):
                response = connection.call("Fetch", 12, MaxBytes=50 * FETCH_BYTES, MinBytes=1, Topics=topics)
            if not (batches := response["Responses"][0]["Partitions"][0]["Records"]):
                raise SystemExit(f"a fetch at {offset} returned no records")
            position = 0
            while position < len(batches):
                base, length, last_delta = struct.unpack_from(">qi11xi", batches, position)
                offset, position = base + last_delta + 1, position + 12 + length


def fetch(build: str) -> Figures:
    def instructions(passes: int) -> int:
        with scratch() as directory:
            profile = directory / "profile"
            with filled(build, "Kafka", [*VALGRIND, "--tool=callgrind", f"--callgrind-out-file={profile}"]) as (node, address):
                fetch_all(address, passes)
                # Valgrind writes its profile when the process exits.
                node.stop(signal.SIGTERM)
            return int(profile.read_text().rsplit("totals:", 1)[1])

    return {"Instructions": (instructions(1 + COUNTED_PASSES) - instructions(1)) / (COUNTED_PASSES * RECORDS)}


def read_all(node: Node, media_type: str) -> None:
    buffer, offset = bytearray(FETCH_BYTES), 0
    while offset < RECORDS:
        path = f"/v1/topics/{TOPIC}/partitions/0/records?from={offset}&limit={PAGE_RECORDS}&max_bytes={FETCH_BYTES}"
        node.api.connection.request("GET", path, headers={"accept": media_type})
        response = node.api.connection.getresponse()
        size = sum(iter(lambda response=response: response.readinto(buffer), 0))
        if response.status != 200 or size < PAGE_RECORDS * RECORD_BYTES:
            raise SystemExit(f"a read from {offset} had status {response.status} and {size} bytes")
        offset += PAGE_RECORDS


def readers(build: str, writer: str, seconds: int) -> Figures:
    with filled(build, writer) as (node, _):

        def drain() -> None:
            node.call("PUT", f"/v1/queues/{TOPIC}", {})
            Workers(node.port, 8, batch=100).take(RECORDS)
            node.call("DELETE", f"/v1/queues/{TOPIC}")

        def rate(work: Callable[[], None]) -> float:
            began, records = time.monotonic(), 0
            while time.monotonic() < began + seconds:
                work()
                records += RECORDS
            return records / (time.monotonic() - began)

        return {
            "JSON pages": rate(lambda: read_all(node, "application/json")),
            "Binary batches": rate(lambda: read_all(node, "application/vnd.pilgrimage.batches")),
            "Jobs, 100 at a time": rate(drain),
        }


def main() -> None:
    args = Parser(__doc__, seconds=2, cases=["readers", "fetch"]).begin()
    if "readers" in args.cases:
        compare("Records/s, by writer", each_variant(args.builds, ["Kafka", "HTTP"], readers, args.seconds), args.rounds)
    if "fetch" in args.cases:
        medians = compare("Per fetched record", each_build(args.builds, fetch), args.rounds)
        counts = {name: it["Instructions"] for name, it in medians.items()}
        sys.exit("\n".join(f"{name}: {count:.0f} is above {MOST_INSTRUCTIONS}" for name, count in counts.items() if count > MOST_INSTRUCTIONS) or 0)


if __name__ == "__main__":
    main()
