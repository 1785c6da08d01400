"""Runs Kafka's producer performance tool with a commit every 100 ms, against a node and Apache Kafka in alternating rounds.

usage: PILGRIMAGE_BIN=PILGRIMAGE python3 -B benches/kafka_transactions.py [--rounds N] [--records N] [--partitions N] [--storage DIR]

It needs a JDK and Maven, and starts both servers on loopback. Kafka acknowledges records before it flushes them, as a topic with
durability=replicated does. The node's default, fsync, is measured too. The tool shares the cores with the servers.
"""

import argparse
import contextlib
import os
import re
import statistics
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests/kafka/suites"))

from drivers import tool
from harness import JVM_TUNING, Kafka, Node, cleanup, equal, run
from wire import Connection

SIDES = ("kafka", "replicated", "fsync")


def turn(args: argparse.Namespace, server: Kafka | Node, side: str, topic: str) -> tuple[float, float]:
    """Returns the records per second, and the p99 of their latency in milliseconds."""
    admin = Connection(server.address)
    if isinstance(server, Node):
        server.create(topic, args.partitions, durability=side)
    else:
        created = admin.call("CreateTopics", 4, Topics=[{"Name": topic, "NumPartitions": args.partitions, "ReplicationFactor": 1}])
        equal(created["Topics"][0]["ErrorCode"], 0)
    load = f"--topic {topic} --num-records {args.records} --payload-file payload --throughput -1 --command-property batch.size={args.batch_size}"
    report = run(tool("ProducerPerformance", server.address, f"{load} --transactional-id {topic} --transaction-duration-ms 100"))
    if not (figures := re.search(rf"(?m)^{args.records} records sent, ([\d.]+) records/sec.* (\d+) ms 99th", report)):
        raise SystemExit(f"not all records were sent:\n{report}")
    admin.call("DeleteTopics", 4, TopicNames=[topic], TimeoutMs=30_000)
    # The next turn must not pay for what this one left unflushed.
    os.sync()
    return float(figures[1]), float(figures[2])


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures transactional producing beside Apache Kafka.")
    parser.add_argument("--rounds", type=int, default=5, help="after one that warms up the servers")
    parser.add_argument("--records", type=int, default=1_000_000, help="of 1 KiB, in each turn")
    parser.add_argument("--partitions", type=int, default=3)
    parser.add_argument("--batch-size", type=int, default=16384, help="the producer's batch.size")
    parser.add_argument("--storage", help="a directory on the disk to measure")
    args = parser.parse_args()
    # The options of the tests would deny Kafka its optimising compiler.
    JVM_TUNING[:] = ["-Xms1g", "-Xmx1g", "-XX:+UseG1GC"]
    turns: dict[str, list[tuple[float, float]]] = {side: [] for side in SIDES}
    with tempfile.TemporaryDirectory(dir=args.storage) as root, contextlib.chdir(root), cleanup:
        # Without a file, the tool spends its time on random bytes.
        Path("payload").write_text(os.urandom(512).hex())
        kafka, node = Kafka({"log.segment.delete.delay.ms": 0, "log.initial.task.delay.ms": 0}), Node()
        for number in range(args.rounds + 1):
            for side in SIDES[number % 3 :] + SIDES[: number % 3]:
                turns[side].append(turn(args, kafka if side == "kafka" else node, side, f"{side}-{number}"))
    for side in SIDES:
        rate, latency = map(statistics.median, zip(*turns[side][1:], strict=True))
        ratios = sorted(ours[0] / base[0] for ours, base in zip(turns[side][1:], turns["kafka"][1:], strict=True))
        print(f"{side}: {rate:,.0f} records/s, p99 {latency:.0f} ms, ratio {statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})")


if __name__ == "__main__":
    main()
