"""A failure can be debugged: by its stack trace, and in Sentry and OpenTelemetry."""

import asyncio
import logging
import re
import threading
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass

import pytest
import sentry_sdk
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from pilgrimage import Client, Reject, Retry, Snooze
from pilgrimage._locks import Locks, acknowledgement
from pilgrimage._stacks import stack_of
from sentry_sdk.integrations.logging import LoggingIntegration
from support import ROOT, TIMEOUT, running, wait_until


@pytest.fixture
def sentry():
    """The events, each with the span in which it was logged."""
    events = []

    class Local(sentry_sdk.Transport):
        def capture_envelope(self, envelope):
            if event := envelope.get_event():
                events.append((event, trace.get_current_span().get_span_context()))

    # The other integrations would patch threads and http.client for all later tests.
    sentry_sdk.init("http://key@127.0.0.1/1", transport=Local, default_integrations=False, integrations=[LoggingIntegration(event_level=logging.ERROR)])
    yield events
    sentry_sdk.get_client().close()
    sentry_sdk.get_global_scope().set_client(None)


@pytest.mark.parametrize("kind", ["thread", "coroutine", "lambda"])
@pytest.mark.parametrize("error", ["ValueError", "TimeoutError"])
def test_scope_span_and_logged_error_belong_to_one_job(client, name, work, sentry, slow_stops, kind, error):
    client.queue(name).configure(max_deliveries=1)
    provider, spans, began = TracerProvider(), InMemorySpanExporter(), []
    provider.add_span_processor(SimpleSpanProcessor(spans))

    @contextmanager
    def observed(job):
        with sentry_sdk.isolation_scope() as scope, provider.get_tracer(name).start_as_current_span(job.key):
            scope.set_user({"id": job.key})
            began.append(job)
            yield

    def thread(job):
        wait_until(lambda: job.stopping or (error == "ValueError" and len(began) > 1))
        raise ValueError(job.key)

    async def coroutine(job):
        while error == "TimeoutError" or len(began) < 2:
            await asyncio.sleep(0.01)
        raise ValueError(job.key)

    ids = {str(n): client.jobs(name).submit(n, key=str(n), headers={"traceparent": f"00-{n:032x}-{n:016x}-01"}) for n in (1, 2, 3)}
    handler = {"thread": thread, "coroutine": coroutine, "lambda": lambda job: coroutine(job)}[kind]
    with running(work, handler, around=observed, concurrency=2, timeout=0.1 if error == "TimeoutError" else None):
        wait_until(lambda: len(spans.get_finished_spans()) == 3 and len(sentry) >= 3)
    assert sorted(event["user"]["id"] for event, _ in sentry) == list(ids)
    assert {job.stop_reason for job in began} == {"timeout" if error == "TimeoutError" else None}
    for event, logged_in in sentry:
        [span] = [span for span in spans.get_finished_spans() if span.name == event["user"]["id"]]
        assert (event["logentry"]["params"][1], event["exception"]["values"][-1]["type"], logged_in) == (ids[span.name], error, span.context)
        assert (span.context.trace_id, span.status.is_ok, [it.attributes["exception.type"] for it in span.events]) == (int(span.name), False, [error])


def test_the_timeout_of_a_thread_that_hangs_is_logged_in_its_scope_with_its_stack(client, name, sentry):
    client.queue(name).configure(max_deliveries=1)
    jobs, may_end = client.jobs(name), threading.Event()

    def hangs_here(job):
        sentry_sdk.set_user({"id": job.key})
        # The timeout is over only now that the handler is here.
        job._attempt.began -= 3600
        may_end.wait(2 * TIMEOUT)

    id = jobs.submit("job", key="ada")
    with running(jobs.work, hangs_here, around=lambda _: sentry_sdk.isolation_scope(), timeout="1h"):
        wait_until(lambda: sentry)
        may_end.set()
        stack = wait_until(lambda: jobs.get(id).stack)
    assert "in hangs_here" in stack and [event["user"] for event, _ in sentry] == [{"id": "ada"}]


def test_a_failure_has_its_stack_whatever_the_hook_does(client, name, work, caplog):
    client.queue(name).configure(max_deliveries=1)
    jobs = client.jobs(name)

    def handle(job):
        raise ValueError("é" * 20_000 + "the end")

    def hook(job):
        return suppress(ValueError) if job.value else 1 / 0

    ids = [jobs.submit(value) for value in (True, False)]
    with running(work, handle, around=hook):
        swallowed, broken = (wait_until(lambda id=id: jobs.get(id).stack) for id in ids)
    assert "in handle" in swallowed and swallowed.endswith("the end") and "in hook" in broken
    assert [record.exc_info[0] for record in caplog.records if record.exc_info] == [ValueError, ZeroDivisionError]


def test_a_verdict_without_a_reason_has_its_cause_or_its_name_as_the_error(client, name, work):
    client.queue(name).configure(max_deliveries=1)
    jobs, down = client.jobs(name), OSError("down")
    cases = [(Retry(60), down, "OSError: down"), (Retry(reason="busy"), down, "busy"), (Retry(), None, "Retry"), (Reject(), down, "OSError: down"), (Reject(), None, "Reject")]

    def fails_here(job):
        verdict, cause, _ = cases[job.value]
        raise verdict from cause

    ids = [jobs.submit(n) for n in range(len(cases))]
    with running(work, fails_here):
        assert all("in fails_here" in wait_until(lambda id=id: jobs.get(id).stack) for id in ids)
    assert [jobs.get(id).last_error for id in ids] == [error for _, _, error in cases]


def test_the_hook_of_the_reference_marks_a_failure_but_no_snooze(client, name, work, monkeypatch):
    client.queue(name).configure(max_deliveries=1)
    jobs, provider, spans, example = client.jobs(name), TracerProvider(), InMemorySpanExporter(), {}
    provider.add_span_processor(SimpleSpanProcessor(spans))
    monkeypatch.setattr(trace, "get_tracer", provider.get_tracer)
    exec(re.search(r"from contextlib import contextmanager.*?yield\n", (ROOT / "sdk/python/REFERENCE.md").read_text(), re.DOTALL)[0], example)
    errors = [ValueError(), Snooze()]

    def handle(job):
        raise errors.pop()

    id = jobs.submit("job")
    with running(work, handle, around=example["observed"]):
        assert jobs.get(id, wait=TIMEOUT).state == "dead"
    assert [span.status.is_ok for span in spans.get_finished_spans()] == [True, False]


@dataclass(frozen=True)
class FrozenError(Exception):
    code: int


class FieldsError(Exception):
    def __getattr__(self, name):
        raise KeyError(name)


@pytest.mark.parametrize("kind", ["thread", "coroutine", "lambda"])
def test_an_unusual_exception_keeps_its_error_and_stack(client, name, work, caplog, kind):
    client.queue(name).configure(max_deliveries=1)
    jobs, errors = client.jobs(name), [FrozenError, FieldsError, ValueError]

    @contextmanager
    def hook(job):
        yield

    def fails_here(job):
        raise errors[job.value](402) from (FieldsError("cause") if job.value else None)

    async def coroutine(job):
        fails_here(job)

    ids = [jobs.submit(n, headers={"traceparent": f"00-{1:032x}-{1:016x}-01"}) for n in range(3)]
    with running(work, {"thread": fails_here, "coroutine": coroutine, "lambda": lambda job: coroutine(job)}[kind], around=hook):
        for id, error in zip(ids, errors, strict=True):
            stack, text = wait_until(lambda id=id: jobs.get(id).stack), f"{error.__name__}: 402"
            ending = text + ("\nIgnored error getting __notes__: KeyError('__notes__')" if error is FieldsError else "")
            assert "in fails_here" in stack and stack.endswith(ending) and jobs.get(id).last_error.endswith(ending) and text in caplog.text
    assert "FieldsError: cause" in stack


def test_a_hook_that_would_fail_every_job_is_refused(client, name):
    def undecorated(job):
        yield

    @asynccontextmanager
    async def asynchronous(job):
        yield

    for hook in ("text", undecorated, asynchronous):
        with pytest.raises(TypeError, match="around"):
            client.jobs(name).work(print, around=hook)


def test_many_stacks_are_spread_over_requests_that_a_node_accepts():
    locks, failure = Locks(), Retry(reason="\0" * 2000)
    failure._stack = stack_of(ValueError("\0" * 20_000))
    for token in range(100):
        locks.handled(str(token), failure)
    sizes = [len(acknowledgement(verdicts, [])) for verdicts in iter(locks.take, {})]
    assert max(sizes) < 2**20 < sum(sizes) and not locks.verdicts


@pytest.mark.parametrize(("drops_headers", "timeout", "fields"), [(True, "1h", {"last_attempts", "timeout"}), (False, "8d", {"last_attempts"}), (False, "1h", {"last_attempts", "timeout"})])
def test_a_node_gets_the_timeouts_that_it_accepts_and_stacks(relay, client, name, drops_headers, timeout, fields):
    client.queue(name).configure(max_deliveries=2, backoff=0.01)
    relay.drops_headers, id, seen = drops_headers, client.jobs(name).submit("job"), []
    with Client(relay.url) as worker, running(worker.jobs(name).work, lambda job: seen.append(job.is_last_attempt) or 1 / 0, timeout=timeout):
        assert client.jobs(name).get(id, wait=TIMEOUT).state == "dead"
    assert {field for request in relay.of("acquire") for field in request.body} - {"max", "wait", "acknowledge"} == fields
    assert {"stack" in entry for request in relay.seen for entry in request.verdicts.get("release", ())} == {True}
    assert seen == [False, True]
