"""With `processes`, each job runs in a child process, which can be killed, and whose crash concerns no other job."""

import os
import signal

import pytest
from pilgrimage._lookahead import MAX_WAIT, Lookahead
from programs import is_alive, program
from support import TIMEOUT, running, values, wait_until

WORKER = """
import asyncio, contextlib, ctypes, logging, os, pathlib, subprocess, sys, time
import pilgrimage
from pilgrimage import AsyncClient, Client, Reject, Retry, Snooze

logging.basicConfig()
client = Client(URL)
producer = client.producer(NAME + ".made", linger=3600)

def wait_for(condition):
    while not condition():
        time.sleep(0.02)

def pids(job):
    return [os.getpid(), os.getppid()]

def echo(job, *_):
    return job.value

def fail(job):
    raise ValueError("out of paper")

def reject(job):
    raise Reject("no such address")

def snooze(job):
    if job.attempt == 1:
        raise Snooze(0.01)
    return job.is_last_attempt

def unencodable(job):
    return object()

def spawn(job):
    return job.spawn([["echo", 1], ["crash"]], then=["gather"])

async def gather(job):
    return [[child.state, child.result] async for child in job.children()]

def crash(job):
    os.kill(os.getpid(), 9)

def leave(job):
    # The fork must not keep the worker from seeing this process end.
    if not os.fork():
        time.sleep(600)
    os._exit(3)

def report(job):
    for number in range(3):
        job.progress(number)
    producer.send(client.jobs(NAME + ".next").submit("more"))
    print("printed by", os.getpid())

async def later(job):
    await job.progress("begun")
    return await AsyncClient(URL).jobs(NAME + ".next").submit("more")

def hang(job, holds_gil=False):
    pathlib.Path("pids.new").write_text(f"{os.getpid()} {os.getppid()} {subprocess.Popen(['sleep', '600']).pid}")
    os.rename("pids.new", "pids")
    (ctypes.PyDLL(None).sleep if holds_gil else time.sleep)(600)

def polite(job):
    job.progress("begun")
    wait_for(lambda: job.stopping)
    pathlib.Path(job.stop_reason).touch()

def gate(job, file):
    pathlib.Path(file + ".begun").touch()
    wait_for(pathlib.Path(file).exists)

@contextlib.contextmanager
def around(job):
    logging.warning("around %s in %d", job.id, os.getpid())
    yield

def handle(job):
    return globals()[job.value[0]](job, *job.value[1:])
"""


@pytest.fixture
def jobs(client, name):
    client.queue(name).configure(max_deliveries=1, lock="1h")
    return client.jobs(name)


@pytest.fixture
def worker(node, name, tmp_path):
    def start(options, is_async=False, url=node.url, before=""):
        call = f"jobs(NAME).work(handle, {options})"
        run = f"asyncio.run(AsyncClient(URL).{call})" if is_async else f"client.{call}"
        return program(tmp_path, "-c", f"URL, NAME = {url!r}, {name!r}\n{WORKER}\n{before}\n{run}")

    return start


def ended(jobs, *value):
    return jobs.get(jobs.submit(list(value)), wait=TIMEOUT)


def hanging(tmp_path):
    """The ids of the child, the fork server and the program that the handler has started."""
    wait_until((tmp_path / "pids").exists)
    return list(map(int, (tmp_path / "pids").read_text().split()))


@pytest.mark.parametrize("is_async", [False, True])
def test_a_child_does_all_that_a_thread_does(client, name, jobs, worker, tmp_path, is_async):
    with worker("processes=1, around=around", is_async) as process:
        child, _ = ended(jobs, "pids").result
        assert child != process.pid
        large = ["echo", "é" * 500_000]
        assert ended(jobs, *large).result == large
        failed = ended(jobs, "fail")
        assert (failed.state, failed.last_error, "in fail" in failed.stack) == ("dead", "ValueError: out of paper", True)
        assert ended(jobs, "reject").last_error == "no such address"
        assert ended(jobs, "snooze").result is True
        assert "cannot be encoded" in ended(jobs, "unencodable").result_error
        reported = ended(jobs, "report")
        assert [event.value for event in jobs.events(reported.id) if event.type == "progress"] == [0, 1, 2]
        assert client.jobs(f"{name}.next").get(ended(jobs, "later").result).state == "not_reached"
        process.terminate()
        process.wait(TIMEOUT)
    output = (tmp_path / "output").read_text()
    assert f"around {failed.id} in {child}" in output and f"printed by {child}" in output and output.count("ValueError: out of paper") == 1
    assert len(values(client, f"{name}.made")) == 1 and not is_alive(child)


@pytest.mark.parametrize("is_async", [False, True])
def test_a_process_spawns_and_reads_children(jobs, worker, is_async):
    with worker("processes=1", is_async):
        assert ended(jobs, "spawn").result == [["done", ["echo", 1]], ["dead", None]]


def test_a_crash_fails_only_its_job(jobs, worker, tmp_path):
    with worker("processes=2"):
        neighbour = jobs.submit(["gate", "go"])
        wait_until((tmp_path / "go.begun").exists)
        assert ended(jobs, "crash").last_error == "the job's process was killed by SIGKILL"
        assert ended(jobs, "leave").last_error == "the job's process exited with code 3"
        idle, _ = ended(jobs, "pids").result
        os.kill(idle, signal.SIGKILL)
        wait_until(lambda: not os.path.exists(f"/proc/{idle}/task") or (not is_alive(idle) and len(os.listdir(f"/proc/{idle}/task")) == 1))
        assert ended(jobs, "pids").state == "done"
        (tmp_path / "go").touch()
        assert jobs.get(neighbour, wait=TIMEOUT).state == "done"


@pytest.mark.parametrize("holds_gil", [False, True])
def test_a_timeout_kills_the_handler_and_what_it_has_started(jobs, worker, tmp_path, holds_gil):
    # The timeout is over only once the handler hangs, however busy the machine is.
    before = f"""
from pilgrimage import _job_worker as w
w._STOP_TIMEOUT = {0 if holds_gil else TIMEOUT}
w.node_timeout = lambda: None
time_out = w.JobWorker._time_out
w.JobWorker._time_out = lambda self, attempt: attempt.delivery["value"][0] == "hang" and os.path.exists("pids") and time_out(self, attempt)
"""
    with worker("processes=1, timeout=0.1", before=before):
        job = ended(jobs, "hang", holds_gil)
        child, _, started = hanging(tmp_path)
        assert (job.state, job.last_error, is_alive(child)) == ("dead", "the handler exceeded its timeout of 0.1 s", False)
        assert holds_gil or "in hang" in job.stack
        wait_until(lambda: not is_alive(started))
        assert ended(jobs, "pids").state == "done"


def test_a_cancelled_handler_is_told_and_keeps_its_process(jobs, worker, tmp_path):
    with worker("processes=1, lock='6s'", before=f"pilgrimage._job_worker._STOP_TIMEOUT = {TIMEOUT}"):
        before, id = ended(jobs, "pids").result, jobs.submit(["polite"])
        wait_until(lambda: jobs.get(id).progress)
        jobs.cancel(id)
        assert ended(jobs, "pids").result == before and (tmp_path / "cancelled").exists()


def test_a_signal_to_every_process_lets_jobs_finish(jobs, worker, tmp_path):
    with worker("processes=1, grace=None") as process:
        pids, id = ended(jobs, "pids").result, jobs.submit(["gate", "go"])
        wait_until((tmp_path / "go.begun").exists)
        for pid in [*pids, process.pid]:
            os.kill(pid, signal.SIGTERM)
        (tmp_path / "go").touch()
        assert process.wait(TIMEOUT) == 128 + signal.SIGTERM
    assert jobs.get(id).state == "done" and not any(map(is_alive, pids))


def test_after_the_grace_a_handler_is_killed_and_its_job_goes_back(client, name, jobs, worker, tmp_path):
    jobs.submit(["hang"])
    with worker("processes=1, grace=0", before="pilgrimage._job_worker._STOP_TIMEOUT = 0") as process:
        child, *_ = hanging(tmp_path)
        os.killpg(process.pid, signal.SIGINT)
        assert wait_until(lambda: client.queue(name).acquire(wait=1))[0].attempt == 2 and not is_alive(child)


@pytest.mark.parametrize("also_server", [False, True])
def test_children_end_with_a_worker_that_is_killed(jobs, worker, tmp_path, also_server):
    jobs.submit(["hang", not also_server])
    with worker("processes=1"):
        pids = hanging(tmp_path)
        if also_server:
            os.kill(pids[1], signal.SIGKILL)
    wait_until(lambda: not any(map(is_alive, pids)))


def test_a_child_is_replaced_after_its_number_of_jobs(jobs, worker):
    with worker("processes=1, max_jobs_per_process=2"):
        a, b, c, d, e = (ended(jobs, "pids").result[0] for _ in range(5))
        assert a == b != c == d != e and not is_alive(a)


def test_a_worker_that_cannot_replace_a_child_ends_with_the_reason(jobs, worker, tmp_path):
    with worker("processes=1") as process:
        _, server = ended(jobs, "pids").result
        os.kill(server, signal.SIGKILL)
        jobs.submit(["crash"])
        assert process.wait(TIMEOUT) == 1
    assert "the process that starts the worker's children has died" in (tmp_path / "output").read_text()


def test_short_jobs_share_requests_and_go_back_behind_a_slow_one(client, name, jobs, worker, relay, tmp_path):
    # However busy the machine is, the jobs before the slow one count as short.
    before = "from pilgrimage import _lookahead as l; l._HORIZON = l.MAX_WAIT = 3600"
    client.queue(name).configure(max_deliveries=2)
    with client.producer(name) as producer:
        for value in [["echo"]] * 30 + [["gate", "go"]] + [["echo"]] * 30:
            producer.send(value, key="one partition")
    with worker("processes=1", url=relay.url, before=before):
        wait_until((tmp_path / "go.begun").exists)
        # This stands for another worker, which gets all that has not begun.
        with running(jobs.work, lambda _: None, concurrency=100):
            wait_until(lambda: len(jobs.list(state="done", limit=1000)) == 60)
    assert max(request.body["max"] for request in relay.of("acquire")) > 2


def test_a_crash_and_a_timeout_follow_the_rules_of_their_task(node, client, name, tmp_path):
    (tmp_path / "shop.py").write_text(f"""
import os, time, pilgrimage
app = pilgrimage.Tasks(pilgrimage.Client({node.url!r}), queue={name!r})

@app.task(retries=1, backoff="1ms", on_dead=lambda dead: app.client.publish({name!r} + ".told", [dead.error, dead.attempts]))
def crash():
    os._exit(7 if app.current_job().is_last_attempt else 6)

@app.task(retries=0, timeout=0.1)
def hang():
    time.sleep(600)
""")
    client.topics.create(f"{name}.told")
    hung, _ = (client.jobs(name).submit({}, headers={"task": task}) for task in ("hang", "crash"))
    with program(tmp_path, "-m", "pilgrimage", "work", "shop:app", "--processes", "1"):
        assert wait_until(lambda: values(client, f"{name}.told")) == [["the job's process exited with code 7", 2]]
        job = client.jobs(name).get(hung, wait=TIMEOUT)
    assert (job.state, job.attempt, job.last_error) == ("dead", 1, "the handler exceeded its timeout of 0.1 s")


def test_only_short_jobs_are_taken_ahead():
    def after(*durations):
        lookahead = Lookahead(processes=2)
        for duration in durations:
            lookahead.finished(duration)
        return lookahead.jobs

    assert [after(), after(0.0001), after(*[0.011] * 500), after(*[0.0018] * 500), after(*[0] * 500), after(*[0] * 500, MAX_WAIT)] == [0, 2, 0, 10, 200, 0]


@pytest.mark.parametrize(
    ("options", "message"),
    [({"processes": 0}, "processes must"), ({"processes": 2, "concurrency": 2}, "either"), ({"max_jobs_per_process": 5}, "needs processes"), ({"processes": 1, "max_jobs_per_process": 0}, "at least 1")],
)
def test_bad_options_are_refused(work, options, message):
    with pytest.raises(ValueError, match=message):
        work(print, **options)
