"""A job whose handler has succeeded is done, whatever becomes of its result."""

import enum
import threading
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, date, datetime, time
from decimal import Decimal
from pathlib import PurePosixPath
from uuid import UUID

import pytest
from pilgrimage import Client, PilgrimageError
from relay import problem
from support import TIMEOUT, running, wait_until


class Colour(enum.Enum):
    RED = "red"


@dataclass
class Receipt:
    amount: Decimal
    tags: frozenset


class Broken(dict):
    def items(self):
        raise OSError("the session is closed")


def refuse_results(relay, status, code):
    """Refuses results and progress on every route, until the returned event is set."""
    is_over = threading.Event()

    def intercept(request):
        if is_over.is_set():
            return None
        if results := request.verdicts.get("complete"):
            return 200, {"messages": [], "lost": [], "refused": [{"token": it["token"], "problem": problem(status, code)[1]} for it in results]}
        if request.route == "result" or request.body.get("values"):
            return problem(status, code, retryable=code == "no_leader")
        return None

    relay.intercept = intercept
    return is_over


def ending(jobs, id):
    job = jobs.get(id, wait=TIMEOUT)
    return job.state, job.has_result


def test_ordinary_values_are_stored_as_progress_and_as_a_result(client, name, work):
    value = [Receipt(Decimal("19.90"), frozenset([Colour.RED])), {date(2027, 1, 2): (time(3, 4), UUID(int=1))}, datetime(2027, 1, 2, tzinfo=UTC), PurePosixPath("/a")]
    stored = [{"amount": "19.90", "tags": ["red"]}, {"2027-01-02": ["03:04:00", str(UUID(int=1))]}, "2027-01-02T00:00:00+00:00", "/a"]
    with running(work, lambda job: job.progress(value) and value):
        job = client.jobs(name).get(client.jobs(name).submit(1), wait=TIMEOUT)
    assert (job.progress, job.result, job.result_error) == (stored, stored, None)


def test_progress_with_a_file_name_that_is_not_utf8_fails_no_job(client, name, work):
    with running(work, lambda job: job.progress({"file": "M\udcfcller"}) and "done"):
        job = client.jobs(name).get(client.jobs(name).submit(1), wait=TIMEOUT)
    assert (job.progress, job.result, job.attempt) == ({"file": "M\ufffdller"}, "done", 1)


@pytest.mark.parametrize("is_coroutine", [False, True])
def test_a_result_that_cannot_be_stored_is_replaced_by_the_reason(client, name, work, caplog, is_coroutine):
    client.topics.create(f"{name}.results", max_record_bytes=1000)
    jobs, circular, succeeded = client.jobs(name), [], []
    circular.append(circular)
    unencodable = [object(), float("nan"), circular, Broken(a=1), "M\udcfcller", {UUID(int=1): 1, str(UUID(int=1)): 2}]
    cases = [*((it, "cannot be encoded as JSON") for it in unencodable), ("x" * 2000, "was refused"), ("x" * 2**25, "was refused")]

    @contextmanager
    def hook(job):
        yield
        succeeded.append(job.value)

    async def coroutine(job):
        return cases[job.value][0]

    ids = [jobs.submit(n) for n in range(len(cases))]
    with running(work, coroutine if is_coroutine else lambda job: cases[job.value][0], around=hook, concurrency=4):
        assert [ending(jobs, id) for id in ids] == [("done", False)] * len(cases)
    assert sorted(succeeded) == list(range(len(cases)))
    for id, (_, reason) in zip(ids, cases, strict=True):
        assert reason in jobs.get(id).result_error and f"job {id} has succeeded, but" in caplog.text


def test_a_cluster_that_has_not_named_level_10_gets_no_reason(relay, client, name):
    relay.drops_headers, jobs = True, client.jobs(name)
    client.topics.create(f"{name}.results", max_record_bytes=1000)
    with Client(relay.url) as worker, running(worker.jobs(name).work, lambda job: job.value or object()):
        assert [ending(jobs, jobs.submit(value)) for value in ("", "x" * 2000)] == [("done", False)] * 2
    assert [set(request.body) for request in relay.of("result")] == [{"token", "value"}]


def test_a_job_is_accepted_if_the_reason_is_refused_too(relay, client, name):
    refuse_results(relay, 400, "invalid_record")
    with Client(relay.url) as worker, running(worker.jobs(name).work, lambda _: "result"):
        assert ending(client.jobs(name), client.jobs(name).submit(1)) == ("done", False)
    assert [set(request.body) for request in relay.of("result")] == [{"token", "value"}, {"token", "error"}]


def test_progress_that_is_refused_after_the_handler_has_returned_does_not_cost_the_result(relay, client, name, caplog):
    client.topics.create(f"{name}.results", max_record_bytes=1000)
    jobs, seen = client.jobs(name), []
    relay.intercept = lambda request: request.body.get("values") and wait_until(lambda: seen[0]._attempt.has_ended)
    with Client(relay.url) as worker, running(worker.jobs(name).work, lambda job: seen.append(job) or (job.progress("x" * 2000) and "paid")):
        job = jobs.get(jobs.submit(1), wait=TIMEOUT)
    assert (job.attempt, job.result) == (1, "paid") and "the progress was refused" in caplog.text


@pytest.mark.parametrize(("status", "code"), [(409, "conflict"), (403, "forbidden"), (422, "limit_reached"), (404, "topic_not_found")])
def test_a_refusal_that_every_job_would_meet_accepts_the_job_and_ends_the_worker(relay, client, name, status, code):
    client.queue(name).configure(lock="1h")
    id = client.jobs(name).submit(1)
    refuse_results(relay, status, code)
    with Client(relay.url) as worker, pytest.raises(PilgrimageError) as caught:
        worker.jobs(name).work(lambda _: "result")
    assert (caught.value.code, ending(client.jobs(name), id)) == (code, ("done", False))


def test_such_a_refusal_of_progress_snoozes_a_job_that_still_runs(relay, client, name):
    client.queue(name).configure(max_deliveries=1, lock="1h")
    id = client.jobs(name).submit(1)
    refuse_results(relay, 422, "limit_reached")
    with Client(relay.url) as worker, pytest.raises(PilgrimageError, match="limit_reached"):
        worker.jobs(name).work(lambda job: job.progress(1) and wait_until(lambda: job.stopping))
    assert client.jobs(name).get(id).state == "retrying"


@pytest.mark.parametrize("code", ["no_leader", "partition_offline"])
@pytest.mark.parametrize("shuts_down", [False, True])
def test_a_result_is_retried_beyond_the_timeout_and_a_shutdown_accepts_its_job(relay, client, name, code, shuts_down):
    client.queue(name).configure(lock="1h")
    jobs, is_over, seen = client.jobs(name), refuse_results(relay, 503, code), []
    id = jobs.submit(1)
    with Client(relay.url) as worker, running(worker.jobs(name).work, lambda job: seen.append(job), timeout="1h", grace=0):
        wait_until(lambda: relay.of("result"))
        seen[0]._attempt.began -= 3600
        wait_until(lambda: len(relay.of("result")) > 2)
        if not shuts_down:
            is_over.set()
            ending(jobs, id)
    assert ending(jobs, id) == ("done", not shuts_down)
