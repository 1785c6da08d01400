"""One suite of behaviours, for both clients, against `app.testing()` and against a node with a worker."""

import asyncio
import inspect
import sys
import threading
import uuid
from collections import defaultdict
from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from uuid import UUID

import pytest
from pilgrimage import (
    AsyncClient,
    AsyncTasks,
    Client,
    DeadJob,
    InvalidError,
    NotFoundError,
    Reject,
    Retry,
    Snooze,
    TaskFailedError,
    TaskPendingError,
    Tasks,
)
from support import TIMEOUT, running, wait_until

ID = UUID(int=7)


@dataclass
class Receipt:
    order: UUID
    total: Decimal
    due: timedelta


def done(result):
    """Lets one test call both clients."""
    return asyncio.run(result) if inspect.iscoroutine(result) else result


class Shop:
    def __init__(self, app):
        self.app, self.jobs = app, None
        self.runs, self.dead = defaultdict(list), {}

        @app.task
        def invoice(order: UUID, amount: Decimal, copies: int = 1) -> Receipt:
            return Receipt(order, amount * copies, timedelta(days=30))

        @app.task(queue=f"{app.queue}-slow")
        async def export(rows: int) -> bytes:
            for row in range(rows):
                await app.current_job().progress({"row": row})
            return b"\xff" * rows

        @app.task(retries=2, backoff=0, on_dead=self.bury)
        def follow(run: UUID, steps: list[str]):
            job = app.current_job()
            self.runs[run].append((job.attempt, job.failures, job.is_last_attempt))
            step = steps.pop(job.attempt - 1)
            if error := {"fail": OSError("out of paper"), "retry": Retry(0, reason="later"), "snooze": Snooze(), "reject": Reject("no such address")}.get(step):
                raise error
            return {"object": object(), "nan": float("nan")}.get(step, step)

        @app.task(retries=5, backoff=0, retry_on=OSError)
        def order():
            raise [ConnectionError(), Retry(), ExceptionGroup("both", [KeyError(), OSError()]), KeyError("sold out")][app.current_job().failures]

        @app.task(retries=2, backoff=0, throws=(LookupError, Retry), on_dead=self.bury)
        def reserve(run: UUID):
            self.runs[run].append(job := app.current_job())
            job.progress("looking")
            raise [Retry(0), ExceptionGroup("both", [KeyError(), OSError()]), ExceptionGroup("one", [KeyError("sold out")])][job.failures]

        self.order, self.reserve = order, reserve

        @app.task
        def describe():
            job = app.current_job()
            return [job.id, job.task, job.key, job.headers.get("source"), job.value]

        @app.task
        async def fan_out(count: int) -> list[str]:
            handles = invoice.submit_many((ID, Decimal(number)) for number in range(count))
            return [handle.id for handle in (await handles if inspect.isawaitable(handles) else handles)]

        async def exit_later():
            sys.exit(0)

        self.exits = [app.task(lambda: sys.exit(0), name="exit", retries=0), app.task(exit_later, retries=0)]
        self.invoice, self.export, self.follow, self.describe, self.fan_out = invoice, export, follow, describe, fan_out

    async def bury(self, dead):
        self.runs[dead.id].append(dead)
        if dead.key == "flaky hook" and len(self.runs[dead.id]) == 1:
            raise Retry(0)
        self.dead[dead.id] = dead

    def dead_job(self, id):
        if self.jobs is not None:
            done(self.jobs.drain())
        return wait_until(lambda: self.dead.get(id))


@pytest.fixture(scope="module", params=["Tasks in memory", "Tasks on a node", "AsyncTasks in memory", "AsyncTasks on a node"])
def shop(request, node):
    client = (AsyncClient if "Async" in request.param else Client)(node.url)
    shop = Shop((AsyncTasks if "Async" in request.param else Tasks)(client, uuid.uuid4().hex, deadline=TIMEOUT))
    if "memory" in request.param:
        done(client.close())
        with shop.app.testing() as shop.jobs:
            yield shop
    else:
        with running(lambda _, stop: done(shop.app.work(concurrency=4, stop=stop)), None):
            yield shop
        done(client.close())


def result(submitted):
    return done(done(submitted).result(wait=TIMEOUT))


def test_annotations_decode_arguments_and_the_result(shop):
    handle = done(shop.invoice.submit(ID, Decimal("9.50"), copies=2))
    assert result(handle) == result(shop.invoice.handle(handle.id)) == Receipt(ID, Decimal(19), timedelta(days=30))
    job = done(handle.get(input=True))
    assert (job.state, job.task, job.input) == ("done", "invoice", {"order": str(ID), "amount": "9.50", "copies": 2})
    assert job.result == {"order": str(ID), "total": "19.00", "due": "P30D"}
    assert done(handle.events_url(base_url="https://example.com")) == f"https://example.com/v1/queues/{shop.app.queue}/jobs/{handle.id}"
    with pytest.raises(ValueError, match="belongs to task 'invoice'"):
        result(shop.describe.handle(handle.id))
    with pytest.raises(NotFoundError):
        done(shop.invoice.handle(f"{shop.app.queue}:0:999999:1").get())


def test_a_direct_call_runs_the_function_without_a_job(shop):
    assert (shop.invoice(ID, 2, 3).total, done(shop.export(0)), shop.invoice.__name__) == (6, b"", "invoice")
    with pytest.raises(RuntimeError, match="called directly"):
        shop.describe()


def test_a_coroutine_of_another_queue_reports_progress(shop):
    handle = done(shop.export.submit(3))
    assert (result(handle), done(handle.get()).progress) == (b"\xff" * 3, {"row": 2})


def test_options_reach_the_job(shop, name):
    task = shop.describe.options(key="ada").options(headers=iter([("source", "web")]), idempotency_key=name)
    handle = done(task.submit())
    assert (result(handle), done(task.submit()).id) == ([handle.id, "describe", "ada", "web", {}], handle.id)
    assert result(shop.describe.submit())[2:4] == [None, None]


def test_an_error_outside_retry_on_makes_its_job_dead_at_once(shop):
    with pytest.raises(TaskFailedError, match="KeyError: 'sold out'") as caught:
        result(shop.order.submit())
    assert (caught.value.job.attempt, "in order" in caught.value.stack) == (4, True)


def test_an_error_that_a_task_throws_fails_only_its_caller(shop, client, caplog):
    run = uuid.uuid4()
    with pytest.raises(TaskFailedError, match="has no result: KeyError: 'sold out'") as caught:
        result(shop.reserve.submit(run))
    job = caught.value.job
    assert (job.status, caught.value.error, job.progress, len(shop.runs[run])) == ("done", "KeyError: 'sold out'", "looking", 3)
    assert [record.getMessage() for record in caplog.records if job.id in record.getMessage()] == [f"attempt 2 of job {job.id} (task reserve) failed"]
    assert job.id not in shop.dead


def test_snoozes_use_up_no_retries(shop):
    run = uuid.uuid4()
    handle = done(shop.follow.submit(run, ["fail", "snooze", "retry", "snooze", "ok"]))
    assert result(handle) == "ok"
    assert shop.runs[run] == [(1, 0, False), (2, 1, False), (3, 1, False), (4, 2, True), (5, 2, True)]


def test_the_last_failure_makes_the_job_dead_and_calls_the_hook(shop):
    run, steps = uuid.uuid4(), ["fail", "retry", "fail", "ok"]
    handle = done(shop.follow.options(key="ada").submit(run, steps))
    with pytest.raises(TaskFailedError, match="of task follow is dead: OSError: out of paper") as failure:
        result(handle)
    error = failure.value
    assert (error.state, error.error, error.job.attempt) == ("dead", "OSError: out of paper", 3)
    assert "raise error" in error.stack and "_task_dispatch" not in error.stack
    assert shop.dead_job(handle.id) == DeadJob(handle.id, "follow", "ada", {"run": run, "steps": steps}, error.error, error.stack, 3)


def test_a_rejection_is_final_and_a_hook_that_fails_is_retried(shop):
    handle = done(shop.follow.options(key="flaky hook").submit(uuid.uuid4(), ["reject"]))
    dead = shop.dead_job(handle.id)
    assert (dead.error, dead.attempts, shop.runs[handle.id]) == ("no such address", 1, [dead, dead])


def test_sys_exit_fails_only_its_job(shop):
    for task in shop.exits:
        with pytest.raises(TaskFailedError, match=r"is dead: .* called sys.exit\(0\)"):
            result(task.submit())
    assert result(shop.fan_out.submit(0)) == []


@pytest.mark.parametrize("step", ["object", "nan"])
def test_a_result_never_undoes_a_success(shop, step):
    with pytest.raises(TaskFailedError, match="is done, but has no result: the result cannot be encoded") as failure:
        result(shop.follow.submit(uuid.uuid4(), [step]))
    assert (failure.value.state, failure.value.job.attempt) == ("done", 1)


def test_a_delayed_job_has_no_result_and_can_be_cancelled(shop):
    run = uuid.uuid4()
    handle = done(shop.follow.options(delay="1h").submit(run, ["ok"]))
    with pytest.raises(TaskPendingError, match="has not ended"):
        done(handle.result())
    assert done(handle.cancel()).state == "cancelled"
    with pytest.raises(TaskFailedError, match="is cancelled"):
        result(handle)
    assert run not in shop.runs


def test_many_jobs_keep_their_order(shop, name):
    calls, task = [(ID, Decimal(1)), {"order": ID, "amount": Decimal(2)}, (ID, Decimal(1), 3)], shop.invoice.options(idempotency_key=name)
    handles = done(task.submit_many(iter(calls)))
    assert [receipt.total for receipt in done(task.results(handles, TIMEOUT))] == [1, 2, 3]
    assert [handle.id for handle in done(task.submit_many(calls))] == [handle.id for handle in handles]
    assert done(task.submit_many([])) == []
    with pytest.raises(TypeError, match="argument 'order'") as failure:
        done(task.submit_many([*calls, (1, 2)]))
    assert failure.value.handles == []


def test_a_reused_key_and_an_oversized_value_are_refused(shop, name):
    task = shop.invoice.options(key="ada", idempotency_key=name)
    result(task.submit(ID, Decimal(1)))
    with pytest.raises(InvalidError, match="already used for a different request"):
        done(task.submit(ID, Decimal(2)))
    with pytest.raises(InvalidError, match="record 1: .* max_record_bytes is 4194304"):
        done(shop.follow.submit_many([(ID, ["ok"]), (ID, ["a" * 4 * 2**20])]))


def test_many_results_end_at_the_first_job_without_one(shop):
    follow = shop.follow
    good, bad = done(follow.submit_many((uuid.uuid4(), [step]) for step in ("ok", "reject")))
    with pytest.raises(TaskFailedError, match=f"{bad.id} .* no such address"):
        done(follow.results([good, bad], TIMEOUT))
    assert (done(follow.results([good, good])), done(follow.results([]))) == (["ok", "ok"], [])
    late = done(follow.options(delay="1h").submit(uuid.uuid4(), ["ok"]))
    with pytest.raises(TaskPendingError, match=late.id):
        done(follow.results([good, late]))
    with pytest.raises(NotFoundError):
        done(follow.results([good, follow.handle(f"{shop.app.queue}:0:999999:1")], TIMEOUT))


def test_a_job_submits_jobs(shop):
    assert [result(shop.invoice.handle(id)).total for id in result(shop.fan_out.submit(3))] == [0, 1, 2]


def test_testing_collects_jobs_from_all_threads_and_runs_them_in_the_callers():
    app, threads = Tasks(Client("http://localhost")), []
    shop, note = Shop(app), app.task(lambda: threads.append(threading.current_thread()), name="note")
    with app.testing() as jobs:
        other = threading.Thread(target=note.options(delay="1d").submit)
        other.start()
        other.join()
        handle = shop.export.submit(2)
        assert ([(job.task, job.state, job.input) for job in jobs], threads) == ([("note", "delayed", {}), ("export", "not_reached", {"rows": 2})], [])
        jobs.drain()
        assert (len(jobs), jobs[0].state, threads, jobs.progress(handle.id)) == (2, "done", [threading.current_thread()], [{"row": 0}, {"row": 1}])
        with pytest.raises(RuntimeError, match="drain"):
            app.work()
    with app.testing() as jobs:
        assert not jobs


def test_testing_works_across_the_boundary_of_an_event_loop():
    blocking, later = Shop(Tasks(Client("http://localhost"))), Shop(AsyncTasks(AsyncClient("http://localhost")))
    plain = later.app.task(lambda: asyncio.run(later.export.submit(1)).id, name="plain")

    async def main():
        with blocking.app.testing(), later.app.testing():
            id = await (await plain.submit()).result(TIMEOUT)
            return blocking.export.submit(1).result(TIMEOUT), await later.export.handle(id).result(TIMEOUT)

    assert asyncio.run(main()) == (b"\xff", b"\xff")


def test_testing_stops_a_running_job_that_is_cancelled():
    app = Tasks(Client("http://localhost"))

    @app.task
    async def quits():
        quits.handle(app.current_job().id).cancel()
        await asyncio.sleep(TIMEOUT)

    with app.testing():
        assert quits.submit().get(TIMEOUT).state == "cancelled"


def test_testing_ends_work_that_never_would():
    app = Tasks(Client("http://localhost"))

    @app.task
    def waits():
        raise Snooze("1h")

    @app.task
    def doubles():
        doubles.submit_many([(), ()])

    for task in (waits, doubles):
        with app.testing() as jobs, pytest.raises(RuntimeError, match=f"over 50 times, and task '{task.name}' still waits"):
            task.submit()
            jobs.drain(limit=50)
