"""What tasks do only with a node: deploys, schedules, dead workers, other submitters and outages."""

import asyncio
import logging
import socket
import subprocess
import sys
import threading
from contextlib import contextmanager, nullcontext
from uuid import UUID

import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from pilgrimage import (
    AsyncClient,
    AsyncTasks,
    Client,
    InvalidError,
    PilgrimageError,
    TaskFailedError,
    Tasks,
    UnavailableError,
)
from pilgrimage._retries import Attempts, Cluster
from support import TIMEOUT, first_of_each, proxy, running, serving, values, wait_until
from test_tasks import done

ID = UUID(int=7)
YEARLY = "0 3 1 1 *"


def working(app, **options):
    return running(lambda _, stop: app.work(stop=stop, **options), None)


@pytest.fixture
def app(client, name):
    return Tasks(client, name, deadline=TIMEOUT)


def test_plain_http_submits_a_task_and_a_job_that_does_not_fit_is_dead_at_once(app, client, http, name):
    dead = {}

    @app.task(on_dead=lambda job: dead.update({job.id: job.arguments}))
    def shorten(order: UUID = ID, *, digits: int = 2) -> str:
        return order.hex[-digits:]

    def submit(value, headers=(("task", "shorten"),)):
        return http.post(f"/v1/queues/{name}/jobs", json={"jobs": [{"value": value, "headers": headers}]}).json()["ids"][0]

    good = [submit({"order": str(UUID(int=255)), "digits": 3}), submit(None)]
    bad = {"argument 'order' of task 'shorten': Invalid UUID": {"order": "17"}, "must be a JSON object": [1]}
    ids = [*map(submit, bad.values()), submit({}, ())]
    with working(app):
        assert [shorten.handle(id).result(TIMEOUT) for id in good] == ["0ff", "07"]
        for id, reason in zip(ids, [*bad, "no header 'task'"], strict=True):
            job = client.jobs(name).get(id, wait=TIMEOUT)
            assert (job.state, job.attempt) == ("dead", 1) and reason in job.last_error
        wait_until(lambda: len(dead) == len(bad))
    assert dead == dict(zip(ids, bad.values(), strict=False))
    assert {job.id for job in client.jobs(name).list(task="shorten")} == {*good, *ids[:-1]}


def test_in_a_deploy_no_job_dies_as_unknown_and_no_schedule_is_lost(client, name, caplog):
    old, new = Tasks(client, name, deadline=TIMEOUT), Tasks(client, name, deadline=TIMEOUT)
    old.task(lambda: "old", name="sweep", cron=YEARLY, retries=0)
    sweep = new.task(lambda: "new", name="sweep", cron=YEARLY, retries=0)
    report = new.task(lambda: "reported", name="report", cron=YEARLY, timezone="Europe/Berlin", retries=0)
    client.queue(name).configure(max_deliveries=2)

    def schedules():
        return sorted((it["name"].removeprefix(f"{name}.cron."), it["timezone"]) for it in client.schedules.list() if it["name"].startswith(name))

    with working(new):
        wait_until(lambda: len(schedules()) == 2)
    position, handle = client.schedules.run(f"{name}.cron.report"), report.submit()
    tick = report.handle(f"{name}:{position.partition}:{position.offset}:{position.timestamp}")
    with working(old) as stop_old:
        assert sweep.submit().result(TIMEOUT) == "old"
        wait_until(lambda: all((it.get().attempt or 0) > 2 for it in (handle, tick)))
        with working(new):
            stop_old.set()
            assert [handle.result(TIMEOUT), tick.result(TIMEOUT)] == ["reported"] * 2
    assert schedules() == [("report", "Europe/Berlin"), ("sweep", "UTC")]
    assert "does not know the task 'report'" in caplog.text


def test_a_new_parameter_waits_for_a_new_worker_but_not_for_ever(client, name, monkeypatch):
    old, new = Tasks(client, name, deadline=TIMEOUT), Tasks(client, name, deadline=TIMEOUT)
    old.task(lambda: "old", name="paint", retries=0)
    paint = new.task(lambda colour="white": colour, name="paint", retries=0)
    handle = paint.submit("red")
    with working(old):
        wait_until(lambda: (handle.get().attempt or 0) > 1)
    with working(new):
        assert handle.result(TIMEOUT) == "red"
    monkeypatch.setattr("pilgrimage._task_rules._SHORT_SNOOZES", 2)
    with working(old):
        job = client.jobs(name).get(paint.submit("blue").id, wait=TIMEOUT)
    assert (job.state, job.attempt, job.last_error) == ("dead", 3, "argument 'colour' of task 'paint': the task has no such parameter")


def test_an_old_worker_leaves_a_dead_letter_to_the_release_that_added_its_hook(client, name, caplog):
    dead, old, new = [], Tasks(client, name, deadline=TIMEOUT), Tasks(client, name, deadline=TIMEOUT)
    old.task(lambda: None, name="other", on_dead=dead.append)
    old.task(lambda: 1 / 0, name="divide", retries=0)
    handle = new.task(lambda: 1 / 0, name="divide", retries=0, on_dead=dead.append).submit()
    with working(old):
        wait_until(lambda: "does not know the on_dead hook of task 'divide'" in caplog.text)
    with working(new):
        assert wait_until(lambda: dead)[0].id == handle.id


def test_the_job_of_a_removed_task_says_why_it_waits(app, client, name):
    id = client.jobs(name).submit({}, headers={"task": "removed"})
    with working(app):
        wait_until(lambda: (client.jobs(name).get(id).attempt or 0) > 1)
    assert client.jobs(name).get(id).last_error == "the last worker did not know the task 'removed'"
    new = Tasks(client, name, deadline=TIMEOUT)
    new.task(lambda: 1, name="removed", retries=0)
    with working(new):
        job = client.jobs(name).get(id, wait=TIMEOUT)
    assert (job.state, job.last_error) == ("done", None)


def test_the_job_of_a_removed_task_dies_with_its_reason(app, client, name, monkeypatch):
    monkeypatch.setattr("pilgrimage._task_rules._MAX_SNOOZES", 1)
    client.queue(name).configure(max_deliveries=2, backoff=0.01)
    id = client.jobs(name).submit({}, headers={"task": "removed"})
    with working(app):
        job = client.jobs(name).get(id, wait=TIMEOUT)
    [letter] = wait_until(client.queue(name).dead_letters)
    assert (job.state, job.last_error) == ("dead", "no worker knows the task 'removed'") and job.last_error in letter.headers["dead-letter-reason"]


def test_an_expected_error_passes_the_hook_but_a_timeout_is_never_expected(app, client, name, slow_stops, caplog):
    seen = []

    @contextmanager
    def transaction(_):
        try:
            yield
        except Exception as error:
            seen.append(type(error))
            raise

    @app.task(throws=Exception, retries=0, timeout="1s")
    async def reserve(hangs: bool):
        if hangs:
            await asyncio.Event().wait()
        raise KeyError("sold out")

    with working(app, around=transaction):
        assert reserve.submit(False).get(TIMEOUT).result_error == "KeyError: 'sold out'"
        assert (client.queue(name).dead_letters(), [record for record in caplog.records if record.levelno >= logging.ERROR]) == ([], [])
        assert reserve.submit(True).get(TIMEOUT).state == "dead"
    assert seen == [KeyError, TimeoutError]


def test_the_tick_of_a_removed_task_is_dropped(app, client, name):
    jobs = client.jobs(name)
    id = jobs.submit({}, headers={"task": "removed", "schedule-name": f"{name}.cron.removed"})
    with working(app):
        assert jobs.get(id, wait=TIMEOUT).state == "done"


KILLED = """
import sys, time
from pilgrimage import Client, Tasks

app = Tasks(Client(sys.argv[1]), sys.argv[2])

@app.task(retries=0, on_dead=lambda job: None)
def convert(page: int):
    time.sleep(3600)

app.work(lock="1s")
"""


def test_on_dead_runs_after_the_last_worker_was_killed(app, node, client, name):
    dead = []
    handle = app.task(lambda page: None, name="convert", retries=0, on_dead=dead.append).submit(3)
    client.queue(name).configure(max_deliveries=2, backoff=0)
    for attempt in (1, 2):
        with subprocess.Popen([sys.executable, "-c", KILLED, node.url, name]) as worker:
            try:
                wait_until(lambda attempt=attempt: (handle.get().attempt or 0) >= attempt)
            finally:
                worker.kill()
    assert handle.get(TIMEOUT).state == "dead"
    with working(app):
        wait_until(lambda: dead)
    job = dead[0]
    assert (job.id, job.arguments, job.attempts, job.error) == (handle.id, {"page": 3}, 2, handle.get().last_error)


def test_a_hook_that_hangs_is_stopped(app, monkeypatch, caplog, slow_stops):
    async def hangs(job):
        await asyncio.Event().wait()

    monkeypatch.setattr("pilgrimage._tasks._HOOK_TIMEOUT", 0.05)
    app.task(lambda: 1 / 0, name="divide", retries=0, on_dead=hangs).submit()
    with working(app, grace=0):
        wait_until(lambda: "exceeded its timeout of 0.05 s" in caplog.text)


def test_each_task_has_its_own_timeout_and_backoff(app, client, name, slow_stops):
    @app.task(timeout="50ms", retries=1, backoff=0)
    def hangs():
        wait_until(lambda: app.current_job().stopping)

    @app.task(retries=10, backoff="1h", max_backoff="2h")
    def fails():
        raise OSError

    with working(app, concurrency=2):
        waiting = fails.submit()
        with pytest.raises(TaskFailedError, match="exceeded its timeout of 0.05 s") as failure:
            hangs.submit().result(TIMEOUT)
        job = wait_until(lambda: (job := waiting.get()).due and job)
    assert failure.value.job.attempt == 2
    assert job.due - job.submitted_at >= 1_800_000 and client.queue(name).describe()["max_deliveries"] == 12


def test_a_worker_works_only_the_chosen_queues_inside_the_apps_hook(client, name):
    seen = []
    app = Tasks(client, name, deadline=TIMEOUT, around=lambda job: nullcontext(seen.append(job.task)))
    here, there = app.task(lambda: 1, name="here"), app.task(lambda: 2, name="there", queue=f"{name}-other")
    left = there.submit()
    with working(app, queues=[name]):
        assert here.submit().result(TIMEOUT) == 1
    assert (left.get().attempt, seen) == (None, ["here"])


def test_a_worker_that_cannot_keep_the_declarations_does_not_start(client, name):
    def start(client, **options):
        app = Tasks(client, name, deadline=TIMEOUT)
        app.task(lambda: None, name="sweep", **options)
        app.work()

    client.queue(name).configure(dead_letter="")
    with pytest.raises(InvalidError, match="sweep"):
        start(client, cron="at night")
    with pytest.raises(ValueError, match="'sweep' has on_dead, so .* needs a dead_letter topic"):
        start(client, on_dead=lambda job: None)
    with serving(lambda *_: (404, {}, b"")) as url, Client(url) as old, pytest.raises(PilgrimageError, match="version 0.9.0"):
        start(old)

    def refuses_changes(method, path, *_):
        return (200, {}, b'{"renew_ms": 20000, "max_deliveries": 5}') if method == "GET" or "schedules" in path else (403, {}, b"")

    with serving(refuses_changes) as url, Client(url) as weak, pytest.raises(PilgrimageError, match="'sweep' has 9 retries.* max_deliveries of at least 11"):
        start(weak, retries=9)


def test_a_task_runs_in_a_span_and_its_failure_is_logged_with_its_name(app, monkeypatch, caplog):
    spans, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(spans))
    monkeypatch.setattr("pilgrimage._task_span._tracer", provider.get_tracer("test"))
    divide = app.task(lambda by: 1 / by, name="divide", retries=0)
    with provider.get_tracer("test").start_as_current_span("request") as request:
        handles = divide.submit_many([(1,), (0,)])
    with working(app):
        assert [handle.get(TIMEOUT).state for handle in handles] == ["done", "dead"]
    found = sorted((span.parent.span_id, span.status.is_ok) for span in spans.get_finished_spans() if span.name == "divide")
    assert found == [(request.get_span_context().span_id, is_ok) for is_ok in (False, True)]
    assert any("divide" in record.getMessage() for record in caplog.records if record.levelno == logging.ERROR)


def test_a_bulk_submission_is_stored_once_and_says_how_far_it_came(node, client, name, monkeypatch):
    monkeypatch.setattr("pilgrimage._job_submits._REQUEST_JOBS", 3)
    monkeypatch.setattr("pilgrimage._job_submits._REQUEST_BYTES", 1000)
    client.topics.create(name, partitions=1)
    with proxy(node.url, first_of_each("/jobs")) as url, Client(url) as lossy:
        task = Tasks(lossy, name, deadline=TIMEOUT).task(lambda text: None, name="index")
        texts = ["a", "b", "c", "d" * 600, "e" * 600, "f", "g", "h"]
        with pytest.raises(TypeError, match="7 jobs were stored") as failure:
            task.submit_many((text,) for text in [*texts, ID])
    assert values(client, name) == [{"text": text} for text in texts[:7]]
    assert [client.jobs(name).get(handle.id, input=True).input["text"] for handle in failure.value.handles] == texts[:7]


def test_many_results_share_requests_through_a_lost_response(node, name, monkeypatch):
    monkeypatch.setattr("pilgrimage._job_waits._FEED_IDS", 20)
    paths, loses = [], first_of_each("/jobs?wait")
    with proxy(node.url, lambda path, body: paths.append(path) or loses(path, body)) as url, Client(url) as lossy:
        app = Tasks(lossy, name, deadline=TIMEOUT)
        double = app.task(lambda number: 2 * number, name="double")
        handles = double.submit_many((number,) for number in range(30))
        with working(app, concurrency=10):
            assert double.results(handles, 10 * TIMEOUT) == list(range(0, 60, 2))
    assert not [path for path in paths for handle in handles if path.partition("?")[0].endswith(handle.id)]


@pytest.mark.parametrize("share", [True, False])
def test_plain_jobs_are_submitted_in_bulk_too(node, name, share):
    with Client(node.url, share=share) as client:
        jobs = client.jobs(name)
        ids = jobs.submit_many(range(10_001), headers=iter([("task", "count")]))
        assert [(job.input, job.task) for job in (jobs.get(ids[index], input=True) for index in (0, -1))] == [(0, "count"), (10_000, "count")]
        with pytest.raises(TypeError, match="not one str"):
            jobs.submit_many("abc")


@contextmanager
def dead_port(hangs):
    """It refuses connections, or else takes them and never responds."""
    with socket.socket() as port:
        port.bind(("127.0.0.1", 0))
        if hangs:
            port.listen()
        yield f"http://127.0.0.1:{port.getsockname()[1]}"


@pytest.mark.parametrize("hangs", [False, True])
@pytest.mark.parametrize(("kind", "client_kind"), [(Tasks, Client), (AsyncTasks, AsyncClient)])
def test_the_deadline_ends_a_submission(kind, client_kind, hangs):
    errors = []

    def submit():
        for call in (task.submit, lambda: task.submit_many([()]), patient.options(deadline="50ms").submit):
            with pytest.raises(UnavailableError) as failure:
                done(call())
            errors.append(failure.value)

    with dead_port(hangs) as url:
        client = client_kind(url, timeout="1d", retry_for="1d")
        task, patient = (kind(client, deadline=deadline).task(lambda: None, name="a") for deadline in ("200ms", "1d"))
        threading.Thread(target=submit, daemon=True).start()
        wait_until(lambda: len(errors) == 3)
        done(client.close())
    assert hangs or {error.outcome for error in errors} == {"refused"}


def test_a_node_that_hangs_leaves_time_for_the_others():
    attempts = Attempts(Cluster(["a", "b"], timeout=30, retry_for=60), writes=True, idempotent=True, timeout=None, retry_for=None, endless=False)
    first = attempts.limit(deadline=20, now=0)
    attempts.failed(UnavailableError("", "timeout", retryable=True), first, 0, 0)
    assert (first, attempts.limit(deadline=20, now=11), attempts.limit(deadline=None, now=11)) == (10, 9, 30)
