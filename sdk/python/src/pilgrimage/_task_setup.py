"""The requests of a task worker besides its jobs: it declares the app's schedules, and prepares the queues."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from . import _wire
from ._errors import NotFoundError, PilgrimageError
from ._task_rules import Rules, raised_deliveries
from ._threads import finish
from ._transport import Transport, log, path

# A node's default.
MAX_DELIVERIES = 5
_SCHEDULE_TIMEOUT = 5


def on_dead_queue(queue: str) -> str:
    return f"{queue}.on-dead"


def is_deleted(transport: Transport, schedule: str) -> bool:
    """In doubt the schedule exists, so that its job waits."""
    try:
        finish(transport.json("GET", path("schedules", schedule), timeout=_SCHEDULE_TIMEOUT, retry_for=0))
    except PilgrimageError as error:
        return isinstance(error, NotFoundError)
    return False


def _explained(error: PilgrimageError, why: str) -> PilgrimageError:
    error.args = (f"{why}: {error}",)
    return error


class Setup:
    """`queues` are those that this worker works, each with its tasks. The schedules are those of all the app's `tasks`."""

    def __init__(self, app_queue: str, tasks: Sequence[Rules], queues: Mapping[str, Sequence[Rules]]) -> None:
        self._route, self._queues = path("queues", app_queue, "/task-schedules"), queues
        self._schedules = [
            {"task": task.name, "cron": task.cron, "topic": task.queue} | ({} if task.timezone is None else {"timezone": task.timezone})
            for task in tasks
            if task.cron is not None
        ]
        self._interval: float | None = None

    def declare(self, transport: Transport, stopping: Callable[[], bool]) -> float:
        """Returns the time until its next call. Only the first raises."""

        def request(method: str, route: str, body: object = None) -> Any:
            return finish(transport.json(method, route, body, until=stopping))

        try:
            interval: float = self._send_schedules(request) / 1000
            if self._interval is None:
                for queue, tasks in self._queues.items():
                    if tasks:
                        _prepare(request, queue, tasks)
            self._interval = interval
        except PilgrimageError as error:
            if error.retryable and stopping():
                return 0
            if self._interval is None:
                raise
            log.error("the schedules of the tasks were not renewed: %s", error)
        return self._interval

    def _send_schedules(self, request: Callable[..., Any]) -> int:
        try:
            return int(request("PUT", self._route, {"schedules": self._schedules})["renew_ms"])
        except PilgrimageError as error:
            if error.status in (404, 405) and error.code != "topic_not_found":
                raise _explained(error, "tasks need nodes of version 0.9.0 or later") from None
            raise


def _describe(request: Callable[..., Any], queue: str) -> _wire.Queue | None:
    try:
        settings: _wire.Queue = request("GET", path("queues", queue))
    except NotFoundError:
        return None
    return settings


def _prepare(request: Callable[..., Any], queue: str, tasks: Sequence[Rules]) -> None:
    # The first acquire creates a missing queue, which needs fewer rights than a PUT.
    settings = _describe(request, queue)
    if needed := raised_deliveries((task.retries for task in tasks), settings["max_deliveries"] if settings else MAX_DELIVERIES):
        try:
            request("PUT", path("queues", queue), {"max_deliveries": needed})
        except PilgrimageError as error:
            task = max(tasks, key=lambda task: task.retries)
            raise _explained(error, f"task {task.name!r} has {task.retries} retries, so queue {queue!r} needs a max_deliveries of at least {needed}") from None
    if hooked := next((task for task in tasks if task.on_dead is not None), None):
        if not (topic := settings.get("dead_letter") if settings else f"{queue}.dead-letters"):
            raise ValueError(f"task {hooked.name!r} has on_dead, so queue {queue!r} needs a dead_letter topic")
        hooks = _describe(request, on_dead_queue(queue))
        if topic not in (topics := hooks["topics"] if hooks else []):
            try:
                request("PUT", path("queues", on_dead_queue(queue)), {"topics": [*topics, topic], "start": "latest"})
            except PilgrimageError as error:
                raise _explained(error, f"task {hooked.name!r} has on_dead, so queue {on_dead_queue(queue)!r} must consume the topic {topic!r}") from None
