"""Sends, receives and deletes in batches of ten: over SQS, over our own queue API, and with ElasticMQ, in alternating rounds.

usage: PILGRIMAGE_BIN=PILGRIMAGE python3 -B benches/sqs.py [--rounds N] [--seconds S] [--warmup S] [--connections N] [--bytes N] [--storage DIR]

It needs wrk, a JDK and Maven, and starts both servers on loopback. The node flushes every call, and ElasticMQ keeps its messages
in memory. Requests are unsigned. wrk shares the cores with the servers.
"""

import argparse
import contextlib
import json
import statistics
import sys
import tempfile
from pathlib import Path

sys.path.extend(str(Path(__file__).resolve().parents[1] / it) for it in ("tests/kafka/suites", "tests/sqs"))

from elasticmq_server import ElasticMq
from harness import JVM_TUNING, ROOT, Node, cleanup, run

SIDES = ("sqs", "native", "elasticmq")


def call(url: str, name: str, **fields: object) -> str:
    headers = ["-H", "content-type: application/x-amz-json-1.0", "-H", f"x-amz-target: AmazonSQS.{name}"]
    return run(["curl", "-sS", "--fail-with-body", *headers, "-d", json.dumps(fields), url])


def turn(args: argparse.Namespace, url: str, side: str, number: int) -> tuple[float, float]:
    """Returns the deleted messages per second, and per receive. All sides create their queues alike."""
    queue = json.loads(call(url, "CreateQueue", QueueName=f"{side}-{number}"))["QueueUrl"]
    duration = args.warmup if (side, number) == ("elasticmq", 0) else args.seconds
    load = ["-t1", f"-c{args.connections}", f"-d{duration}", "-s", ROOT / "benches/sqs.lua"]
    report = run(["wrk", *load, url, "--", "native" if side == "native" else "sqs", queue, args.bytes])
    deleted, receives, seconds, errors = map(float, report.split()[-4:])
    if errors or not deleted:
        raise SystemExit(f"{side} failed:\n{report}")
    call(url, "DeleteQueue", QueueUrl=queue)
    return deleted / seconds, deleted / receives


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures SQS batches beside our own queue API and ElasticMQ.")
    parser.add_argument("--rounds", type=int, default=6)
    parser.add_argument("--seconds", type=int, default=3, help="of each turn")
    parser.add_argument("--warmup", type=int, default=60, help="seconds for ElasticMQ's compiler, in a first round that does not count")
    parser.add_argument("--connections", type=int, default=64)
    parser.add_argument("--bytes", type=int, default=100, help="of each body")
    parser.add_argument("--storage", help="a directory on the disk to measure")
    args = parser.parse_args()
    # The options of the tests would deny ElasticMQ its optimising compiler.
    JVM_TUNING[:] = ["-Xms1g", "-Xmx1g", "-XX:+UseG1GC"]
    turns: dict[str, list[tuple[float, float]]] = {side: [] for side in SIDES}
    with tempfile.TemporaryDirectory(dir=args.storage) as root, contextlib.chdir(root), cleanup:
        elasticmq, node = ElasticMq(), Node()
        for number in range(args.rounds + 1):
            for side in SIDES[number % 3 :] + SIDES[: number % 3]:
                turns[side].append(turn(args, (elasticmq if side == "elasticmq" else node).url, side, number))
    for side in SIDES:
        rate, batch = map(statistics.median, zip(*turns[side][1:], strict=True))
        print(f"{side}: {rate:,.0f} messages/s, {batch:.1f} per receive")
    for side in SIDES[1:]:
        ratios = sorted(ours[0] / base[0] for ours, base in zip(turns["sqs"][1:], turns[side][1:], strict=True))
        print(f"sqs / {side}: {statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})")


if __name__ == "__main__":
    main()
