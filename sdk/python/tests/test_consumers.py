"""Queue workers and group consumers."""

import asyncio
import json
import signal
import subprocess
import sys
import threading
import time
from types import SimpleNamespace

import pytest
from pilgrimage import (
    TOMBSTONE,
    AsyncClient,
    Client,
    InvalidError,
    PilgrimageError,
    Reject,
    Retry,
)
from support import (
    TIMEOUT,
    fill,
    first_of_each,
    proxy,
    running,
    serving,
    values,
    wait_until,
)


def counts(http, name):
    return {count: number for count, number in http.get(f"/v1/queues/{name}").json()["counts"].items() if number}


def test_a_handler_accepts_retries_or_rejects(client, http, name):
    queue, seen = client.queue(name), []
    assert queue.configure(max_deliveries=2, backoff=0.01, start="earliest")["backoff_ms"] == 10
    fill(client, name, ["good", "fails", "later", None, TOMBSTONE])

    def handle(message):
        seen.append((message.offset, message.attempt))
        if message.value == "fails":
            next(iter(()))
        if message.value == "later":
            raise Retry("1h")
        if message.value != "good":
            raise Reject("é" * 2000)

    with running(queue.work, handle, concurrency=3):
        wait_until(lambda: len(seen) == 6)
    assert sorted(seen) == [(0, 1), (1, 1), (1, 2), (2, 1), (3, 1), (4, 1)]
    # A letter counts once it has been copied, which happens in the background.
    wait_until(lambda: counts(http, name) == {"dead": 3, "delayed": 1})
    letters = {letter.value: letter.headers["dead-letter-reason"] for letter in queue.dead_letters()}
    assert letters.keys() == {"fails", None, TOMBSTONE} and letters[None] == "é" * 512
    assert "StopIteration" in letters["fails"]
    assert queue.redrive() == 3
    assert [len(list(client.read(name, redriven=asked))) for asked in (False, True)] == [5, 8]


def test_a_delayed_message_waits(client, http, name):
    client.publish(name, "later", delay="1h")
    client.publish(name, "now")
    seen = []
    with running(client.queue(name).work, seen.append, concurrency=2):
        wait_until(lambda: seen)
    assert ([message.value for message in seen], counts(http, name)) == (["now"], {"delayed": 1})


def test_slow_handlers_keep_their_lock_and_their_session(client, http, name):
    client.queue(name).configure(lock="6s", backoff=0.01)
    client.publish(name, 1)
    seen = []

    def slow(record):
        seen.append(type(record).__name__)
        # Outlasting the lock and the session is the point.
        time.sleep(7.5)
        seen.append("done")

    with running(client.queue(name).work, slow, concurrency=2), running(client.group(f"{name}-group", name, session_timeout="6s").consume, slow):
        wait_until(lambda: seen.count("done") == 2)
    assert (sorted(seen), counts(http, name)) == (["Message", "Record", "done", "done"], {})
    assert http.post(f"/v1/groups/{name}-group/poll", json={"topics": [name]}).json()["records"] == []


def test_acknowledgements_share_requests(node, client, name):
    fill(client, name, range(200))
    accepted, seen = [], []

    def record(path, body):
        if path.endswith("/acknowledge"):
            accepted.append(len(json.loads(body)["accept"]))
        elif carried := json.loads(body).get("acknowledge"):
            accepted.append(len(carried["accept"]))

    async def handle(message):
        seen.append(message.value)

    with proxy(node.url, record) as url, Client(url) as observed, running(observed.queue(name).work, handle, concurrency=50):
        wait_until(lambda: len(seen) == 200)
    assert sum(accepted) == 200 and len(accepted) < 50


WORKER = """
import sys
from pilgrimage import Client

def handle(message):
    sys.stdout.write("started\\n")
    sys.stdin.readline()

with Client(sys.argv[1]) as client:
    client.queue(sys.argv[2]).work(handle, concurrency=2)
"""


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_drains_a_worker_without_using_up_attempts(node, client, http, name, number):
    fill(client, name, range(500))
    # A shell starts background jobs with SIGINT ignored.
    script = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)" + WORKER
    with subprocess.Popen([sys.executable, "-u", "-c", script, node.url, name], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as worker:
        assert [worker.stdout.readline() for _ in range(2)] == [b"started\n"] * 2
        worker.send_signal(number)
        worker.stdin.close()
        handled = 2 + len(worker.stdout.readlines())
    assert worker.returncode in (128 + number, -number)
    rest = http.post(f"/v1/queues/{name}/acquire", json={"max": 500}).json()["messages"]
    assert rest and [(message["value"], message["attempt"]) for message in rest] == [(n, 1) for n in range(handled, 500)]


@pytest.mark.parametrize("cancellations, left", [(1, {"ready": 1}), (2, {"ready": 1, "in_flight": 1})])
def test_one_cancellation_drains_an_asyncio_worker_and_two_abandon_its_work(node, client, http, name, cancellations, left):
    fill(client, name, range(2))

    async def main():
        started, proceed = asyncio.Event(), asyncio.Event()

        async def handle(message):
            started.set()
            await proceed.wait()

        async with AsyncClient(node.url) as client:
            worker = asyncio.create_task(client.queue(name).work(lambda message: handle(message)))
            await started.wait()
            for _ in range(cancellations):
                worker.cancel()
                await asyncio.sleep(0)
            if cancellations == 1:
                proceed.set()
            with pytest.raises(asyncio.CancelledError):
                await worker

    asyncio.run(main())
    assert counts(http, name) == left


def test_a_generator_is_no_handler(client, name):
    def generator(record):
        yield record

    with pytest.raises(TypeError):
        client.queue(name).work(generator)


def test_a_group_continues_exactly_where_a_failure_or_a_stop_left_it(client, name):
    fill(client, name, range(10))
    group, seen, stop = client.group(name, [name], limit=4), [], threading.Event()

    def handle(record):
        seen.append(record.value)
        if seen == list(range(6)):
            raise KeyError
        if record.value in (6, 9):
            stop.set()

    with pytest.raises(KeyError):
        group.consume(handle, stop=stop)
    for _ in range(2):
        stop.clear()
        group.consume(handle, stop=stop)
    assert seen == [0, 1, 2, 3, 4, 5, 5, 6, 7, 8, 9]


def test_a_failed_handler_stores_none_of_its_output(client, name):
    fill(client, name, range(5))

    def handle(record, transaction):
        transaction.send(f"{name}-out", record.value)
        if record.value == 3:
            raise KeyError

    for _ in range(2):
        with pytest.raises(KeyError):
            client.group(name, name).process(handle)
        assert values(client, f"{name}-out") == [0, 1, 2]
    with pytest.raises(InvalidError):
        client.group(name, name).process(lambda record, transaction: transaction.send("no such name", 1))


def test_processing_is_exactly_once_despite_lost_responses_and_an_expulsion(node, client, http, name):
    fill(client, name, range(10))
    client.topics.create(f"{name}-out")
    seen = []

    def handle(record, transaction):
        seen.append(record.value)
        if len(seen) == 5:
            [member] = http.get(f"/v1/groups/{name}").json()["members"]
            http.post(f"/v1/groups/{name}/leave", json={"member": member["member"]}).raise_for_status()
        transaction.send(f"{name}-out", record.value)

    with proxy(node.url, first_of_each("/v1/transactions")) as url, Client(url) as flaky, running(flaky.group(name, name, limit=4).process, handle):
        wait_until(lambda: 9 in seen)
    assert values(client, f"{name}-out") == list(range(10))
    assert seen.count(4) == 2


def test_a_page_whose_output_exceeds_a_transaction_is_split(node, client, name):
    fill(client, name, range(12))

    async def main():
        stop = asyncio.Event()

        async def handle(record, transaction):
            transaction.send(f"{name}-out", "x" * 2**20, key=str(record.value))
            if record.value == 11:
                stop.set()

        async with AsyncClient(node.url) as client:
            await asyncio.wait_for(client.group(name, name).process(handle, stop=stop), TIMEOUT)

    asyncio.run(main())
    assert [record.key for record in client.read(f"{name}-out")] == [str(n) for n in range(12)]


def test_a_client_outlives_the_main_thread(node, client, name):
    program = """
import atexit, sys, threading
from pilgrimage import Client

url, name = sys.argv[1:]
client, last, stop = Client(url), Client(url), threading.Event()
last.producer(name + "-last", linger=600).send("buffered")
atexit.register(last.close)

def handle(message):
    print(message.value, message.attempt)
    stop.set()

def work():
    threading.main_thread().join()
    client.publish(name, "late")
    client.queue(name).work(handle, stop=stop)

threading.Thread(target=work).start()
"""
    # Unlike an address, a host name is resolved in a thread.
    command = [sys.executable, "-c", program, node.url.replace("127.0.0.1", "localhost"), name]
    result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=True)
    assert (result.stdout, result.stderr) == ("late 1\n", "")
    assert values(client, f"{name}-last") == ["buffered"]


@pytest.mark.parametrize("kind", [asyncio.CancelledError, SystemExit])
def test_an_async_handler_that_is_cancelled_or_exits_fails_like_any_other(client, http, name, kind):
    fill(client, name, [0, 1])

    async def handle(record):
        if record.value == 1:
            raise kind

    with pytest.raises(RuntimeError, match=f"the handler raised {kind.__name__}"):
        client.group(name, name).consume(handle)
    group = http.get(f"/v1/groups/{name}").json()
    assert (group["members"], group["lag"]) == ([], 1)


def test_output_for_too_many_partitions_is_stored_in_smaller_transactions(client, name):
    output = f"{name}-output"
    client.topics.create(output, partitions=102)
    fill(client, name, [0, 51])

    def spread(record, transaction):
        for partition in range(record.value, record.value + 51):
            transaction.send(output, partition, partition=partition)

    with running(client.group(name, name).process, spread):
        wait_until(lambda: len(values(client, output)) >= 102)
    assert sorted(values(client, output)) == list(range(102))


@pytest.mark.parametrize("asynchronous", [False, True])
@pytest.mark.parametrize("kind", [SystemExit, KeyboardInterrupt])
def test_a_handler_that_exits_ends_its_consumer_and_affects_no_other_message(node, client, http, name, kind, asynchronous):
    fill(client, name, range(3))

    def handle(record):
        if record.value == 1:
            raise kind(3)

    user = AsyncClient(node.url) if asynchronous else client
    for consumer in (user.queue(name).work, user.group(f"{name}-group", name).consume):
        with pytest.raises(kind, match="3"):
            asyncio.run(consumer(handle))
    group = http.get(f"/v1/groups/{name}-group").json()
    assert (group["members"], group["lag"]) == ([], 2)
    left = client.queue(name).describe()["counts"]
    assert (left["ready"] + left["delayed"], left["in_flight"], left["dead"]) == (2, 0, 0)


def test_consumers_outlast_any_server_error_of_a_proxy(node, client, http, name):
    fill(client, name, [0])
    statuses, seen = {}, []

    def respond(method, path, headers, body):
        if left := statuses.setdefault(path, [500, 501, 521]):
            return left.pop(), {}, b"<html>"
        response = http.request(method, path, content=body, headers={"content-type": "application/json"})
        return response.status_code, {}, response.content

    with serving(respond) as url, Client(url) as proxied:
        with running(proxied.queue(name).work, seen.append), running(proxied.group(f"{name}-group", name).consume, seen.append):
            wait_until(lambda: len(seen) == 2)
    assert counts(http, name) == {}


def test_closing_a_client_drains_its_worker(node, client, http, name):
    fill(client, name, range(2))
    closing = Client(node.url)
    with pytest.raises(RuntimeError, match="closed"):
        closing.queue(name).work(lambda _: closing.close())
    assert counts(http, name) == {"ready": 1}


def test_the_end_of_an_event_loop_commits_what_a_member_has_finished(node, client, http, name):
    fill(client, name, range(3))

    async def main():
        reached = asyncio.Event()

        async def handle(record):
            if record.value == 2:
                reached.set()
                await asyncio.Event().wait()

        task = asyncio.create_task(AsyncClient(node.url).group(name, name).consume(handle))
        await reached.wait()
        return task

    assert asyncio.run(main()).cancelled()
    group = http.get(f"/v1/groups/{name}").json()
    assert (group["members"], group["lag"]) == ([], 1)


def test_a_worker_chooses_its_lock(node, client, name):
    fill(client, name, [0])
    locks, stop = [], threading.Event()
    with proxy(node.url, lambda path, body: locks.append(json.loads(body).get("lock"))) as url, Client(url) as observed:
        observed.queue(name).work(lambda _: stop.set(), stop=stop, lock="77s")
    assert locks[0] == "77000ms"


def test_a_member_with_an_instance_name_stays_for_its_restart_and_is_fenced_by_it(client, http, name):
    fill(client, name, range(2))
    group, stop = client.group(name, name, instance="pod-0", limit=1), threading.Event()
    with pytest.raises(PilgrimageError, match="member_fenced"):
        group.consume(lambda _: group.consume(lambda _: stop.set(), stop=stop))
    assert [member["instance"] for member in http.get(f"/v1/groups/{name}").json()["members"]] == ["pod-0"]


def test_pages_grow_for_a_quick_handler_and_a_slow_page_is_committed_early(relay, client, name, monkeypatch):
    clock, seen, stop = [0.0], [], threading.Event()
    monkeypatch.setattr("pilgrimage._group.time", SimpleNamespace(monotonic=lambda: clock[0]))
    fill(client, name, range(1500))

    def handle(record):
        seen.append(record.value)
        clock[0] += record.value == 1249
        if record.value == 1499:
            stop.set()

    with Client(relay.url) as member:
        member.group(name, name).consume(handle, stop=stop)
    polls = [(request.body["limit"], [position["offset"] for position in request.body["commit"]]) for request in relay.of("poll")]
    assert (seen, polls) == (list(range(1500)), [(100, []), (1000, [100]), (1000, [1100]), (100, [1250]), (1000, [1350])])
