"""Concurrent calls of `publish` and `submit` share requests, and each keeps its own fate."""

import asyncio
import json
import logging
import math
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from opentelemetry import trace
from pilgrimage import AsyncClient, Client, InvalidError, Position, UnavailableError
from relay import LOSE, problem
from support import ROOT, TIMEOUT, values, wait_until
from test_lifecycle import GEVENT, run


def together(url, calls, **options):
    """Makes the calls in one turn of an event loop, and returns their results or errors."""

    async def main():
        async with AsyncClient(url, **options) as client:
            return await asyncio.gather(*calls(client), return_exceptions=True)

    return asyncio.run(main())


def stored(client, topic):
    return {record.value: Position(record.partition, record.offset, record.timestamp) for record in client.read(topic)}


@pytest.fixture(autouse=True)
def unhurried(monkeypatch):
    """On a busy machine, a healthy request can seem stuck, and a failure can be forgotten before the next step."""
    monkeypatch.setattr("pilgrimage._gathering._STALL_TIMEOUT", TIMEOUT)
    monkeypatch.setattr("pilgrimage._gathering._ISOLATION_PERIOD", TIMEOUT)


@pytest.fixture
def patient(monkeypatch, trusting):
    """Calls gather for as long as a request is in flight."""
    monkeypatch.setattr("pilgrimage._gathering._GATHER_TIMEOUT", TIMEOUT)
    monkeypatch.setattr("pilgrimage._spread._FIRST_RESPONSE_TIMEOUT", TIMEOUT)


def test_tasks_share_requests_of_up_to_a_thousand_records(relay, client, name):
    client.topics.create(name, partitions=3)
    positions = together(relay.url, lambda shared: [shared.publish(name, n, key=str(n)) for n in range(1500)])
    assert stored(client, name) == dict(enumerate(positions)) and len(values(client, name)) == 1500
    assert sorted(len(request.body["records"]) for request in relay.seen) == [500, 1000]


def test_a_burst_without_keys_is_spread_over_the_partitions(relay, client, name, patient):
    client.topics.create(name, partitions=3)
    first, *others = together(relay.url, lambda shared: [shared.publish(name, n) for n in range(31)])
    assert stored(client, name) == dict(enumerate([first, *others]))
    assert (sorted(it.partition for it in others), [len(request.body["records"]) for request in relay.seen]) == (sorted([0, 1, 2] * 10), [1, 30])


def test_records_without_keys_go_alone_to_a_node_that_does_not_count_partitions(relay, client, name):
    relay.drops_headers = True
    together(relay.url, lambda shared: [shared.publish(name, n) for n in range(5)])
    assert ([len(request.body["records"]) for request in relay.seen], sorted(values(client, name))) == ([1] * 5, list(range(5)))


def test_a_burst_is_stored_after_its_topic_was_deleted(node, client, name):
    client.topics.create(name, partitions=8)

    async def main():
        async with AsyncClient(node.url) as shared:
            await shared.publish(name, "earlier")
            await shared.topics.delete(name)
            await asyncio.gather(*(shared.publish(name, n) for n in range(16)))

    asyncio.run(main())
    assert sorted(values(client, name)) == list(range(16))


def test_a_mock_with_a_fixed_response_serves_concurrent_calls(relay, name):
    relay.intercept = lambda _: (200, {"records": [{"partition": 0, "offset": 7, "timestamp": 1}]})
    assert together(relay.url, lambda shared: [shared.publish(name, n, key="k") for n in range(3)]) == [(0, 7, 1)] * 3


def test_the_option_share_decides(relay, name):
    together(relay.url, lambda own: [own.jobs(name).submit(n) for n in range(2)], share=False)
    together(relay.url, lambda own: [own.jobs(name).submit(n) for n in range(2)])
    assert [request.route for request in relay.seen] == ["records", "records", "jobs"]
    with pytest.raises(TypeError, match="share must be"):
        Client(relay.url, share="no")


def test_threads_gather_behind_a_request(relay, client, name, patient, joined):
    has_come, may_go = relay.hold_first("records")
    with Client(relay.url) as shared, ThreadPoolExecutor(17) as pool:
        futures = [pool.submit(shared.publish, name, 0, key="k")]
        has_come.wait(TIMEOUT)
        futures += [pool.submit(shared.publish, name, n, key="k") for n in range(1, 17)]
        wait_until(lambda: len(joined) == 17)
        may_go.set()
        assert {n: future.result(TIMEOUT) for n, future in enumerate(futures)} == stored(client, name)
    assert [len(request.body["records"]) for request in relay.seen] == [1, 16]


@pytest.fixture
def pair(monkeypatch, joined):
    """Starts two calls in threads, of which the first sends for both."""
    monkeypatch.setattr("pilgrimage._scopes.ThreadSignal.tick", lambda _: both_have_joined())

    async def both_have_joined():
        wait_until(lambda: len(joined) >= 2)

    def start(leader, follower):
        first = pool.submit(leader)
        wait_until(lambda: joined)
        return first, pool.submit(follower)

    with ThreadPoolExecutor(2) as pool:
        yield start


@pytest.mark.parametrize("is_job", [False, True])
def test_a_thread_that_blocks_the_sender_of_its_request_sends_it_itself_and_then_shares_no_more(relay, client, name, pair, joined, log_lock, is_job):
    def write(value):
        return shared.jobs(name).submit(value, key="k") if is_job else shared.publish(name, value, key="k")

    def write_as_a_handler():
        with log_lock:
            return write("log"), write("later")

    client.topics.create(name)
    with Client(relay.url) as shared:
        first, second = pair(lambda: write("order"), write_as_a_handler)
        assert len({*second.result(TIMEOUT), first.result(TIMEOUT)}) == 3
    assert values(client, name) == ["order", "log", "later"]
    original, again, _ = relay.seen
    assert (again.body, again.headers["idempotency-key"]) == (original.body, original.headers["idempotency-key"])
    assert joined[2].overdue == math.inf, "the later call has a scope of its own"


def test_a_logging_handler_waits_for_no_other_thread(relay, client, name, trusting, joined):
    class Publishing(logging.Handler):
        def emit(self, record):
            shared.publish(name, record.msg, key="k")

    client.topics.create(name)
    with Client(relay.url) as shared, ThreadPoolExecutor(1) as pool:
        pool.submit(shared.publish, name, "order", key="k").result(TIMEOUT)
        pool.submit(Publishing().handle, logging.makeLogRecord({"msg": "log"})).result(TIMEOUT)
    assert values(client, name) == ["order", "log"]
    assert [batch.overdue == math.inf for batch in joined] == [False, True], "only the handler has a scope of its own"


def test_a_refusal_proves_nothing_once_another_thread_has_sent_the_same_request(relay, client, name, pair, monkeypatch):
    monkeypatch.setattr("pilgrimage._scopes._THREAD_LEADER_TIMEOUT", 0.05)
    may_go = threading.Event()
    relay.intercept = lambda request: may_go.wait(TIMEOUT) and problem(403, "forbidden") if request is relay.seen[0] else None
    with Client(relay.url) as shared:
        calls = pair(lambda: shared.publish(name, 0, key="k"), lambda: shared.publish(name, 1, key="k"))
        wait_until(lambda: any(call.done() for call in calls))
        may_go.set()
        assert [error.outcome for call in calls if (error := call.exception(TIMEOUT))] == ["unknown"]
    assert values(client, name) == [0, 1]


def test_threads_whose_request_is_refused_retry_alone(relay, name, pair, trusting):
    relay.intercept = lambda _: problem(429, "overloaded")
    with Client(relay.url, retry_for=0) as shared:
        assert [call.exception(TIMEOUT).outcome for call in pair(*[lambda: shared.publish(name, 0, key="k")] * 2)] == ["refused"] * 2
    assert [len(request.body["records"]) for request in relay.seen] == [2, 1, 1]


def test_a_slow_request_holds_up_no_other_call(relay, client, name):
    has_come, may_go = relay.hold_first("records")
    with Client(relay.url) as shared, ThreadPoolExecutor(2) as pool:
        slow = pool.submit(shared.publish, name, "slow")
        has_come.wait(TIMEOUT)
        assert (pool.submit(shared.publish, name, "quick").result(TIMEOUT).offset, slow.done()) == (0, False)
        may_go.set()
    assert values(client, name) == ["quick", "slow"]


def test_calls_with_a_condition_an_own_key_or_a_large_record_go_alone(relay, client, name):
    client.topics.create(name, partitions=2)

    def calls(shared):
        yield from (shared.publish(name, n, partition=0) for n in range(2))
        yield shared.publish(name, "own", idempotency_key="own", partition=0)
        yield shared.publish(name, "first", expected_offset=0, partition=1)
        yield shared.publish(name, "x" * 100_000, partition=0)

    assert all(isinstance(result, Position) for result in together(relay.url, calls))
    assert sorted(len(request.body["records"]) for request in relay.seen) == [1, 1, 1, 2]


@pytest.mark.parametrize("bad", [{3}, set(range(0, 20, 2))])
@pytest.mark.parametrize("loses_first", [False, True])
def test_a_bad_record_fails_alone(relay, client, name, bad, loses_first):
    client.topics.create(name, max_record_bytes=1000)
    relay.intercept = lambda _: LOSE if loses_first and len(relay.seen) == 1 else None
    results = together(relay.url, lambda shared: [shared.publish(name, "x" * 2000 if n in bad else n, partition=0) for n in range(20)])
    assert {(type(results[n]), results[n].problem["record"], results[n].outcome) for n in bad} == {(InvalidError, 0, "unknown" if loses_first else "refused")}
    assert (stored(client, name), len(values(client, name))) == ({n: results[n] for n in range(20) if n not in bad}, 20 - len(bad))


@pytest.mark.parametrize("case", json.loads((ROOT / "sdk/sharing.json").read_text()), ids=lambda case: case["case"])
def test_a_failed_request_has_the_outcomes_that_all_clients_share(relay, name, case):
    script = iter([problem(**failure) if "code" in failure else (failure["status"], b"") for failure in case["failures"]])
    relay.intercept = lambda _: next(script, None)
    results = together(relay.url, lambda shared: [shared.publish(name, n, key="k") for n in range(len(case["calls"]))])
    assert ["stored" if isinstance(result, Position) else result.outcome for result in results] == case["calls"]
    (key, records), *later = [(request.headers["idempotency-key"], request.body["records"]) for request in relay.seen]
    is_unchanged = case["resent"] == "unchanged"
    assert {(other_key == key, others == records) for other_key, others in later} == {(is_unchanged, is_unchanged)}


def test_a_batch_is_retried_unchanged(relay, client, name):
    script = [LOSE, problem(503, "no_leader"), None]
    relay.intercept = lambda _: script.pop(0)
    positions = together(relay.url, lambda shared: [shared.publish(name, n, partition=0) for n in range(5)])
    assert ([position.offset for position in positions], values(client, name)) == (list(range(5)), list(range(5)))
    assert len({(request.headers["idempotency-key"], str(request.body)) for request in relay.seen}) == 1


def test_each_call_gets_an_error_of_its_own(relay, name):
    relay.intercept = lambda _: (502, b"<html>")
    errors = together(relay.url, lambda shared: [shared.publish(name, n, partition=0) for n in range(3)], retry_for=0)
    assert ({(type(error), error.outcome) for error in errors}, len(set(map(id, errors))), len(relay.seen)) == ({(UnavailableError, "unknown")}, 3, 1)


def test_records_that_are_stored_do_not_wait_for_a_partition_that_fails(relay, name):
    relay.intercept = lambda _: problem(503, "no_leader", "unknown", stored=[{"record": 0, "partition": 0, "offset": 7, "timestamp": 1}])

    async def main():
        async with AsyncClient(relay.url, retry_for=2 * TIMEOUT) as shared:
            healthy, stuck = (asyncio.create_task(shared.publish(name, n, partition=n)) for n in range(2))
            assert await healthy == (0, 7, 1)
            await asyncio.to_thread(wait_until, lambda: len(relay.seen) > 2)
            assert len({(request.headers["idempotency-key"], str(request.body)) for request in relay.seen}) == 1
            relay.intercept = lambda request: problem(403, "forbidden") if len(request.body["records"]) == 1 else problem(503, "no_leader")
            # Each of these is refused only if it goes alone.
            later = await asyncio.gather(*(shared.publish(name, n, key="k") for n in range(3)), return_exceptions=True)
            assert [error.code for error in later] == ["forbidden"] * 3 and all("key" not in request.body["records"][-1] for request in relay.seen if request.body["records"][1:])
            stuck.cancel()

    asyncio.run(main())


@pytest.mark.parametrize("is_job", [False, True])
def test_only_the_first_attempt_of_a_shared_request_lets_the_node_cut_its_wait_short(relay, name, is_job):
    script = [problem(429, "overloaded"), LOSE, None, None]
    relay.intercept = lambda _: script.pop(0)
    for count in (2, 1):
        together(relay.url, lambda own: [own.jobs(name).submit(n) if is_job else own.publish(name, n, key="k") for n in range(count)])  # noqa: B023
    assert [request.headers["pilgrimage-partial-wait"] for request in relay.seen] == ["1s", None, None, None]


@pytest.mark.parametrize("quick", [0, 1])
def test_a_slow_partition_gets_its_whole_time_without_retries(relay, client, name, quick):
    client.topics.create(name, partitions=2)
    cut_short = problem(503, "timeout", "unknown", stored=[{"record": quick, "partition": quick, "offset": 7, "timestamp": 1}])
    relay.intercept = lambda request: cut_short if "pilgrimage-partial-wait" in request.headers else None
    positions = together(relay.url, lambda shared: [shared.publish(name, n, partition=n) for n in range(2)], retry_for=0)
    assert (positions[quick].offset, positions[1 - quick].offset, len(relay.seen)) == (7, 0, 2)


def test_a_cancellation_affects_only_its_own_call(relay, client, name):
    has_come, may_go = relay.hold_first("records")

    async def main():
        async with AsyncClient(relay.url) as shared:
            unsent, *sent, kept = (asyncio.create_task(shared.publish(name, n, partition=0)) for n in range(5))
            await asyncio.sleep(0)
            unsent.cancel()
            await asyncio.to_thread(has_come.wait, TIMEOUT)
            for task in sent:
                task.cancel()
            may_go.set()
            return await kept

    assert (asyncio.run(main()).offset, values(client, name)) == (3, [1, 2, 3, 4])


def test_the_others_go_on_when_the_call_that_sends_for_them_is_cancelled(relay, client, name):
    has_come, may_go = relay.hold_first("records")

    async def main():
        async with AsyncClient(relay.url) as shared:
            sender, *others = (asyncio.create_task(shared.publish(name, n, partition=0)) for n in range(3))
            await asyncio.to_thread(has_come.wait, TIMEOUT)
            sender.cancel()
            return [position.offset for position in await asyncio.gather(*others)]

    assert asyncio.run(main()) == [1, 2]
    may_go.set()
    assert (values(client, name), len({request.headers["idempotency-key"] for request in relay.seen})) == ([0, 1, 2], 1)


def test_a_call_that_has_begun_outlasts_close(node, client, name):
    async def main():
        async with AsyncClient(node.url) as closing:
            task = asyncio.create_task(closing.publish(name, "last"))
            await asyncio.sleep(0)
        await task

    asyncio.run(main())
    assert values(client, name) == ["last"]


def test_close_stores_the_writes_of_tasks_that_nobody_awaits_also_through_a_retry(relay, client, name):
    client.jobs(name).submit("held")
    held, refusals = client.queue(name).acquire(wait=30), {route: problem(503, "not_ready") for route in ("jobs", "records", "acknowledge")}
    relay.intercept = lambda request: refusals.pop(request.route, None)

    async def main():
        async with AsyncClient(relay.url, close_timeout=None) as closing:
            tasks = [asyncio.create_task(closing.queue(name).accept(held))]
            for n in range(0, 20, 2):
                await asyncio.sleep(0)
                tasks += [asyncio.create_task(closing.jobs(name).submit(n)), asyncio.create_task(closing.publish(name, n + 1))]
        return [task.result() for task in tasks]

    assert (asyncio.run(main())[0], set(values(client, name)), refusals) == ([], {"held", *range(20)}, {})


def test_close_stores_the_writes_of_nested_tasks(node, client, name):
    async def main():
        async with AsyncClient(node.url) as shared:
            writes = [asyncio.create_task(asyncio.wait_for(asyncio.wait_for(shared.publish(name, n), 30), 30)) for n in range(10)]
        return await asyncio.gather(*writes)

    assert sorted(ack.offset for ack in asyncio.run(main())) == list(range(10))


def test_close_waits_for_the_write_of_another_thread_but_not_for_its_wait(relay, client, name):
    id, closing = client.jobs(name).submit("waited for"), Client(relay.url, close_timeout=None)
    has_come, may_go = relay.hold_first("records")
    with ThreadPoolExecutor(3) as pool:
        pool.submit(closing.jobs(name).get, id, wait=5)
        pool.submit(closing.publish, name, "last")
        assert has_come.wait(TIMEOUT)
        stored = pool.submit(lambda: closing.close() or set(values(client, name)))
        wait_until(lambda: closing._transport.closed)
        may_go.set()
        assert stored.result(TIMEOUT) == {"waited for", "last"}


def test_close_gives_up_a_write_after_its_timeout(relay, name, caplog):
    relay.intercept = lambda _: problem(503, "not_ready")
    with ThreadPoolExecutor(1) as pool:
        with Client(relay.url, retry_for="1h", close_timeout=0.1) as closing:
            write = pool.submit(closing.publish, name, 1)
            wait_until(lambda: relay.seen)
        assert "writes are still under way" in caplog.text and isinstance(write.exception(TIMEOUT), RuntimeError)


def test_each_call_keeps_its_trace_context_and_none_fails_for_it(relay, client, name):
    client.topics.create(name, max_record_bytes=1000)
    own = f"00-{9:032x}-{9:016x}-01"

    async def traced(shared, number, value, **options):
        with trace.use_span(trace.NonRecordingSpan(trace.SpanContext(number, number, False))):
            return await shared.publish(name, value, partition=0, **options)

    def calls(shared):
        return [traced(shared, 1, "a"), traced(shared, 2, "b", headers={"h": "v"}), traced(shared, 3, "c", headers={"traceparent": own}), shared.publish(name, "d", partition=0), traced(shared, 4, "e" * 990)]

    assert all(isinstance(result, Position) for result in together(relay.url, calls))
    parents = {record.value[0]: record.headers.get("traceparent") for record in client.read(name)}
    assert parents == {"a": f"00-{1:032x}-{1:016x}-00", "b": f"00-{2:032x}-{2:016x}-00", "c": own, "d": None, "e": None}
    assert len(relay.seen[0].body["records"]) == 5


@pytest.mark.parametrize("share", [True, False])
def test_submit_refuses_a_topic_that_its_queue_does_not_read(node, client, name, share):
    client.queue(name).configure(topics=[f"{name}-in"])
    results = together(node.url, lambda shared: [shared.jobs(name).submit(n, topic=topic) for topic in (None, f"{name}-in") for n in range(2)], share=share)
    assert [type(result) for result in results] == [InvalidError, InvalidError, str, str]


@pytest.mark.parametrize("refusal", [problem(405, "method_not_allowed"), problem(404, "route_not_found"), (200, b"{}"), (403, b"<html>"), (404, b"<html>")])
def test_submit_names_the_needed_version_and_the_option_that_avoids_its_route(relay, client, name, refusal):
    relay.intercept = lambda request: refusal if request.route == "jobs" else None
    for error in together(relay.url, lambda shared: [shared.jobs(name).submit(n) for n in range(3)]):
        assert "0.8.0 or later, and share=False" in str(error)
    with Client(relay.url, share=False) as own:
        ids = [own.jobs(name).submit(0)]
    assert ids == [f"{name}:0:{record.offset}:{record.timestamp}" for record in client.read(name)]


def test_a_submit_whose_response_is_lost_stores_nothing_twice(relay, client, name):
    relay.intercept = lambda request: LOSE if len(relay.seen) == 1 else None
    ids = together(relay.url, lambda shared: [shared.jobs(name).submit(n) for n in range(3)])
    assert ids == [f"{name}:0:{record.offset}:{record.timestamp}" for record in client.read(name)]
    assert [request.route for request in relay.seen] == ["jobs", "jobs"]


def test_greenlets_share_requests_and_survive_each_others_timeouts(relay, client, name):
    has_come, may_go = relay.hold_first("records")
    program = """
import gevent, pilgrimage._gathering as g, pilgrimage._scopes as s
g._GATHER_TIMEOUT = g._STALL_TIMEOUT = s._THREAD_LEADER_TIMEOUT = 600
client = Client(url)
first, killed, *others = [gevent.spawn(client.publish, name, n, partition=0) for n in range(10)]
gevent.idle()
killed.kill()
client.topics.list(name)
gevent.joinall([first, *others], raise_error=True)
"""
    relay.intercept, hold = lambda request: may_go.set() if request.method == "GET" else hold(request), relay.intercept
    assert run(program, relay.url, name, GEVENT).stderr == ""
    assert (has_come.is_set(), values(client, name), len(relay.of("records"))) == (True, [0, *range(2, 10)], 2)


def test_a_signal_handler_can_write_and_wait_for_other_writers_in_the_middle_of_a_write(node, client, name):
    program = """
client, calls = Client(url), 0
def interrupt(*_):
    global calls
    client.publish(name, "handler")
    (other := threading.Thread(target=client.publish, args=(name, "thread"))).start()
    other.join()
    calls += 1
    signal.setitimer(signal.ITIMER_REAL, 0.001 if calls < 10 else 0)
signal.signal(signal.SIGALRM, interrupt)
signal.setitimer(signal.ITIMER_REAL, 0.001)
while calls < 10:
    client.publish(name, "main")
"""
    run(program, node.url, name)
    assert [values(client, name).count(writer) for writer in ("handler", "thread")] == [10, 10]


def test_a_child_does_not_wait_for_its_parents_request(relay, client, name):
    has_come, may_go = relay.hold_first("records")
    program = """
import pilgrimage._gathering as g
g._GATHER_TIMEOUT = 600
client = Client(url)
def publish(value):
    (thread := threading.Thread(target=client.publish, args=(name, value))).start()
    return thread
parent = publish("parent")
client.topics.list(name)
if os.fork() == 0:
    publish("child").join()
    os._exit(0)
os.wait()
client.topics.describe(name)
"""

    def intercept(request):
        if request.method != "GET":
            return hold(request)
        has_come.wait(TIMEOUT) if request.route == "topics" else may_go.set()
        return None

    relay.intercept, hold = intercept, relay.intercept
    run(program, relay.url, name)
    assert values(client, name) == ["child", "parent"]
