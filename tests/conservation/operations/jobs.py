"""What workers and callers do with jobs: progress, results, snoozes and cancellations."""

import time
from concurrent.futures import ThreadPoolExecutor

from drivers.http import Http, Refused
from drivers.waiting import eventually, expect
from model.jobs import PROGRESS, RESULT, Report
from model.queue import FREE_SNOOZES, Lease, Queue, job_id
from model.records import Outcome, Record
from model.rules import require
from world import PERCENTS, QUEUES, Skip, World, pick

from operations.fairness import checked_queue
from operations.registry import operation
from operations.workers import LOCK, acknowledge, acquire, request_cancellation
from operations.writes import write_http

# The lock has ended, or the job's topic was deleted.
LOST = ("lock_lost", "record_not_found")
# The most results that one step stores.
RESULTS = 6


def take_jobs(world: World, queue: Queue, count: int, keys: int = 1000) -> list[Lease]:
    """Writes more than it acquires, so that a resting key has other jobs."""
    write_http(world, topic=max(queue.topics), count=count + 2, keys=keys)
    world.update_model()
    return acquire(world, queue, "http", count, LOCK)


def held_jobs(world: World, queue: Queue, count: int) -> list[Lease]:
    """Prefers those that earlier steps have left running, and among them the cancelled ones."""
    held = sorted((it for it in queue.leases if it.protocol == "http"), key=lambda it: not it.is_cancelled)
    if not (leases := held[:count] or take_jobs(world, queue, count)):
        raise Skip
    return leases


def has_job(world: World, record: Record) -> bool:
    """Whether the model knows the one job of this record. Each redriven copy is another."""
    is_placed = record.is_committed and record.position and record.timestamp and not record.is_removed and not record.may_have_moved
    return bool(is_placed and not record.redriven and record.size is not None and not world.log(record.topic).may_be_hidden(record))


def job_path(record: Record) -> str:
    return f"jobs/{job_id(record.topic, record.position, record.timestamp)}"


def check_job(world: World, queue: Queue, record: Record) -> None:
    if has_job(world, record):
        # A job is in flight until its result is visible.
        wait = "?wait=30s" if (record, record.position) in queue.results else ""
        world.jobs[queue.name].check(queue, record, world.http.find("GET", f"{world.path(queue.name)}/{job_path(record)}{wait}"))


def check_results(world: World, queue: str) -> None:
    """Accounts for every value in a queue's topic of results."""

    def compare() -> None:
        topic = f"{queue}.results"
        partitions = world.http.partitions(topic) if world.http.find("GET", f"/v1/topics/{topic}") else []
        missing = world.jobs[queue].observe([seen for it in partitions for seen in world.http.read(topic, it["partition"])])
        expect(not missing, "acknowledged results or progress are lost", queue, missing)

    eventually(compare)


def check_jobs(world: World) -> None:
    """Accounts for all results, and looks up every job that a step has looked up."""
    for name, jobs in world.jobs.items():
        if jobs.reports:
            check_results(world, name)
        for record in sorted(jobs.followed, key=lambda it: it.id):
            check_job(world, world.queues[name], record)


def post(http: Http, queue: Queue, report: Report) -> None:
    path, token = f"{World.path(queue.name)}/jobs/{report.lease.job}/{report.kind}", report.lease.token
    if report.kind == RESULT:
        http.call("POST", path, report.fields)
    else:
        http.call("POST", path, {"token": token, "values": [report.value]}, f"{queue.name}-{report.value.split()[1]}")


def send(http: Http, queue: Queue, report: Report) -> bool:
    """Returns whether it was acknowledged."""
    unknown = http.unknown_outcomes
    try:
        post(http, queue, report)
    except Refused as error:
        if error.code not in LOST:
            raise
        if http.unknown_outcomes == unknown:
            report.outcome = Outcome.REFUSED
        return False
    report.outcome = Outcome.COMMITTED
    return True


def require_lost(queue: Queue, lease: Lease) -> None:
    may_be_lost = lease.is_cancelled or lease.record.redriven or not queue.has_slot(lease, time.time())
    require(may_be_lost, "the token of a locked job was refused", queue.name, lease)


def result_sent(world: World, queue: Queue, report: Report) -> None:
    """A worker that has lost its job releases it, which frees the slot of a cancelled one."""
    lease = report.lease
    if report.outcome is Outcome.COMMITTED:
        queue.leases.remove(lease)
        queue.store_result(lease, report.value, time.time())
    else:
        require_lost(queue, lease)
        if report.outcome is Outcome.UNKNOWN:
            queue.acknowledge(lease, "accept", False, time.time())
        acknowledge(world, queue, [lease], "release")
    world.update_model()
    check_job(world, queue, lease.record)


@operation(0, queue=QUEUES, count=[1, 3])
def report_progress(world: World, queue: str, count: int) -> object:
    """Sends each value twice, and leaves the jobs running."""
    model = checked_queue(world, queue)
    leases = held_jobs(world, model, count)
    for lease in leases:
        report = world.jobs[queue].report(lease, PROGRESS)
        if not send(world.http, model, report):
            require_lost(model, lease)
            continue
        require(not lease.is_cancelled, "a cancelled job took progress", queue, lease)
        repeat(world, model, report)
        job = world.http.find("GET", f"{world.path(queue)}/jobs/{lease.job}")
        if not job or job.get("progress") != report.value:
            is_gone = lease.record.redriven or not model.has_slot(lease, time.time())
            require(is_gone, "a running job lacks its latest progress", queue, report, job)
    return [it.record.id for it in leases]


def repeat(world: World, queue: Queue, report: Report) -> str | None:
    """Returns the code of a refusal. Either way, the end of the run must find the value once."""
    try:
        post(world.http, queue, report)
    except Refused as error:
        # In a queue that was created again, the token is that of another message.
        if error.code not in (*LOST, "invalid_request"):
            raise
        return error.code
    return None


@operation(0, queue=QUEUES)
def store_results(world: World, queue: str) -> object:
    """Each is retried at once, and then followed by another value."""
    model, jobs = checked_queue(world, queue), world.jobs[queue]
    leases = held_jobs(world, model, RESULTS)
    for lease in leases:
        report = jobs.report(lease, RESULT)
        if send(world.http, model, report):
            refusal = repeat(world, model, report)
            require(not refusal or lease.record.removable, "the retry of a result was refused", queue, report, refusal)
            require(not send(world.http, model, jobs.report(lease, RESULT)), "a job got a second result", queue, report)
        result_sent(world, model, report)
    return [it.record.id for it in leases]


@operation(0, queue=QUEUES, which=PERCENTS)
def retry_result(world: World, queue: str, which: int) -> object:
    model, report = checked_queue(world, queue), pick(world.jobs[queue].acknowledged(RESULT), which)
    refusal = repeat(world, model, report)
    check_job(world, model, report.lease.record)
    return refusal


def snooze_jobs(world: World, queue: Queue, leases: list[Lease], delay: int = 0, whole_key: bool = False) -> None:
    if not leases:
        return
    asked_at, snoozes = time.time(), [{"token": it.token, "delay": f"{delay}s", "whole_key": whole_key} for it in leases]
    lost = world.http.call("POST", f"{world.path(queue.name)}/acknowledge", {"snooze": snoozes})["lost"]
    now = time.time()
    for lease in leases:
        queue.leases.remove(lease)
        queue.snooze(lease, lease.token not in lost and now < lease.until, asked_at + delay, whole_key)
    world.update_model()


@operation(0, queue=QUEUES, times=[1, FREE_SNOOZES, FREE_SNOOZES + 1], delay=[0, 0, 2], whole_key=[False, True], action=["release", "release", "accept"])
def snooze(world: World, queue: str, times: int, delay: int, whole_key: bool, action: str) -> object:
    """Snoozes jobs, and then ends the next deliveries with `action`. A job may be dead only once those that count are used up."""
    model = checked_queue(world, queue)
    if not (leases := take_jobs(world, model, 2, keys=2)):
        raise Skip
    snoozed = []
    for _ in range(times):
        snooze_jobs(world, model, leases, delay, whole_key)
        for lease in leases:
            snoozed.append(lease.record)
            check_job(world, model, lease.record)
        leases = acquire(world, model, "http", 3, LOCK)
    acknowledge(world, model, leases, action)
    world.update_model()
    for record in dict.fromkeys(snoozed):
        check_job(world, model, record)
    return [it.id for it in snoozed]


@operation(0, queue=QUEUES)
def use_stale_tokens(world: World, queue: str) -> object:
    """A worker goes on with jobs that another has acquired since."""
    model, jobs = checked_queue(world, queue), world.jobs[queue]
    first = take_jobs(world, model, 3)
    snooze_jobs(world, model, first)
    again = {it.message for it in acquire(world, model, "http", 10, LOCK)}
    if not (stale := [it for it in first if it.message in again]):
        raise Skip
    for lease in stale:
        for kind in (PROGRESS, RESULT):
            require(not send(world.http, model, jobs.report(lease, kind)), f"a stale token stored {kind}", queue, lease)
    return store_results(world, queue)


def cancel(world: World, queue: Queue, record: Record) -> str:
    """Returns the job's state, or the code of a refusal."""
    unknown = world.http.unknown_outcomes
    try:
        return request_cancellation(world, queue, "POST", f"{job_path(record)}/cancel")["state"]
    except Refused as error:
        if error.code not in ("conflict", "limit_reached", "record_not_found"):
            raise
        # The record can be removed between the cancellation and its response.
        if world.http.unknown_outcomes > unknown or error.code == "record_not_found":
            queue.handled.add(record)
            queue.cancelled.add(record)
        return error.code


@operation(0, queue=QUEUES, state=["waiting", "waiting", "any"], which=PERCENTS)
def cancel_job(world: World, queue: str, state: str, which: int) -> object:
    """The worker of a running job keeps its token for a later step."""
    model = checked_queue(world, queue)
    world.await_markers()
    if state == "running":
        records = [it.record for it in model.leases or take_jobs(world, model, 1)]
    elif state == "done":
        records = [record for record, _ in model.results]
    else:
        write_http(world, topic=max(model.topics), count=2, keys=30, delay=1)
        records = model.owed() if state == "waiting" else list(model.records())
    world.update_model()
    record = pick([it for it in records if has_job(world, it)], which)
    ended = cancel(world, model, record)
    if ended == "cancelled":
        model.cancel_job(record, time.time())
    else:
        require(ended not in ("not_reached", "delayed", "in_flight", "retrying"), "a cancellation left a job unfinished", queue, record, ended)
    check_job(world, model, record)
    return record, ended


@operation(0, queue=QUEUES)
def run_job_now(world: World, queue: str) -> object:
    """The job must then be delivered like any other, and not once more at its former time."""
    model = checked_queue(world, queue)
    world.await_markers()
    record = write_http(world, topic=max(model.topics), count=1, keys=30, delay=1)
    world.update_model()
    if not isinstance(record, Record) or not has_job(world, record):
        raise Skip
    model.run_early.add(record)
    try:
        state = world.http.call("POST", f"{world.path(queue)}/{job_path(record)}/run")["state"]
    except Refused as error:
        if error.code != "conflict" and not (error.code == "record_not_found" and record.removable):
            raise
        return record, error.code
    check_job(world, model, record)
    return record, state


@operation(0, queue=QUEUES, after_ms=[0, 3, 10, 30])
def race_cancellation(world: World, queue: str, after_ms: int) -> object:
    """Cancels jobs while their results are being stored."""
    model, endings = checked_queue(world, queue), []
    for lease in [it for it in take_jobs(world, model, 3) if has_job(world, it.record)]:
        report = world.jobs[queue].report(lease, RESULT)
        with ThreadPoolExecutor(1) as worker:
            storing = worker.submit(send, Http(world.cluster.urls, world.http.encoding), model, report)
            time.sleep(after_ms / 1000)
            endings.append(cancel(world, model, lease.record))
            storing.result()
        if endings[-1] == "cancelled":
            model.cancel_job(lease.record, time.time())
        result_sent(world, model, report)
    if not endings:
        raise Skip
    return endings
