"""Single messages, and trace context with the real OpenTelemetry SDK."""

import subprocess
import sys
import threading

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from pilgrimage import TOMBSTONE, NotFoundError, Reject, Retry, WaitingKey, WaitingKeys
from support import TIMEOUT, fill, running, wait_until

tracer = TracerProvider().get_tracer(__name__)


def trace_id(span):
    return f"{span.get_span_context().trace_id:032x}"


def stored_traces(client, topic):
    return [[value[3:35] for name, value in record.header_pairs if name.lower() == "traceparent"] for record in client.read(topic)]


def test_delayed_messages_are_listed_and_cancelled(client, http, name):
    client.queue(name).configure()
    http.put(f"/v1/subscriptions/{name}", json={"topics": [name], "url": f"{http.base_url}/healthz"}).raise_for_status()
    first, second = (client.publish(name, value, key="k", delay="1h") for value in ("a", "b"))
    for messages in (client.queue(name), client.subscription(name)):
        assert [message.value for message in messages.delayed(limit=1)] == ["a"]
        messages.cancel(name, first.partition, first.offset)
        with pytest.raises(NotFoundError):
            messages.cancel(name, first.partition, first.offset)
        assert [(message.value, message.due) for message in messages.delayed()] == [("b", second.timestamp + 3_600_000)]


def test_records_are_traced_by_key_and_by_position(client, name):
    client.queue(name).configure()
    client.publish(name, "later", key=b"\xff", delay="1h")
    keyless = client.publish(name, b"\xfe")
    traces = client.trace(name, b"\xff", limit=1), client.trace_record(name, keyless.partition, keyless.offset)
    states = [(it.record.value, it.consumers[0]["state"]) for found in traces for it in found.records]
    assert states == [("later", "delayed"), (b"\xfe", "not_reached")]


def test_a_key_is_replaced_and_cancelled(client, http, name):
    queue, hook = client.queue(name), client.subscription(name)
    queue.configure(latest_per_key=True)
    created = hook.configure(topics=[name], url=f"{http.base_url}/healthz", latest_per_key=True, give_up_after="1h")
    assert created["secret"].startswith("whsec_") and created["give_up_after_ms"] == 3_600_000
    assert "give_up_after_ms" not in hook.configure(give_up_after="never")
    assert created["stable_ids"] and not hook.configure(stable_ids=False)["stable_ids"]
    for key, value in (("a", "old"), ("b", "paid"), ("a", "new"), ("b", TOMBSTONE)):
        client.publish(name, value, key=key, delay="1h")
    for messages in (queue, hook):
        assert messages.describe()["latest_per_key"]
        assert [message.value for message in messages.delayed()] == ["new"]


def test_keys_are_limited_and_listed_and_deliveries_are_paused(client, http, name):
    queue, hook = client.queue(name), client.subscription(name)
    limits = {"fair": True, "key_concurrency": 2, "key_rate": "1/1h"}
    queue.configure(**limits)
    # The node refuses a POST to this route, so the first message waits for its retry.
    hook.configure(topics=[name], url=f"{http.base_url}/healthz", backoff="1h", max_backoff="1h", **limits)
    for value in range(3):
        client.publish(name, value, key=b"\xff")
    http.post(f"/v1/queues/{name}/acquire", json={"wait": "30s", "lock": "10m"}).raise_for_status()
    wait_until(lambda: queue.keys() == WaitingKeys([WaitingKey(b"\xff", waiting=2, in_flight=1, limit="key_rate")], []))
    wait_until(lambda: [(it.key, it.limit) for it in hook.keys().keys] == [(b"\xff", "key_rate")])

    for messages in (queue, hook):
        assert limits.items() <= messages.describe().items()
        messages.pause()
    assert queue.describe()["paused"] and hook.describe()["state"] == "paused"
    for messages in (queue, hook):
        messages.resume()
    assert not queue.describe().get("paused") and hook.describe()["state"] != "paused"


def test_messages_are_found_by_key_and_a_redrive_warns_of_the_rest(client, name, caplog):
    queue = client.queue(name)
    queue.configure()
    for key in "ab":
        client.publish(name, f"now {key}", key=key)
        client.publish(name, f"later {key}", key=key, delay="1h")

    def reject(_):
        raise Reject("no")

    with running(queue.work, reject):
        wait_until(lambda: len(queue.dead_letters()) == 2)
    assert [found.value for found in (*queue.dead_letters(key="b"), *queue.delayed(key=b"b"))] == ["now b", "later b"]
    assert [(queue.redrive(limit=1), caplog.text.count("dead letters remain")) for _ in range(2)] == [(1, 1), (1, 1)]


def test_a_subscription_lists_its_attempts_and_sends_again(client, http, name):
    hook = client.subscription(name)
    # The node refuses a POST to this route.
    assert hook.configure(topics=[name], url=f"{http.base_url}/healthz", backoff="1h", max_deliveries=2, pause_after="1d")["pause_after_ms"] == 86_400_000
    at = client.publish(name, "a")
    wait_until(lambda: hook.describe()["counts"]["delayed"] == 1)
    hook.retry()
    wait_until(lambda: hook.describe()["counts"]["dead"] == 1)
    assert hook.resend(name, at.partition, at.offset)["status"] == 405
    hook.replay("earliest")
    wait_until(lambda: [it["attempt"] for it in hook.attempts(message=f"{name}/{at.partition}:{at.offset}", since="-1h")] == [1, 1, 2, 1])
    assert (len(hook.attempts(limit=3, failed=True)), hook.attempts(failed=False)) == (3, [])


def test_a_subscription_takes_its_own_description(client, http, name):
    hook = client.subscription(name)
    hook.configure(topics=[name], url=f"{http.base_url}/healthz", give_up_after="1h")
    assert hook.configure(**hook.describe() | {"batch": 2})["batch"] == 2


def test_a_dead_letter_has_the_reason_of_the_last_retry(client, name):
    queue = client.queue(name)
    queue.configure(max_deliveries=2)
    client.publish(name, "a")

    def fail(message):
        raise Retry(0, reason=f"busy {message.attempt}")

    with running(queue.work, fail):
        wait_until(queue.dead_letters)
    assert queue.dead_letters()[0].headers["dead-letter-reason"] == "busy 2"


def test_chosen_dead_letters_are_redriven_or_discarded_once(client, name):
    queue = client.queue(name)
    queue.configure()
    fill(client, name, ["a", "b", "c"])

    def reject(_):
        raise Reject("no")

    with running(queue.work, reject):
        wait_until(lambda: len(queue.dead_letters()) == 3)
    first, second, third = queue.dead_letters()
    assert [queue.redrive([]), queue.redrive([first]), queue.discard([first, second]), queue.redrive([first, second])] == [0, 1, 1, 0]
    assert queue.dead_letters() == [third]


def test_a_publish_is_retried_from_another_trace(client, name):
    with tracer.start_as_current_span("first") as span:
        position = client.publish(name, "a", idempotency_key="once")
    with tracer.start_as_current_span("retry"):
        assert client.publish(name, "a", idempotency_key="once") == position
    assert stored_traces(client, name) == [[trace_id(span)]]


def test_a_schedule_does_not_keep_the_trace_of_its_creation(client, name):
    with tracer.start_as_current_span("deploy"):
        client.schedules.set(name, name, "tick", every="366d")
    client.schedules.run(name)
    assert stored_traces(client, name) == [[]]


def test_each_record_of_a_batch_has_the_trace_of_its_send(client, name):
    with client.producer(name, linger="1h") as producer:
        with tracer.start_as_current_span("send") as span:
            producer.send("traced", key="k")
            producer.send("own", key="k", headers={"TraceParent": "00-own"})
        producer.send("untraced", key="k")
    assert stored_traces(client, name) == [[trace_id(span)], ["own"], []]


def test_handlers_run_in_the_trace_of_their_record(client, name):
    with client.producer(name) as producer:
        with tracer.start_as_current_span("send") as span:
            producer.send("traced", key="k")
        producer.send("untraced", key="k")
    seen, expected, stop = [], [trace_id(span), "0" * 32], threading.Event()
    with running(client.queue(name).work, lambda _: seen.append(trace_id(trace.get_current_span()))):
        wait_until(lambda: len(seen) == 2)
    assert seen == expected

    def copy(record, transaction):
        transaction.send(f"{name}-out", record.value, key="k")
        if record.value == "untraced":
            stop.set()

    client.group(f"{name}-group", name).process(copy, stop=stop)
    assert stored_traces(client, f"{name}-out") == [[trace_id(span)], []]


def test_the_client_works_without_opentelemetry(node, client, name):
    program = "import sys; sys.modules['opentelemetry'] = None; import pilgrimage; pilgrimage.Client(sys.argv[1]).publish(sys.argv[2], 1)"
    subprocess.run([sys.executable, "-c", program, node.url, name], check=True, timeout=TIMEOUT)
    assert stored_traces(client, name) == [[]]
