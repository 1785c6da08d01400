"""Plays a month of ordinary use on a node with 256 MiB, as fast as it can. No real days pass, so nothing expires by age."""

import argparse
import asyncio
import re
import sys
import time
from pathlib import Path
from statistics import median
from typing import NamedTuple

import harness
from harness import PASSWORD, TIMEOUT, Node, equal, wait_for
from traffic import PARTITIONS, Traffic

# All memory is in MiB.
LIMIT = 256
# What a node sets aside for the program, and 16 for its caches.
MAX_UNEXPLAINED = 48 + 16
# From the median of the month's second third to that of its last.
MAX_GROWTH = 12
SAMPLE_SECONDS = 0.05
# Only for the deadline of a day.
MIN_WRITES_PER_SECOND = 50
# Steps of the protocol, and no refusals.
ORDINARY_KAFKA_ERRORS = {"MEMBER_ID_REQUIRED", "CONCURRENT_TRANSACTIONS"}


class Day(NamedTuple):
    resident: float
    unexplained: float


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
        [account] = (await client.call("GET", "/v1/cluster/memory"))["nodes"]
        topics = [await client.call("GET", f"/v1/topics/{topic}/partitions") for topic in PARTITIONS]
        metrics = (await client.body(await client.begin("GET", "/metrics"))).decode()
    stored = sum(it["high_watermark"] for topic in topics for it in topic["partitions"])
    budgets = {it["name"]: it["used"] / 2**20 for it in account["parts"] if it["unit"] == "bytes"}
    resident = account["resident"] / 2**20
    unexplained = resident - sum(budgets.values())
    largest = ", ".join(f"{name} {used:.1f}" for name, used in budgets.items() if used >= 0.1)
    print(f"{day:3} {time.monotonic() - began:8.1f} {stored:11,} {peak:6.1f} {resident:9.1f} {unexplained:12.1f}  {largest}")
    await playing
    assert peak < LIMIT, f"the node took {peak:.0f} MiB of {LIMIT}"
    # librdkafka retries silently, so only the node knows of its refusals.
    errors = set(re.findall(r'^pilgrimage_kafka_errors_total\{.*error="(\w+)"', metrics, re.MULTILINE))
    assert errors <= ORDINARY_KAFKA_ERRORS, f"Kafka requests were refused with {errors - ORDINARY_KAFKA_ERRORS}"
    return Day(resident, unexplained)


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
    traffic = Traffic(Node("one", "--memory-limit", f"{LIMIT}MiB", "--auth", "--admin-password-file", "password"))
    days, third = [], length // 3
    print("day  seconds     records   peak  resident  unexplained  budgets (MiB)")
    # One process plays the last two thirds, since a restart would hide a leak. An extra day tries the full store after a crash.
    for day in range(1, length + 2):
        days.append(await asyncio.wait_for(play(traffic, day, writes), TIMEOUT + writes / MIN_WRITES_PER_SECOND))
        if day in (third // 2, third, length):
            await asyncio.wait_for(restart(traffic, gracefully=day == third), 2 * TIMEOUT)
    middle, last = days[third : length - third], days[length - third : length]
    growth = median(it.resident for it in last) - median(it.resident for it in middle)
    # Medians ignore a background task that happens to run at the end of a day.
    unexplained = median(it.unexplained for it in last)
    print(f"In the last third: {growth:.1f} MiB of growth (at most {MAX_GROWTH}), {unexplained:.1f} unexplained (at most {MAX_UNEXPLAINED}).")
    assert growth <= MAX_GROWTH, "memory does not level off"
    assert unexplained <= MAX_UNEXPLAINED, "too much memory is in no budget"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="tests/month/run", description=__doc__)
    # Memory grows quickly for the first 560,000 writes, so a shorter run may fail the check of growth.
    parser.add_argument("--days", type=int, default=36, help="at least 3 (default: %(default)s)")
    parser.add_argument("--writes", type=int, default=28_000, help="HTTP write requests a day, which also scales the other clients (default: %(default)s)")
    options = parser.parse_args()
    if options.days < 3 or options.writes < 10:
        parser.error("a run needs at least 3 days of 10 writes")
    # The harness would take the options for names of cases.
    del sys.argv[1:]
    harness.main(month=lambda: asyncio.run(month(options.days, options.writes)))
