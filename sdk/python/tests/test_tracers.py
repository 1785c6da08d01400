"""Calls share requests under real tracers, and each record has the trace of its own call. Tracers patch libraries for good, so each has its own program."""

import http.client
import sys
from types import ModuleType
from unittest.mock import MagicMock

import pytest
from pilgrimage import Client
from pilgrimage._threads import finish
from test_lifecycle import run

SENTRY = """
import sentry_sdk

class Nowhere(sentry_sdk.Transport):
    def capture_envelope(self, envelope):
        pass

sentry_sdk.init("http://key@127.0.0.1/1", transport=Nowhere, traces_sample_rate=1)

@contextmanager
def traced():
    with sentry_sdk.isolation_scope():
        sentry_sdk.new_trace()
        with sentry_sdk.start_span(name="call") as span:
            yield span.trace_id
"""
OPENTELEMETRY = """
from opentelemetry import trace
from opentelemetry.instrumentation.aiohttp_client import AioHttpClientInstrumentor
from opentelemetry.sdk.trace import TracerProvider

trace.set_tracer_provider(TracerProvider())
AioHttpClientInstrumentor().instrument()

@contextmanager
def traced():
    with trace.get_tracer("test").start_as_current_span("call") as span:
        yield f"{span.get_span_context().trace_id:032x}"
"""
TASKS = """
async def call(client, is_traced):
    with traced() if is_traced else nullcontext() as trace_id:
        await client.jobs(name).submit(trace_id)

async def main():
    async with AsyncClient(url) as client:
        await asyncio.gather(*(call(client, is_traced) for is_traced in (True, False, True)))

asyncio.run(main())
"""


@pytest.mark.parametrize("tracer", [SENTRY, OPENTELEMETRY], ids=["Sentry", "OpenTelemetry"])
def test_a_shared_request_gives_no_record_the_trace_of_another(relay, client, name, tracer):
    assert run("from contextlib import contextmanager, nullcontext" + tracer + TASKS, relay.url, name).stderr == ""
    records = list(client.read(name))
    assert ([len(request.body["jobs"]) for request in relay.seen], len({record.value for record in records})) == ([3], 3)
    for record in records:
        assert record.headers.get("traceparent", "")[3:35] == (record.value or "")


@pytest.mark.parametrize("rate, flags", [("1", "-01"), ("0", "-00"), ("None", "")])
def test_a_record_has_sentrys_trace_only_if_sentry_traces(node, client, name, rate, flags):
    program = SENTRY.replace("traces_sample_rate=1", f"traces_sample_rate={rate}") + "with traced():\n    Client(url).publish(name, 1)"
    run("from contextlib import contextmanager" + program, node.url, name)
    assert [record.headers.get("traceparent", "")[-3:] for record in client.read(name)] == [flags]


@pytest.mark.parametrize("module", [ModuleType("sentry_sdk"), MagicMock()], ids=["being imported", "mocked"])
def test_no_write_fails_for_a_sentry_that_cannot_trace(client, name, monkeypatch, module):
    monkeypatch.setitem(sys.modules, "sentry_sdk", module)
    client.publish(name, 1)
    assert [record.headers for record in client.read(name)] == [{}]


def test_a_record_without_space_for_the_trace_is_stored_without_it(node, client, name):
    program = """
with traced(), Client(url) as client, client.producer(name) as producer:
    for count in (63, 64):
        producer.send(1, headers={f"h{n}": "v" for n in range(count)})
"""
    run("from contextlib import contextmanager" + SENTRY + program, node.url, name)
    assert [(len(record.headers), "traceparent" in record.headers) for record in client.read(name)] == [(64, True), (64, False)]


@pytest.mark.parametrize("shared", [False, True])
def test_a_tracer_of_blocking_requests_marks_only_those_of_one_call(relay, monkeypatch, shared):
    end_headers = http.client.HTTPConnection.endheaders

    def inject(connection, *arguments, **options):
        connection.putheader("Traceparent", "injected")
        end_headers(connection, *arguments, **options)

    monkeypatch.setattr(http.client.HTTPConnection, "endheaders", inject)
    with Client(relay.url) as client:
        finish(client._transport.request("GET", "/v1/topics", shared=shared))
    assert relay.seen[0].headers["traceparent"] == (None if shared else "injected")
