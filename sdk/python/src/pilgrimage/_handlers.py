"""How queue workers and group consumers run, in threads or in asyncio tasks: their handlers, and when they stop."""

import asyncio
import inspect
import signal
import threading
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from concurrent.futures import Future, wait
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Protocol

from ._forks import halt_if_inherited, new_thread
from ._lifetime import CALLERS
from ._records import Record
from ._signals import SHUTDOWN, in_main_thread
from ._thread_calls import note_thread_calls
from ._threads import PerProcess, Threads, finish, in_thread
from ._trace import RecordTrace
from ._transport import STOP_CHECK_INTERVAL, Transport

# A request for messages is never cancelled, which would use up an attempt of each. Its wait bounds a shutdown.
POLL_WAIT = 1.0
# For the last request of a consumer that is abandoned.
LAST_TIMEOUT = 2.0

Job = Callable[[], Coroutine[Any, Any, None]]
Ended = Callable[[Exception | None], None]
"""Receives what a handler has raised."""


class Stop(Protocol):
    """A `threading.Event` or an `asyncio.Event`."""

    def is_set(self) -> bool: ...


def check_handler(handler: object) -> None:
    if not callable(handler) or inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
        raise TypeError("a handler must be a function, and not a generator")


def is_unstarted_generator(result: object) -> bool:
    if inspect.isgenerator(result):
        # That of an executor's `map` only collects results.
        is_of_executor = result.gi_frame is not None and result.gi_frame.f_globals.get("__package__") == "concurrent.futures"
        return inspect.getgeneratorstate(result) == inspect.GEN_CREATED and not is_of_executor
    return inspect.isasyncgen(result) and result.ag_frame is not None


class Runner(ABC):
    """Calls one consumer's handler, runs its concurrent jobs, and knows when it must stop."""

    def __init__(self, transport: Transport, handler: Callable[..., object], stop: Stop | None) -> None:
        check_handler(handler)
        self._lifetime, self._shutdown = transport.lifetime, SHUTDOWN.get()
        if self._lifetime.is_closing:
            raise RuntimeError("the client is closed")
        if self._shutdown.is_exiting() and not in_main_thread():
            # This ends a thread that restarts its consumer in a loop.
            raise SystemExit
        self.transport, self.is_abandoned = transport.lasting(), False
        self.shutdown_time = 0.0
        self._handler, self._stop, self._stopping = handler, stop, False
        self._threads: Threads | None = None
        self._exit: BaseException | None = None

    def stop(self) -> None:
        self._stopping = True

    def stopping(self) -> bool:
        if self._lifetime.is_closing or self._shutdown.has_begun() or self.is_abandoned or self.has_dropped_handlers():
            self.stop()
        return self._stopping or (self._stop is not None and self._stop.is_set())

    def abandon(self) -> None:
        """Stops the consumer, and lets no shutdown wait for it."""
        self.is_abandoned = True

    def can_finish(self) -> bool:
        return not self.is_abandoned

    def has_dropped_handlers(self) -> bool:
        """Whether the running handlers will never report their end."""
        return False

    def withdraw(self) -> list[Record]:
        """Lets no further handler begin, and returns the records whose handlers were started but have not begun."""
        return []

    def is_stranded(self) -> bool:
        """Whether no handler could run any more if the program ended now."""
        return False

    async def call(self, record: Record, *arguments: object) -> None:
        """Calls the handler. Whatever that raises becomes an `Exception`, unless the consumer itself is cancelled."""
        halt_if_inherited()
        try:
            with RecordTrace(record.header_pairs):
                result = await self._call((record, *arguments))
            if is_unstarted_generator(result):
                raise TypeError("the handler returned a generator, whose code has not run")
        except Exception:
            raise
        except BaseException as error:
            halt_if_inherited()
            if self._ends_consumer(error):
                raise
            if isinstance(error, SystemExit | KeyboardInterrupt):
                self.exit_with(error)
            raise _failure(error) from error

    async def run_handler(self, record: Record, ended: Ended) -> None:
        try:
            await self.call(record)
        except Exception as error:
            ended(error)
        else:
            ended(None)

    def exit_with(self, error: BaseException) -> None:
        """Stops the consumer, which raises `error` once it has finished its work."""
        self._exit = self._exit or error
        self.stop()

    async def _supervise(self, consumer: Job) -> None:
        CALLERS.set((*CALLERS.get(), self))
        registries = self._lifetime.consumers.get(), self._shutdown.consumers
        for consumers in registries:
            consumers.add(self)
        try:
            await consumer()
        finally:
            halt_if_inherited()
            if self._threads is not None:
                self._threads.close()
            for consumers in registries:
                consumers.discard(self)
            await self._shutdown.terminate_if_due(self.transport.sleep)

    def drained(self) -> None:
        """Called in a thread of a consumer that has finished its work. A postponed SIGTERM must not wait for an event loop that is blocked."""
        if self._shutdown.is_terminating:
            self._shutdown.consumers.discard(self)
            finish(self._shutdown.terminate_if_due(self.transport.blocking().sleep))

    @contextmanager
    def _outcome(self) -> Iterator[None]:
        try:
            yield
        finally:
            if self._exit is not None:
                raise self._exit
        if self._lifetime.is_closing and not self._lifetime.is_awaited and (self._stop is None or not self._stop.is_set()):
            raise RuntimeError("the client is closed")

    def _ends_consumer(self, error: BaseException) -> bool:
        return False

    @abstractmethod
    def prepare(self, concurrency: int) -> None:
        """Starts what the handler needs, so that a failure comes before any message is taken."""

    @abstractmethod
    def start(self, record: Record, ended: Ended) -> None:
        """Starts the handler from a thread of the consumer."""

    @abstractmethod
    def wait_until_responsive(self) -> None:
        """Blocks a thread of the consumer while no handler could start, so that other workers get the messages."""

    @abstractmethod
    def call_soon(self, callback: Callable[[], None]) -> None:
        """Calls back as soon as a handler could start."""

    @abstractmethod
    async def result(self, future: Future[None]) -> None:
        """Waits for a thread of the consumer."""

    @abstractmethod
    async def _call(self, arguments: tuple[object, ...]) -> object: ...


def _failure(error: BaseException) -> Exception:
    if isinstance(error, BaseExceptionGroup) and (errors := error.subgroup(Exception)):
        return errors
    return RuntimeError(f"the handler raised {error!r}")


async def awaited(awaitable: Awaitable[object]) -> object:
    result = await awaitable
    # The handler's work would otherwise never run.
    while inspect.iscoroutine(result):
        result = await result
    return result


@contextmanager
def _waking(loop: asyncio.AbstractEventLoop) -> Iterator[None]:
    """Python handles a signal only while the main thread runs. One that reaches another thread, or comes just before an idle loop waits, would not wake it."""
    timer: asyncio.TimerHandle

    def wake() -> None:
        nonlocal timer
        timer = loop.call_later(STOP_CHECK_INTERVAL, wake)

    timer = loop.call_later(STOP_CHECK_INTERVAL, wake)
    try:
        yield
    finally:
        timer.cancel()


class TaskRunner(Runner):
    """Runs a consumer's handlers on the caller's event loop."""

    async def run(self, consumer: Job) -> None:
        """The first cancellation lets the consumer finish its work, and the second does not."""
        self._loop = asyncio.get_running_loop()
        self._tasks: set[asyncio.Task[None]] = set()
        # By `id`: the records whose handlers have not been called yet. `_mutex` guards both.
        self._unbegun: dict[int, Record] = {}
        self._mutex, self._is_withdrawn = threading.Lock(), False
        # asyncio turns SIGINT into a cancellation.
        with self._outcome(), self._shutdown.watching(signal.SIGTERM), _waking(self._loop):
            self._consumer = asyncio.create_task(self._supervise(consumer))
            try:
                await asyncio.shield(self._consumer)
            except asyncio.CancelledError:
                self.stop()
                await self._consumer
                raise

    def abandon(self) -> None:
        super().abandon()
        for task in self._tasks:
            task.cancel()

    def can_finish(self) -> bool:
        return super().can_finish() and self._loop.is_running()

    def has_dropped_handlers(self) -> bool:
        return self.is_abandoned or self._loop.is_closed()

    def withdraw(self) -> list[Record]:
        with self._mutex:
            self._is_withdrawn = True
            return list(self._unbegun.values())

    def is_stranded(self) -> bool:
        return not self.can_finish()

    def _begin(self, record: object) -> None:
        with self._mutex:
            if id(record) in self._unbegun and (self._is_withdrawn or self._consumer.cancelling()):
                raise asyncio.CancelledError
            self._unbegun.pop(id(record), None)

    def prepare(self, concurrency: int) -> None:
        # On the event loop, a blocking handler would hold up the application.
        if not inspect.iscoroutinefunction(self._handler):
            self._threads = Threads(concurrency, "pilgrimage-handler")

    def start(self, record: Record, ended: Ended) -> None:
        with self._mutex:
            self._unbegun[id(record)] = record
        self.call_soon(partial(self._start_task, record, ended))

    def wait_until_responsive(self) -> None:
        responded = threading.Event()
        self.call_soon(responded.set)
        while not responded.wait(STOP_CHECK_INTERVAL) and not self.stopping():
            pass

    def call_soon(self, callback: Callable[[], None]) -> None:
        # The loop may be closed.
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(callback)

    def _start_task(self, record: Record, ended: Ended) -> None:
        if self.is_abandoned or self._is_withdrawn:
            return
        is_reported = False

        def report(error: Exception | None) -> None:
            nonlocal is_reported
            is_reported = True
            ended(error)

        def done(task: asyncio.Task[None]) -> None:
            self._tasks.discard(task)
            # A task that is cancelled before its first step runs none of its code.
            if not is_reported and not self._consumer.cancelling():
                if id(record) in self._unbegun:
                    self._start_task(record, ended)
                else:
                    ended(_failure(asyncio.CancelledError()))

        task = self._loop.create_task(self.run_handler(record, report))
        self._tasks.add(task)
        task.add_done_callback(done)

    async def result(self, future: Future[None]) -> None:
        await asyncio.wrap_future(future)

    async def _call(self, arguments: tuple[object, ...]) -> object:
        if self._threads is None:
            self._begin(arguments[0])
            result = self._handler(*arguments)
        else:
            result, error = await asyncio.wrap_future(self._threads.submit(lambda: self._call_blocking(arguments)))
            if error is not None:
                raise error
        return await awaited(result) if inspect.isawaitable(result) else result

    def _call_blocking(self, arguments: tuple[object, ...]) -> tuple[object, BaseException | None]:
        try:
            self._begin(arguments[0])
            return self._handler(*arguments), None
        except BaseException as error:
            # A future cannot carry every exception.
            return None, error

    def _ends_consumer(self, error: BaseException) -> bool:
        if isinstance(error, asyncio.CancelledError):
            # Otherwise only this handler was cancelled, or something that it waited for.
            return self._is_withdrawn or self._consumer.cancelling() > 0
        return isinstance(error, GeneratorExit)


class ThreadRunner(Runner):
    """Runs a consumer in threads. The caller only waits, so that a signal interrupts no request and no handler."""

    def run(self, consumer: Job) -> None:
        """The first interrupt lets the consumer finish its work, and the second does not wait for that."""
        self._consumer: Future[None] | None = None
        self._loop: asyncio.AbstractEventLoop | None = None

        def start() -> None:
            self._consumer = in_thread(lambda: finish(self._supervise(consumer)), "pilgrimage-consumer")

        with self._outcome():
            try:
                if in_main_thread():
                    self._shutdown.block_main_thread(start, self._join)
                else:
                    start()
                    self._join()
            except BaseException:
                self.stop()
                self._join()
                raise
            finally:
                self.abandon()
            if self._consumer is not None and self._consumer.done():
                self._consumer.result()

    def _join(self) -> None:
        while self._consumer is not None and not self._consumer.done() and not self.is_abandoned:
            wait([self._consumer], STOP_CHECK_INTERVAL)

    def prepare(self, concurrency: int) -> None:
        self._threads = Threads(concurrency, "pilgrimage-handler")
        if inspect.iscoroutinefunction(self._handler):
            _HANDLER_LOOP.get()

    def start(self, record: Record, ended: Ended) -> None:
        assert self._threads is not None
        self._threads.submit(lambda: finish(self.run_handler(record, ended)))

    def wait_until_responsive(self) -> None:
        """Each handler has a thread to itself."""

    def call_soon(self, callback: Callable[[], None]) -> None:
        if self._loop is None:
            callback()
        else:
            self._loop.call_soon_threadsafe(callback)

    async def result(self, future: Future[None]) -> None:
        future.result()

    async def _call(self, arguments: tuple[object, ...]) -> object:
        if not inspect.isawaitable(result := self._handler(*arguments)):
            return result
        try:
            loop = self._loop = _HANDLER_LOOP.get()
        except RuntimeError:
            self.stop()
            raise
        return asyncio.run_coroutine_threadsafe(self._await(result), loop).result()

    async def _await(self, result: Awaitable[object]) -> object:
        try:
            return await awaited(result)
        except (SystemExit, KeyboardInterrupt, asyncio.CancelledError) as error:
            # The first two would end the event loop under every other handler.
            if not isinstance(error, asyncio.CancelledError):
                self.stop()
            raise _failure(error) from error


def _start_loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    note_thread_calls(loop)

    def serve() -> None:
        while True:
            # A task that a handler has started may raise these.
            with suppress(SystemExit, KeyboardInterrupt):
                loop.run_forever()

    new_thread(serve, "pilgrimage-async-handlers").start()
    return loop


# Only for coroutine handlers of the synchronous client. They share one loop, because they may share what is bound to it.
_HANDLER_LOOP = PerProcess(_start_loop)
