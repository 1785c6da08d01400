"""Reading, redriving and discarding dead letters."""

import math
import time
from collections import Counter
from urllib.parse import quote

from drivers.http import Refused
from drivers.waiting import NotYet, eventually, expect
from model.letters import Letter
from model.rules import require
from world import PERCENTS, QUEUES, SUBSCRIPTIONS, Skip, World, pick

from operations.registry import operation
from operations.workers import work
from operations.writes import write_http

OWNERS = [*QUEUES, *SUBSCRIPTIONS]
LETTERS_IN_GROUP = 3


@operation(1, queue=OWNERS)
def read_letters(world: World, queue: str) -> object:
    model, letters = world.queue(queue), world.letters[queue]
    if not letters.owner:
        for first in world.http.get(f"{world.path(queue)}/dead-letters?limit=1")["records"]:
            letters.owner = dict(first["headers"])["dead-letter-queue"]
    for topic in sorted(letters.topics - {""}):
        found = world.http.read(topic, 0) if world.http.find("GET", f"/v1/topics/{topic}") else []
        letters.observe(topic, [it for it in found if it.headers["dead-letter-queue"] == letters.owner], model)
    return len(letters.stored)


def make_letters(world: World, queue: str, count: int) -> object:
    """Writes records, rejects as many messages, and waits for their letters. A FIFO queue gets several for each group."""
    letters, in_group = world.letters[queue], LETTERS_IN_GROUP if queue.endswith(".fifo") else 1
    write_http(world, topic=max(world.queue(queue).topics), count=count, keys=30 if in_group == 1 else math.ceil(count / in_group))
    world.update_model()
    rejected = []
    for _ in range(in_group):
        rejected += work(world, queue, count - len(rejected), "reject") if len(rejected) < count else []

    def attempt() -> None:
        read_letters(world, queue)
        expect(not letters.due, "dead messages left no letter", queue, letters.due)

    eventually(attempt)
    return rejected


def finish_move(world: World, queue: str) -> None:
    """Waits for the task that `move_letters` has started, and accounts for what it moved."""
    model, letters = world.queue(queue), world.letters[queue]
    if letters.may_be_moving:
        task = world.sqs.await_move(f"failed-{queue}")
        read_letters(world, queue)
        moved = letters.observe_moved(f"failed-{queue}", world.http.read(f"moved-{queue}", 0), model)
        require(task.get("ApproximateNumberOfMessagesMoved", 0) <= moved, "moved messages are missing", task, moved)
        require(task.get("Status") != "FAILED" or "lacks its contents" in task["FailureReason"], "a move task failed", task)
        letters.may_be_moving = False


def retry_in_steps(world: World, queue: str) -> dict[str, int]:
    """Retries all pending failures, a few at a time."""
    total, until = 0, ""
    while True:
        step = world.http.once("POST", f"{world.path(queue)}/failures/retry?limit=7{until}")
        total += step["count"]
        if "until" not in step:
            return {"redriven": total, "more": world.http.get(f"{world.path(queue)}/failures")["count"] != 0}
        until = f"&until={step['until']}"


@operation(6, queue=OWNERS, which=[None, None, None, None, 0, 99])
def redrive(world: World, queue: str, which: int | None = None, in_steps: bool = False) -> object:
    """Redrives one letter, or all."""
    model, letters = world.queue(queue), world.letters[queue]
    world.await_markers()
    read_letters(world, queue)
    if not letters.owner:
        # A subscription's first letter could be redriven before it has revealed which letters are its own.
        return "no letters"
    chosen, route, body = letters.listed(model), "redrive", {"max": 10000}
    if which is not None:
        chosen = [pick([it for it in chosen if it.is_pending], which)]
        route, body = "dead-letters/redrive", {"letters": [chosen[0].position._asdict()]}
    began = time.time()
    try:
        # It may have to wait for an open transaction, so it is not retried.
        result = retry_in_steps(world, queue) if in_steps else world.http.once("POST", f"{world.path(queue)}/{route}", body)
    except (NotYet, Refused) as error:
        result = error
    # It must not have sent what a task has moved before or beside it.
    finish_move(world, queue)
    chosen = [it for it in chosen if not it.has_left]
    letters.expect_back(chosen, model)
    letters.allow_copies(chosen, model, began)
    if which is None:
        # It may have taken letters that arrived meanwhile.
        read_letters(world, queue)
        letters.allow_copies(letters.listed(model), model, began)
        if model.settings.get("key_ordered") and isinstance(result, dict) and result["redriven"] > 1:
            for topic in sorted(model.topics):
                for partition in range(world.log(topic).settings["partitions"]):
                    copies = [it for it in world.http.read(topic, partition) if "redriven-for" in it.headers and it.timestamp > 1000 * began]
                    letters.check_redrive_order(copies, model)
    if isinstance(result, dict) and (not result.get("more") if which is None else result["redriven"]):
        for letter in chosen:
            letter.has_left = True
    return result


@operation(0, queue=QUEUES, count=[20, 60])
def redrive_many(world: World, queue: str, count: int, in_steps: bool = False) -> object:
    """Copies that are appended together must be exactly those that the response counts."""
    model = world.queue(queue)
    if world.transactions or not model.settings["dead_letter"]:
        raise Skip
    finish_move(world, queue)
    make_letters(world, queue, count)
    ends = {(topic, it["partition"]): it["high_watermark"] for topic in model.topics for it in world.http.partitions(topic)}
    result = redrive(world, queue, in_steps=in_steps)
    if isinstance(result, dict) and not any(world.log(it).compacts or world.log(it).expires for it in model.topics):
        copies = [seen for (topic, partition), end in ends.items() for seen in world.http.read(topic, partition, start=end) if "redriven-for" in seen.headers]
        records = [world.log(it.topic).identify(it) for it in copies]
        require(len(copies) == result["redriven"], "a redrive has miscounted its copies", queue, result, records)
        letters = Counter(record for it in world.letters[queue].stored.values() for record in it.records)
        require(not (surplus := Counter(records) - letters), "a redrive has made more copies than there are letters", queue, surplus)
    return result


@operation(0, queue=QUEUES)
def retry_failures(world: World, queue: str) -> object:
    return redrive_many(world, queue, 20, in_steps=True)


@operation(1, queue=OWNERS, which=PERCENTS)
def discard(world: World, queue: str, which: int) -> None:
    finish_move(world, queue)
    if queue not in SUBSCRIPTIONS:
        make_letters(world, queue, 2)
    read_letters(world, queue)
    letter = pick([it for it in world.letters[queue].listed(world.queue(queue)) if it.is_pending], which)
    discard_letters(world, queue, [letter])


@operation(0, queue=QUEUES, which=PERCENTS)
def discard_failures(world: World, queue: str, which: int) -> object:
    """Discards the letters of one key. Later redrives must send none of them, and all others."""
    model, letters = world.queue(queue), world.letters[queue]
    if world.transactions or not model.settings["dead_letter"]:
        raise Skip
    finish_move(world, queue)
    make_letters(world, queue, 6)
    listed = letters.listed(model)
    # Of a letter that a redrive has passed, or that lacks its contents, the model cannot tell whether the filter takes it.
    unclear = {record.key for it in listed if not (it.is_pending and it.has_contents) for record in it.records}
    key = pick(sorted({record.key for it in listed for record in it.records if record.key and record.key not in unclear}), which)
    result = world.http.once("POST", f"{world.path(queue)}/failures/discard?key={quote(key)}")
    chosen = [it for it in listed if it.records[0].key == key]
    read_letters(world, queue)
    later = [it for it in letters.listed(model)[len(listed) :] if it.records[0].key == key]
    require(len(chosen) <= result["count"] <= len(chosen) + len(later), "a discard has miscounted its letters", queue, result, chosen)
    for letter in chosen:
        letter.is_pending, letter.is_discarded = False, True
    for letter in later:
        letter.is_pending = False
    return key, result


def discard_letters(world: World, queue: str, letters: list[Letter]) -> None:
    world.http.call("POST", f"{world.path(queue)}/dead-letters/discard", {"letters": [it.position._asdict() for it in letters]})
    for letter in letters:
        letter.is_pending, letter.is_discarded = False, True
