"""Works the jobs of one or more queues. All their workers stop together, also when one of them fails."""

import inspect
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import NamedTuple, TypedDict, Unpack, cast

from ._child import run_child
from ._fork_server import ForkServer
from ._handlers import Runner, Stop, TaskRunner, ThreadRunner
from ._job_handler import Around, adapted
from ._job_policy import Policy
from ._job_worker import GRACE, JobWorker
from ._process_worker import Processes, ProcessWorker
from ._running_job import RunningJob
from ._time import Duration
from ._transport import Transport, path
from ._worker import Declare, WorkerGroup

_MAX_PROCESSES = 256

Handler = Callable[[RunningJob], object]


class Assignment(NamedTuple):
    """A queue, and how its jobs are run. One that `is_serial` runs one job at a time, whatever the options say."""

    queue: str
    handler: Handler
    policy: Policy
    is_serial: bool = False
    decode: bool = False


class WorkOptions(TypedDict, total=False):
    """How a worker runs. `concurrency` and `processes` apply to each queue."""

    concurrency: int
    """How many jobs run at once in this process, by default 1."""
    processes: int | None
    """How many child processes run one job each. A timeout then ends the handler, and a crash fails only its job."""
    max_jobs_per_process: int | None
    """After so many jobs, a child process is replaced."""
    grace: Duration | None
    """How long running jobs may take after a shutdown has begun, by default 20 seconds. `None` lifts the limit."""
    lock: Duration | None
    """How long a job stays locked if this worker dies."""
    around: Around | None
    """Returns a context manager, inside which the handler runs and its error is logged."""
    stop: Stop | None


def work(transport: Transport, assignments: Sequence[Assignment], declare: Declare | None = None, **options: Unpack[WorkOptions]) -> None:
    """Blocks until the workers have stopped."""
    handler = _handler(assignments, options)
    runner = ThreadRunner(transport, handler, options.get("stop"))
    runner.run(_group(runner, handler, assignments, declare, options).run)


async def work_async(transport: Transport, assignments: Sequence[Assignment], declare: Declare | None = None, **options: Unpack[WorkOptions]) -> None:
    """Unless all handlers are coroutine functions, each is called in a thread, and what it returns is awaited on the caller's loop."""
    handler = _handler(assignments, options)
    runner = TaskRunner(transport, handler, options.get("stop"))
    await runner.run(_group(runner, handler, assignments, declare, options).run)


def _handler(assignments: Sequence[Assignment], options: WorkOptions) -> Handler:
    handlers = {path("queues", assignment.queue): adapted(assignment.handler, options.get("around")) for assignment in assignments}

    def call(job: RunningJob) -> object:
        return handlers[job._attempt.route](job)

    async def call_async(job: RunningJob) -> object:
        return await cast(Awaitable[object], call(job))

    return call_async if all(map(inspect.iscoroutinefunction, handlers.values())) else call


def _check(options: WorkOptions) -> None:
    if unknown := options.keys() - WorkOptions.__optional_keys__:
        raise TypeError(f"unexpected keyword argument {min(unknown)!r}")
    processes, max_jobs = options.get("processes"), options.get("max_jobs_per_process")
    if processes is not None and (type(processes) is not int or not 1 <= processes <= _MAX_PROCESSES):
        raise ValueError(f"processes must be between 1 and {_MAX_PROCESSES}, not {processes!r}")
    if processes is not None and options.get("concurrency", 1) != 1:
        raise ValueError("pass either concurrency or processes, because each process runs one job at a time")
    if max_jobs is not None and (type(max_jobs) is not int or max_jobs < 1):
        raise ValueError(f"max_jobs_per_process must be at least 1, not {max_jobs!r}")
    if max_jobs is not None and processes is None:
        raise ValueError("max_jobs_per_process needs processes")


def _group(runner: Runner, handler: Handler, assignments: Sequence[Assignment], declare: Declare | None, options: WorkOptions) -> WorkerGroup:
    _check(options)
    processes, lock, grace = options.get("processes"), options.get("lock"), options.get("grace", GRACE)
    server = None if processes is None else ForkServer(partial(run_child, runner.transport, handler))

    def worker(queue: str, _: Handler, policy: Policy, is_serial: bool, decode: bool) -> JobWorker:
        route, places = path("queues", queue), 1 if is_serial else processes or options.get("concurrency", 1)
        if server is None:
            return JobWorker(route, runner, places, decode, lock, policy, grace)
        return ProcessWorker(route, runner, Processes(server, places, options.get("max_jobs_per_process")), decode, lock, policy, grace)

    workers = [worker(*assignment) for assignment in assignments]
    if server is None:
        return WorkerGroup(runner, workers, declare)
    server.start()
    return WorkerGroup(runner, workers, declare, server.close)
