"""Calls share requests under real tracers, and each record has the trace of its own call. Tracers patch libraries for good, so each has its own program."""

import http.client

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
