"""A program's whole life: forks, event loops, freezes, garbage and exits."""

import asyncio
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from pilgrimage import AsyncClient, Client
from support import TIMEOUT, fill, proxy, serving, values, wait_until

PRELUDE = """
import asyncio, gc, multiprocessing, os, signal, sys, threading, time
from pilgrimage import AsyncClient, Client
url, name = sys.argv[1:]
"""
GEVENT = "from gevent import monkey; monkey.patch_all()"


def run(program, url, name, before="", status=0):
    ended = subprocess.run([sys.executable, "-W", "ignore::DeprecationWarning", "-c", before + PRELUDE + program, url, name], capture_output=True, text=True, timeout=TIMEOUT)
    assert ended.returncode == status, ended.stderr
    return ended


def test_the_synchronous_client_starts_no_thread(node, name):
    program = "client = Client(url); client.publish(name, 1); print(len(list(client.read(name))), threading.active_count())"
    assert run(program, node.url, name).stdout == "1 1\n"


@pytest.mark.parametrize("before", ["", GEVENT])
def test_a_fork_neither_loses_nor_doubles_a_record(node, client, name, before):
    program = """
client = Client(url)
client.publish(name, "used")
producer = client.producer(name, linger="1h")
buffered = producer.send("parent")
if os.fork() == 0:
    try:
        buffered.result()
    except RuntimeError as error:
        print(error)
    client.publish(name, "child")
    producer.send("child's buffer")
else:
    os.wait()
"""
    ended = run(program, node.url, name, before)
    assert "before a fork" in ended.stdout and ended.stderr == ""
    assert values(client, name) == ["used", "child", "child's buffer", "parent"]


def test_under_gevent_a_child_does_not_send_its_parents_records(node, client, name):
    program = """
import gevent
producer = Client(url).producer(name, linger=0)
producer.send("parent")
if (child := os.fork()) == 0:
    gevent.wait()
else:
    producer.flush()
    # gevent may have reaped the child during the flush, and only its waitpid knows that.
    os.waitpid(child, 0)
"""
    assert run(program, node.url, name, GEVENT).stderr == ""
    assert values(client, name) == ["parent"]


def test_under_gevent_a_child_does_not_handle_its_parents_messages(node, name):
    program = """
import gevent
client, stop, forked, parent = Client(url), threading.Event(), threading.Event(), os.getpid()
client.publish(name, 0)
client.publish(name, 1)
began = threading.Barrier(2)
def handle(message):
    began.wait()
    if message.value == 0:
        if os.fork() == 0:
            forked.set()
            gevent.idle()
            os._exit(0)
        os.wait()
        forked.set()
        stop.set()
    forked.wait()
    print(os.getpid() == parent, flush=True)
client.queue(name).work(handle, concurrency=2, stop=stop)
"""
    ended = run(program, node.url, name, GEVENT)
    assert (ended.stdout, ended.stderr) == ("True\nTrue\n", "")


def test_a_failure_is_logged_without_the_producers_lock(node, client, name):
    program = """
import logging
producer, logged = Client(url).producer(name), threading.Event()
class Handler(logging.Handler):
    def emit(self, record):
        other = threading.Thread(target=producer.send, args=("logged",))
        other.start()
        other.join()
        logged.set()
logging.getLogger().addHandler(Handler())
producer.send("bad", partition=99)
logged.wait()
"""
    run(program, node.url, name)
    assert values(client, name) == ["logged"]


def test_a_program_that_sends_its_own_log_exits(node, client, name):
    program = """
import logging
producer = Client(url).producer(name, linger="1h")
class Handler(logging.Handler):
    def emit(self, record):
        producer.send(record.getMessage())
logging.basicConfig(level=logging.INFO, handlers=[Handler(), logging.StreamHandler()])
# As a tracer would, this logs each request.
sys.addaudithook(lambda event, _: event == "http.client.send" and logging.info("request"))
logging.info("one")
"""
    assert "records were not sent" in run(program, node.url, name).stderr
    assert values(client, name) == ["one"]


def test_a_producers_threads_import_nothing_that_a_fork_could_interrupt(node, name):
    program = """
producer, before = Client(url).producer(name), set(sys.modules)
producer.send(1, key="k").result()
print(set(sys.modules) - before)
"""
    assert run(program, node.url, name).stdout == "set()\n"


@pytest.mark.parametrize(
    "ending, status",
    [
        ("send()", 0),
        ("send(); sys.exit(3)", 3),
        ("send(); raise KeyboardInterrupt", -signal.SIGINT),
        ("threading.Thread(target=lambda: (threading.main_thread().join(), send())).start()", 0),
        ("late.append(send)", 0),
        ("child = multiprocessing.get_context('fork').Process(target=send); child.start(); child.join()", 0),
        (
            "def late_send(): threading.main_thread().join(); send()\n"
            "child = multiprocessing.get_context('fork').Process(target=lambda: threading.Thread(target=late_send).start()); child.start(); child.join()",
            0,
        ),
        ("async def main(): await AsyncClient(url).producer(name, linger='1h').send('last')\nasyncio.run(main())", 0),
        ("def refuse(_): raise RuntimeError('no thread')\nthreading.Thread.start = refuse; send()", 0),
    ],
)
def test_an_exit_sends_what_is_buffered(node, client, name, ending, status):
    # This function runs after the package's own.
    before = "import atexit; late = []; atexit.register(lambda: [call() for call in late])"
    run(f"def send(): Client(url).producer(name, linger='1h').send('last')\n{ending}", node.url, name, before, status)
    assert values(client, name) == ["last"]


@pytest.mark.parametrize("retry_for, message", [(0, "1 records were not acknowledged"), (600, "the program exits, and 1 records")])
def test_an_exit_reports_what_it_cannot_send(name, retry_for, message):
    program = f"import pilgrimage._sender as s; s._EXIT_TIMEOUT = {1 if retry_for else 100}; Client(url, retry_for={retry_for}).producer(name).send(1)"
    with serving(lambda *_: None) as url:
        assert message in run(program, url, name).stderr


def test_a_close_in_a_finalizer_does_not_wait_for_the_write_of_a_daemon_thread(name):
    program = """
import socket
silent = socket.create_server(("127.0.0.1", 0))
client = Client(f"http://127.0.0.1:{silent.getsockname()[1]}", close_timeout=None)
threading.Thread(target=client.publish, args=(name, 1), daemon=True).start()
connection, _ = silent.accept()

class Service:
    def __del__(self):
        client.close()
        print(sys.is_finalizing())

service = Service()
"""
    assert run(program, "", name).stdout == "True\n"


def test_a_signal_handler_can_flush_in_the_middle_of_a_send(node, client, name):
    program = """
producer, flushes, sent = Client(url).producer(name), 0, 0
def flush(*_):
    global flushes
    producer.flush()
    flushes += 1
    signal.setitimer(signal.ITIMER_REAL, 0.001 if flushes < 20 else 0)
signal.signal(signal.SIGALRM, flush)
signal.setitimer(signal.ITIMER_REAL, 0.001)
while flushes < 20:
    producer.send(sent)
    sent += 1
print(sent)
"""
    sent = int(run(program, node.url, name).stdout)
    assert values(client, name) == list(range(sent))


def test_dropped_clients_and_ended_loops_leave_no_thread_and_no_socket(node, client, name):
    program = """
count = lambda: (threading.active_count(), len(os.listdir("/dev/fd")))
def use(client):
    client.publish(name, 1)
    client.producer(name).send(1)
async def use_async(client):
    await client.publish(name, 1)
    await client.producer(name).send(1)
async def settle(before):
    while count() > before:
        gc.collect()
        await asyncio.sleep(0.02)
async def main():
    before = count()
    for _ in range(3):
        use(Client(url))
        await use_async(AsyncClient(url))
    await settle(before)
asyncio.run(main())
kept, before = AsyncClient(url), count()
for _ in range(3):
    asyncio.run(kept.publish(name, 1))
assert count() == before
"""
    assert run(program, node.url, name, "import warnings; warnings.simplefilter('always', ResourceWarning)").stderr == ""
    assert len(values(client, name)) == 15


def test_an_async_client_and_its_producer_serve_one_loop_after_another(node, client, name):
    shared = AsyncClient(node.url)
    producer, earlier = shared.producer(name, buffer_bytes=500), []

    async def invoke(first):
        for delivery in earlier:
            await delivery
        await shared.publish(name, first)
        earlier[:] = await asyncio.gather(*(producer.send(first + n) for n in range(1, 10)))
        for task in asyncio.all_tasks() - {asyncio.current_task()}:
            task.cancel()
        earlier[0].result(TIMEOUT)

    for first in (0, 10, 20):
        asyncio.run(invoke(first))
    asyncio.run(shared.close())
    assert values(client, name) == list(range(30))


def test_waiting_readers_and_cancelled_requests_hold_up_no_write():
    waiting, release = [], threading.Event()

    def respond(method, path, headers, body):
        if "wait=" in path:
            waiting.append(path)
            release.wait(TIMEOUT)
            return None
        return 200, {}, b'{"records":[],"next":"0"}' if method == "GET" else b'{"records":[{"partition":0,"offset":7,"timestamp":0}]}'

    async def main(url):
        async with AsyncClient(url, timeout=TIMEOUT) as client:
            readers = [asyncio.ensure_future(anext(client.read("topic", follow=True))) for _ in range(110)]
            await asyncio.to_thread(wait_until, lambda: len(waiting) == 110)
            cancelled = [asyncio.create_task(client.publish("topic", 1)) for _ in range(110)]
            await asyncio.sleep(0)
            for task in cancelled:
                task.cancel()
            position = await client.publish("topic", 1)
            for task in readers:
                task.cancel()
            await asyncio.gather(*readers, *cancelled, return_exceptions=True)
            return position.offset

    with serving(respond) as url:
        try:
            assert asyncio.run(main(url)) == 7
        finally:
            release.set()


def test_a_write_survives_a_freeze_that_outlasts_its_retries(node, client, name):
    frozen = threading.Event()

    def freeze_and_lose(path, body):
        if first := not frozen.is_set():
            process.send_signal(signal.SIGSTOP)
            frozen.set()
        return first

    with proxy(node.url, freeze_and_lose) as url:
        with subprocess.Popen([sys.executable, "-c", PRELUDE + "Client(url, retry_for=1).producer(name).send(1).result()", url, name]) as process:
            frozen.wait(TIMEOUT)
            # Outlasting `retry_for` is the point.
            threading.Event().wait(1.5)
            process.send_signal(signal.SIGCONT)
    assert (process.returncode, values(client, name)) == (0, [1])


def test_a_freeze_does_not_end_the_wait_of_an_exit(node, client, name):
    program = f"""
import pilgrimage._sender as s
s._EXIT_TIMEOUT, wait, append, resumed = {TIMEOUT}, s.Sender.wait, s.append, threading.Event()
# A wait that spans a freeze times out before any other thread has made progress.
def frozen(*_):
    s.Sender.wait = lambda *arguments: resumed.set() or wait(*arguments)
    return False
s.Sender.wait = frozen
s.append = lambda *arguments, **options: resumed.wait() and append(*arguments, **options)
Client(url).producer(name).send(1)
"""
    assert run(program, node.url, name).stderr == ""
    assert values(client, name) == [1]


def test_an_async_worker_outlives_the_main_thread(node, client, name):
    program = """
async def main():
    client, stop = AsyncClient(url), threading.Event()
    await client.publish(name, "late")
    await client.queue(name).work(lambda message: (print(message.value, message.attempt), stop.set()), stop=stop)
threading.Thread(target=lambda: (threading.main_thread().join(), asyncio.run(main()))).start()
"""
    ended = run(program, node.url.replace("127.0.0.1", "localhost"), name)
    assert (ended.stdout, ended.stderr) == ("late 1\n", "")


def test_a_worker_that_cannot_start_threads_takes_no_message(node, client, name, monkeypatch):
    fill(client, name, [0])
    client.queue(name).configure()
    start = threading.Thread.start

    def refuse(thread):
        if thread.name == "pilgrimage-handler":
            raise RuntimeError("can't start new thread")
        start(thread)

    monkeypatch.setattr(threading.Thread, "start", refuse)
    with pytest.raises(RuntimeError, match="new thread"):
        client.queue(name).work(print)
    assert client.queue(name).describe()["counts"]["ready"] == 1


def test_under_gevent_handlers_overlap_and_a_signal_drains_them(node, client, name):
    fill(client, name, range(4))
    program = """
together = threading.Barrier(4, action=lambda: os.kill(os.getpid(), signal.SIGTERM))
Client(url).queue(name).work(lambda message: together.wait(), concurrency=4)
"""
    assert run(program, node.url, name, GEVENT, 128 + signal.SIGTERM).stderr == ""
    assert set(client.queue(name).describe()["counts"].values()) == {0}


def test_closing_a_client_ends_a_follower_in_an_outage():
    requests = []

    def respond(method, path, headers, body):
        requests.append(path)
        return (502, {}, b"") if "wait=" in path else (200, {}, b'{"records":[],"next":"0"}')

    with serving(respond) as url, ThreadPoolExecutor(1) as pool:
        with Client(url) as client:
            following = pool.submit(list, client.read("topic", follow=True))
            wait_until(lambda: len(requests) > 2)
        with pytest.raises(RuntimeError, match="closed"):
            following.result(TIMEOUT)
