"""A worker's side of one child process, which is replaced whenever it ends."""

import math
import signal
import threading
import time
from contextlib import suppress

from ._channel import Channel, decode_outcome
from ._fork_server import ForkServer
from ._lifetime import CLOSE_TIMEOUT
from ._outcomes import Outcome, Reject, Retry
from ._running_job import Attempt, JobStopped, Stopped
from ._transport import log


def _ending(status: int) -> str:
    if status >= 0:
        return f"exited with code {status}"
    with suppress(ValueError):
        return f"was killed by {signal.Signals(-status).name}"
    return f"was killed by signal {-status}"


class ChildProcess:
    """One thread runs its jobs. Any thread can stop or kill the one that is running."""

    def __init__(self, server: ForkServer, max_jobs: int | None) -> None:
        self._server, self._max_jobs = server, max_jobs
        self._pid = self._count = 0
        # How long the last job has taken by the child's clock, with the replacement of its process.
        self.duration = 0.0
        # While it is set, the channels are open. `_mutex` guards it, so that no kill hits the next job.
        self._attempt: Attempt | None = None
        self._mutex = threading.Lock()
        self._jobs: Channel
        self._stops: Channel

    def prepare(self) -> None:
        """Starts a process unless the present one may run another job."""
        if not self._pid or self._count == self._max_jobs:
            began = time.monotonic()
            self.retire()
            self._pid, self._jobs, self._stops = self._server.spawn()
            self.duration += time.monotonic() - began

    def retire(self) -> None:
        """Lets an idle process send what its producers hold."""
        if self._pid:
            with suppress(OSError):
                self._jobs.socket.settimeout(CLOSE_TIMEOUT)
                self._jobs.send()
                self._jobs.receive()
            self._end()

    def run(self, attempt: Attempt) -> Outcome | None:
        """Returns once the handler has ended or its process is dead. An attempt that was stopped has its own outcome."""
        self.duration = math.inf
        try:
            # A process can die while it is idle, which is not the fault of its next job.
            if not self._send(attempt) and attempt.stopped is None:
                self._replace()
                self._send(attempt)
            return self._receive(attempt)
        finally:
            self._release()

    def stop(self, attempt: Attempt) -> None:
        with self._mutex:
            if self._attempt is attempt:
                self._send_stop(attempt.stopped)

    def kill(self, attempt: Attempt) -> None:
        with self._mutex:
            if self._attempt is attempt:
                self._jobs.interrupt()

    def _send(self, attempt: Attempt) -> bool:
        with self._mutex:
            self._attempt, self._count = attempt, self._count + 1
            self._send_stop(attempt.stopped)
        try:
            self._jobs.send(attempt.route, attempt.delivery, attempt.failures, attempt.is_last)
        except OSError:
            return False
        return True

    def _send_stop(self, stopped: Stopped | None) -> None:
        if stopped is not None:
            with suppress(OSError):
                self._stops.send(self._count, stopped.reason, stopped.why)

    def _receive(self, attempt: Attempt) -> Outcome | None:
        while (message := self._jobs.receive()) and message[0] == "progress":
            # A thread that an earlier handler has left behind may still report.
            if message[1] == attempt.token:
                _add_progress(attempt, message[2])
        with self._mutex:
            # No stop is sent from here on. A child that has been sent a timeout responds to it, so it cannot run another job.
            self._attempt, stopped = None, attempt.stopped
        if stopped is not None and stopped.reason == "timeout":
            self._end()
            _log_timeout(attempt, stopped, message[1] if message and message[0] == "stack" else None)
        elif message is None:
            reason = f"the job's process {_ending(self._end())}"
            if stopped is None:
                log.error("attempt %d of job %s failed: %s", attempt.number, attempt.label, reason)
            return Retry(reason=reason)
        elif message[0] == "result":
            _, self.duration, attempt.result, attempt.result_error, attempt.has_spawned = message
        else:
            self.duration = message[1]
            return decode_outcome(*message[2:])
        return None

    def _replace(self) -> None:
        self._release()
        log.warning("an idle child process %s", _ending(self._end()))
        self.prepare()

    def _release(self) -> None:
        with self._mutex:
            self._attempt = None

    def _end(self) -> int:
        pid, self._pid, self._count = self._pid, 0, 0
        try:
            return self._server.end(pid)
        finally:
            self._jobs.close()
            self._stops.close()


def _add_progress(attempt: Attempt, values: list[bytes]) -> None:
    """While this waits, the channel fills, and then the handler waits too."""
    with suppress(JobStopped):
        for value in values:
            attempt.add(value)
        attempt.wait_for_room()


def _log_timeout(attempt: Attempt, stopped: Stopped, stack: str | None) -> None:
    """A child that holds the GIL sends no stack."""
    if stack is not None and isinstance(stopped.outcome, Retry | Reject):
        stopped.outcome._stack = stack
    log.error("attempt %d of job %s failed, and its process was killed\n%s", attempt.number, attempt.label, stack or stopped.why)
