"""Unique names, expiry and children. Their jobs have a queue of their own, so the rest of the model does not know them."""

from collections import Counter
from dataclasses import dataclass, field
from math import inf
from typing import Any

from model.rules import require

# In seconds. No run lasts until the long expiry.
SHORT_EXPIRY, LONG_EXPIRY = 0.3, 36_000
EXPIRY_TOLERANCE = 1
UNFINISHED = ("not_reached", "delayed", "in_flight", "retrying")


@dataclass(eq=False)
class Job:
    """Submits never overlap, so a newer job has a greater value. Times are seconds since the epoch."""

    value: int
    # Its task and its unique name.
    name: tuple[str, str] | None = None
    delay: float = 0
    expires: float | None = None
    # How many children its worker spawns.
    fan_out: int | None = None
    # The spawn that has made it, and the accepted one that it has made.
    origin: Spawn | None = field(default=None, repr=False)
    spawn: Spawn | None = field(default=None, repr=False)
    id: str | None = None
    acknowledged_at: float = inf
    has_run: bool = False
    # The states in which a worker or an operator may have ended it, and whether a worker certainly has.
    endings: set[str] = field(default_factory=set)
    has_ended: bool = False

    def deadline(self) -> float:
        """No first attempt may begin later."""
        return self.acknowledged_at + self.delay + (self.expires or inf) + EXPIRY_TOLERANCE

    def possible_endings(self) -> set[str]:
        return self.endings | ({"expired"} if self.expires == SHORT_EXPIRY and not self.has_run else set())


@dataclass(eq=False)
class Spawn:
    parent: Job
    children: list[Job]
    then: Job
    is_accepted: bool = False


class Flows:
    def __init__(self) -> None:
        self.jobs: list[Job] = []
        # The tokens for which no verdict has been sent.
        self.held: dict[str, Job] = {}

    def add(self, **fields: Any) -> Job:
        self.jobs.append(Job(len(self.jobs), **fields))
        return self.jobs[-1]

    def existing(self) -> list[Job]:
        return [it for it in self.jobs if not it.origin or it.origin.is_accepted]

    def newer(self, job: Job) -> list[Job]:
        return [it for it in self.jobs[job.value + 1 :] if job.name and it.name == job.name]

    def plan_spawn(self, parent: Job, children: list[dict[str, Any]], then: dict[str, Any]) -> Spawn:
        spawn = Spawn(parent, [self.add(**it) for it in children], self.add(**then))
        for job in [*spawn.children, spawn.then]:
            job.origin = spawn
        return spawn

    def accept_spawn(self, spawn: Spawn, now: float) -> None:
        spawn.is_accepted, spawn.parent.spawn = True, spawn
        self.end(spawn.parent, "done")
        for job in spawn.children:
            job.acknowledged_at = now

    def end(self, job: Job, state: str) -> None:
        job.endings.add(state)
        job.has_ended = True

    def cancel(self, job: Job) -> None:
        for it in [job, *(job.origin.children if job.origin and job is job.origin.then else [])]:
            if not it.has_ended:
                it.endings.add("cancelled")

    def deliver(self, value: int, attempt: int, token: str, asked_at: float) -> list[str]:
        """Returns the other tokens of the job's name, which must all be void by now."""
        job = self.jobs[value]
        require(not job.has_ended, "a job that has ended was delivered again", job)
        require(not (newer := [it for it in self.newer(job) if it.has_run]), "an older value of a name began after a newer one", job, newer)
        require(attempt > 1 or asked_at < job.deadline(), "a job began after it had expired", job, asked_at)
        if spawn := job.origin:
            require(spawn.is_accepted, "a job of a refused spawn was delivered", job, spawn.parent)
            unfinished = [it for it in spawn.children if job is spawn.then and not it.possible_endings()]
            require(not unfinished, "`then` was delivered before all children had ended", job, unfinished)
        rivals = [other for other, it in self.held.items() if job.name and it.name == job.name]
        job.has_run, self.held[token] = True, job
        return rivals

    def owed(self) -> list[Job]:
        """The jobs that lack a run of their own or of a newer value, and that no cancellation or expiry excuses."""
        return [job for job in self.existing() if not any(it.possible_endings() for it in [job, *self.newer(job)])]

    def check_ending(self, job: Job, told: dict[str, Any]) -> None:
        """`told` is what the job's id has led to."""
        covering = [job, *self.newer(job)]
        for it in covering:
            if it.spawn:
                covering.append(it.spawn.then)
        last = next((it for it in covering if it.value == told.get("input") and not it.spawn), None)
        require(last and told["id"] == job.id and told.get("successor", job.id) == last.id, "an id does not lead to a job that covers it", job, told)
        # A job that has ended is never replaced.
        require(not job.has_ended or job.spawn or last is job, "an id leads away from a job that has ended", job, told)
        self.check_outcome(last, told)

    def check_outcome(self, job: Job, told: dict[str, Any]) -> None:
        endings = job.possible_endings()
        # With shrunk thresholds, a queue soon forgets how the jobs without a result have ended.
        is_forgotten = told["state"] == "unknown" and endings - {"done"}
        require(is_forgotten or told["state"] in endings, "a job has ended in a way that nothing explains", job, told)
        require(told.get("result") == (job.value if told["state"] == "done" else None), "a job has the wrong result", job, told)

    def check_children(self, spawn: Spawn, listed: list[dict[str, Any]]) -> None:
        """Checks the list that a running `then` reads."""
        require([it.get("input") for it in listed] == [it.value for it in spawn.children], "a list of children differs from their spawn", spawn, listed)
        for child, told in zip(spawn.children, listed, strict=True):
            require(told["state"] not in UNFINISHED, "`then` was delivered before all children had ended", spawn.then, told)
            self.check_outcome(child, told)

    def check_records(self, records: dict[str, int]) -> list[Job]:
        """Takes the value of each id in the queue's topics, and returns the jobs that have no record yet."""
        counts = Counter(records.values())
        for name, value in records.items():
            job = self.jobs[value]
            require(not job.origin or job.origin.is_accepted, "a refused spawn has stored a job", job)
            require(counts[value] == 1 and job.id in (None, name), "a job exists twice", job, name)
            job.id = name
        return [it for it in self.existing() if not counts[it.value]]
