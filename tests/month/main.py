"""Plays a month of ordinary use on a node with 256 MiB, as fast as it can. No real days pass, so nothing expires by age."""

import argparse
import asyncio
import re
import socket
import sys
import time
from pathlib import Path

import harness
from harness import PASSWORD, TIMEOUT, Node, equal, wait_for
from traffic import PARTITIONS, Traffic
from verdict import Day, evaluate

# All memory is in MiB.
LIMIT = 256
PLANTED_DAILY_LEAK = 0.5
IDLE_SAMPLES = 20
SAMPLE_SECONDS = 0.05
# Only for the deadline of a day.
MIN_WRITES_PER_SECOND = 50
# Steps of the protocol, and no refusals.
ORDINARY_KAFKA_ERRORS = {"MEMBER_ID_REQUIRED", "CONCURRENT_TRANSACTIONS"}


def live_heap(leak: float = 0) -> float:
    """Makes the node leak that much, and returns what it has allocated and not freed."""
    assert Path("heap.sock").exists(), "build the binary with --features heap-probe"
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(TIMEOUT)
        probe.connect("heap.sock")
        probe.sendall(int(leak * 2**20).to_bytes(4, "big"))
        with probe.makefile() as response:
            return int(response.read()) / 2**20


def anonymous_memory(node: Node) -> float:
    found = re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())
    assert found, f"the node has ended:\n{node.log()[-2000:]}"
    return int(found[1]) / 1024


async def play(traffic: Traffic, day: int, writes: int) -> Day:
    """Prints the day's figures, also if a request was refused."""
    node, began, peak = traffic.node, time.monotonic(), 0.0
    playing = asyncio.create_task(traffic.play(day, writes))
    while not playing.done():
        await asyncio.wait([playing], timeout=SAMPLE_SECONDS)
        peak = max(peak, anonymous_memory(node))
    async with traffic.connect() as client:
        samples = []
        for _ in range(IDLE_SAMPLES):
            samples.append((live_heap(), (await client.call("GET", "/v1/cluster/memory"))["nodes"][0]))
            await asyncio.sleep(SAMPLE_SECONDS)
        topics = [await client.call("GET", f"/v1/topics/{topic}/partitions") for topic in PARTITIONS]
        metrics = (await client.body(await client.begin("GET", "/metrics"))).decode()
    stored = sum(it["high_watermark"] for topic in topics for it in topic["partitions"])
    # The smallest sample has the fewest buffers of background tasks.
    live, account = min(samples, key=lambda it: it[0])
    budgets = {it["name"]: it["used"] / 2**20 for it in account["parts"] if it["unit"] == "bytes"}
    figures = Day(live, samples[0][1]["resident"] / 2**20, sum(budgets.values()))
    largest = ", ".join(f"{name} {used:.1f}" for name, used in budgets.items() if used >= 0.1)
    print(f"{day:3} {time.monotonic() - began:8.1f} {stored:11,} {peak:6.1f} {figures.resident:9.1f} {live:7.2f} {figures.budgets:8.2f}  {largest}")
    await playing
    assert peak < LIMIT, f"the node took {peak:.0f} MiB of {LIMIT}"
    # librdkafka retries silently, so only the node knows of its refusals.
    errors = set(re.findall(r'^pilgrimage_kafka_errors_total\{.*error="(\w+)"', metrics, re.MULTILINE))
    assert errors <= ORDINARY_KAFKA_ERRORS, f"Kafka requests were refused with {errors - ORDINARY_KAFKA_ERRORS}"
    return figures


async def restart(traffic: Traffic, gracefully: bool) -> None:
    node, positions = traffic.node, await traffic.write_with_known_keys()
    if gracefully:
        node.process.terminate()
        equal(node.process.wait(TIMEOUT), 0)
    else:
        node.kill()
    node.start()
    wait_for("readiness", lambda: node.get("/readyz") is not None)
    assert await traffic.write_with_known_keys() == positions, "a retry after a restart was not deduplicated"
    print(f"Restarted after {'a graceful shutdown' if gracefully else 'kill -9'}; recent keys are still deduplicated.")


async def month(length: int, writes: int) -> None:
    Path("password").write_text(PASSWORD)
    harness.ENVIRONMENT["HEAP_PROBE_DIR"] = "."
    traffic = Traffic(Node("one", "--memory-limit", f"{LIMIT}MiB", "--auth", "--admin-password-file", "password"))
    measured, corrected, planted, third = [], [], 0.0, length // 3
    print(f"From day {length - third + 1} to day {length}, the live heap includes a planted leak of {PLANTED_DAILY_LEAK} MiB a day.")
    print("day  seconds     records   peak  resident    live  budgets  (MiB)")
    deadline = TIMEOUT + writes / MIN_WRITES_PER_SECOND
    for day in range(1, length + 1):
        leak = PLANTED_DAILY_LEAK if day > length - third else 0
        live_heap(leak)
        planted += leak
        figures = await asyncio.wait_for(play(traffic, day, writes), deadline)
        measured.append(figures)
        # The heap is counted to the byte, so this is the same day without the leak.
        corrected.append(figures._replace(live=figures.live - planted))
        # One process plays the last two thirds, since a restart would hide a leak.
        if day in (third // 2, third):
            await asyncio.wait_for(restart(traffic, gracefully=day == third), 2 * TIMEOUT)
    verdict, control = evaluate(corrected), evaluate(measured).leak
    print("The last third without the planted leak:", *verdict, "With the planted leak, which must fail:", control, sep="\n")
    # An extra day tries the full store after a crash.
    await asyncio.wait_for(restart(traffic, gracefully=False), 2 * TIMEOUT)
    await asyncio.wait_for(play(traffic, length + 1, writes), deadline)
    assert all(check.passes for check in verdict), "memory does not level off within its limits"
    assert not control.passes, "the planted leak went unnoticed"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="tests/month/run", description=__doc__)
    # Memory grows quickly for the first 560,000 writes, so a shorter run may fail the check of growth.
    parser.add_argument("--days", type=int, default=36, help="at least 6 (default: %(default)s)")
    parser.add_argument("--writes", type=int, default=28_000, help="HTTP write requests a day, which also scales the other clients (default: %(default)s)")
    options = parser.parse_args()
    if options.days < 6 or options.writes < 10:
        parser.error("a run needs at least 6 days of 10 writes")
    # The harness would take the options for names of cases.
    del sys.argv[1:]
    harness.main(month=lambda: asyncio.run(month(options.days, options.writes)))
