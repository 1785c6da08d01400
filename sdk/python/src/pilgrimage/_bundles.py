"""One request for the small batches of several lanes. No I/O.

If its first attempt is refused, the batches go separately. Once it may be stored, only the whole request is recognised as a retry.
The node then names the records that it has stored, so that their lanes go on while the others wait for their partitions.
"""

from typing import Any

from . import _wire
from ._batching import Batch, Entry
from ._errors import PilgrimageError


class Bundle:
    """`batches` are those that have not been taken as finished, and `records` is the next request."""

    def __init__(self, batches: list[Batch]) -> None:
        self.batches, self.uncertain = batches, False
        self._entries = [entry for batch in batches for entry in batch.entries]
        self.records = [entry._record for entry in self._entries]
        self._results: dict[Entry, _wire.Position | PilgrimageError] = {}

    def stored(self, positions: list[_wire.Position]) -> None:
        self._results.update(zip(self._entries, positions, strict=True))

    def attempt_failed(self, error: PilgrimageError) -> None:
        stored: list[Any] = (error.problem and error.problem.get("stored")) or []
        self._results.update((self._entries[position["record"]], position) for position in stored)
        self.uncertain = self.uncertain or bool(stored) or error.outcome != "refused"

    def failed(self, error: PilgrimageError) -> None:
        """The retries of an uncertain request have ended. Without a bad record, the node appends none twice under the same key."""
        self.uncertain, error.outcome = True, "unknown"
        if not error.retryable and error.problem is not None and (bad := error.problem.get("record")) is not None:
            self._results.setdefault(self._entries.pop(bad), error)
            del self.records[bad]
        else:
            self.abandon(error)

    def abandon(self, error: PilgrimageError) -> None:
        for batch in self.batches:
            if any(entry not in self._results for entry in batch.entries):
                batch.error = error
                self._results.update({entry: error for entry in batch.entries if entry not in self._results})

    def take_finished(self) -> list[Batch]:
        finished = [batch for batch in self.batches if all(entry in self._results for entry in batch.entries)]
        self.batches = [batch for batch in self.batches if batch not in finished]
        for batch in finished:
            batch.results = {entry: self._results[entry] for entry in batch.entries}
        return finished
