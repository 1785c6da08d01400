"""Plain jobs with unique names, priorities and children, and what a worker does when a spawn does not get through."""

import json
import threading
import time

import pytest
from opentelemetry.sdk.trace import TracerProvider
from pilgrimage import Client, InvalidError, Reject
from pilgrimage._job_spawns import spawn_fields
from support import TIMEOUT, first_of_each, proxy, running, serving

RED = Client("http://localhost").jobs("any").call({"a": 4}, headers={"colour": "red"}, delay="1ms", expires="1h")


def split(job):
    if "job-children" in job.headers:
        return [job.value, *(child.result for child in job.children())]
    if "job-parent" in job.headers:
        return [job.value, job.headers.get("colour")]
    return job.spawn([1, "2", None, RED], then="all")


SPLIT = ["all", [1, None], ["2", None], [None, None], [{"a": 4}, "red"]]


@pytest.mark.parametrize("share", [True, False])
def test_plain_jobs_take_the_options_of_tasks(node, name, share):
    with Client(node.url, share=share) as client:
        jobs = client.jobs(name)
        old = jobs.submit("a1", unique="a", delay="1h", max_delay="2h", headers={"colour": "red"})
        ids = jobs.submit_many(["a2", "b1"], unique=lambda value: value[0], priority="high", expires="1h", headers=iter([("colour", "blue")]))
        late = jobs.submit("late", expires="1ms", topic=name)
        time.sleep(0.01)
        with pytest.raises(ValueError, match="would merge them all"):
            jobs.submit_many([1, 2], unique="a")
        with running(jobs.work, lambda job: [job.value, job.headers["colour"]]):
            assert [jobs.get(id, wait=TIMEOUT).result for id in (old, *ids)] == [["a2", "blue"], ["a2", "blue"], ["b1", "blue"]]
            assert jobs.get(late, wait=TIMEOUT).state == "expired"
        assert ([job.id for job in jobs.list(state="expired")], jobs.get(ids[1]).priority) == ([late], "high")


def test_an_older_node_cannot_ignore_the_options():
    def older(method, path, *_):
        problem = {"status": 400, "code": "invalid_request", "detail": "unknown field `priority`", "outcome": "refused", "retryable": False}
        return (400, {}, json.dumps(problem).encode()) if "priority=normal" in path else (200, {}, b'{"ids": ["a:0:0:1"]}')

    with serving(older) as url, Client(url) as client:
        assert client.jobs("a").submit(1) == "a:0:0:1"
        with pytest.raises(InvalidError, match="version 0.9.0 or later for priority, unique and expires"):
            client.jobs("a").submit(1, unique="a")


def test_a_plain_handler_spawns_values(client, name, work, monkeypatch):
    monkeypatch.setattr("pilgrimage._job_children._PAGE_MAX", 3)
    jobs = client.jobs(name)
    id = jobs.submit("parent")
    with running(work, split):
        assert jobs.get(id, wait=TIMEOUT).result == SPLIT
    assert [child.input for child in jobs.children(id)] == [1, "2", None, {"a": 4}]


def test_a_spawn_whose_response_is_lost_is_stored_once(node, client, name):
    jobs = client.jobs(name)
    id = jobs.submit("parent")
    with proxy(node.url, first_of_each("/spawn")) as url, Client(url) as lossy, running(lossy.jobs(name).work, split):
        assert jobs.get(id, wait=TIMEOUT).result == SPLIT
    assert len(jobs.list(state="all")) == 6


def test_a_worker_that_shuts_down_does_not_accept_a_parent_without_its_children(http, client, name, monkeypatch):
    monkeypatch.setattr("pilgrimage._job_worker._STOP_TIMEOUT", 0.05)
    jobs, has_tried = client.jobs(name), threading.Event()

    def loses_spawns(method, path, headers, body):
        if path.endswith("/spawn"):
            return has_tried.set()
        response = http.request(method, path, content=body, headers={"content-type": "application/json"})
        return response.status_code, {}, response.content

    id = jobs.submit("parent")
    with serving(loses_spawns) as url, Client(url) as cut_off, running(cut_off.jobs(name).work, split, grace=0):
        assert has_tried.wait(TIMEOUT)
    with running(jobs.work, split):
        assert jobs.get(id, wait=TIMEOUT).result == SPLIT


def test_a_refused_spawn_rejects_only_its_job(client, name):
    client.queue(name).configure(latest_per_key=True)
    jobs = client.jobs(name)
    with running(jobs.work, lambda job: split(job) if job.value == "parent" else "ok"):
        job = jobs.get(jobs.submit("parent"), wait=TIMEOUT)
        assert (job.state, job.attempt) == ("dead", 1) and "the spawn was refused" in job.last_error and "latest_per_key" in job.last_error
        assert jobs.get(jobs.submit("other"), wait=TIMEOUT).result == "ok"


def test_children_continue_the_trace_of_their_parent(client, name):
    jobs = client.jobs(name)
    with TracerProvider().get_tracer("test").start_as_current_span("request") as span:
        id = jobs.submit("parent")
    with running(jobs.work, lambda job: job.headers["traceparent"] if job.value != "parent" else job.spawn([1], then=2)):
        traces = [jobs.get(id, wait=TIMEOUT).result, next(jobs.children(id)).result]
    assert {int(trace.split("-")[1], 16) for trace in traces} == {span.get_span_context().trace_id}


def test_the_most_children_fit_into_a_request():
    fields = spawn_fields(range(100_000), None, "queue", False)
    assert len(json.loads(b"{%b}" % fields)["children"]) == 100_000
    with pytest.raises(Reject, match="at most 100,000 children"):
        spawn_fields(range(100_001), None, "queue", False)
