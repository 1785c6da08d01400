"""Unique names, priorities, expiry and children: one suite for both clients, against `app.testing()` and against a node with a worker."""

import asyncio
import itertools
import threading
import time
import uuid
from contextlib import contextmanager
from decimal import Decimal

import pytest
from pilgrimage import (
    AsyncClient,
    AsyncTasks,
    Client,
    NotFoundError,
    Reject,
    Retry,
    Spawn,
    TaskFailedError,
    TaskPendingError,
    Tasks,
)
from support import TIMEOUT, running, wait_until
from test_tasks import done, result


class Press:
    def __init__(self, app):
        self.app, self.jobs, self.runs = app, None, []
        self.is_held, self.released = threading.Event(), threading.Event()

        @app.task(backoff=0)
        def note(text: str) -> str:
            self.runs.append(text)
            return text

        @app.task
        def page(number: int) -> Decimal:
            if number < 0:
                raise Reject("no such page")
            return Decimal(number) / 2

        @app.task
        def merge(start: Decimal) -> Decimal:
            self.runs.append(list(app.current_job().children()))
            return sum((child.result for child in self.runs[-1] if child.state == "done"), start)

        @app.task
        async def count() -> int:
            return len([child async for child in app.current_job().children()])

        @app.task
        def book(pages: list[int]) -> Decimal | Spawn[Decimal]:
            return Decimal(7) if pages == [7] else app.current_job().spawn(map(page.call, pages), then=merge.call(Decimal(100)))

        @app.task(backoff=0)
        def step(number: int):
            return self.steps[number](app.current_job())

        @app.task
        def hold():
            self.is_held.set()
            self.released.wait(TIMEOUT)

        self.note, self.page, self.merge, self.count, self.book, self.step, self.hold = note, page, merge, count, book, step, hold
        self.urgent = app.task(note._declaration.function, name="urgent", priority="high", expires="1h")
        self.elsewhere = app.task(lambda: None, name="elsewhere", queue=f"{app.queue}-other")
        self.steps = []

    def numbered(self, function):
        """The argument with which the task `step` runs a function of its job."""
        self.steps.append(function)
        return len(self.steps) - 1

    def run(self, function, **options):
        return done(self.step.options(**options).submit(self.numbered(function)))

    @contextmanager
    def held(self):
        """No job begins meanwhile."""
        if self.jobs is None:
            self.is_held.clear()
            self.released.clear()
            done(self.hold.submit())
            assert self.is_held.wait(TIMEOUT)
        try:
            yield
        finally:
            self.released.set()

    def let_time_pass(self):
        """Enough for an expiry of 1 ms."""
        if self.jobs is None:
            time.sleep(0.01)
        else:
            self.jobs.advance(0.01)


@pytest.fixture(scope="module", params=["Tasks in memory", "Tasks on a node", "AsyncTasks in memory", "AsyncTasks on a node"])
def shared_press(request, node):
    client = (AsyncClient if "Async" in request.param else Client)(node.url)
    press = Press((AsyncTasks if "Async" in request.param else Tasks)(client, uuid.uuid4().hex, deadline=TIMEOUT))
    if "memory" in request.param:
        done(client.close())
        with press.app.testing() as press.jobs:
            yield press
    else:
        with running(lambda _, stop: done(press.app.work(queues=[press.app.queue], stop=stop)), None):
            yield press
        done(client.close())


@pytest.fixture
def press(shared_press):
    shared_press.runs.clear()
    return shared_press


def children(handle):
    async def collect():
        return [child async for child in found]

    return asyncio.run(collect()) if hasattr(found := handle.children(), "__anext__") else list(found)


def test_a_name_keeps_its_newest_value_and_its_oldest_place(press, name):
    unique = press.note.options(unique=name)
    with press.held():
        first, between, last = (done(task.submit(text)) for task, text in [(unique, "old"), (press.note, "between"), (unique, "new")])
        other_task = done(press.page.options(unique=name).submit(2))
    assert (done(unique.results([first, between, last], TIMEOUT)), result(other_task)) == (["new", "between", "new"], 1)
    assert press.runs == ["new", "between"]
    job = done(first.get(input=True))
    assert (job.id, job.successor, job.state, job.unique, job.input) == (first.id, last.id, "done", name, {"text": "new"})


@pytest.mark.parametrize("fails", [False, True])
def test_submits_during_a_run_cause_one_more_run_which_also_replaces_a_retry(press, name, fails):
    later = []

    def first(job):
        later.extend(press.run(lambda _, text=text: press.runs.append(text) or text, unique=name) for text in "ab")
        if fails:
            raise Retry("1h")
        return "first"

    assert result(press.run(first, unique=name)) == ("b" if fails else "first")
    assert ([result(handle) for handle in later], press.runs) == (["b", "b"], ["b"])


def test_a_function_names_each_of_many_jobs(press, name):
    with press.held():
        handles = done(press.note.options(unique=lambda text: name + text[0]).submit_many([("a1",), ("b1",), {"text": "a2"}]))
    assert (done(press.note.results(handles, TIMEOUT)), press.runs) == (["a2", "b1", "a2"], ["a2", "b1"])


def test_each_submit_moves_the_due_time_but_not_beyond_max_delay(press, name):
    task = press.note.options(max_delay="3h").options(unique=name)
    first = done(task.options(delay="1h").submit("a"))
    began = done(first.get()).submitted_at
    for delay, hours in [("2h", 2), ("9h", 3)]:
        done(task.options(delay=delay).submit(delay))
        wait_until(lambda hours=hours: round(((done(first.get()).due or 0) - began) / 3_600_000) == hours)
    assert done(first.cancel()).state == "cancelled"
    assert (result(task.submit("again")), press.runs) == ("again", ["again"])


def test_better_priorities_go_first_and_a_submit_promotes_its_name(press, name):
    with press.held():
        handles = [done(press.note.options(priority=priority).submit(priority)) for priority in ("low", "normal")]
        handles += [done(press.urgent.submit("high")), done(press.note.options(priority="low", unique=name).submit("stale"))]
        handles.append(done(press.urgent.options(priority="critical").submit("critical")))
        handles.append(done(press.note.options(priority="critical", unique=name).submit("promoted")))
    jobs = [done(handle.get(TIMEOUT)) for handle in handles]
    assert (set(press.runs[:2]), press.runs[2:]) == ({"critical", "promoted"}, ["high", "normal", "low"])
    assert [job.priority for job in jobs] == ["low", "normal", "high", "critical", "critical", "critical"]
    assert handles[0].id.startswith(f"{press.app.queue}.low:")


def test_a_job_expires_only_before_its_first_attempt(press):
    with press.held():
        late, lasting = done(press.note.options(expires="1ms").submit("late")), done(press.urgent.submit("lasting"))
        delayed = done(press.note.options(expires="1ms", delay="1h").submit("delayed"))
        job = done(lasting.get())
        assert job.expires_at - job.submitted_at == 3_600_000
        press.let_time_pass()
    with pytest.raises(TaskFailedError, match="is expired") as failure:
        result(late)
    assert (failure.value.state, done(delayed.cancel()).state, result(lasting), press.runs) == ("expired", "cancelled", "lasting", ["lasting"])


def test_then_reads_children_that_have_ended_in_any_way(press):
    parent = done(press.book.options(key="ada", priority="low").submit([1, -1, 4]))
    assert (total := result(parent)) == Decimal("102.5") and isinstance(total, Decimal)
    [outcomes] = press.runs
    assert [(child.task, child.state, child.result, child.error, child.input) for child in outcomes] == [
        ("page", "done", Decimal("0.5"), None, {"number": 1}),
        ("page", "dead", None, "no such page", {"number": -1}),
        ("page", "done", 2, None, {"number": 4}),
    ]
    assert children(parent) == outcomes
    job, child = done(parent.get()), done(press.page.handle(outcomes[0].id).get())
    assert (job.id, job.children, result(press.merge.handle(job.successor))) == (parent.id, {"total": 3, "ended": 3}, total)
    assert (child.parent, child.key, child.priority) == (parent.id, "ada", "low")


def test_a_parent_may_have_no_children_or_not_spawn(press):
    assert result(press.book.submit([])) == 100
    plain = done(press.book.submit([7]))
    assert result(plain) == Decimal(7)
    with pytest.raises(NotFoundError):
        children(plain)


def test_a_replaced_id_leads_through_a_then_that_spawns_again(press, name):
    again = press.numbered(lambda job: job.spawn([press.page.call(1)] * 2, then=press.count.call()))
    with press.held():
        replaced = press.run(lambda job: "stale", unique=name)
        press.run(lambda job: job.spawn([press.page.call(1)], then=press.step.call(again)), unique=name)
    assert (result(replaced), len(children(replaced))) == (2, 1)


def test_a_child_can_expire_and_then_has_its_own_retries(press):
    def then(job):
        if job.attempt == 1:
            raise Retry(0)
        return [child.state for child in job.children()]

    def spawn(job):
        # The first child holds the second up until that has expired.
        slow = press.step.call(press.numbered(lambda _: press.let_time_pass()))
        return job.spawn([slow, press.note.options(expires="1ms").call("late")], then=press.step.call(press.numbered(then)))

    assert result(press.run(spawn, key="one partition")) == ["done", "expired"]


def test_cancelling_a_parent_cancels_then_and_the_unfinished_children(press):
    parent = press.run(lambda job: job.spawn([press.page.call(2), press.page.options(delay="1h").call(4)], then=press.merge.call(Decimal(0))))
    # In memory, jobs run only while the test waits for a later one.
    result(press.note.submit("after the parent"))
    wait_until(lambda: done(parent.get()).children)
    result(press.page.handle(children(parent)[0].id))
    with pytest.raises(TaskPendingError):
        done(parent.result())
    assert done(parent.cancel()).state == "cancelled"
    wait_until(lambda: [child.state for child in children(parent)] == ["done", "cancelled"])
    assert result(press.note.submit("last")) == press.runs[-1] and all(isinstance(run, str) for run in press.runs)


def test_a_spawn_that_cannot_work_rejects_its_job_at_once(press, monkeypatch):
    monkeypatch.setattr("pilgrimage._job_spawns._MAX_CHILDREN", 1000)
    page, then = press.page.call(1), press.count.call()
    for why, spawn in {
        "at most 1,000 children": lambda job: job.spawn(itertools.repeat(page), then=then),
        "at most 10 MiB": lambda job: job.spawn(itertools.repeat(press.note.call("x" * 2**20)), then=then),
        "the spawn was refused: .*max_record_bytes": lambda job: job.spawn([press.note.call("x" * 2**22)], then=then),
        "'elsewhere' belongs to queue": lambda job: job.spawn([press.elsewhere.call()], then=then),
        "spawn a task of .* that submits it": lambda job: job.spawn([], then=press.elsewhere.call()),
        "calls of tasks, .* not a value of type int": lambda job: job.spawn([1], then=then),
        "not one Call": lambda job: job.spawn(page, then=then),
        "then cannot expire": lambda job: job.spawn([], then=press.count.options(expires="1h").call()),
        "has not returned its value": lambda job: job.spawn([page], then=then) and None,
    }.items():
        with pytest.raises(TaskFailedError, match=f"is dead: .*{why}") as failure:
            result(press.run(spawn))
        assert failure.value.job.attempt == 1
    nested = press.step.call(press.numbered(lambda job: job.spawn([], then=then)))
    parent = press.run(lambda job: job.spawn([nested], then=press.urgent.call("its defaults do not apply")))
    result(parent)
    assert "a child cannot spawn" in children(parent)[0].error


def test_a_then_that_runs_twice_hands_over_to_another_queue_once(press):
    ids = []

    async def hand_over(job):
        handle = press.elsewhere.options(idempotency_key=job.id).submit()
        ids.append((await handle if asyncio.iscoroutine(handle) else handle).id)
        if job.attempt == 1:
            raise Retry(0)

    then = press.step.call(press.numbered(hand_over))
    result(press.run(lambda job: job.spawn([press.page.call(1)], then=then)))
    assert ids == [ids[0]] * 2 and done(press.elsewhere.handle(ids[0]).get()).task == "elsewhere"


def test_bad_options_fail_before_anything_is_stored():
    app = Tasks(Client("http://localhost"))
    task = Press(app).note
    with app.testing() as jobs:
        for why, call in [
            ("max_delay needs unique", lambda: task.options(max_delay="1m").submit("a")),
            ("either priority or topic", lambda: task.options(priority="low", topic="other")),
            ("priority must be 'critical'", lambda: task.options(priority=1)),
            ("expires must be greater than 0", lambda: task.options(expires=0)),
            ("max_delay must be a duration", lambda: task.options(unique="a", max_delay="soon")),
            ("1 to 1024 bytes, not 0", lambda: task.options(unique="")),
            ("1 to 1024 bytes, not 1026", lambda: task.options(unique="é" * 513)),
            ("lone surrogate", lambda: task.options(unique="\ud800")),
            ("unique must be a str", lambda: task.options(unique=17)),
            ("unique must be a str", lambda: task.options(unique=len).submit("a")),
            ("would merge them all", lambda: task.options(unique="a").submit_many([("a",)])),
            ("priority must be", lambda: app.task(lambda: None, name="sweep", priority="urgent")),
            ("argument 'text'", lambda: task.call(17)),
            ("cannot set the header 'job-unique'", lambda: task.options(headers={"job-unique": "a"}).call("a")),
            ("must be str, not bytes", lambda: task.options(headers={"a": b"\xff"}).call("a")),
            *((f"the option '{name}'", lambda name=name: task.options(**{name: "low"}).call("a")) for name in ("key", "topic", "priority", "unique")),
        ]:
            with pytest.raises((TypeError, ValueError), match=why):
                call()
        assert not jobs


def test_testing_lists_jobs_without_following_them_and_lets_time_pass():
    press = Press(Tasks(Client("http://localhost")))
    with press.app.testing() as jobs:
        task = press.note.options(unique="a", expires="10m")
        task.submit("old")
        jobs.advance("9m")
        task.submit("new")
        jobs.advance("9m")
        press.book.submit(list(range(20)))
        assert [job.state for job in jobs] == ["replaced", "not_reached", "not_reached"]
        jobs.advance("1m")
        jobs.drain(limit=5)
        assert [job.state for job in jobs] == ["replaced", "expired", *["done"] * 22]
