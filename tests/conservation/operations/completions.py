"""Results that travel with an acquire or an acknowledgement, and callers who submit jobs and wait for them in one request."""

import time
from collections.abc import Generator
from contextlib import suppress
from functools import partial
from typing import Any

from drivers.http import Refused, to_json
from drivers.waiting import NotYet, eventually, expect
from model.jobs import RESULT, Report
from model.queue import Lease, Queue, job_id
from model.records import Outcome, Record
from model.rules import require
from world import QUEUES, Skip, World

from operations.fairness import checked_queue
from operations.jobs import (
    LOST,
    RESULTS,
    check_job,
    check_results,
    has_job,
    held_jobs,
    require_lost,
    snooze_jobs,
    take_jobs,
)
from operations.registry import operation
from operations.workers import LOCK, acknowledge, acquire, deliveries, take_leases
from operations.writes import acknowledged, new_records, post

ROUTES = ["acquire", "acknowledge"]
STORED, TOO_LARGE = "stored", "too_large"
# The `max_record_bytes` of a topic of results.
RECORD_BYTES = 1024
# The messages that an acquire with results asks for.
NEXT_JOBS = 3


def kill_all(world: World) -> None:
    world.cluster.stop([it for it in world.cluster.nodes if it.running], gracefully=False)
    world.cluster.heal()
    world.kafka.refresh_brokers()


class Completion:
    """Several results, which are sent until each is stored or refused for good. Equal reports are one result that is sent twice."""

    def __init__(self, world: World, queue: Queue, reports: list[Report]) -> None:
        self.world, self.queue, self.reports = world, queue, reports
        # `STORED`, or the code of a refusal.
        self.answers: dict[Report, str] = {}
        self.unknown = world.http.unknown_outcomes
        self.acquired: tuple[Any, float, float] | None = None

    def unanswered(self) -> list[Report]:
        return [it for it in self.reports if it not in self.answers]

    def send(self, route: str) -> None:
        """Gets one response."""
        http, sent, path = self.world.http, self.unanswered(), f"{World.path(self.queue.name)}/{route}"
        with_progress = {it.lease.token for it in self.world.jobs[self.queue.name].reports.values() if it.kind != RESULT}
        body = {"complete": [it.fields | {"id": it.lease.job, "has_progress": it.lease.token in with_progress} for it in sent]}
        if route == "acquire":
            self.world.await_markers()
            asked_at, unknown = time.time(), http.unknown_outcomes
            response = http.call("POST", path, {"max": NEXT_JOBS, "lock": f"{LOCK}s", "acknowledge": body})
            self.acquired = response, asked_at, time.time()
            self.queue.lost_acquires += http.unknown_outcomes - unknown + ("acquire_error" in response)
        else:
            response = http.call("POST", path, body)
        refused = response.get("refused", [])
        require(response["acknowledged"] + len(response["lost"]) + len(refused) == len(sent), "a response does not account for its results", sent, response)
        failures = {it["token"]: http.failure(path, it["problem"]) for it in refused}
        for report in sent:
            failure = failures.get(report.lease.token)
            if isinstance(failure, Refused):
                self.answers[report] = failure.code
            elif not failure:
                self.answers[report] = "lock_lost" if report.lease.token in response["lost"] else STORED

    def finish(self) -> dict[Report, str]:
        def attempt() -> None:
            if self.unanswered():
                self.send("acknowledge")
            expect(not self.unanswered(), "results keep being refused", self.queue.name, self.unanswered())

        eventually(attempt)
        return self.answers

    def is_certain(self) -> bool:
        return self.world.http.unknown_outcomes == self.unknown


def settle(completion: Completion, results: list[Report]) -> None:
    """Tells the model of the first results of running jobs, and then of the messages that were acquired with them."""
    world, queue, answers, lost = completion.world, completion.queue, completion.finish(), []
    for report in results:
        lease = report.lease
        if answers[report] == STORED:
            report.outcome = Outcome.COMMITTED
            queue.leases.remove(lease)
            queue.store_result(lease, report.value, time.time())
            continue
        require(answers[report] in LOST, "a result was refused", queue.name, report, answers[report])
        require_lost(queue, lease)
        if completion.is_certain():
            report.outcome = Outcome.REFUSED
        else:
            queue.acknowledge(lease, "accept", False, time.time())
        if answers[report] == "lock_lost":
            # That has freed the slot of a cancelled job.
            queue.leases.remove(lease)
        else:
            lost.append(lease)
    acknowledge(world, queue, lost, "release")
    if completion.acquired:
        response, asked_at, received_at = completion.acquired
        take_leases(world, queue, deliveries(response), "http", LOCK, asked_at, received_at)
    world.update_model()


def doomed(world: World, queue: Queue, lease: Lease, padding: int = 0) -> Report:
    report = world.jobs[queue.name].report(lease, RESULT, padding)
    report.outcome = Outcome.REFUSED
    return report


@operation(0, queue=QUEUES, route=ROUTES, kills=[False, True])
def complete_jobs(world: World, queue: str, route: str, kills: bool) -> object:
    """One result of the first request is repeated in it, one is stale and one too large. All are then retried, and followed by other values."""
    model, jobs, topic = checked_queue(world, queue), world.jobs[queue], f"/v1/topics/{queue}.results"
    if world.http.find("GET", topic):
        world.http.call("PATCH", topic, {"max_record_bytes": RECORD_BYTES})
    else:
        world.http.call("PUT", topic, {"max_record_bytes": RECORD_BYTES, "partitions": 3})
    world.cluster.await_metadata()
    snoozed = take_jobs(world, model, 1)
    snooze_jobs(world, model, snoozed)
    take_jobs(world, model, RESULTS - 2)
    *others, last = held_jobs(world, model, RESULTS)
    results = [jobs.report(it, RESULT) for it in others]
    stale, oversized = [doomed(world, model, it) for it in snoozed], doomed(world, model, last, RECORD_BYTES)

    first = Completion(world, model, [*stale, *results, oversized, *results[:1]])
    first.send(route)
    if kills:
        kill_all(world)
    settle(first, results)
    require(all(first.answers[it] in LOST for it in stale), "a stale token stored a result", queue, first.answers)
    require(first.answers[oversized] in (TOO_LARGE, *LOST), "an oversized result was not refused", queue, first.answers[oversized])

    # The job of the oversized one is still locked, unless the acquire has delivered it again.
    stored = [it for it in results if it.outcome is Outcome.COMMITTED]
    remaining = [jobs.report(last, RESULT)] if last in model.leases else []
    second = Completion(world, model, stored + remaining)
    settle(second, remaining)
    refused = [it for it in stored if second.answers[it] != STORED and not it.lease.record.removable]
    require(not refused, "the retry of a result was refused", queue, refused, second.answers)
    answers = Completion(world, model, [doomed(world, model, it.lease) for it in stored]).finish()
    require(all(it in LOST for it in answers.values()), "a job got a second result", queue, answers)
    for lease in [*others, last]:
        check_job(world, model, lease.record)
    check_results(world, queue)
    return [(it.lease.record.id, answer) for it, answer in first.answers.items()]


def id_of(record: Record) -> str:
    return job_id(record.topic, record.position, record.timestamp)


def place_of(job: str) -> dict[str, int]:
    return dict(zip(("partition", "offset", "timestamp"), map(int, job.split(":")[1:]), strict=True))


def submit(world: World, queue: Queue, records: list[Record], earlier: list[str]) -> Generator[Any]:
    """Returns the lines that follow the ids."""
    path, key = f"{World.path(queue.name)}/jobs?wait=60s&topic={records[0].topic}", f"write-{records[0].id}"
    lines = world.http.lines(path, {"jobs": [to_json(it) for it in records], "ids": earlier}, key)
    acknowledged(records, [place_of(it) for it in next(lines)["ids"]])
    return lines


def listen(world: World, lines: Generator[Any], awaited: set[str], told: dict[str, Any]) -> None:
    """Reads until the awaited jobs have ended or the response has. `told` gets None for a job that was not found."""
    while awaited - told.keys() and (line := next(lines, None)):
        if job := line.get("job"):
            require(job["id"] not in told, "a job has ended twice in one response", job, told)
            told[job["id"]] = job
        elif isinstance(failure := world.http.failure(line["id"], line["problem"]), NotYet):
            break
        else:
            require(line["problem"]["code"] == "record_not_found", "a job cannot be followed", failure)
            told[line["id"]] = None
    lines.close()


@operation(0, queue=QUEUES, route=ROUTES, count=[1, 4], kills=[False, True])
def await_jobs(world: World, queue: str, route: str, count: int, kills: bool) -> object:
    """A caller submits jobs, and also waits for running ones. With a backlog, the worker finishes only the latter."""
    model, jobs = checked_queue(world, queue), world.jobs[queue]
    running = [it.record for it in held_jobs(world, model, 2) if has_job(world, it.record)]
    records = new_records(world, max(model.topics), count, keys=1000)
    lines = eventually(partial(submit, world, model, records, [id_of(it) for it in running]))
    # The plain route recognises the same key.
    world.retries.append((records, lambda: acknowledged(records, post(world.http, records))))
    world.update_model()
    acquire(world, model, "http", count + 2, LOCK)
    followed = {id_of(it): it for it in running + records if has_job(world, it)}
    results = [jobs.report(it, RESULT) for it in model.leases if it.protocol == "http" and it.job in followed]
    results += [jobs.report(it, RESULT) for it in model.leases if it.protocol == "http" and it.job not in followed][:2]
    completion = Completion(world, model, results)
    if results:
        completion.send(route)

    awaited, told = {it.lease.job for it, answer in completion.answers.items() if answer == STORED} & followed.keys(), {}
    with suppress(NotYet):
        listen(world, lines, awaited, told)
    # A running job whose record is gone is not found until it has a result, so its caller must ask again.
    told = {name: job for name, job in told.items() if job or name not in followed or not followed[name].removable}
    if kills:
        kill_all(world)
    settle(completion, results)

    def ask_again(ids: set[str], endings: dict[str, Any]) -> None:
        if missing := sorted(ids - endings.keys()):
            lines = world.http.lines(f"{World.path(queue)}/jobs?wait=60s", {"ids": missing})
            require(next(lines) == {"ids": []}, "a request without jobs got ids", queue)
            listen(world, lines, ids, endings)
        expect(ids <= endings.keys(), "a caller does not learn that its job has ended", queue, ids - endings.keys())

    # A second caller comes after the jobs have ended.
    done = {it.lease.job for it in results if it.outcome is Outcome.COMMITTED} & followed.keys()
    for endings in (told, {}):
        eventually(partial(ask_again, done, endings))
        for name in endings.keys() & followed.keys():
            jobs.check(model, followed[name], endings[name])
    check_results(world, queue)
    if not done:
        raise Skip
    return sorted(followed[it].id for it in done)
