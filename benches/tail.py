"""Shows what the slowest 1% of writes wait for, on one node at a fixed rate.

usage: "$(.ci/install-tools tests/kafka)/venv/bin/python" -B benches/tail.py PILGRIMAGE... [OPTIONS]

librdkafka sends records of 500 B in full batches, and strace notes the node's calls that wait for the disk. Each slow write is
put down to the first of CAUSES that it overlaps. Before the node starts, a bare probe flushes as often on the same disk.
"""

import argparse
import bisect
import itertools
import os
import random
import re
import shutil
import statistics
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from confluent_kafka import KafkaError, Message, Producer
from schemas import start

RECORD_BYTES = 500
# The records of one batch, which goes to a random partition.
BATCH = 30
WARMUP_SECONDS = 2
JOURNAL_BYTES = 16 * 2**20
CAUSES = ["segment roll", "preallocation", "journal checkpoint", "a log's own flush", "slow flush of the journal"]
CALL = re.compile(r"(\d+) +([\d.]+) (\w+)\((?:\d+<|\")([^>\"]*)")
DURATION = re.compile(r"(\d+) .* <([\d.]+)>$")


class Span(NamedTuple):
    start: float
    end: float

    def milliseconds(self) -> float:
        return 1e3 * (self.end - self.start)


class Call(NamedTuple):
    thread: str
    name: str
    path: str
    span: Span


def ticks(args: argparse.Namespace, seconds: float) -> Iterator[None]:
    """One for each batch. Those that are late follow at once."""
    began, interval = time.monotonic(), BATCH / args.rate
    for number in range(int(seconds / interval)):
        time.sleep(max(0, began + number * interval - time.monotonic()))
        yield


def probe(args: argparse.Namespace, directory: Path) -> list[Span]:
    """Overwrites and flushes a batch's bytes, as the journal does."""
    spans, block = [], os.urandom(BATCH * RECORD_BYTES)
    with (directory / "probe").open("wb", buffering=0) as file:
        for _ in range(JOURNAL_BYTES // len(block) + 1):
            file.write(block)
        os.sync()
        for number, _ in enumerate(ticks(args, args.seconds / 4)):
            began = time.time()
            os.pwrite(file.fileno(), block, number * len(block) % JOURNAL_BYTES)
            os.fdatasync(file.fileno())
            spans.append(Span(began, time.time()))
    return spans


def write(args: argparse.Namespace, address: str) -> list[Span]:
    """The time from each batch's last record to its acknowledgement."""
    producer = Producer({"bootstrap.servers": address, "enable.idempotence": True, "batch.num.messages": BATCH, "linger.ms": 1, "log_level": 0})
    spans, errors, value, done = [], [], os.urandom(RECORD_BYTES), threading.Event()

    def on_delivery(sent: float, error: KafkaError | None, _: Message) -> None:
        spans.append(Span(sent, time.time()))
        errors.extend([error] if error else [])

    def poll() -> None:
        while not done.is_set():
            producer.poll(0.1)

    threading.Thread(target=poll, daemon=True).start()
    measured_from = time.time() + WARMUP_SECONDS
    for _ in ticks(args, WARMUP_SECONDS + args.seconds):
        partition = random.randrange(args.partitions)
        for _ in range(BATCH - 1):
            producer.produce("tail", value, partition=partition)
        producer.produce("tail", value, partition=partition, on_delivery=partial(on_delivery, time.time()))
    unacknowledged = producer.flush(30)
    done.set()
    if unacknowledged or errors:
        raise SystemExit(f"some writes were not acknowledged: {errors[:1]}")
    return [span for span in spans if measured_from < span.start]


def parse(trace: str) -> Iterator[Call]:
    """strace prints the end of a call on a line of its own if another thread has interrupted it."""
    begun = {}
    for line in trace.splitlines():
        if call := CALL.match(line):
            begun[call[1]] = call
        if (end := DURATION.match(line)) and (call := begun.pop(end[1], None)):
            yield Call(call[1], call[3], call[4], Span(float(call[2]), float(call[2]) + float(end[2])))


def causes(calls: list[Call], slow_ms: float) -> dict[str, list[Span]]:
    """A segment's flush belongs to a checkpoint unless its thread is one of those that append."""
    appenders = {call.thread for call in calls if call.name == "fallocate"}
    previous: dict[str, str] = {}
    found: dict[str, list[Span]] = {cause: [] for cause in CAUSES}
    for call in calls:
        is_journal, before = call.path.endswith((".journal", "/journal")), previous.get(call.path)
        previous[call.path] = call.name
        if is_journal and call.name == "fdatasync":
            cause = CAUSES[4] if slow_ms < call.span.milliseconds() else None
        elif is_journal:
            cause = CAUSES[2]
        elif "/topics/" not in call.path:
            cause = None
        elif call.name in ("ftruncate", "fsync"):
            cause = CAUSES[0]
        elif call.thread not in appenders:
            cause = CAUSES[2]
        else:
            cause = CAUSES[1] if "fallocate" in (call.name, before) else CAUSES[3]
        if cause:
            found[cause].append(call.span)
    return found


def overlapping(writes: list[Span], spans: list[Span], least_ms: float) -> set[Span]:
    """The writes that share so much time with the spans."""
    spans = sorted(spans)
    reach = list(itertools.accumulate((span.end for span in spans), max))

    def shared_ms(write: Span) -> float:
        near = spans[bisect.bisect(reach, write.start) : bisect.bisect(spans, Span(write.end, 0))]
        return sum(max(0, Span(max(write.start, it.start), min(write.end, it.end)).milliseconds()) for it in near)

    return {write for write in writes if least_ms <= shared_ms(write)}


def percentiles(spans: list[Span]) -> tuple[float, float, float]:
    cuts = statistics.quantiles((span.milliseconds() for span in spans), n=1000, method="inclusive")
    return cuts[499], cuts[989], cuts[998]


def turn(args: argparse.Namespace, program: str, directory: Path) -> str:
    bare, trace = probe(args, directory), directory / "trace"
    strace = ("strace", "-D", "-f", "--seccomp-bpf", "-ttt", "-T", "-y", f"-o{trace}", "-etrace=fdatasync,fsync,fallocate,ftruncate,unlink")
    with start(program, directory / "tail", "--kafka-listen=127.0.0.1:0", wrapper=strace) as node:
        node.call("PUT", "/v1/topics/tail", {"partitions": args.partitions} | ({"segment_bytes": args.segment_bytes} if args.segment_bytes else {}))
        writes = write(args, node.call("GET", "/v1/cluster")["nodes"][0]["kafka_address"])
    if args.keep:
        shutil.copy(trace, args.keep)
        Path(f"{args.keep}.writes").write_text("".join(f"{it.start:.4f} {it.milliseconds():.1f}\n" for it in writes))
    p50, p99, _ = percentiles(writes)
    # A cause counts if it can explain half of what such a write takes longer.
    least_ms = (p99 - p50) / 2
    slow, counts = {it for it in writes if p99 <= it.milliseconds()}, Counter[str]()
    total = len(slow)
    for cause, spans in causes(list(parse(trace.read_text())), least_ms).items():
        explained = overlapping(list(slow), spans, least_ms)
        counts[cause], slow = len(explained), slow - explained
    times = [" / ".join(f"{it:.1f}" for it in percentiles(spans)) for spans in (writes, bare)]
    shares = [f"{count / total:.0%}" for count in (*(counts[cause] for cause in CAUSES), len(slow))]
    return f"| {' | '.join([Path(program).name, *times, *shares])} |"


def main() -> None:
    parser = argparse.ArgumentParser(description="Shows what the slowest 1% of writes wait for.")
    parser.add_argument("programs", nargs="+", metavar="PILGRIMAGE", help="release builds, which take turns")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=20, help="of each turn")
    parser.add_argument("--rate", type=int, default=10_000, help="records a second")
    parser.add_argument("--partitions", type=int, default=12)
    parser.add_argument("--segment-bytes", type=int, help="a small size makes segments roll")
    parser.add_argument("--storage", metavar="DIR", help="a directory on the disk to measure")
    parser.add_argument("--keep", metavar="FILE", help="keeps the last turn's trace there, and its writes in FILE.writes")
    args = parser.parse_args()
    if min(args.rounds, args.seconds, args.partitions) < 1 or args.rate * args.seconds < 100 * BATCH:
        parser.error(f"--rounds, --seconds and --partitions must be at least 1, and a turn needs {100 * BATCH} records")
    for program in ["strace", *args.programs]:
        if not shutil.which(program):
            parser.error(f"cannot find the program {program}")
    header = ["Build", "Writes: p50 / p99 / p99.9, ms", "Bare flushes, ms", *(cause.capitalize() for cause in CAUSES), "None of these"]
    print(f"| {' | '.join(header)} |\n|{'---|' * len(header)}", flush=True)
    for _, program in itertools.product(range(args.rounds), args.programs):
        with tempfile.TemporaryDirectory(dir=args.storage) as directory:
            print(turn(args, program, Path(directory)), flush=True)


if __name__ == "__main__":
    main()
