"""An app lists its jobs, follows their states and retries them."""

import asyncio
import dataclasses
import json
import pickle

import pytest
from pilgrimage import AsyncClient, Client, ConflictError, InvalidError, Job
from support import TIMEOUT, running, serving, wait_until


def listed(jobs, **options):
    found = list(page := jobs.list(**options))
    while page.next_page_token:
        found += (page := jobs.list(page_token=page.next_page_token, **options)).jobs
    return [job.input for job in found]


def test_jobs_are_listed_by_state_and_key_newest_first(client, name):
    jobs, key = client.jobs(name), b"\xff &"
    id = jobs.submit({"n": 1}, key=key)
    with running(jobs.work, lambda _: "result"):
        done = jobs.get(id, wait=TIMEOUT, input=True)
    jobs.cancel(jobs.submit("cancelled", key=key))
    jobs.submit(b"\xfe", key=key)
    jobs.submit("other", key="bob")
    assert listed(jobs, key=key, limit=2) == [b"\xfe", "cancelled", {"n": 1}]
    assert (listed(jobs, state=["done", "cancelled"]), listed(jobs, state="waiting", key="bob"), jobs.list()) == (["cancelled", {"n": 1}], ["other"], [])
    assert (done.input, jobs.get(id).input, done.result_expired) == ({"n": 1}, None, False)
    assert done.submitted_at <= done.started_at <= done.ended_at
    with pytest.raises(InvalidError):
        jobs.list(state="finished")


def test_the_details_of_a_job_are_no_fields_but_outlast_pickling(relay):
    relay.intercept = lambda _: (200, {"id": "q:0:0:1", "state": "dead", "last_error": "no", "stack": "a secret", "ended_at": 5})
    with Client(relay.url) as own:
        job = pickle.loads(pickle.dumps(own.jobs("q").get("q:0:0:1")))
    values = ("q:0:0:1", "dead", None, None, None, None, None, False, "no")
    assert (dataclasses.astuple(job), job, job.stack, job.ended_at, Job(*values).stack) == (values, Job(*values), "a secret", 5, None)


@pytest.mark.parametrize("options", [{}, {"state": "all"}])
def test_a_missing_key_does_not_list_the_jobs_of_all_users(client, name, options):
    with pytest.raises(TypeError, match="key must be"):
        client.jobs(name).list(key=None, **options)


def test_a_list_goes_on_while_its_pages_are_empty(relay):
    pages = [{"jobs": [], "next_page_token": "a"}, {"jobs": [{"id": "q:0:0:1", "state": "done", "result_expired": True}], "next_page_token": "b"}]
    relay.intercept = lambda _: (200, pages.pop(0))
    page = asyncio.run(AsyncClient(relay.url).jobs("q").list(state="done"))
    assert ([job.result_expired for job in page], page.next_page_token, relay.seen[1].query["page_token"]) == ([True], "b", ["a"])


def test_a_dead_job_is_retried_once(client, name):
    jobs, queue = client.jobs(name), client.queue(name)
    id = jobs.submit("job", key="ada")
    queue.reject(queue.acquire(wait=30))
    wait_until(queue.dead_letters)
    new = jobs.retry(id)
    assert (jobs.retry(id).id, jobs.get(id).retried_as, listed(jobs, key="ada")) == (new.id, new.id, ["job"] * 2)
    with pytest.raises(ConflictError):
        jobs.retry(new.id)


def test_a_delayed_job_is_run_now(client, name):
    jobs = client.jobs(name)
    id = jobs.submit("job", delay="1h")
    assert (jobs.get(id).status, jobs.run_now(id).status) == ("delayed", "waiting")


def test_a_stream_tells_of_a_start_and_a_retry(client, name):
    jobs, queue = client.jobs(name), client.queue(name)
    events = jobs.events(id := jobs.submit("job"), states=True)
    taken = queue.acquire(wait=30, lock="1h")
    assert next(events) == ("start", 1)
    queue.release(taken, delay="1h")
    assert next(events) == ("retrying", {"attempt": 1, "due": pytest.approx(jobs.get(id).due, abs=1000 * TIMEOUT)})
    jobs.cancel(id)
    assert [(kind, job.state) for kind, job in events] == [("end", "cancelled")]


@pytest.mark.parametrize(("states", "expected"), [(False, ["end"]), (True, ["retrying", "resumed", "end"])])
def test_state_events_come_once_and_only_on_request(states, expected):
    retrying, repeated = (("retrying", {"attempt": 1, "due": due}) for due in (5, 6))
    streams = [[retrying], [repeated, ("resumed", {"attempt": 1}), ("end", {"id": "q:0:0:1", "state": "done"})]]

    def respond(*_):
        return 200, {}, "".join(f"event: {kind}\ndata: {json.dumps(data)}\n\n" for kind, data in streams.pop(0)).encode()

    with serving(respond) as url, Client(url) as client:
        assert [event.type for event in client.jobs("q").events("q:0:0:1", states=states)] == expected
