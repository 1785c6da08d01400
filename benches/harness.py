"""What all benchmarks share: their options, servers on loopback, readings of a process, and alternating rounds."""

import argparse
import http.client
import itertools
import json
import math
import os
import resource
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Self

# What one turn measured, by the title of its row.
Figures = dict[str, float]
Sides = dict[str, Callable[[], Figures]]

REPOSITORY = Path(__file__).resolve().parents[1]
HOST = "127.0.0.1"
TIMEOUT_SECONDS = 180
VALUE = "x" * 100
# The developer's own settings must not apply.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("PILGRIMAGE_", "RABBITMQ_"))}

_first_port, _last_port = map(int, os.environ.get("BENCH_PORTS", "18000-18999").split("-"))
_ports = itertools.cycle(range(_first_port, _last_port + 1))


def program(name: str) -> str:
    """The absolute path of a program, given its path or its name on the PATH."""
    if not (found := shutil.which(name)):
        raise SystemExit(f"cannot find the program {name}; src/docs/internals/verification.md lists what each benchmark needs")
    return os.path.abspath(found)


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


class Parser(argparse.ArgumentParser):
    """The options of every benchmark. It has --seconds, --cases and --beside only if they are given here."""

    def __init__(self, description: str | None, rounds: int = 3, seconds: int = 0, cases: Collection[str] = (), peers: Collection[str] = ()) -> None:
        super().__init__(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
        self.add_argument("builds", nargs="+", type=program, metavar="BUILD", help="an optimised build of pilgrimage; several take turns")
        self.add_argument("--rounds", type=positive, default=rounds, help="default: %(default)s")
        self.add_argument("--storage", type=os.path.abspath, metavar="DIR", help="a directory on the disk to measure")
        if seconds:
            self.add_argument("--seconds", type=positive, default=seconds, help="of each turn; default: %(default)s")
        if cases:
            self.add_argument("--cases", nargs="+", choices=list(cases), default=list(cases), help="default: all")
        if peers:
            self.add_argument("--beside", nargs="+", choices=list(peers), default=[], help="other systems that take turns too")

    def begin(self) -> argparse.Namespace:
        """Parses the command line, and prepares this process."""
        args = self.parse_args()
        if args.storage and not os.path.isdir(args.storage):
            self.error(f"{args.storage} is not a directory")
        tempfile.tempdir = args.storage
        most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
        # An exception stops the servers on its way out.
        for ending in (signal.SIGTERM, signal.SIGHUP):
            signal.signal(ending, lambda number, _: sys.exit(128 + number))
        return args


@contextmanager
def scratch() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="bench-") as directory:
        yield Path(directory)


def free_port() -> int:
    for port in itertools.islice(_ports, _last_port - _first_port + 1):
        with suppress(OSError), socket.create_server((HOST, port)):
            return port
    raise SystemExit(f"no port from {_first_port} to {_last_port} is free; set BENCH_PORTS to another range")


def connect(port: int) -> socket.socket:
    stream = socket.create_connection((HOST, port), TIMEOUT_SECONDS)
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return stream


class Refused(Exception):
    """A server did not carry out a request."""


def wait_for[T](what: str, attempt: Callable[[], T], interval: float = 0.02) -> T:
    """Repeats `attempt` until it returns a true value."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        with suppress(OSError, Refused):
            if result := attempt():
                return result
        time.sleep(interval)
    raise SystemExit(f"timed out waiting for {what}")


def run(*command: object, **variables: str) -> str:
    """The output of a command, which must succeed."""
    name, *arguments = map(str, command)
    done = subprocess.run([program(name), *arguments], env=ENVIRONMENT | variables, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"{name} failed:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done.stdout


class Server(ExitStack):
    """A process in a temporary directory. Both last as long as the `with` block."""

    def __init__(self, port: int, *command: object, files: Mapping[str, str] | None = None, **variables: str) -> None:
        super().__init__()
        self.port, self.files, self.variables = port, files or {}, variables
        self.command = [program(str(command[0])), *map(str, command[1:])]
        self.process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            self.directory = stack.enter_context(scratch())
            for name, text in self.files.items():
                (self.directory / name).write_text(text)
            stack.callback(self.stop)
            self.start()
            self.push(stack.pop_all())
        return self

    def launch(self) -> None:
        environment = ENVIRONMENT | {"HOME": str(self.directory)} | self.variables
        with open(self.directory / "log", "wb") as log:
            self.process = subprocess.Popen(
                self.command, cwd=self.directory, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )
        self.pid = self.process.pid

    def start(self) -> None:
        self.launch()
        wait_for(f"{self.command[0]} to start", lambda: self.is_ready(self.log()))

    def is_ready(self, _log: str) -> bool:
        with connect(self.port):
            return True

    def log(self) -> str:
        """The output since the last start. Fails if the process has ended."""
        has_ended = self.process is None or self.process.poll() is not None
        text = (self.directory / "log").read_text(errors="replace")
        if has_ended:
            raise SystemExit(f"{self.command[0]} has ended:\n{text[-4000:]}")
        return text

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        """Ends the process and its children, and keeps the directory."""
        if self.process:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, how)
            self.process.wait()
            self.process = None

    def cpu_seconds(self) -> float:
        # This is the id that clock_getcpuclockid returns on Linux. /proc counts in steps of 10 ms.
        return time.clock_gettime(~self.pid << 3 | 2)

    def mebibytes(self, field: str) -> float:
        return int(Path(f"/proc/{self.pid}/status").read_text().split(f"{field}:")[1].split()[0]) / 1024

    def page_faults(self) -> int:
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return int(fields[7]) + int(fields[9])

    def bytes_read(self) -> int:
        return int(Path(f"/proc/{self.pid}/io").read_text().split()[1])


class Api:
    """A keep-alive connection to a node, for one thread."""

    def __init__(self, port: int) -> None:
        self.connection = http.client.HTTPConnection(HOST, port, timeout=TIMEOUT_SECONDS)
        self.headers = {"content-type": "application/json"}
        self.last_call = 0.0

    def call(self, method: str, path: str, body: Any = None) -> Any:
        """Sends bytes as they are, and any other body as JSON."""
        # The node closes idle connections.
        if time.monotonic() - self.last_call > 2:
            self.connection.close()
        self.connection.request(method, path, body if isinstance(body, bytes | None) else json.dumps(body).encode(), self.headers)
        response = self.connection.getresponse()
        text = response.read()
        self.last_call = time.monotonic()
        if response.status >= 300:
            raise Refused(f"{method} {path}: {response.status} {text.decode()}")
        return json.loads(text or "null")


class Node(Server):
    """A node of a build, with further flags of `pilgrimage start`. benches/floor starts in the same way."""

    def __init__(self, build: str, *flags: str, memory_limit: str | None = None, config: str = "", wrapper: Sequence[str] = ()) -> None:
        port, self.peer_port = free_port(), free_port()
        command = [*wrapper, build, "start", f"--id=bench-{port}", "--storage=data", "--config=node.toml", "--log-level=warn", *flags]
        command += [f"--listen={HOST}:{port}", f"--peer-listen={HOST}:{self.peer_port}"]
        command += [f"--memory-limit={memory_limit}"] if memory_limit else []
        super().__init__(port, *command, files={"node.toml": config}, PILGRIMAGE_STATE_DIR="state", HEAP_PROBE_DIR=".")
        self.build = build

    def is_ready(self, log: str) -> bool:
        for line in log.split("\n")[:-1]:
            if line.split()[:1] == ["Console"]:
                self.url = line.split()[1].rstrip("/")
                self.port = int(self.url.rpartition(":")[2])
                self.api = Api(self.port)
                self.call = self.api.call
                return True
        return False

    def join_flags(self) -> list[str]:
        return [f"--join={HOST}:{self.peer_port}", f"--cluster-secret-file={self.directory}/data/cluster.key"]

    def wait_for_voters(self, count: int) -> None:
        wait_for("all voters", lambda: count == 1 or sum(it["voter"] for it in self.call("GET", "/v1/cluster")["nodes"]) == count)

    def log_in(self) -> None:
        """Makes further calls with an API key of the administrator."""
        login = {"username": "admin", "password": (self.directory / "data/admin-password").read_text().strip()}
        self.api.headers["authorization"] = "Bearer " + self.call("POST", "/v1/login", login)["token"]
        self.api.headers["authorization"] = "Bearer " + self.call("POST", "/v1/api-keys", {"user": "admin", "name": f"bench-{self.pid}"})["key"]

    def create_topics(self, count: int, replicas: int = 1) -> list[str]:
        """Creates t0, t1 and so on, each with one partition and one record."""
        topics = [f"t{number}" for number in range(count)]
        for topic in topics:
            self.call("PUT", f"/v1/topics/{topic}", {"partitions": 1, "replication_factor": replicas})
            self.fill(topic, [{"value": VALUE}])
        return topics

    def fill(self, topic: str, records: Iterable[Mapping[str, Any]], batch: int = 1000) -> None:
        rest = iter(records)
        while some := list(itertools.islice(rest, batch)):
            self.call("POST", f"/v1/topics/{topic}/records", some)


@contextmanager
def cluster(build: str, size: int = 3) -> Iterator[list[Node]]:
    with Node(build) as first, ExitStack() as stack:
        nodes = [first, *(stack.enter_context(Node(build, *first.join_flags())) for _ in range(size - 1))]
        first.wait_for_voters(size)
        yield nodes


@contextmanager
def perf(servers: Iterable[Server], *arguments: object) -> Iterator[None]:
    """Runs `perf stat` or `perf record` on these servers during the block."""
    # perf works while its command runs. This one reports that it has started, and ends with its input.
    command = [program("perf"), *map(str, arguments), "-p", ",".join(str(it.pid) for it in servers), "--", "sh", "-c", "echo; cat"]
    # perf can fail if a thread ends while it attaches.
    for _ in range(3):
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            if process.stdout and process.stdout.readline():
                yield
                break
    else:
        raise SystemExit("perf did not start; it may need root")
    if process.returncode:
        raise SystemExit("perf failed")


def percentile(values: Iterable[float], percent: float) -> float:
    ordered = sorted(values)
    return ordered[math.ceil(len(ordered) * percent / 100) - 1]


def named(builds: Sequence[str]) -> dict[str, str]:
    """The builds by their file names, which are numbered if two are the same."""
    by_name = {Path(build).name: build for build in builds}
    return by_name if len(by_name) == len(builds) else {f"{Path(build).name}-{number}": build for number, build in enumerate(builds, 1)}


def each_build(builds: Sequence[str], turn: Callable[..., Figures], *arguments: Any) -> Sides:
    """A side for each build, which calls `turn(build, *arguments)`."""
    return {name: partial(turn, build, *arguments) for name, build in named(builds).items()}


def each_variant(builds: Sequence[str], variants: Sequence[str], turn: Callable[..., Figures], *arguments: Any) -> Sides:
    """A side for each variant of each build, which calls `turn(build, variant, *arguments)`."""
    return {f"{name}, {variant}": side for variant in variants for name, side in each_build(builds, turn, variant, *arguments).items()}


def alternating[T](sides: Sequence[T], rounds: int) -> Iterator[tuple[int, T]]:
    """The turns with their rounds. Each round begins with the next side, so that a drifting machine affects all alike."""
    return ((number, sides[(number + index) % len(sides)]) for number in range(rounds) for index in range(len(sides)))


def rounded(value: float, digits: int = 3) -> str:
    places = digits - 1 - math.floor(math.log10(abs(value))) if value else 0
    return f"{round(value, places):,.{max(places, 0)}f}"


def spread(values: Sequence[float]) -> str:
    """The median, and the range if there is one."""
    if len(values) < 2:
        return "".join(map(rounded, values))
    return f"{rounded(statistics.median(values))} ({rounded(min(values))} to {rounded(max(values))})"


def markdown(header: list[str], rows: list[list[str]]) -> str:
    widths = [max(map(len, column)) for column in zip(header, *rows, strict=True)]
    return "".join(f"| {' | '.join(map(str.ljust, cells, widths, strict=True))} |\n" for cells in [header, ["-" * width for width in widths], *rows])


def compare(title: str, sides: Sides, rounds: int, ratios: bool = True) -> dict[str, Figures]:
    """Runs the sides in alternating rounds, and prints their figures with the `ratios` to each later side. Returns the medians."""
    names = list(sides)
    later = names[1:] if ratios else []
    results: dict[str, dict[str, list[float]]] = {}
    for _, name in alternating(names, rounds):
        for figure, value in sides[name]().items():
            results.setdefault(figure, {}).setdefault(name, []).append(value)
    rows = []
    for figure, by_side in results.items():
        for name, values in by_side.items():
            others = (by_side.get(other, []) if names.index(name) < names.index(other) else [] for other in later)
            quotients = ([ours / theirs for ours, theirs in zip(values, other, strict=False) if theirs] for other in others)
            rows.append([figure, name, spread(values), *map(spread, quotients)])
    print(markdown([title, "Side", "Median (range)", *(f"Ratio to {name}" for name in later)], rows), flush=True)
    return {name: {figure: statistics.median(it[name]) for figure, it in results.items() if name in it} for name in names}
