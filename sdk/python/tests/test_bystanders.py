"""A worker leaves its program alone: its children, its descriptors, its output and its end."""

import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import httpx
import pytest
from support import TIMEOUT, fill, running, serving, wait_until
from test_workers import (
    GEVENT,
    HOLD_GIL,
    PRELUDE,
    WITHOUT_STANDBY,
    counts,
    finished,
    one_job,
    outlasts_its_lock,
    standbys,
    started,
)

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="it needs Linux")
SUBREAPER = "import ctypes; assert ctypes.CDLL(None).prctl(36, 1, 0, 0, 0) == 0"
WITHOUT_CLONE = "import pilgrimage._standby_keeper as k; k.run = lambda *_: False"
WITH_PSUTIL = "import sys, types; sys.modules['psutil'] = types.ModuleType('psutil')"
AS_FIRST_PROCESS = ["unshare", "--map-root-user", "--pid", "--kill-child", "--mount-proc"]


def run(program, url, name, before="", prefix=()):
    result = subprocess.run([*prefix, sys.executable, "-c", before + PRELUDE + program, url, name], capture_output=True, text=True, timeout=TIMEOUT, check=False)
    return result.returncode, result.stdout.split(), result.stderr


WAIT_FOR_ALL = """
def handle(_):
    children, reaped = {os.posix_spawnp("true", ["true"], os.environ) for _ in range(3)}, set()
    try:
        while True:
            reaped.add(os.wait()[0])
    except ChildProcessError:
        say(reaped == children)
    stop.set()
Client(url).queue(name).work(handle, stop=stop)
"""


@pytest.mark.parametrize("before", ["", WITHOUT_CLONE, WITHOUT_STANDBY, WITH_PSUTIL, pytest.param(SUBREAPER, marks=on_linux)])
def test_a_handler_can_wait_for_all_its_children(node, client, name, before):
    one_job(client, name)
    assert run(WAIT_FOR_ALL, node.url, name, before) == (0, ["True"], "")


@on_linux
def test_the_first_process_of_a_container_waits_for_its_children_and_keeps_its_locks(node, client, name):
    if subprocess.run([*AS_FIRST_PROCESS, "true"], check=False).returncode:
        pytest.skip("it needs a PID namespace")
    queue = one_job(client, name)
    program = "assert os.getpid() == 1" + WAIT_FOR_ALL.replace("    stop.set()", "    hold_gil(_)")
    command = [*AS_FIRST_PROCESS, sys.executable, "-c", PRELUDE + program, node.url, name]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process, ExitStack() as stack:
        stack.callback(process.kill)
        assert [process.stdout.readline() for _ in range(2)] == ["True\n", "began\n"]
        assert (outlasts_its_lock(queue), finished(process), counts(queue)) == (True, 0, {})


@on_linux
def test_locks_are_renewed_however_the_standby_process_was_started(node, client, name):
    hosts = {"subreaper": SUBREAPER, "gevent": f"{GEVENT}; {SUBREAPER}", "plain": WITHOUT_CLONE, "psutil": WITH_PSUTIL}
    hosts |= {"child": f"{WITHOUT_CLONE}; {SUBREAPER}", "ignoring": "import signal; signal.signal(signal.SIGCHLD, signal.SIG_IGN)"}
    with ExitStack() as stack:
        queues = {kind: one_job(client, f"{name}-{kind}") for kind in hosts}
        processes = {kind: stack.enter_context(started(HOLD_GIL, node.url, f"{name}-{kind}", before)) for kind, before in hosts.items()}
        for kind, queue in queues.items():
            assert (outlasts_its_lock(queue), finished(processes[kind]), counts(queue)) == (True, 0, {}), kind


@on_linux
@pytest.mark.parametrize("before", ["", SUBREAPER, WITH_PSUTIL])
def test_a_worker_causes_no_sigchld_and_holds_no_pipe_open(node, client, name, before):
    program = """
signal.signal(signal.SIGCHLD, lambda *_: say("SIGCHLD"))
reading, writing = os.pipe()
os.set_inheritable(writing, True)
os.dup2(writing, 2)
def handle(_):
    os.close(writing)
    os.dup2(1, 2)
    say(os.read(reading, 1))
    stop.set()
Client(url).queue(name).work(handle, stop=stop)
"""
    one_job(client, name)
    assert run(program, node.url, name, before) == (0, ["b''"], "")


@on_linux
def test_a_handler_with_psutil_finds_no_child_that_it_has_not_started(node, client, name):
    program = """
from pathlib import Path
def handle(_):
    say(sum(len(file.read_text().split()) for file in Path("/proc/self/task").glob("*/children")))
    stop.set()
Client(url).queue(name).work(handle, stop=stop)
"""
    one_job(client, name)
    assert run(program, node.url, name, WITH_PSUTIL) == (0, ["0"], "")


@on_linux
@pytest.mark.parametrize("before", ["", SUBREAPER])
def test_ctrl_c_reaches_a_program_whose_first_message_came_during_os_system(node, client, name, before):
    program = """
(began, begin), (ended, end) = os.pipe(), os.pipe()
for descriptor in (begin, ended):
    os.set_inheritable(descriptor, True)
def work():
    os.read(began, 1)
    Client(url).queue(name).work(lambda _: os.write(end, b"\\n"))
threading.Thread(target=work, daemon=True).start()
os.system(f"echo >/dev/fd/{begin}; read line </dev/fd/{ended}")
try:
    signal.raise_signal(signal.SIGINT)
except KeyboardInterrupt:
    say("interrupted")
os._exit(0)
"""
    one_job(client, name)
    assert run(program, node.url, name, before) == (0, ["interrupted"], "")


@on_linux
@pytest.mark.parametrize("before", ["", SUBREAPER])
def test_a_program_that_replaces_itself_gets_its_file_lock_back(node, client, name, tmp_path, before):
    take = f"import fcntl; lock = open({str(tmp_path / 'lock')!r}, 'w'); fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)"
    program = f"""
{take}
Client(url).queue(name).work(lambda _: (block(_), os.execv(sys.executable, [sys.executable, "-c", {take!r}])))
"""
    one_job(client, name)
    with started(program, node.url, name, before) as process, ExitStack() as stack:
        # A standby process that is stopped cannot free the lock by ending.
        [standby] = wait_until(lambda: standbys(process))
        os.kill(standby, signal.SIGSTOP)
        stack.callback(os.kill, standby, signal.SIGKILL)
        assert finished(process) == 0


@on_linux
@pytest.mark.parametrize("before", ["", SUBREAPER, f"{WITHOUT_CLONE}; {SUBREAPER}"])
def test_workers_leave_no_process_for_others_to_reap(node, client, name, before):
    program = """
for _ in range(3):
    stop.clear()
    Client(url).publish(name, "job")
    Client(url).queue(name).work(lambda _: stop.set(), stop=stop)
"""
    parent = f"""
subprocess.run([sys.executable, "-c", {before + PRELUDE + program!r}, url, name], check=True)
say(len(open(f"/proc/self/task/{{os.getpid()}}/children").read().split()))
"""
    client.queue(name).configure(lock="1h")
    assert run(parent, node.url, name, f"import subprocess; {SUBREAPER}") == (0, ["0"], "")


@on_linux
@pytest.mark.parametrize("before", ["", SUBREAPER])
def test_a_program_that_replaces_itself_loses_its_locks(node, client, name, before):
    queue = one_job(client, name, "2s")
    with started("Client(url).queue(name).work(lambda _: (block(_), os.execlp('cat', 'cat')))", node.url, name, before) as process:
        wait_until(lambda: standbys(process))
        print(file=process.stdin, flush=True)
        assert [message.value for message in queue.acquire(wait=60)] == ["job"]
        wait_until(lambda: not standbys(process))


ENDING = """
async def coroutine(message):
    say(message.value)
def blocking(message):
    say(message.value)
async def main(kind, handler, end=lambda: None):
    global worker
    worker = asyncio.create_task(getattr(AsyncClient(url), kind)(name).work(handler, concurrency=3))
    for _ in range(2):
        await asyncio.sleep(0)
    while Client(url).queue(name).describe()["counts"]["in_flight"] < 3:
        time.sleep(0.02)
    end()
def interrupt():
    for _ in range(2):
        signal.raise_signal(signal.SIGINT)
def cancel_all():
    for task in asyncio.all_tasks():
        task.cancel()
loop = asyncio.new_event_loop()
"""


@pytest.mark.parametrize("kind", ["queue", "jobs"])
@pytest.mark.parametrize(
    "ending",
    [
        "asyncio.run(main(KIND, coroutine))",
        "asyncio.run(main(KIND, blocking))",
        "asyncio.run(main(KIND, coroutine, sys.exit))",
        "asyncio.run(main(KIND, coroutine, interrupt))",
        "asyncio.run(main(KIND, coroutine, cancel_all))",
        "loop.run_until_complete(main(KIND, coroutine))",
        "loop.run_until_complete(main(KIND, coroutine)); loop.close()",
    ],
)
def test_an_asyncio_program_that_ends_gives_back_what_it_has_not_begun(node, client, name, kind, ending):
    queue = client.queue(name)
    queue.configure(max_deliveries=1, lock="1h")
    fill(client, name, "abc")
    _, ran, errors = run(ENDING + ending.replace("KIND", repr(kind)), node.url, name)
    left = []
    wait_until(lambda: left.extend(message.value for message in queue.acquire(limit=3)) or not counts(queue).keys() & {"ready", "delayed"})
    assert (set(ran) | set(left), queue.dead_letters()) == (set("abc"), []), errors


def test_a_message_that_arrives_while_an_event_loop_ends_is_given_back(node, client, name):
    queue, polling = client.queue(name), threading.Event()
    queue.configure(max_deliveries=1, lock="1h")
    program = """
async def end():
    asyncio.create_task(AsyncClient(url).queue(name).work(say))
    say("began")
    await asyncio.to_thread(os.read, 0, 1)
    asyncio.get_running_loop().call_soon(say, "ending")
asyncio.run(end())
"""
    published = threading.Event()

    def respond(method, path, headers, body):
        if path.endswith("/acquire"):
            polling.set()
            published.wait(TIMEOUT)
        response = httpx.request(method, node.url + path, content=body, headers={"content-type": "application/json"})
        return response.status_code, {}, response.content

    with serving(respond) as url, started(program, url, name) as process:
        polling.wait(TIMEOUT)
        process.stdin.close()
        assert process.stdout.readline() == "ending\n"
        client.publish(name, "late")
        published.set()
        assert (process.wait(TIMEOUT), [message.value for message in queue.acquire(wait=30)]) == (0, ["late"])


def test_sigterm_ends_an_idle_worker_whose_program_blocks_the_event_loop(node, name):
    program = """
async def main():
    worker = asyncio.create_task(AsyncClient(url).queue(name).work(say))
    for _ in range(2):
        await asyncio.sleep(0)
    say("began")
    # Python does not notice a signal that comes just before an endless call.
    while True:
        time.sleep(0.1)
asyncio.run(main())
"""
    with started(program, node.url, name) as process:
        process.terminate()
        assert process.wait(TIMEOUT) == -signal.SIGTERM


@pytest.mark.parametrize("is_pooled", [False, True])
def test_a_handler_may_return_a_generator_whose_work_is_done(client, name, is_pooled):
    queue, seen = one_job(client, name), []

    def handle(message):
        if is_pooled:
            with ThreadPoolExecutor(1) as pool:
                return pool.map(seen.append, [message.value])
        words = (word for word in [message.value])
        seen.extend(words)
        return words

    with running(queue.work, handle):
        wait_until(lambda: seen)
    assert (seen, counts(queue)) == (["job"], {})
