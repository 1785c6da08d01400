"""No job runs beside its earlier attempt, or dies for its neighbour's crash."""

import json
import math
import threading

import pytest
from pilgrimage import Client, Tasks, _suspects
from pilgrimage._quarantine import QUARANTINE
from programs import program
from support import ROOT, TIMEOUT, running, wait_until

CASES = json.loads((ROOT / "sdk/isolation.json").read_text())


def held(jobs):
    return [_suspects.Held(job.get("suspect", False), job["ran"]) for job in jobs]


def test_the_shared_rules_for_suspects():
    for case in CASES["admit"]:
        arrivals = [_suspects.Arrival(job.get("suspect", False), job.get("last", False)) for job in case["arrivals"]]
        assert _suspects.admit(held(case["held"]), arrivals) == (case["actions"], case["drains"]), case
    for case in CASES["acquire"]:
        assert _suspects.may_acquire(held(case["held"]), case["draining"]) == case["may"], case
    for case in CASES["begin"]:
        assert _suspects.may_begin(held(case["others"]), case["quiet"]) == case["may"], case
    for case in CASES["spread"]:
        assert _suspects.longest_spread(case["attempt"]) == case["longest"], case


def make_suspects(client, name, values, max_deliveries):
    """Lets the locks of new jobs expire twice."""
    queue = client.queue(name)
    queue.configure(max_deliveries=max_deliveries, backoff="1ms", max_backoff="1ms")
    ids = [client.jobs(name).submit(value) for value in values]
    for _ in range(2):
        taken = []
        wait_until(lambda taken=taken: taken.extend(queue.acquire(limit=len(ids), lock="1h")) or len(taken) == len(ids))
        queue.renew(taken, "1s")
        wait_until(lambda: all(client.jobs(name).get(id).state != "in_flight" for id in ids))
    return ids


def test_a_job_that_kills_its_worker_takes_no_other_with_it(node, client, name, tmp_path):
    ids = make_suspects(client, name, ["a", "kill", "b"], max_deliveries=3)
    source = f"""
import os, pilgrimage
pilgrimage._suspects._MAX_SPREAD = 0.1
pilgrimage._job_worker.JobWorker._MAX_RENEWAL_INTERVAL = 3600
client = pilgrimage.Client({node.url!r})

def handle(job):
    if job.value == "kill":
        # Only this job's lock is short, so that no other expires on a busy machine.
        client.queue({name!r}).renew([job], "1s")
        os.kill(os.getpid(), 9)

client.jobs({name!r}).work(handle, concurrency=3, lock="1h")
"""
    with program(tmp_path, "-c", source) as process:
        assert process.wait(TIMEOUT) == -9
    with running(client.jobs(name).work, lambda _: None):
        assert [client.jobs(name).get(id, wait=TIMEOUT).state for id in ids] == ["done", "dead", "done"]


@pytest.mark.parametrize(("work", "max_deliveries"), [("Client", 3), ("AsyncClient", 5)], indirect=["work"])
def test_a_suspect_waits_for_the_jobs_of_other_queues_and_holds_up_new_ones(client, name, work, max_deliveries):
    (suspect,), others = make_suspects(client, name, ["suspect"], max_deliveries), client.jobs(f"{name}.other")
    order, may_end = [], threading.Event()

    def handle(job):
        order.append(f"{job.value} begins")
        if job.value == "first":
            may_end.wait(TIMEOUT)
        order.append(f"{job.value} ends")

    others.submit("first")
    with running(others.work, handle, concurrency=2):
        wait_until(lambda: order)
        with running(work, handle):
            wait_until(lambda: not QUARANTINE.get().is_open)
            later = others.submit("later")
            may_end.set()
            assert [client.jobs(name).get(suspect, wait=TIMEOUT).state, others.get(later, wait=TIMEOUT).state] == ["done", "done"]
    begin = order.index("suspect begins")
    assert order[begin + 1] == "suspect ends" and order[begin - 1].endswith("ends") and order.index("first ends") < begin


@pytest.fixture
def hung(monkeypatch):
    """A handler whose first attempt outlasts its timeout of an hour, and ignores its stop until `may_end` is set."""
    monkeypatch.setattr("pilgrimage._job_worker._STOP_TIMEOUT", 0)

    def handle(job):
        if job.value == "hang" and job.attempt == 1:
            handle.job = job
            job._attempt.began -= 3600
            handle.may_end.wait(2 * TIMEOUT)

    handle.may_end = threading.Event()
    yield handle
    handle.may_end.set()


def test_a_job_whose_handler_ignores_its_timeout_is_retried_only_when_that_ends(client, name, relay, hung):
    client.queue(name).configure(backoff="1ms", lock="1h")
    jobs = client.jobs(name)
    id = jobs.submit("hang")
    with Client(relay.url) as worker, running(worker.jobs(name).work, hung, timeout="1h"):
        wait_until(lambda: jobs.get(id).state == "in_flight")
        assert jobs.get(jobs.submit("next"), wait=TIMEOUT).state == "done"
        seen = len(relay.seen)
        wait_until(lambda: [it for request in relay.seen[seen:] for it in request.verdicts.get("renew", ()) if it["token"] == hung.job.token and "timeout" in it])
        assert (jobs.get(id).state, jobs.get(id).attempt) == ("in_flight", 1)
        hung.may_end.set()
        job = jobs.get(id, wait=TIMEOUT)
    assert (job.state, job.attempt) == ("done", 2)


@pytest.mark.parametrize("kind", ["", "Async"])
def test_a_coroutine_that_times_out_is_retried_only_when_its_threads_end(node, client, name, tmp_path, kind):
    client.queue(name).configure(lock="1h")
    (tmp_path / "shop.py").write_text(f"""
import asyncio, os, time, pilgrimage
pilgrimage._job_worker._STOP_TIMEOUT = 0
app = pilgrimage.{kind}Tasks(pilgrimage.{kind}Client({node.url!r}), {name!r})
ended = []

def block(file, job):
    if job is not None:
        job._attempt.began -= 3600
    while not os.path.exists(file):
        time.sleep(0.02)
    ended.append(file)

@app.task(timeout="1h", backoff="1ms")
async def charge():
    if (job := app.current_job()).failures == 0:
        asyncio.get_running_loop().run_in_executor(None, block, "second", None)
        await asyncio.to_thread(block, "first", job)
    return ended

@app.task
async def probe():
    return ended
""")
    app = Tasks(client, name, deadline=TIMEOUT)
    handle, probe = app.task(lambda: None, name="charge").submit(), app.task(lambda: None, name="probe")
    with program(tmp_path, "-m", "pilgrimage", "work", "shop:app"):
        wait_until(lambda: "ignores its stop" in (tmp_path / "output").read_text())
        (tmp_path / "first").touch()
        wait_until(lambda: probe.submit().result(TIMEOUT) == ["first"])
        assert handle.get().state == "in_flight"
        (tmp_path / "second").touch()
        assert handle.result(TIMEOUT) == ["first", "second"]


def test_a_job_whose_handler_never_ends_is_rejected(client, name, work, hung):
    jobs = client.jobs(name)
    id = jobs.submit("hang")
    with running(work, hung, timeout="1h"):
        attempt = wait_until(lambda: hasattr(hung, "job") and hung.job.stopping and hung.job._attempt)
        attempt.stopped = attempt.stopped._replace(since=attempt.stopped.since - 3600)
        job = jobs.get(id, wait=TIMEOUT)
    assert (job.state, job.attempt) == ("dead", 1) and "still ran 3600 s later" in job.last_error and "in handle" in job.stack


def test_a_shutdown_does_not_wait_beyond_its_grace_for_a_handler_that_has_timed_out(client, name, hung):
    client.queue(name).configure(max_deliveries=1, lock="1h")
    id = client.jobs(name).submit("hang")
    with running(client.jobs(name).work, hung, timeout="1h", grace=0):
        wait_until(lambda: hasattr(hung, "job") and hung.job.stopping)
    assert client.jobs(name).get(id, wait=TIMEOUT).last_error == "the handler exceeded its timeout of 3600 s"


@pytest.mark.parametrize("call", ["Client(URL).jobs(NAME).work(handle)", "asyncio.run(AsyncClient(URL).jobs(NAME).work(handle))", "Client(URL).jobs(NAME).work(handle, processes=1)"])
def test_a_worker_in_a_daemon_thread_gives_its_job_back_at_exit(node, client, name, tmp_path, call):
    client.queue(name).configure(max_deliveries=1, lock="1h")
    client.jobs(name).submit("job")
    source = f"""
import asyncio, os, sys, threading, time, pilgrimage
from pilgrimage import AsyncClient, Client
URL, NAME, pilgrimage._worker._ABANDON_TIMEOUT = {node.url!r}, {name!r}, {TIMEOUT}

def handle(job):
    open("begun", "w").close()
    time.sleep(600)

def work():
    while True:
        {call}

threading.Thread(target=work, daemon=True).start()
while not os.path.exists("begun"):
    time.sleep(0.02)
sys.exit(3)
"""
    with program(tmp_path, "-c", source) as process:
        assert process.wait(TIMEOUT) == 3
    assert [message.attempt for message in client.queue(name).acquire(wait=30)] == [2]


@pytest.mark.parametrize("grace", [None, math.inf])
def test_the_grace_can_be_lifted(client, name, work, grace, caplog):
    id, stop = client.jobs(name).submit("job"), threading.Event()

    def handle(job):
        stop.set()
        wait_until(lambda: "stopping: 1 running" in caplog.text)
        return job.stopping

    with caplog.at_level("INFO", "pilgrimage"):
        work(handle, grace=grace, stop=stop)
    assert client.jobs(name).get(id).result is False
