"""Workers that run as programs of their own."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

from support import TIMEOUT


@contextmanager
def program(directory, *arguments):
    """Runs Python in a session of its own, as a terminal does. Its output goes to the file `output`."""
    with open(directory / "output", "ab") as output:
        process = subprocess.Popen([sys.executable, *arguments], cwd=directory, stdout=output, stderr=output, start_new_session=True)
    try:
        yield process
    finally:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
        process.wait(TIMEOUT)
        # pytest shows this after a failure.
        print((directory / "output").read_text())


def is_alive(pid):
    """A process without a parent may never be collected."""
    with suppress(FileNotFoundError, ProcessLookupError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    return False
