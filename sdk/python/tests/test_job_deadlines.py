"""A worker that hangs loses its jobs, and one that is only busy keeps them."""

import subprocess
import sys
import threading

from pilgrimage import Client
from support import TIMEOUT, running, wait_until


def test_the_node_ends_a_job_whose_handler_holds_the_gil(node, client, name):
    client.queue(name).configure(max_deliveries=1, lock="1h")
    id = client.jobs(name).submit("job")
    program = f"""
import ctypes, pilgrimage, pilgrimage._job_deadlines as d
d._MARGIN = 0.5
pilgrimage.Client({node.url!r}).jobs({name!r}).work(lambda _: ctypes.PyDLL(None).sleep(600), timeout=1)
"""
    with subprocess.Popen([sys.executable, "-c", program]) as worker:
        try:
            assert client.jobs(name).get(id, wait=TIMEOUT).state == "dead"
        finally:
            worker.kill()
    assert "timeout" in wait_until(lambda: client.jobs(name).get(id).last_error)


def test_a_loop_that_hangs_gives_back_its_jobs_and_takes_none_until_it_runs_again(client, name, work):
    queue, jobs, may_end, began = client.queue(name), client.jobs(name), threading.Event(), []
    queue.configure(max_deliveries=1, lock="1h")

    async def handle(job):
        began.append(job.id)
        if len(began) == 1:
            job._attempt.began -= 3600
            may_end.wait(2 * TIMEOUT)

    ids = [jobs.submit(n) for n in range(3)]
    with running(work, handle, concurrency=3, timeout="1h"):
        try:
            ids.remove(wait_until(lambda: began)[0])
            wait_until(lambda: [jobs.get(id).state for id in [*began, *ids]] == ["in_flight", "retrying", "retrying"])
            ids.append(jobs.submit("later"))
            taken = []
            wait_until(lambda: taken.extend(queue.acquire(limit=3)) or len(taken) == 3)
            assert {message.value: message.attempt for message in taken}["later"] == 1
            queue.snooze(taken)
        finally:
            may_end.set()
        assert [jobs.get(id, wait=TIMEOUT).state for id in ids] == ["done"] * 3
        assert jobs.get(began[0], wait=TIMEOUT).state == "dead"
    assert sorted(began[1:]) == sorted(ids)


def test_the_deadline_of_a_job_moves_while_it_waits_behind_a_busy_handler(relay, client, name):
    began = []

    async def handle(job):
        began.append(job.token)
        wait_until(lambda: [it for request in relay.seen for it in request.verdicts.get("renew", ()) if it["token"] != began[0] and it.get("timeout") == "28805000ms"])

    ids = [client.jobs(name).submit(n) for n in range(8)]
    with Client(relay.url) as worker, running(worker.jobs(name).work, handle, concurrency=8, timeout="1h"):
        assert [(job.state, job.attempt) for job in (client.jobs(name).get(id, wait=TIMEOUT) for id in ids)] == [("done", 1)] * 8


def test_the_deadline_lets_the_handlers_of_all_workers_block_in_turn(relay, name):
    def has_sent(timeout):
        return any(request.body.get("timeout") == timeout for request in relay.of("acquire"))

    with Client(relay.url) as worker, running(worker.jobs(name).work, print, concurrency=8, timeout=3):
        wait_until(lambda: has_sent("29000ms"))
        with running(worker.jobs(name).work, print, concurrency=2, timeout=10):
            wait_until(lambda: has_sent("49000ms"))


def test_a_job_that_has_missed_its_renewals_moves_its_deadline_before_it_begins(relay, client, name, monkeypatch):
    monkeypatch.setattr("pilgrimage._job_deadlines._MARGIN", 0)
    monkeypatch.setattr("pilgrimage._job_worker.LAST_TIMEOUT", TIMEOUT)
    id = client.jobs(name).submit("job")
    with Client(relay.url) as worker, running(worker.jobs(name).work, lambda _: relay.of("acknowledge")[0].body["renew"][0]["timeout"], timeout="1h"):
        job = client.jobs(name).get(id, wait=TIMEOUT)
    assert (job.attempt, job.result) == (1, "3600000ms")
