"""Workers keep their locks whatever their handlers do, and a process stops as a whole."""

import asyncio
import json
import os
import signal
import ssl
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest
from pilgrimage import AsyncClient, Client
from pilgrimage.testing import Node
from support import TIMEOUT, fill, proxy, running, values, wait_until

PRELUDE = """
import asyncio, ctypes, os, signal, ssl, sys, threading, time
from pilgrimage import AsyncClient, Client
from pilgrimage._signals import SHUTDOWN
url, name = sys.argv[1:]
stop = threading.Event()
signal.signal(signal.SIGINT, signal.default_int_handler)
def say(word):
    os.write(1, f"{word}\\n".encode())
def block(_):
    say("began")
    os.read(0, 1)
    stop.set()
def hold_gil(_):
    say("began")
    ctypes.PyDLL(None).getchar()
    stop.set()
async def block_loop(_):
    block(_)
async def fill_executor(_):
    await asyncio.gather(asyncio.to_thread(block, _), *(asyncio.to_thread(stop.wait) for _ in range(40)))
def work_async(handler):
    asyncio.run(AsyncClient(url).queue(name).work(handler, stop=stop, concurrency=2))
"""
GEVENT = "from gevent import monkey; monkey.patch_all()"
WITHOUT_STANDBY = "import sys; sys.frozen = True"
HOLD_GIL = "Client(url).queue(name).work(hold_gil, stop=stop)"


@contextmanager
def started(program, url, name, before=""):
    """Runs a program until its first handler has begun. Closing its input ends the handlers."""
    with subprocess.Popen([sys.executable, "-c", before + PRELUDE + program, url, name], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout.readline() == "began\n"
            yield process
        finally:
            process.kill()


def finished(process):
    process.stdin.close()
    return process.wait(TIMEOUT)


def call(method, *arguments):
    """Calls a method of either client."""
    return asyncio.run(result) if asyncio.iscoroutine(result := method(*arguments)) else result


def counts(queue):
    return {state: number for state, number in queue.describe()["counts"].items() if number}


def one_job(client, name, lock="6s"):
    client.queue(name).configure(lock=lock, backoff=0.01)
    client.publish(name, "job")
    return client.queue(name)


def outlasts_its_lock(queue):
    wait_until(lambda: (queue.describe().get("oldest_lock_ms") or 10_000) >= 10_000)
    return (queue.acquire(), counts(queue)) == ([], {"in_flight": 1})


def standbys(process):
    found = set()
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            if b"-c" not in (words := file.read_bytes().split(b"\0")) and any(word.startswith(b"/proc/%d/fd/" % process.pid) for word in words):
                found.add(int(file.parent.name))
    return found


def test_locks_are_renewed_whatever_a_handler_does(node, client, name):
    programs = {
        "loop": ("work_async(block_loop)", WITHOUT_STANDBY),
        "executor": ("work_async(fill_executor)", WITHOUT_STANDBY),
        "gil": (HOLD_GIL, ""),
        "async-gil": ("work_async(hold_gil)", ""),
        "gevent": (HOLD_GIL, GEVENT),
    }
    # Unlike an address, a host name needs a lookup.
    url = node.url.replace("127.0.0.1", "localhost")
    with ExitStack() as stack:
        queues = {kind: one_job(client, f"{name}-{kind}") for kind in programs}
        processes = {kind: stack.enter_context(started(program, url, f"{name}-{kind}", before)) for kind, (program, before) in programs.items()}
        for kind, queue in queues.items():
            assert outlasts_its_lock(queue), kind
            assert (finished(processes[kind]), processes[kind].stdout.read(), counts(queue)) == (0, "", {}), kind


def test_the_standby_process_has_the_clients_password_and_authorities(name, tmp_path):
    environment = {"PILGRIMAGE_CONFIG_DIR": str(tmp_path), "PILGRIMAGE_STATE_DIR": str(tmp_path)}
    subprocess.run([os.environ["PILGRIMAGE_BINARY"], "tls", "init"], cwd=tmp_path, env=environment, check=True)
    password, authority = "pässword of admin", f"{tmp_path}/tls/ca.pem"
    (tmp_path / "password").write_text(password, encoding="utf-8")
    flags = [f"--tls-cert={tmp_path}/tls/server.pem", f"--tls-key={tmp_path}/tls/server-key.pem", f"--admin-password-file={tmp_path}/password"]
    program = HOLD_GIL.replace("(url)", f"(url, user='admin', password={password!a}, tls=ssl.create_default_context(cafile={authority!a}))")
    with Node("--auth", *flags) as node, Client(node.url, user="admin", password=password, tls=ssl.create_default_context(cafile=authority)) as client:
        queue = one_job(client, name)
        with started(program, node.url, name) as process:
            assert (outlasts_its_lock(queue), finished(process), counts(queue)) == (True, 0, {})


@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
def test_the_standby_process_outlasts_signals_and_is_replaced_if_it_dies(node, client, name):
    queue = one_job(client, name, "2s")
    before = "import pilgrimage._standby as s; s._RESTART_INTERVAL = 0.5"
    with started("Client(url).queue(name).work(block, stop=stop)", node.url, name, before) as process:
        [first] = wait_until(lambda: standbys(process))
        status = dict(line.split(":", 1) for line in Path(f"/proc/{first}/status").read_text().splitlines())
        assert all(int(status["SigBlk"], 16) >> (number - 1) & 1 for number in (signal.SIGINT, signal.SIGTERM))
        os.kill(first, signal.SIGKILL)
        wait_until(lambda: standbys(process) - {first})
        assert (finished(process), counts(queue)) == (0, {})
        wait_until(lambda: not standbys(process))


@pytest.mark.parametrize("number", [signal.SIGKILL, *([signal.SIGSTOP] if sys.platform == "linux" else [])])
def test_a_dead_or_suspended_worker_loses_its_lock_although_its_child_lives(node, client, name, number):
    program = """
def handle(message):
    if os.fork() == 0:
        os.read(0, 1)
        os._exit(0)
    block(message)
Client(url).queue(name).work(handle)
"""
    queue = one_job(client, name, "2s")
    with started(program, node.url, name) as process:
        process.send_signal(number)
        assert [message.value for message in queue.acquire(wait=60)] == ["job"]


def test_a_message_whose_lock_ended_on_its_way_to_the_worker_is_not_handled(node, client, name):
    queue, taken, seen = one_job(client, name, "500ms"), [], []

    def overtake(path, body):
        if not taken:
            taken.extend(queue.acquire(wait=60, lock="1h"))

    with proxy(node.url, overtake) as url, Client(url) as slow, running(slow.queue(name).work, seen.append):
        wait_until(lambda: taken)
    assert (seen, queue.accept(taken)) == ([], [])


TWO_QUEUES = """
client = Client(url)
producer = client.producer(name, linger="1h")
def handle(message):
    say("began")
    while not (SHUTDOWN.get().has_begun() or client._transport.lifetime.is_closing):
        time.sleep(0.01)
    say("stopping")
    os.read(0, 1)
    producer.send(message.value)
def work(queue):
    client.queue(f"{name}-{queue}").work(handle)
def restart(queue):
    while True:
        work(queue)
def thread(target, queue, **options):
    (started := threading.Thread(target=target, args=queue, **options)).start()
    return started
async def gathered():
    await asyncio.gather(*(AsyncClient(url).queue(f"{name}-{queue}").work(handle) for queue in "ab"))
def on_sigterm(action):
    signal.signal(signal.SIGTERM, lambda *_: action())
"""


@pytest.mark.parametrize(
    "program, number, status",
    [
        ("thread(restart, 'a'); work('b')", signal.SIGTERM, 143),
        ("thread(work, 'a', daemon=True); work('b')", signal.SIGINT, -signal.SIGINT),
        ("asyncio.run(gathered())", signal.SIGTERM, -signal.SIGTERM),
        ("on_sigterm(lambda: sys.exit(7)); thread(work, 'a'); work('b')", signal.SIGTERM, 7),
        ("on_sigterm(client.close); thread(work, 'a'); work('b')", signal.SIGTERM, 0),
        ("on_sigterm(client.close); thread(work, 'a'); thread(work, 'b').join()", signal.SIGTERM, 0),
    ],
)
def test_a_signal_ends_a_process_once_the_running_jobs_of_all_its_queues_are_done(node, client, name, program, number, status):
    for queue in "ab":
        fill(client, f"{name}-{queue}", [queue, "later"])
    with started(TWO_QUEUES + program, node.url, name) as process:
        assert process.stdout.readline() == "began\n"
        process.send_signal(number)
        assert finished(process) == status
    assert (sorted(values(client, name)), [counts(client.queue(f"{name}-{queue}")) for queue in "ab"]) == (["a", "b"], [{"ready": 1}] * 2)


def test_a_signal_that_reaches_another_thread_wakes_an_idle_event_loop(node, client, name):
    program = """
def signal_own_thread(_):
    os.read(0, 1)
    signal.raise_signal(signal.SIGTERM)
thread(signal_own_thread, 'a', daemon=True)
asyncio.run(gathered())
"""
    for queue in "ab":
        client.publish(f"{name}-{queue}", queue)
    with started(TWO_QUEUES + program, node.url, name) as process:
        assert process.stdout.readline() == "began\n"
        assert finished(process) == -signal.SIGTERM
    assert sorted(values(client, name)) == ["a", "b"]


@pytest.mark.parametrize("program, status", [("with client: thread(work, 'a'); work('b')", 143), ("asyncio.run(gathered())", -signal.SIGTERM)])
def test_a_second_signal_waits_for_no_job(node, client, name, program, status):
    client.publish(f"{name}-a", "endless")
    with started(TWO_QUEUES + program, node.url, name) as process:
        process.terminate()
        assert process.stdout.readline() == "stopping\n"
        process.terminate()
        assert process.wait(TIMEOUT) == status


def test_a_handler_can_close_its_client_without_failing_the_others(node, client, name):
    fill(client, name, range(2))
    closing, together = Client(node.url), threading.Barrier(2, timeout=TIMEOUT)

    def handle(message):
        together.wait()
        closing.close()
        closing.publish(f"{name}-out", message.value)

    with pytest.raises(RuntimeError, match="closed"):
        closing.queue(name).work(handle, concurrency=2)
    assert sorted(values(client, f"{name}-out")) == [0, 1]
    with pytest.raises(RuntimeError, match="closed"):
        closing.publish(name, 2)


def test_a_hanging_handler_does_not_keep_a_program_from_ending(node, client, name):
    program = """
with Client(url) as client:
    threading.Thread(target=client.queue(name).work, args=(lambda _: (stop.set(), block(_)),), daemon=True).start()
    stop.wait()
"""
    one_job(client, name)
    with started(program, node.url, name) as process:
        assert process.wait(TIMEOUT) == 0


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_a_job_that_waits_for_close_finishes_after_the_timeout(node, client, name, kind, caplog):
    queue, closing = one_job(client, name), kind(node.url, close_timeout="100ms")

    def handle(_):
        pool.submit(call, closing.close).result(TIMEOUT)
        call(closing.publish, f"{name}-out", "done")

    with ThreadPoolExecutor(1) as pool:
        call(closing.queue(name).work, handle)
    assert (values(client, f"{name}-out"), counts(queue), "close_timeout" in caplog.text) == (["done"], {}, True)


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_close_sends_buffered_records_while_it_waits_for_a_job(node, client, name, kind):
    queue, closing = one_job(client, name), kind(node.url, close_timeout=None)
    delivery = call(closing.producer(f"{name}-out", linger="1h").send, "buffered")

    def handle(_):
        pool.submit(call, closing.close)
        wait_until(delivery.done)

    with ThreadPoolExecutor(1) as pool:
        call(closing.queue(name).work, handle)
    assert (values(client, f"{name}-out"), counts(queue)) == (["buffered"], {})


def test_a_message_that_arrives_during_a_shutdown_keeps_its_last_delivery(node, client, name):
    queue, stop, seen = client.queue(name), threading.Event(), []
    queue.configure(max_deliveries=1, lock="1h", backoff="1m")

    def before_response(path, body):
        if path.endswith("/acquire") and json.loads(body)["wait"] == "0ms":
            client.publish(name, "late")
        else:
            stop.set()

    with proxy(node.url, before_response) as url, Client(url) as observed, ThreadPoolExecutor(1) as pool:
        pool.submit(observed.queue(name).work, lambda message: seen.append(message.value), stop=stop).result(TIMEOUT)
    assert (seen, [message.value for message in queue.acquire(wait=30)], queue.dead_letters()) == ([], ["late"], [])
