"""Looks for the anomalies of Jepsen's reports in a history of random transactions, while nodes and workers are killed and paused.

The reports are https://jepsen.io/analyses/redpanda-21.10.1 and https://jepsen.io/analyses/bufstream-0.1.0.
workers/history.py writes the history. It is compared with the topic as HTTP shows it in the end.
"""

import json
import os
import random
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from drivers import coordinator, script, words
from harness import Cluster, Process, equal, main, wait_for

PARTITIONS = 4
# The value at each partition and offset.
Log = dict[tuple[int, int], str]


def anomalies(events: list[Any], log: Log) -> Iterator[tuple[str, object]]:
    stored, places, committing, offsets = Counter(log.values()), dict(log), set(), {}
    written = {name: rest[0] for kind, name, *rest in events if kind == "began"}
    visible = {name for name, values in written.items() if any(it in stored for it in values)}
    last_visible, polled = defaultdict(int), defaultdict(list)
    for kind, name, *rest in events:
        if kind in ("sent", "read") and places.setdefault((rest[0], rest[1]), name) != name:
            yield "inconsistent offset", name
        match kind:
            case "began":
                worker, number = name.split()
                offsets[name] = last_visible[worker]
                if name in visible:
                    last_visible[worker] = int(number)
            case "offset" if rest[0] != offsets[name]:
                yield "group offset of another than the last committed transaction", (name, rest[0])
            case "sent" if name in stored and log.get((rest[0], rest[1])) != name:
                yield "inconsistent offset", name
            case "committing":
                committing.add(name)
            case "committed" if name not in visible:
                yield "lost write", name
            case "aborted" if name in visible:
                yield "aborted read", name
            case "read":
                polled[rest[2], rest[0]].append(rest[1])
                # Every circular information flow contains such a read.
                if name != "end" and name.split("/")[0] not in committing:
                    yield "read before the commit", name
    yield from (("aborted read", name) for name in visible - committing)
    yield from (("torn transaction", name) for name in visible if not all(it in stored for it in written[name]))
    yield from (("duplicate", value) for value, count in stored.items() if count > 1 and value != "end")
    for (reader, partition), found in polled.items():
        if found != sorted(offset for its, offset in log if its == partition)[: len(found)]:
            yield "polls that differ from the log", (reader, partition)


def each_anomaly_is_recognised() -> None:
    began, committing, whole = ["began", "a 1", ["a 1/0", "a 1/1"]], ["committing", "a 1"], {(0, 0): "a 1/0", (0, 1): "a 1/1"}
    for expected, events, log in (
        ("lost write", [committing, ["committed", "a 1"]], {}),
        ("aborted read", [], whole),
        ("aborted read", [committing, ["aborted", "a 1"]], whole),
        ("torn transaction", [committing], {(0, 0): "a 1/0"}),
        ("duplicate", [committing], whole | {(0, 2): "a 1/1"}),
        ("inconsistent offset", [["sent", "a 1/1", 0, 0], committing], whole),
        ("read before the commit", [["read", "a 1/0", 0, 0, 7], committing], whole),
        ("polls that differ from the log", [committing, ["read", "a 1/1", 0, 1, 7]], whole),
        ("group offset of another than the last committed transaction", [["began", "a 2", []], ["offset", "a 2", 1]], {}),
    ):
        equal({kind for kind, _ in anomalies([began, *events], log)}, {expected})


def history(start: int = 0) -> list[Any]:
    return [json.loads(line) for line in Path("history").read_text().split("\n")[start:-1]]


def random_transactions_show_no_anomaly() -> None:
    cluster, workers = Cluster(), []
    cluster.node.create("log", PARTITIONS)
    Path("history").touch()
    for name, level in {"a": "read_committed", "b": "read_committed", "c": "read_uncommitted"}.items():
        settings = {"transactional.id": name, "group.id": name, "isolation.level": level, "transaction.timeout.ms": 10_000}
        workers.append(Process(name, [*script("history.py"), *words(cluster.address, settings | {"reconnect.backoff.max.ms": 1000})]))

    def progress(paused: Process | None = None) -> None:
        """Nobody is stuck: each worker commits new transactions, and reads them in every partition."""
        start = len(history())

        def has_progressed(worker: Process) -> bool:
            events = history(start)
            values = {value for it in events if it[0] == "began" and it[1].split()[0] == worker.name for value in it[2]}
            return len({it[2] for it in events if it[0] == "read" and it[1] in values and it[4] == worker.process.pid}) == PARTITIONS

        for worker in set(workers) - {paused}:
            worker.wait_for(f"the progress of {worker.name}", lambda worker=worker: has_progressed(worker))

    faults = ["kill a node", "pause a node", "kill all nodes", "kill a worker", "pause a worker"] * int(os.environ.get("FAULT_ROUNDS", 3))
    for fault in random.sample(faults, len(faults)):
        progress()
        worker = random.choice(workers)
        node = coordinator(cluster, worker.name, is_transaction=random.random() < 0.7)
        print(f"{fault} (node {node.name}, worker {worker.name})")
        match fault:
            case "kill a node":
                with cluster.killed(node):
                    progress()
            case "pause a node":
                cluster.pause_until_replaced(node, progress if random.random() < 0.5 else None)
            case "kill all nodes":
                # `Node.start` would wait for a quorum.
                for step in (Process.kill, Process.start):
                    for node in cluster.nodes:
                        step(node)
            case "kill a worker":
                worker.kill()
                worker.start()
            case "pause a worker":
                with worker.paused():
                    progress(worker)
    progress()
    Path("stop").touch()
    wait_for("the last transactions", lambda: all("stopped" in worker.lines() for worker in workers))
    cluster.node.append("log", [{"partition": it, "value": "end"} for it in range(PARTITIONS)])
    wait_for("every reader to reach the end", lambda: len({(it[2], it[4]) for it in history() if it[1] == "end"}) == PARTITIONS * len(workers), 1)
    events, records = history(), wait_for("the log", lambda: cluster.node.records("log"))
    print(dict(counts := Counter(kind for kind, *_ in events)))
    assert counts["offset"] and counts["began"] > counts["committing"], "the history lacks offsets or aborts"
    equal(list(anomalies(events, {(it["partition"], it["offset"]): it["value"] for it in records})), [])


main(each_anomaly_is_recognised, random_transactions_show_no_anomaly)
