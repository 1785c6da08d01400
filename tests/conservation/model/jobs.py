"""The progress and the results of one queue name's jobs, and what a job may show. They outlive the queue."""

from collections import Counter
from dataclasses import dataclass
from itertools import count
from typing import Any

from model.queue import Lease, Queue
from model.records import Outcome, Record, Seen
from model.rules import require
from model.trace import allows

PROGRESS, RESULT = "progress", "result"
ENDINGS = ("result", "result_error")
ERROR_HEADER = "job-result-error"


@dataclass(eq=False)
class Report:
    """A value that a worker has sent. No two have the same one."""

    lease: Lease
    kind: str
    value: str
    # It is the reason why a job is done without a result.
    is_error: bool = False
    outcome: Outcome = Outcome.UNKNOWN
    is_told: bool = False

    @property
    def fields(self) -> dict[str, str]:
        """Those of a request that finishes its job."""
        return {"token": self.lease.token, "error" if self.is_error else "value": self.value}

    @property
    def shown(self) -> dict[str, str]:
        """What its job must then have of `ENDINGS`."""
        return {"result_error" if self.is_error else "result": self.value}

    @property
    def key(self) -> str:
        return f"{self.lease.job}/result" if self.kind == RESULT else self.lease.job


class Jobs:
    def __init__(self, level: int) -> None:
        self.takes_errors = level >= 10
        self.numbers = count()
        self.reports: dict[str, Report] = {}
        # The records whose jobs the end of the run looks up.
        self.followed: set[Record] = set()

    def report(self, lease: Lease, kind: str, padding: int = 0) -> Report:
        """From cluster level 10, every third result is an error, unless it is to be large."""
        number = next(self.numbers)
        value = f"{kind} {number} of é{lease.record.id}{'.' * padding}"
        is_error = self.takes_errors and kind == RESULT and not padding and number % 3 == 0
        self.reports[value] = Report(lease, kind, value, is_error)
        return self.reports[value]

    def forget(self) -> None:
        """The topic of results was trimmed to its end."""
        self.reports.clear()
        self.followed.clear()

    def acknowledged(self, kind: str) -> list[Report]:
        return [it for it in self.reports.values() if it.kind == kind and it.outcome is Outcome.COMMITTED]

    def observe(self, read: list[Seen]) -> list[Report]:
        """Takes in the whole topic of results. Returns the reports that it lacks, although a worker or a caller was told of them."""
        texts = [it.headers.get(ERROR_HEADER, it.value) for it in read]
        counts = Counter(texts)
        for seen, text in zip(read, texts, strict=True):
            report = self.reports.get(text)
            require(report and report.key == seen.key, "a job has a value that its worker has not sent", seen, text)
            require(seen.value == (None if report.is_error else text), "a result and an error were confused", report, seen)
            require(report.outcome is not Outcome.REFUSED, "a refused value of a job was stored", report)
            require(counts[text] == 1, "a value of a job was stored twice", report)
        return [it for it in self.reports.values() if (it.is_told or it.outcome is Outcome.COMMITTED) and it.value not in counts]

    def check(self, queue: Queue, record: Record, job: Any) -> None:
        self.followed.add(record)
        self.compare(queue, record, job)

    def compare(self, queue: Queue, record: Record, job: Any) -> None:
        """Compares the job of a record that was never redriven with the model. `job` is None if it was not found."""
        message, may_be_gone = (record, record.position), record.removable or record.topic not in queue.topics
        # No step looks up a job whose result it has removed.
        require(not (job and (job.get("retried_as") or job.get("result_expired"))), "a job claims a retry or an expired result", queue.name, record, job)
        ending = {it: job[it] for it in ENDINGS if job and it in job}
        report = self.reports.get(next(iter(ending.values()), None))
        if result := queue.results.get(message):
            require(job and (job["state"], ending) == ("done", self.reports[result].shown), "an acknowledged result is lost", queue.name, record, result, job)
        elif not job:
            require(may_be_gone, "a job is not found", queue.name, record)
        elif ending:
            # A reset delivers a job again, and leaves its earlier result in the topic.
            is_own = report and report.kind == RESULT and report.lease.record is record and report.outcome is not Outcome.REFUSED
            require(is_own and (job["state"], ending) == ("done", report.shown), "a job has a result that was not stored for it", queue.name, record, job)
            # What a caller was told must be in the topic, even if its worker got no response.
            report.is_told = True
        else:
            require(allows(queue, record, job | {"detail": ""}), "a job has a wrong state", queue.name, record, job)
        # A queue forgets how its oldest messages ended.
        if job and message in queue.cancelled_jobs and not may_be_gone:
            # `Queue.store_result` has seen to it that such a result is from before a reset.
            has_earlier_result = report and report.outcome is Outcome.COMMITTED
            require(job["state"] in ("cancelled", "unknown") or has_earlier_result, "a cancelled job has ended otherwise", queue.name, record, job)
