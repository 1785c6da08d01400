"""Verdicts and results travel with acquires."""

import threading
from datetime import UTC, datetime, timedelta

import pytest
from pilgrimage import Client
from pilgrimage._locks import Locks, Result
from pilgrimage._places import MAX_ACQUIRES, Acquire, Places
from relay import LOSE
from support import TIMEOUT, fill, running, values, wait_until


def test_each_verdict_takes_the_places_that_no_acquire_covers():
    locks = Locks()
    places = Places(8, locks)
    first = places.next(True, 0)
    assert (first, places.next(True, 0)) == (Acquire(8, {}), None)
    places.filled(first, 1)
    spare = places.next(True, 0)
    places.running -= 1
    locks.handled("a", None)
    assert (spare, places.next(True, 0)) == (Acquire(7, {}), Acquire(1, {"a": None}))
    places.filled(spare, 1)
    assert places.next(True, 1) is None
    places.running -= 1
    locks.handled("b", None)
    assert places.next(True, 1) == Acquire(7, {"b": None})


def test_waiting_acquires_are_bounded_and_verdicts_that_end_together_share_one():
    locks = Locks()
    places = Places(8, locks)
    places.filled(places.next(True, 0), 8)

    def end(token, now):
        places.running -= 1
        locks.handled(token, None)
        return places.next(True, now)

    assert [end("a", 0), end("b", 0.001) > 0, end("c", 1)] == [Acquire(1, {"a": None}), True, Acquire(2, {"b": None, "c": None})]
    assert [end(token, now) for now, token in enumerate("def", 2)] == [Acquire(1, {"d": None}), Acquire(1, {"e": None}), None]
    assert (places.acquires, locks.verdicts) == (MAX_ACQUIRES, {"f": None})


def test_a_result_that_no_acquire_carries_keeps_its_place():
    locks = Locks()
    places = Places(1, locks)
    locks.handled("a", Result("q:0:0:1", b'"value":1', False))
    assert places.next(False, 0) is None
    places.separate = locks.take()
    assert places.next(False, 0) is None


@pytest.mark.parametrize("kind", ["queue", "jobs"])
@pytest.mark.parametrize("concurrency", [1, 8])
def test_a_message_costs_its_worker_one_request(relay, client, name, kind, concurrency, monkeypatch):
    # No acquire runs out.
    monkeypatch.setattr("pilgrimage._worker.POLL_WAIT", 25)
    client.queue(name).configure(lock="1h")

    def carried():
        return sum(len(request.verdicts.get("accept", []) + request.verdicts.get("complete", [])) for request in relay.of("acquire", "acknowledge"))

    with Client(relay.url) as observed, running(getattr(observed, kind)(name).work, lambda _: None, concurrency=concurrency) as stop:
        for number in range(12):
            if number == 2:
                before = len(relay.seen)
            client.publish(name, number)
            wait_until(lambda number=number: carried() > number)
        routes = [request.route for request in relay.seen[before:]]
        stop.set()
        fill(client, name, range(concurrency))
    # The acquire for the spare places begins with the first handler that is slower than the worker.
    assert routes in (["acquire"] * 10, ["acquire"] * (10 + (concurrency > 1)))


@pytest.mark.parametrize("lock", ["5s", "1m"])
def test_results_share_requests_and_are_stored_once_through_a_lost_response(relay, client, name, lock):
    jobs, lost = client.jobs(name), []
    relay.intercept = lambda request: (lost.append(request) or LOSE) if "complete" in request.verdicts and not lost else None
    client.queue(name).configure(lock=lock)
    fill(client, name, range(100))

    async def handle(job):
        return job.value

    def results():
        return sorted(values(client, f"{name}.results")) if client.topics.list(f"{name}.results") else []

    # The lost response has no messages, which would stay locked.
    with Client(relay.url) as lossy, running(lossy.jobs(name).work, handle, concurrency=100):
        wait_until(lambda: len(results()) >= 100)
    assert (results(), jobs.list(), len(lost)) == (list(range(100)), [], 1)
    assert sum("complete" in request.verdicts for request in relay.seen) < 50


def test_a_result_says_whether_progress_came_before_it_and_a_large_one_goes_alone(relay, client, name):
    jobs = client.jobs(name)
    ids = [jobs.submit(value) for value in ("plain", "progress", "large")]

    def handle(job):
        if job.value == "progress":
            job.progress(1)
        return "x" * 300_000 if job.value == "large" else job.value

    with Client(relay.url) as observed, running(observed.jobs(name).work, handle):
        assert [(job.progress, len(job.result)) for job in (jobs.get(id, wait=TIMEOUT) for id in ids)] == [(None, 5), (1, 8), (None, 300_000)]
    sent = [(entry["value"], entry["has_progress"]) for request in relay.seen for entry in request.verdicts.get("complete", ())]
    assert (sent, len(relay.of("result"))) == ([("plain", False), ("progress", True)], 1)


def test_the_result_of_a_cancelled_job_frees_its_slot(client, name):
    client.queue(name).configure(concurrency=1, lock="1h")
    jobs = client.jobs(name)
    first, second = jobs.submit("first"), jobs.submit("second")
    with running(jobs.work, lambda job: job.value == "first" and jobs.cancel(first).state):
        assert (jobs.get(second, wait=TIMEOUT).state, jobs.get(first).state, jobs.get(first).has_result) == ("done", "cancelled", False)


@pytest.mark.parametrize("is_backlog", [False, True])
def test_a_shutdown_finishes_a_message_from_a_backlog_and_gives_back_a_later_one(relay, client, name, is_backlog):
    stop, seen = threading.Event(), []
    fill(client, name, range(1 + is_backlog))

    def intercept(request):
        if "acknowledge" in request.body:
            stop.set()
            client.publish(name, "late", timestamp=datetime.now(UTC) + timedelta(seconds=1))

    relay.intercept = intercept
    with Client(relay.url) as observed:
        observed.queue(name).work(lambda message: seen.append(message.value), stop=stop)
    assert (seen, [message.value for message in client.queue(name).acquire(wait=30)]) == (list(range(1 + is_backlog)), ["late"])


def test_a_worker_holds_no_more_messages_than_it_has_places(client, name):
    fill(client, name, range(200))
    seen = []

    def handle(job):
        seen.append(client.queue(name).describe()["counts"]["in_flight"] if job.value % 5 == 0 else 0)

    with running(client.jobs(name).work, handle, concurrency=6):
        wait_until(lambda: len(seen) == 200)
    assert max(seen) <= 6
