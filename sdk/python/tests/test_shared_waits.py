"""Callers learn of their jobs' endings from the responses to their submissions, or from requests that they share."""

import asyncio
import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from pilgrimage import AsyncClient, Client, NotFoundError
from pilgrimage._job_waits import Wait
from pilgrimage.testing import Node
from relay import problem
from support import TIMEOUT, running, wait_until
from test_lifecycle import GEVENT, run


@pytest.fixture
def unhurried(monkeypatch, trusting):
    """On a busy machine, a job can outlast the short wait of its submission or its round, and a first line can seem late."""
    monkeypatch.setattr("pilgrimage._job_waits.until_merge", lambda _now: 15)
    monkeypatch.setattr("pilgrimage._job_submits.SHORT_WAIT", 15)
    monkeypatch.setattr("pilgrimage._job_feeds._KEEP_SUBMISSION", TIMEOUT)
    monkeypatch.setattr("pilgrimage._job_lines._LATE", TIMEOUT)


@pytest.fixture
def echo(client, name):
    with running(client.jobs(name).work, lambda job: job.value, concurrency=32):
        yield


def call(jobs, value):
    return jobs.get(jobs.submit(value), wait=TIMEOUT).result


async def call_async(jobs, value):
    return (await jobs.get(await jobs.submit(value), wait=TIMEOUT)).result


def submissions(relay):
    return [request for request in relay.of("jobs") if "jobs" in request.body]


def rounds(relay):
    return [request for request in relay.of("jobs") if "ids" in request.body]


@pytest.mark.parametrize("is_async", [False, True])
def test_a_job_costs_its_caller_one_request(relay, name, unhurried, echo, is_async):
    async def main():
        async with AsyncClient(relay.url) as caller:
            return [await call_async(caller.jobs(name), n) for n in range(10)]

    with Client(relay.url) as caller:
        assert (asyncio.run(main()) if is_async else [call(caller.jobs(name), n) for n in range(10)]) == list(range(10))
    assert [(request.method, "wait" in request.query) for request in relay.seen] == [("POST", False), *[("POST", True)] * 10]


@pytest.mark.parametrize("is_async", [False, True])
def test_concurrent_callers_need_less_than_a_request_for_a_job(relay, name, unhurried, echo, joined, is_async, monkeypatch):
    monkeypatch.setattr("pilgrimage._gathering._GATHER_TIMEOUT", TIMEOUT)
    # The first job takes two requests. The next request is held until all callers have come.
    relay.intercept = lambda _: wait_until(lambda: len(relay.seen) <= 2 or len(joined) == 33) and None

    async def main():
        async with AsyncClient(relay.url) as caller:
            return [await call_async(caller.jobs(name), 0), *await asyncio.gather(*(call_async(caller.jobs(name), n) for n in range(1, 33)))]

    with Client(relay.url) as caller, ThreadPoolExecutor(32) as pool:
        jobs = caller.jobs(name)
        assert (asyncio.run(main()) if is_async else [pool.submit(call, jobs, 0).result(), *pool.map(call, [jobs] * 32, range(1, 33))]) == list(range(33))
    assert len(relay.seen) <= 4


def test_callers_with_requests_of_their_own_all_wait_on_their_submissions(relay, name, unhurried, echo):
    async def main():
        async with AsyncClient(relay.url) as caller:
            jobs = caller.jobs(name)

            async def calls(first):
                return [(await jobs.get(await jobs.submit(n, idempotency_key=str(n)), wait=TIMEOUT)).result for n in range(first, first + 3)]

            await call_async(jobs, 0)
            relay.seen.clear()
            return await asyncio.gather(*(calls(first) for first in range(0, 24, 3)))

    assert ([n for results in asyncio.run(main()) for n in results], len(relay.seen)) == (list(range(24)), 24)


def test_an_ending_is_used_once_and_only_by_a_wait(relay, name, unhurried, echo):
    with Client(relay.url) as caller:
        call(jobs := caller.jobs(name), 0)
        id = jobs.submit(1)
        wait_until(lambda: jobs.get(id).ended)
        relay.seen.clear()
        assert (jobs.get(id, wait=TIMEOUT).result, len(relay.seen)) == (1, 0)
        assert (jobs.get(id, wait=TIMEOUT).result, len(relay.seen)) == (1, 1)


def test_a_wait_ends_at_its_deadline_and_can_outlast_the_response_to_its_submission(relay, client, name, monkeypatch):
    monkeypatch.setattr("pilgrimage._job_feeds._KEEP_SUBMISSION", TIMEOUT)
    monkeypatch.setattr("pilgrimage._job_lines._LATE", TIMEOUT)
    with Client(relay.url) as caller, ThreadPoolExecutor(1) as pool:
        jobs = caller.jobs(name)
        assert [jobs.get(jobs.submit(0), wait=wait).state for wait in (1, 0.05, 1.2)] == ["not_reached"] * 3
        pool.submit(jobs.get, jobs.submit(0), wait=1).result(TIMEOUT)
        relay.seen.clear()
        result = pool.submit(call, jobs, "late")
        wait_until(lambda: [request for request in relay.seen if request.method == "GET"])
        with running(client.jobs(name).work, lambda job: job.value):
            assert result.result(TIMEOUT) == "late"
    assert "wait" in relay.seen[0].query


def test_a_program_that_stops_waiting_opens_no_further_streams(relay, name, unhurried):
    with Client(relay.url) as caller:
        jobs = caller.jobs(name)
        jobs.get(jobs.cancel(jobs.submit(0)).id, wait=TIMEOUT)
        for number in range(10):
            jobs.submit(number)
    assert ["wait" in request.query for request in submissions(relay)] == [False] + [True] * 2 + [False] * 8


def test_a_proxy_that_buffers_holds_up_no_submission(relay, name):
    relay.buffers = True
    with Client(relay.url) as caller:
        jobs = caller.jobs(name)
        jobs.get(jobs.cancel(jobs.submit(0)).id, wait=TIMEOUT)
        for number in range(3):
            jobs.submit(number)
    assert [request.query.get("wait") for request in submissions(relay)] == [None] * 4


def test_a_submission_that_is_cancelled_while_it_is_held_up_spares_the_next(relay, name, monkeypatch):
    monkeypatch.setattr("pilgrimage._job_lines._LATE", 0)

    async def main():
        async with AsyncClient(relay.url) as caller:
            jobs = caller.jobs(name)
            await jobs.get((await jobs.cancel(await jobs.submit(0))).id, wait=TIMEOUT)
            has_come, may_go = relay.hold_first("jobs")
            held = asyncio.create_task(jobs.submit(1))
            await asyncio.to_thread(has_come.wait, TIMEOUT)
            held.cancel()
            await asyncio.wait([held])
            may_go.set()
            await jobs.submit(2)

    asyncio.run(main())
    assert [request.query.get("wait") for request in submissions(relay)] == [None, ["1000ms"], None]


@pytest.mark.parametrize("buffers", [False, True])
def test_many_waiters_share_a_few_requests_and_each_has_its_own_fate(relay, client, name, buffers):
    relay.buffers = buffers

    async def main():
        async with AsyncClient(relay.url) as caller:
            jobs = caller.jobs(name)
            ids = await asyncio.gather(*(jobs.submit(n) for n in range(300)))
            waits = [asyncio.create_task(jobs.get(id, wait=TIMEOUT)) for id in [*ids, ids[-1]]]
            unknown, hasty = asyncio.create_task(jobs.get(ids[0] + "0", wait=TIMEOUT)), asyncio.create_task(jobs.get(ids[0], wait=0.3))
            assert (await hasty).state == "not_reached"
            with pytest.raises(NotFoundError):
                await unknown
            # One of these reads for the others.
            for task in waits[8:10]:
                task.cancel()
            await jobs.cancel(ids[20])
            assert (await waits[20]).state == "cancelled"
            with running(client.jobs(name).work, lambda job: [job.value], concurrency=32):
                return [job.result for job in await asyncio.gather(*waits[:8], *waits[21:])]

    began, results = time.monotonic(), asyncio.run(main())
    assert results == [[n] for n in [*range(8), *range(21, 300), 299]] and results[-1] is not results[-2]
    # A round is repeated about once a second, for as long as the test takes.
    assert len(relay.seen) < 100 + 2 * (time.monotonic() - began) and max(len(request.body["ids"]) for request in rounds(relay)) > 280


def test_a_round_has_at_most_ten_thousand_ids(relay, monkeypatch):
    monkeypatch.setattr("pilgrimage._job_feeds._MAX_DIRECT", 0)

    def respond(request):
        return 200, "".join(json.dumps(line) + "\n" for line in [{"ids": []}, *({"job": {"id": id, "state": "done"}} for id in request.body["ids"])]).encode()

    async def main():
        async with AsyncClient(relay.url) as caller:
            return [job.id for job in await asyncio.gather(*(caller.jobs("q").get(id, wait=TIMEOUT) for id in ids))]

    relay.intercept, ids = respond, [f"q:0:{offset}:1" for offset in range(15_000)]
    assert (asyncio.run(main()) == ids, sorted(len(request.body["ids"]) for request in rounds(relay))) == (True, [5000, 10_000])


@pytest.mark.parametrize("trouble", ["blocked", "busy", "forbidden", "early", "problem"])
def test_waiters_are_served_whatever_becomes_of_their_round(relay, client, name, trouble, monkeypatch):
    monkeypatch.setattr("pilgrimage._job_feeds._MAX_DIRECT", 0)
    ids = [client.jobs(name).submit(n) for n in range(3)]
    lines = b'{"ids":[]}\n' + b"".join(json.dumps({"id": id, "problem": problem(429, "overloaded")[1]}).encode() + b"\n" for id in ids)
    first = {"blocked": (404, b"<html>"), "busy": problem(429, "overloaded"), "forbidden": problem(403, "forbidden"), "early": (200, b'{"ids":[]}\n'), "problem": (200, lines)}
    relay.intercept = lambda _: first[trouble] if len(relay.seen) == 1 else None

    async def main():
        async with AsyncClient(relay.url) as caller:
            return [job.result for job in await asyncio.gather(*(caller.jobs(name).get(id, wait=TIMEOUT) for id in ids))]

    with running(client.jobs(name).work, lambda job: job.value):
        assert asyncio.run(main()) == [0, 1, 2]
    assert {request.method for request in relay.seen[1:]} == {"GET" if trouble in ("blocked", "forbidden") else "POST"}


def test_a_thread_that_blocks_the_reader_of_its_round_asks_itself_and_then_shares_no_more(relay, client, name, log_lock, monkeypatch):
    monkeypatch.setattr("pilgrimage._job_feeds._MAX_DIRECT", 0)
    monkeypatch.setattr("pilgrimage._scopes._THREAD_LEADER_TIMEOUT", 0.2)
    id, gather, waiters = client.jobs(name).cancel(client.jobs(name).submit(0)).id, Wait._gather, []

    async def gather_both(wait, feed, due):
        waiters.append(wait)
        wait_until(lambda: len(feed.waiters) == 2 or waiters[1:])
        await gather(wait, feed, due)

    def wait_as_a_handler():
        with log_lock:
            return [caller.jobs(name).get(id, wait=TIMEOUT).state for _ in range(2)]

    monkeypatch.setattr(Wait, "_gather", gather_both)
    with Client(relay.url) as caller, ThreadPoolExecutor(2) as pool:
        # The one that stays longest reads.
        reader = pool.submit(caller.jobs(name).get, id, wait=10 * TIMEOUT)
        wait_until(lambda: waiters)
        assert (pool.submit(wait_as_a_handler).result(TIMEOUT), reader.result(TIMEOUT).state) == (["cancelled"] * 2, "cancelled")
    assert waiters[0]._scope is not waiters[1]._scope


def test_waiting_threads_outlast_a_killed_node():
    with Node() as node, Client(node.url) as client, ThreadPoolExecutor(20) as pool:
        jobs = client.jobs("q")
        results = [pool.submit(call, jobs, n) for n in range(20)]
        wait_until(lambda: client.topics.list("q") and len(list(client.read("q"))) == 20)
        node.kill()
        node.start()
        with running(jobs.work, lambda job: job.value):
            assert [result.result(TIMEOUT) for result in results] == list(range(20))


def test_callers_and_workers_serve_each_other_through_a_proxy_that_drops_headers(relay, name):
    relay.drops_headers = True
    with Client(relay.url) as own, running(own.jobs(name).work, lambda job: job.value), ThreadPoolExecutor(16) as pool:
        assert list(pool.map(lambda n: call(own.jobs(name), n), range(32))) == list(range(32))
    assert (len(relay.of("result")), sum("complete" in request.verdicts for request in relay.seen)) == (32, 0)


UNHEARD = """
import warnings, pilgrimage._job_feeds as f, pilgrimage._job_lines as l, pilgrimage._job_submits as s
warnings.simplefilter("always", ResourceWarning)
s.SHORT_WAIT, f._KEEP_SUBMISSION, l._LATE = 15, 600, 600
count = lambda: (threading.active_count(), len(os.listdir("/dev/fd")))
def use(client):
    jobs = client.jobs(name)
    jobs.get(jobs.cancel(jobs.submit(0)).id, wait=60)
    return [jobs.submit(n) for n in range(3)]
async def use_async(client):
    jobs = client.jobs(name)
    await jobs.get((await jobs.cancel(await jobs.submit(0))).id, wait=60)
    ids = [await jobs.submit(n) for n in range(3)]
    assert len(asyncio.all_tasks()) == 1
    return ids
async def closing():
    async with AsyncClient(url) as client:
        await use_async(client)
before = count()
"""


@pytest.mark.parametrize(
    "program",
    [
        "with (client := Client(url)): use(client)",
        "use(Client(url)); gc.collect()",
        "asyncio.run(closing())",
        "loop = asyncio.new_event_loop(); loop.run_until_complete(closing()); loop.close(); gc.collect()",
        "client = AsyncClient(url)\nfor _ in range(3): asyncio.run(use_async(client))",
    ],
)
def test_a_stream_that_nobody_listens_to_leaves_nothing_behind(relay, name, program):
    assert run(f"{UNHEARD}{program}\nassert count() == before", relay.url, name).stderr == ""
    assert any("wait" in request.query for request in submissions(relay))


@pytest.mark.parametrize("before", ["", GEVENT])
def test_both_sides_of_a_fork_learn_of_a_job_that_was_submitted_before_it(node, name, before):
    program = """
client = Client(url)
id = use(client)[0]
client.jobs(name).cancel(id)
if child := os.fork():
    os.waitpid(child, 0)
print(client.jobs(name).get(id, wait=60).state, flush=True)
client.close()
"""
    ended = run(UNHEARD + program, node.url, name, before)
    assert (ended.stdout, ended.stderr) == ("cancelled\n" * 2, "")


def test_a_wait_can_be_repeated_after_ctrl_c(node, name):
    program = """
jobs = (client := Client(url)).jobs(name)
id = use(client)[0]
signal.signal(signal.SIGALRM, signal.default_int_handler)
try:
    signal.setitimer(signal.ITIMER_REAL, 0.1)
    jobs.get(id, wait=60)
except KeyboardInterrupt:
    jobs.cancel(id)
print(jobs.get(id, wait=60).state)
"""
    assert run(UNHEARD + program, node.url, name).stdout == "cancelled\n"
