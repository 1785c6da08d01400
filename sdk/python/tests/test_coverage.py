"""The client reaches what the node offers for records and queues. `test_api.py` holds the TypeScript client to the same options."""

import json
import re
import threading
from urllib.parse import parse_qs, urlsplit

import pytest
from opentelemetry import trace
from pilgrimage import Client, ConflictError
from support import ROOT, fill, serving, values, wait_until
from test_shared_writes import together

DOCUMENT = json.loads((ROOT / "openapi/openapi.json").read_text())
OPERATIONS = [
    (method.upper(), re.sub(r"\{\w+}", "[^/]+", path), operation)
    for path, methods in DOCUMENT["paths"].items()
    for method, operation in methods.items()
    if {"Records", "Queues", "Jobs"} & set(operation["tags"])
]


def reads(*parameters):
    return " ".join(f"{operation}?{parameter}" for operation in ("read_topic", "read_partition") for parameter in parameters)


# By reason: operations, `operation?parameter` and `operation.field`.
LEFT_OUT = {
    "The command and the console serve operators.": "list_queues delete_queue reset_queue get_backlog get_queue_history get_queue_report trim_partition put_queue?if_preview redrive?if_preview",
    "They serve the same people. Programs list jobs by state, and redrive or discard letters.": "count_jobs summarize_failures retry_failures discard_failures list_jobs?letters list_jobs?error",
    "Another route or field does the same.": "publish get_key get_record produce?partition acquire?max acquire?limit acquire?lock acquire?wait acquire.topics",
    "It only gets a warning. The clients set the field of the body.": "acquire?timeout",
    "Idempotency keys prevent duplicates.": "new_producer produce.producer produce?pilgrimage-producer-id produce?pilgrimage-producer-epoch produce?pilgrimage-producer-sequence",
    "A write returns only once it is durable.": "produce?acks",
    "The clients use pages of JSON, and choose their size.": "produce?values produce?dead_letter " + reads("follow", "max_bytes"),
    "They are for web pages.": reads("access_token", "trimmed", "lasteventid", "r") + " get_job?access_token get_job?lasteventid get_job?r",
    "The clients read from leaders.": reads("replica", "min_offset"),
    "These filters scan the log, and a program can apply its own.": reads("header", "json", "text"),
    "Only a group's `process` uses transactions, and each record has its own trace context.": "transact.queue transact?traceparent transact?tracestate",
}


def parts_of(operation):
    name = operation["operationId"]
    body = operation.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema", {})
    fields = DOCUMENT["components"]["schemas"][body["$ref"].rpartition("/")[2]]["properties"] if "$ref" in body else ()
    parameters = [parameter["name"].lower() for parameter in operation.get("parameters", ()) if parameter["in"] != "path"]
    return {name, *(f"{name}?{parameter}" for parameter in parameters), *(f"{name}.{field}" for field in fields)}


def use_every_option(client, name, monkeypatch):
    client.topics.create(name, partitions=1, cleanup="compact")
    queue, stop = client.queue(name), threading.Event()
    queue.configure(topics=[name], start="earliest", lock="1m", max_deliveries=5, backoff=1, max_backoff=9, dead_letter=f"{name}-dead", max_in_flight=99)
    queue.configure(force=True, keep_unfinished=True, key_ordered=False, latest_per_key=False, fair=True, key_concurrency=0, key_rate="none", concurrency=0, rate="none", urgent=[])
    span = trace.NonRecordingSpan(trace.SpanContext(1, 1, False, trace_state=trace.TraceState([("a", "b")])))
    with trace.use_span(span):
        for offset in range(6):
            client.publish(name, offset, key="k", expected_offset=offset, encode=True)
    for partition in (None, 0):
        follower = client.read(name, key="k", partition=partition, follow=True, decode=True, redriven=True, start=5 if partition is None else 6)
        next(follower)
        client.publish(name, "later", key="k", delay="1h")
        next(follower)
    client.lookup(name, "k", partition=0, decode=True)
    client.trace(name, "k", limit=1, partition=0, before=5, fold=True)
    client.trace_record(name, 0, 0)
    queue.reject(queue.acquire(limit=2, wait=30, lock="1m", decode=True))
    queue.snooze(queue.acquire(wait=30))
    queue.work(lambda message: message.offset == 5 and stop.set(), stop=stop)
    wait_until(lambda: queue.describe()["counts"]["dead"] == 2)
    letters = queue.dead_letters(key="k", decode=True)
    queue.discard(letters[:1])
    queue.redrive(letters[1:])
    queue.delayed(key="k")
    queue.cancel(name, 0, 6)
    for call in (queue.redrive, queue.keys, queue.pause, queue.resume):
        call()
    stop.clear()
    client.group(f"{name}-group", name).process(lambda _, transaction: (transaction.send(name, 1, key="k"), stop.set()), encode=True, stop=stop)
    jobs = client.jobs(f"{name}-jobs")
    with trace.use_span(span):
        ids = [jobs.submit(number, encode=True) for number in range(4)]
    for result in (None, "x" * 300_000):
        stop.clear()
        jobs.work(lambda job, result=result: (job.progress(1), stop.set()) and result, stop=stop, timeout="1h")
    wait_until(lambda: client.queue(f"{name}-jobs").acquire(limit=2) == [])
    jobs.list()
    jobs.cancel(ids[2])
    jobs.get(ids[2], wait=30)
    monkeypatch.setattr("pilgrimage._job_feeds._MAX_DIRECT", 0)
    jobs.get(ids[2], wait=30, input=True)
    jobs.run_now(jobs.retry(ids[2]).id)
    jobs.list(state="all", key="k", task="t")
    parents = client.jobs(f"{name}-parents")
    parent = parents.submit(0, priority="high")
    stop.clear()
    parents.work(lambda job: stop.set() or job.spawn([1, 2], then=3), stop=stop)
    list(parents.children(parent))
    client.topics.create(f"{name}-large.results", max_record_bytes=1000)
    client.jobs(f"{name}-large").submit(1)
    stop.clear()
    client.jobs(f"{name}-large").work(lambda _: stop.set() or "x" * 2000, stop=stop)


def test_every_operation_and_parameter_is_offered_or_left_out_on_purpose(http, name, monkeypatch):
    monkeypatch.setattr("pilgrimage._messages._PAGE_MAX", 1)
    monkeypatch.setattr("pilgrimage._jobs._PAGE_MAX", 1)
    monkeypatch.setattr("pilgrimage._job_children._PAGE_MAX", 1)
    used = set()

    def record(method, target, headers, body):
        url = urlsplit(target)
        for found in (operation["operationId"] for verb, path, operation in OPERATIONS if verb == method and re.fullmatch(path, url.path)):
            used.update([found], (f"{found}?{parameter.lower()}" for parameter in [*parse_qs(url.query), *headers]))
            used.update(f"{found}.{field}" for field in json.loads(body or "{}"))
        # The topic has no schema.
        response = http.request(method, target.replace("encode=true", "encode=false"), content=body, headers={"content-type": "application/json"})
        return response.status_code, {name: value for name, value in response.headers.items() if name.startswith("pilgrimage-")}, response.content

    with serving(record) as url, Client(url) as client:
        with Client(url, share=False) as apart:
            jobs = apart.jobs(f"{name}-apart")
            jobs.get(jobs.cancel(jobs.submit(0)).id, wait=30)
        together(url, lambda shared: [call for n in range(2) for call in (shared.publish(f"{name}-shared", n, key="k"), shared.jobs(f"{name}-shared").submit(n))])
        use_every_option(client, name, monkeypatch)
    unused = set()
    for _, _, operation in OPERATIONS:
        unused |= parts_of(operation) - used if operation["operationId"] in used else {operation["operationId"]}
    assert unused == set(" ".join(LEFT_OUT.values()).split())


@pytest.mark.parametrize("key", ["a&b +é", "", b"\xff\x00"])
def test_one_key_is_read_and_followed(client, name, key):
    client.topics.create(name, partitions=3)
    for number in range(6):
        client.publish(name, number, key=f"other {number}" if number % 2 else key)
    assert (values(client, name, key=key), values(client, name, key="absent")) == ([0, 2, 4], [])
    follower = (record.value for record in client.read(name, key=key, follow=True))
    assert [next(follower) for _ in range(3)] == [0, 2, 4]
    client.publish(name, 6, key="other")
    client.publish(name, 7, key=key)
    assert next(follower) == 7


def test_a_write_with_an_outdated_offset_is_refused(client, name):
    client.topics.create(name, partitions=3)
    first = client.publish(name, "opened", key="ada", expected_offset=0, idempotency_key=name)
    assert client.publish(name, "opened", key="ada", expected_offset=0, idempotency_key=name) == first
    with pytest.raises(ConflictError) as refusal:
        client.publish(name, "again", partition=first.partition, expected_offset=0)
    assert (refusal.value.code, refusal.value.problem["end_offset"], values(client, name)) == ("offset_mismatch", 1, ["opened"])


def test_acquired_messages_are_settled_without_a_worker(client, name):
    fill(client, name, range(3))
    queue = client.queue(name)
    done, bad, again = taken = queue.acquire(limit=3, wait=30)
    assert [queue.renew(taken, "1h"), queue.accept(done.token), queue.reject(bad, "no good"), queue.release(again, delay=0), queue.accept([])] == [[]] * 5
    assert [(message.value, message.attempt) for message in queue.acquire(limit=3, wait=30)] == [(2, 2)]
    assert queue.accept(again) == [again.token]
    assert [(letter.value, letter.headers["dead-letter-reason"]) for letter in wait_until(queue.dead_letters)] == [(1, "no good")]
