"""Retrying dead and cancelled jobs."""

import time
from typing import Any

from drivers.http import Refused
from drivers.waiting import eventually, expect
from model.job_lists import parse_id
from model.letters import Letter
from model.queue import Queue
from model.records import Record
from model.rules import require
from world import PERCENTS, QUEUES, Skip, World, pick

from operations.fairness import checked_queue
from operations.jobs import cancel, has_job, job_path, take_jobs
from operations.letters import discard_letters, finish_move, read_letters, redrive
from operations.reads import read
from operations.registry import operation
from operations.workers import acknowledge
from operations.writes import write_http

RETRIABLE = ("dead", "cancelled")


def choose_job(world: World, queue: Queue, state: str, which: int) -> Record:
    """Ends a job in this state. An `earlier` one may have ended so in another step, and `any` may be in any state."""
    if state == "dead":
        leases = take_jobs(world, queue, 3)
        acknowledge(world, queue, leases, "reject")
        records = [it.record for it in leases]
    elif state == "cancelled":
        write_http(world, topic=max(queue.topics), count=2, keys=1000)
        records = queue.owed()
    else:
        records = [it for it in queue.records() if state == "any" or it in queue.may_be_dead or it in queue.cancelled]
    world.update_model()
    record = pick([it for it in records if has_job(world, it)], which)
    if state == "cancelled" and cancel(world, queue, record) == "cancelled":
        queue.cancel_job(record, time.time())
    return record


def letters_of(world: World, queue: Queue, record: Record) -> list[Letter]:
    """The newest first. A job that a reset has delivered again can have several."""
    eventually(lambda: expect(not world.http.get(world.path(queue.name)).get("dying"), "dead messages left no letter", queue.name))
    read_letters(world, queue.name)
    return [it for it in reversed(world.letters[queue.name].of_key(queue.settings["dead_letter"], record)) if it.records == [record]]


def latest_letter(world: World, queue: Queue, record: Record) -> Letter | None:
    """The one that a retry sends: the newest that is pending, or else the newest."""
    return min(letters_of(world, queue, record), key=lambda it: not it.is_pending, default=None)


def settle_others(world: World, queue: Queue, record: Record, sent: Letter | None) -> None:
    for letter in letters_of(world, queue, record):
        if letter is not sent:
            letter.is_pending = False


def look_up(world: World, queue: Queue, record: Record) -> Any:
    return world.http.find("GET", f"{world.path(queue.name)}/{job_path(record)}")


def request_retry(world: World, queue: Queue, record: Record) -> Any:
    """Returns the new job, or the refusal."""
    try:
        return world.http.call("POST", f"{world.path(queue.name)}/{job_path(record)}/retry")
    except Refused as error:
        if error.code != "conflict" and not (error.code == "record_not_found" and record.removable):
            raise
        return error


def check_repetition(world: World, queue: Queue, record: Record, state: str, copy: Any) -> None:
    again, old = request_retry(world, queue, record), look_up(world, queue, record)
    is_same = record.removable or record.may_have_moved if isinstance(again, Refused) else again["id"] == copy["id"]
    require(is_same, "a repeated retry does not return the same job", queue.name, record, copy, again)
    is_linked = old["state"] in (state, "unknown") and old.get("retried_as") == copy["id"] if old else record.removable or record.may_have_moved
    require(is_linked, "a retried job has lost its state, or does not name its copy", queue.name, record, copy, old)


@operation(0, queue=QUEUES, state=[*RETRIABLE, "earlier", "any"], which=PERCENTS, after=[None, "discard", "newer record"], redrives=[False, True])
def retry_job(world: World, queue: str, state: str, which: int, after: str | None, redrives: bool) -> object:
    """Retries a job twice. A dead one may not have its letter yet."""
    model = checked_queue(world, queue)
    world.join_writer()
    world.await_markers()
    finish_move(world, queue)
    record = choose_job(world, model, state, which)
    log = world.log(record.topic)
    # The retry would wait for the transaction, which may replace the job.
    if log.open and (log.compacts or model.settings.get("latest_per_key")):
        raise Skip
    if after == "discard" and (letter := latest_letter(world, model, record)) and letter.is_pending:
        discard_letters(world, queue, [letter])
    elif after == "newer record":
        write_http(world, topic=record.topic, key=record.key)
        world.update_model()
    job = look_up(world, model, record)
    world.jobs[queue].check(model, record, job)
    began, copy = time.time(), request_retry(world, model, record)
    is_refused = isinstance(copy, Refused)
    if job and job["state"] != "unknown" and (job["state"] in RETRIABLE) == is_refused:
        # In between, its last lock may have expired, or the queue may have forgotten how it ended.
        job = look_up(world, model, record)
        world.jobs[queue].check(model, record, job)
    ended = job["state"] if job else None
    letter = latest_letter(world, model, record)
    letter = letter if ended in ("dead", "unknown") else None
    # A job whose ending the queue has forgotten is retried by its letter.
    is_retriable = ended in RETRIABLE or letter is not None
    if is_refused:
        has_cause = not is_retriable or record.removable or model.may_be_replaced(record) or (letter and not letter.is_pending)
        require(has_cause, "the retry of a job was refused", queue, record, job, copy)
        if letter and model.may_be_replaced(record):
            # Like a redrive, it discards the letter of a replaced message.
            letter.is_pending = False
        if is_retriable and model.may_be_replaced(record):
            settle_others(world, model, record, letter)
        return record, ended, copy
    require(is_retriable, "a job was retried that is neither dead nor cancelled", queue, record, job)
    require(not model.is_replaced(record), "a replaced job was retried", queue, record)
    require(not (letter and letter.is_discarded), "a job was retried although its letter was discarded", queue, record)
    topic, position, _ = parse_id(copy)
    require(topic == record.topic and position != record.position, "a retry returned no new job", queue, record, copy)
    model.retry_job(record, position, began)
    settle_others(world, model, record, letter)
    if letter:
        letter.is_pending, letter.has_left = False, True
    world.update_model()
    check_repetition(world, model, record, ended, copy)
    if redrives:
        redrive(world, queue)
        world.update_model()
    read(world, record.topic)
    return record, ended, copy["id"]
