"""How many jobs a worker takes beyond one for each child process, so that short jobs share requests. No I/O."""

from collections import deque

# The children should finish the jobs that are taken ahead within this time.
_HORIZON = 0.01
# Passing a job to a child and back takes at least this long.
_OVERHEAD = 0.0001
# A job that runs this long is slow. One that waits this long behind slow ones goes back, because another worker may be idle.
MAX_WAIT = 0.1
_SAMPLES = 128


class Lookahead:
    """It grows by at most two with each short job, and a single slow one ends it."""

    def __init__(self, processes: int) -> None:
        self._processes, self._total = processes, 0.0
        self._durations: deque[float] = deque()
        self.jobs = 0

    def finished(self, duration: float) -> None:
        """`duration` leaves out the time until a process is scheduled, because a busy machine gains most from shared requests."""
        if duration >= MAX_WAIT:
            return self.reset()
        self._durations.append(duration)
        self._total += duration - (self._durations.popleft() if len(self._durations) > _SAMPLES else 0)
        count = len(self._durations)
        self.jobs = min(int(_HORIZON / (self._total / count + _OVERHEAD)) * self._processes, 2 * count)

    def reset(self) -> None:
        """The next jobs may be unlike the last ones."""
        self._durations.clear()
        self._total, self.jobs = 0.0, 0
