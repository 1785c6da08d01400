"""A file system of a node's own. `run` provides the mount namespace."""

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness import cleanup, run

SIZE = 96 << 20
# With less free space, a node refuses new records.
RESERVE = SIZE * 8 // 100


class SmallDisk:
    def __init__(self, path: Path) -> None:
        self.path = path.resolve()
        path.mkdir()
        run(["mount", "-t", "tmpfs", "-o", f"size={SIZE},mode=700", "tmpfs", path])
        cleanup.callback(self.unmount)

    def unmount(self) -> None:
        """Leaves the files in its place, where a failure keeps them."""
        copy = self.path.with_suffix(".copy")
        shutil.copytree(self.path, copy)
        run(["umount", self.path])
        copy.replace(self.path)

    @contextmanager
    def filled(self, free: int) -> Iterator[None]:
        """Another program takes all but so many bytes."""
        filler = self.path / "filler"
        with filler.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(self.path).free - free)
        try:
            yield
        finally:
            filler.unlink()
