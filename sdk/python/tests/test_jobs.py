"""Jobs: callers, and workers under both clients with both kinds of handler."""

import asyncio
import json
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from urllib.parse import parse_qs, urlsplit

import pytest
from pilgrimage import (
    AsyncClient,
    AuthError,
    Client,
    ConflictError,
    InvalidError,
    Job,
    JobStopped,
    NotFoundError,
    Reject,
    Retry,
    Snooze,
)
from pilgrimage._worker import Worker
from pilgrimage.testing import Node
from support import TIMEOUT, first_of_each, proxy, running, serving, values, wait_until


class Endless:
    """Handlers that run until they are stopped."""

    def __init__(self):
        self.began, self.stopped = threading.Event(), threading.Event()
        self.jobs = []

    async def coroutine(self, job):
        self.jobs.append(job)
        self.began.set()
        try:
            await asyncio.Event().wait()
        finally:
            self.stopped.set()

    def thread(self, job):
        self.jobs.append(job)
        self.began.set()
        wait_until(lambda: job.stopping)
        with pytest.raises(JobStopped):
            job.progress("late")
        self.stopped.set()
        return "unfinished"


def ended(jobs, id):
    job = jobs.get(id, wait=TIMEOUT)
    return job.state, job.attempt, job.result


def test_a_job_has_progress_and_a_result(client, name, work):
    jobs = client.jobs(name)
    id = jobs.submit(20, key=b"\xff", idempotency_key=name)
    assert jobs.submit(20, key=b"\xff", idempotency_key=name) == id
    assert jobs.get(id).status == "waiting"
    assert (jobs.get(id, wait=0.05).state, jobs.get(f" {id}\n").ended) == ("not_reached", False)

    def handle(job):
        job.progress([job.id, job.attempt])
        return job.value and {"sum": job.value + 1}

    with running(work, handle):
        assert jobs.get(id, wait="2m") == Job(id, "done", b"\xff", 1, None, [id, 1], {"sum": 21}, True, None)
        empty = jobs.get(jobs.submit(None), wait=TIMEOUT)
    assert (empty.result, empty.has_result, jobs.cancel(id).result) == (None, True, {"sum": 21})


def test_an_id_that_names_no_job_is_refused(client, name):
    jobs = client.jobs(name)
    id = jobs.submit("job")
    for call in (jobs.get, jobs.cancel, jobs.events_url):
        for malformed in ("", "..", "17", f"{id}/cancel", f"{id}?wait=1s"):
            with pytest.raises(InvalidError, match="TOPIC:PARTITION"):
                call(malformed)
    with pytest.raises(NotFoundError):
        jobs.get(id + "0", wait=TIMEOUT)
    assert (jobs.events_url(id, base_url="https://example.com/log/"), jobs.get(id).state) == (f"https://example.com/log/v1/queues/{name}/jobs/{id}", "not_reached")


def test_a_wait_outlasts_refusals_and_early_responses():
    busy = {"status": 429, "code": "overloaded", "detail": "too many waiters", "outcome": "refused", "retryable": True}
    script, waits = [(429, busy), None, (200, {"id": "a:0:0:1", "state": "in_flight"}), (200, {"id": "a:0:0:1", "state": "done", "result": 7})], []

    def respond(method, target, headers, body):
        waits.extend(parse_qs(urlsplit(target).query)["wait"])
        return (step := script.pop(0)) and (step[0], {}, json.dumps(step[1]).encode())

    with serving(respond) as url, Client(url, retry_for=0) as client:
        assert (client.jobs("a").get("a:0:0:1", wait="1h").result, waits) == (7, ["25000ms"] * 4)


@pytest.mark.parametrize("is_async", [False, True])
def test_events_come_once_through_a_retry_and_a_killed_node(is_async):
    seen, may_end = [], threading.Event()

    def handle(job):
        job.progress(f"line\n\n\u2028{job.attempt}")
        if job.attempt == 1:
            wait_until(lambda: len(seen) == 2)
            raise Snooze()
        may_end.wait(TIMEOUT)
        job.progress(None)
        return "result"

    def note(event):
        seen.append(event)
        if len(seen) == 4:
            node.kill()
            node.start()
            may_end.set()

    async def follow():
        async with AsyncClient(node.url) as other:
            async for event in other.jobs("ai").events(id):
                note(event)

    with Node() as node, Client(node.url) as client, running(client.jobs("ai").work, handle, lock="5m"):
        id = client.jobs("ai").submit("job")
        if is_async:
            asyncio.run(follow())
        else:
            list(map(note, client.jobs("ai").events(id)))
        assert seen == [("start", 1), ("progress", "line\n\n\u20281"), ("start", 2), ("progress", "line\n\n\u20282"), ("progress", None), ("end", client.jobs("ai").get(id))]
        with pytest.raises(NotFoundError):
            next(client.jobs("ai").events(id + "0"))


def test_failures_say_why(client, name, work):
    client.queue(name).configure(max_deliveries=1)
    client.topics.create(f"{name}.results", max_record_bytes=1000)
    jobs = client.jobs(name)

    def reject(_):
        raise Reject("no such model")

    cases = {
        "ZeroDivisionError": lambda _: 1 / 0,
        "no such model": reject,
        "the progress was refused": lambda job: job.progress("x" * 2000) and wait_until(lambda: job.stopping),
        "not JSON serializable": lambda job: job.progress(b"bytes"),
        "generator": lambda _: (word for word in "ab"),
    }
    ids = {reason: jobs.submit(reason) for reason in cases}
    with running(work, lambda job: cases[job.value](job), concurrency=4):
        for reason, id in ids.items():
            assert (jobs.get(id, wait=TIMEOUT).state, jobs.get(id).has_result) == ("dead", False)
            wait_until(lambda id=id, reason=reason: reason in (jobs.get(id).last_error or ""))


def test_progress_is_stored_once_in_order_and_before_the_result(node, client, name):
    sent = [*range(10_500), *(letter * 300_000 for letter in "abcdefgh")]

    async def handle(job):
        for value in sent:
            await job.progress(value)
        return "all"

    id = client.jobs(name).submit("job")
    with proxy(node.url, first_of_each("/jobs/")) as url, Client(url) as lossy, running(lossy.jobs(name).work, handle):
        assert ended(client.jobs(name), id) == ("done", 1, "all")
    assert values(client, f"{name}.results", key=id) == sent


def test_progress_waits_while_its_buffer_is_full(node, client, name):
    reported, is_sending, may_send = [], threading.Event(), threading.Event()

    def holds(path, _):
        if path.endswith(f"{id}/progress"):
            is_sending.set()
            may_send.wait(TIMEOUT)
        return False

    def handle(job):
        for _ in range(3):
            job.progress("x" * 600_000)
            reported.append(may_send.is_set())

    jobs = client.jobs(name)
    id = jobs.submit("job")
    with proxy(node.url, holds) as url, Client(url) as slow, running(slow.jobs(name).work, handle):
        assert is_sending.wait(TIMEOUT) and wait_until(lambda: reported and jobs.get(id).progress)
        may_send.set()
        assert (ended(jobs, id), reported) == (("done", 1, None), [False, True, True])


@pytest.mark.parametrize("kind", ["coroutine", "thread"])
def test_a_cancellation_stops_the_handler_and_frees_its_slot(client, name, work, kind):
    client.queue(name).configure(lock="1h", concurrency=1, rate="100/1s", urgent=[name])
    jobs, endless = client.jobs(name), Endless()
    id = jobs.submit("job", key="ada")
    with running(work, getattr(endless, kind), grace=0):
        assert endless.began.wait(TIMEOUT)
        assert [(job.id, job.key, job.state) for job in jobs.list()] == [(id, "ada", "in_flight")]
        following = jobs.submit("next")
        assert (jobs.cancel(id).state, endless.stopped.wait(TIMEOUT)) == ("cancelled", True)
        wait_until(lambda: jobs.get(following).state == "in_flight")
    assert (jobs.get(id).state, jobs.get(id).has_result, endless.jobs[0].stop_reason) == ("cancelled", False, "cancelled")


@pytest.mark.parametrize("reason", ["cancelled", "lock_lost"])
def test_refused_progress_tells_the_handler_why_it_must_stop(client, name, reason, monkeypatch):
    monkeypatch.setattr("pilgrimage._job_worker.JobWorker._MAX_RENEWAL_INTERVAL", 3600)
    jobs, seen = client.jobs(name), []

    def handle(job):
        seen.append(job.stop_reason)
        jobs.cancel(job.id) if reason == "cancelled" else client.queue(name).reject(job)
        with suppress(JobStopped):
            job.progress("late")
        seen.append(wait_until(lambda: job.stop_reason))

    jobs.submit("job")
    with running(jobs.work, handle, lock="1h"):
        wait_until(lambda: len(seen) == 2)
    assert seen == [None, reason]


@pytest.mark.parametrize("kind", ["coroutine", "thread"])
def test_a_timeout_uses_up_a_delivery(client, name, work, slow_stops, kind):
    client.queue(name).configure(max_deliveries=2, backoff=0.01, lock="1h")
    jobs = client.jobs(name)
    id = jobs.submit("job")
    with running(work, getattr(Endless(), kind), timeout="100ms"):
        assert jobs.get(id, wait=TIMEOUT).state == "dead"
    [letter] = wait_until(client.queue(name).dead_letters)
    assert "the handler exceeded its timeout of 0.1 s" in letter.headers["dead-letter-reason"]


@pytest.mark.parametrize("kind", ["coroutine", "thread"])
def test_a_shutdown_uses_up_no_delivery(client, name, work, kind):
    client.queue(name).configure(max_deliveries=1, lock="1h")
    jobs, endless = client.jobs(name), Endless()
    id = jobs.submit("job")
    with running(work, getattr(endless, kind), grace="50ms"):
        assert endless.began.wait(TIMEOUT)
    with running(work, lambda _: "finished"):
        assert (endless.stopped.is_set(), ended(jobs, id)[::2]) == (True, ("done", "finished"))
    assert endless.jobs[0].stop_reason == "shutdown"


@pytest.mark.parametrize("kind", ["coroutine", "thread"])
def test_a_worker_that_shuts_down_does_not_take_its_job_back(client, name, work, kind, monkeypatch):
    monkeypatch.setattr("pilgrimage._worker._OVERDUE_ACQUIRE", TIMEOUT)
    jobs, endless, acquires, fill = client.jobs(name), Endless(), [], Worker._fill
    monkeypatch.setattr(Worker, "_fill", lambda *arguments: acquires.append(1) or fill(*arguments))
    id = jobs.submit("job")
    with running(work, getattr(endless, kind), concurrency=2, grace=0, lock="1h"):
        wait_until(lambda: endless.began.is_set() and len(acquires) > 1)
    assert (jobs.get(id).state, jobs.get(id).attempt) == ("retrying", 1)


@pytest.mark.parametrize("outcome", [Snooze(), Retry(0)], ids=repr)
def test_an_acquire_that_hangs_delays_what_a_shutdown_gives_back_only_briefly(client, relay, name, outcome, monkeypatch):
    monkeypatch.setattr("pilgrimage._worker._OVERDUE_ACQUIRE", 0.5)
    jobs, began, may_end = client.jobs(name), threading.Event(), threading.Event()

    def handle(_):
        began.set()
        may_end.wait(TIMEOUT)
        raise outcome

    id = jobs.submit("job")
    with Client(relay.url, timeout=2 * TIMEOUT) as worker, running(worker.queue(name).work, handle, concurrency=2, lock="1h") as stop:
        assert began.wait(TIMEOUT)
        has_come, may_go = relay.hold_first("acquire")
        assert has_come.wait(TIMEOUT)
        stop.set()
        stopped_at = time.monotonic()
        may_end.set()
        wait_until(lambda: jobs.get(id).state == "retrying")
        waited = time.monotonic() - stopped_at
        may_go.set()
    assert 0.5 <= waited < TIMEOUT / 2


def test_a_thread_that_hangs_loses_its_place_to_the_next_job(client, name, work):
    client.queue(name).configure(max_deliveries=1)
    jobs, may_end = client.jobs(name), threading.Event()
    hung, sound = jobs.submit("hang", key="k"), jobs.submit("go", key="k")
    with running(work, lambda job: job.value == "go" or may_end.wait(2 * TIMEOUT), timeout=1):
        try:
            assert (ended(jobs, sound)[0], jobs.get(hung).state) == ("done", "in_flight")
        finally:
            may_end.set()
        assert ended(jobs, hung)[0] == "dead"


def test_close_waits_for_the_grace_and_gives_up_a_thread_that_does_not_stop(node, client, name):
    client.queue(name).configure(max_deliveries=1, lock="1h")
    jobs, began, may_end = client.jobs(name), threading.Barrier(3), threading.Event()
    quick, stuck = jobs.submit("quick"), jobs.submit("stuck")
    closing = Client(node.url, close_timeout=0)

    def handle(job):
        began.wait(TIMEOUT)
        if job.value == "stuck":
            may_end.wait(TIMEOUT)
        return wait_until(lambda: closing._transport.lifetime.is_closing)

    with ThreadPoolExecutor(1) as pool:
        worker = pool.submit(closing.jobs(name).work, handle, concurrency=2, grace=2)
        began.wait(TIMEOUT)
        closing.close()
        assert [message.value for message in client.queue(name).acquire(wait=30)] == ["stuck"]
        may_end.set()
        worker.result(TIMEOUT)
    assert (ended(jobs, quick), jobs.get(stuck).has_result) == (("done", 1, True), False)


def test_a_program_that_ends_without_closing_its_client_snoozes_its_jobs(node, client, name):
    client.queue(name).configure(max_deliveries=1, lock="1h")
    client.jobs(name).submit("job")
    program = f"""
import asyncio, pilgrimage
async def main():
    began = asyncio.Event()
    async def handle(job):
        began.set()
        await asyncio.Event().wait()
    worker = asyncio.create_task(pilgrimage.AsyncClient({node.url!r}).jobs({name!r}).work(handle))
    await began.wait()
asyncio.run(main())
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=TIMEOUT)
    assert [message.attempt for message in client.queue(name).acquire(wait=30)] == [2]


def test_a_lock_that_its_own_result_has_ended_stops_nothing(node, client, name, caplog):
    renewed, seen = threading.Semaphore(0), []

    def holds(path, body):
        if path.endswith("/acknowledge"):
            renewed.release()
        elif b'"complete"' in body:
            while renewed.acquire(blocking=False):
                pass
            # The result is stored, so the next renewal is lost.
            renewed.acquire(timeout=TIMEOUT)
        return False

    id = client.jobs(name).submit("job")
    with proxy(node.url, holds) as url, Client(url) as slow, running(slow.jobs(name).work, seen.append, lock="1m"):
        assert ended(client.jobs(name), id) == ("done", 1, None)
    assert ([job.stopping for job in seen], [record.message for record in caplog.records]) == ([False], [])


def test_a_snooze_can_rest_its_whole_key(client, name):
    queue, jobs = client.queue(name), client.jobs(name)
    queue.configure(fair=True, max_deliveries=1)

    def handle(job):
        if job.value == "limited":
            raise Snooze("1h", whole_key=True)

    first, second, other = jobs.submit("limited", key="ada"), jobs.submit("held", key="ada"), jobs.submit("free", key="bob")
    with running(jobs.work, handle):
        assert ended(jobs, other)[0] == "done"
        wait_until(lambda: [(key.key, key.limit) for key in queue.keys().keys] == [("ada", "snooze")])
        assert (jobs.cancel(first).state, ended(jobs, second)[0]) == ("cancelled", "done")

    jobs.submit("by hand")
    assert queue.snooze(queue.acquire(wait=30)) == []
    assert [(message.value, message.attempt) for message in queue.acquire(wait=30)] == [("by hand", 2)]


def test_a_worker_that_may_not_store_results_stops_and_says_so(tmp_path):
    (tmp_path / "password").write_text("password of admin")
    acls = [{"principal": "worker", "effect": "allow", "operations": ["read"], "resource": kind, "name": "ai"} for kind in ("topic", "group")]
    definitions = {"topics": {"ai": {}, "ai.results": {}}, "queues": {"ai": {"topics": ["ai"], "max_deliveries": 1}}, "users": {"worker": {"roles": []}}, "acls": acls}
    (tmp_path / "rights.json").write_text(json.dumps(definitions))
    flags = ["--auth", f"--admin-password-file={tmp_path}/password", f"--apply={tmp_path}/rights.json"]
    with Node(*flags) as node, Client(node.url, user="admin", password="password of admin") as admin:
        admin.jobs("ai").submit("job")
        with Client(node.url, token=admin.api_keys.create("key", user="worker")["key"]) as worker, pytest.raises(AuthError, match="ai.results"):
            worker.jobs("ai").work(lambda _: "result")
        assert [(message.value, message.attempt) for message in admin.queue("ai").acquire(wait=30)] == [("job", 1)]


def problem(status, code):
    return status, {}, json.dumps({"status": status, "code": code, "detail": "says the test", "outcome": "refused", "retryable": status == 503}).encode()


@pytest.mark.parametrize(("queue", "topic"), [((200, {}, b'{"topics":["other"]}'), "other"), (problem(404, "group_not_found"), "q")])
@pytest.mark.parametrize(("refusal", "kind"), [(problem(409, "conflict"), ConflictError), (problem(404, "topic_not_found"), NotFoundError)])
def test_a_worker_outlasts_an_outage_and_acquires_nothing_if_it_cannot_store_results(queue, topic, refusal, kind):
    script, seen = [None, queue, problem(503, "not_ready"), refusal], []

    def respond(method, target, headers, body):
        seen.append(target)
        return script.pop(0)

    with serving(respond) as url, Client(url, retry_for=0) as client, pytest.raises(kind, match="says the test"):
        client.jobs("q").work(print)
    assert seen == ["/v1/queues/q"] * 2 + [f"/v1/queues/q/jobs/{topic}:2147483647:0:0/progress"] * 2


def test_a_worker_of_an_older_node_names_the_needed_version():
    script = [problem(404, "group_not_found"), problem(404, "route_not_found"), problem(400, "invalid_body")]
    with serving(lambda *_: script.pop(0)) as url, Client(url) as client, pytest.raises(InvalidError, match=r"0\.8\.0 or later"):
        client.jobs("q").work(print)


@pytest.mark.parametrize("options", [{"timeout": 0}, {"grace": -1}, {"grace": "soon"}, {"concurrency": 0}])
def test_invalid_limits_are_refused(client, name, options):
    with pytest.raises(ValueError):
        client.jobs(name).work(print, **options)
