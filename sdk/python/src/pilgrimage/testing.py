"""A throwaway node for tests."""

import os
import shutil
import subprocess
import sysconfig
import tempfile
import time
from pathlib import Path
from typing import Self

_START_TIMEOUT = 120


def _find_binary() -> str:
    name = os.environ.get("PILGRIMAGE_BINARY") or "pilgrimage"
    # A virtual environment that is not activated is not on the PATH.
    found = shutil.which(name) or shutil.which(name, path=sysconfig.get_path("scripts"))
    if found is None:
        raise FileNotFoundError(f"cannot find the program {name!r}: put pilgrimage on the PATH, or set PILGRIMAGE_BINARY")
    return os.path.abspath(found)


class Node:
    """Starts a node on a free local port, with further `flags` of `pilgrimage start`. `close` deletes its data."""

    url: str
    peer_address: str

    def __init__(self, *flags: str, binary: str | None = None) -> None:
        self._command = [binary or _find_binary(), "start", *flags]
        self._directory = tempfile.TemporaryDirectory(prefix="pilgrimage-")
        self.storage = Path(self._directory.name, "data")
        self._listen = self.peer_address = "127.0.0.1:0"
        self._process: subprocess.Popen[bytes] | None = None
        try:
            self.start()
        except BaseException:
            self.close()
            raise

    def start(self) -> None:
        """Starts the node again after `kill`, with the same data and URL, and waits until it is ready."""
        if self._process is not None:
            raise RuntimeError("the node is running")
        root = self.storage.parent
        # The developer's own settings must not apply.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("PILGRIMAGE_")}
        environment |= {"PILGRIMAGE_STATE_DIR": str(root / "state"), "PILGRIMAGE_CONFIG_DIR": str(root / "config")}
        command = [*self._command, "--listen", self._listen, "--peer-listen", self.peer_address, "--storage", str(self.storage)]
        with open(root / "stdout", "wb") as stdout, open(root / "stderr", "wb") as stderr:
            self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr, env=environment)
        deadline = time.monotonic() + _START_TIMEOUT
        while True:
            lines = (root / "stdout").read_text(errors="replace").split("\n")[:-1]
            addresses = {words[0]: words[1] for line in lines if len(words := line.split()) > 1}
            if "Peers" in addresses:
                break
            if self._process.poll() is not None or time.monotonic() > deadline:
                self.kill()
                raise RuntimeError(f"the node did not start:\n{(root / 'stderr').read_text(errors='replace')[-4000:]}")
            time.sleep(0.01)
        self.url, self.peer_address = addresses["Console"].rstrip("/"), addresses["Peers"]
        self._listen = f"127.0.0.1:{self.url.rpartition(':')[2]}"

    def kill(self) -> None:
        """Ends the node as `kill -9` does, and keeps its data."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def close(self) -> None:
        """Ends the node and deletes its data."""
        self.kill()
        self._directory.cleanup()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
