#!/usr/bin/env -S python3 -B
"""Measures object storage against its goals, as ratios within one run.

usage: benches/object_store.py PILGRIMAGE [--rounds N] [--seconds S] [--mebibytes N] [--storage DIR]

Starts MinIO and the nodes on loopback, so they share this machine's cores and disk. `pilgrimage bench` produces to a
node with a store and to one without, in alternating order. Then two buckets get a history, one ten times as long as the
other. In each round an empty node restores each bucket and a second node joins it. Between the two, the long history is
read through the node, whose cache is still empty, and with plain GETs.
"""

import argparse
import hashlib
import hmac
import http.client
import json
import os
import shutil
import socket
import statistics
import struct
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

from compaction import MIB, call, connect
from security import BATCHES, SINGLE, node

ACCESS_KEY, SECRET_KEY, REGION, BUCKET = "testkey", "testsecret", "us-east-1", "bucket"
CACHE_BYTES = 128 * MIB
PAGE_BYTES = 8 * MIB
TIMEOUT_SECONDS = 60
# The fields batch_len, base_offset and last_offset_delta of src/docs/log_format.md.
BATCH_HEADER = struct.Struct("<8xI28xQ76xI")


def wait_until(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        if deadline < time.monotonic():
            raise SystemExit(f"waited {TIMEOUT_SECONDS} s for {what}")
        time.sleep(0.01)


def responds(url: str, path: str) -> bool:
    with closing(connect(url)) as connection:
        try:
            connection.request("GET", path)
            return connection.getresponse().status == 200
        except ConnectionError:
            return False


@contextmanager
def minio(directory: Path) -> Iterator[str]:
    """Runs MinIO, points the AWS variables of all later processes at it, and yields its URL."""
    program = subprocess.check_output([Path(__file__).parent / "../.ci/install-minio"], text=True).strip()
    (directory / BUCKET).mkdir(parents=True)
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    url = f"http://{address}"
    for name in [name for name in os.environ if name.startswith("AWS_") or name.upper().endswith("_PROXY")]:
        del os.environ[name]
    os.environ.update(AWS_ACCESS_KEY_ID=ACCESS_KEY, AWS_SECRET_ACCESS_KEY=SECRET_KEY, AWS_REGION=REGION)
    os.environ.update(AWS_ENDPOINT_URL=url, AWS_EC2_METADATA_DISABLED="true")
    env = {"HOME": str(directory.parent), "MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": SECRET_KEY}
    env |= {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CALLHOME_ENABLE": "off"}
    with subprocess.Popen([program, "server", "--quiet", f"--address={address}", directory], env=env) as process:
        try:
            wait_until("MinIO", lambda: responds(url, "/minio/health/cluster"))
            yield url
        finally:
            process.kill()


def signed(method: str, host: str, path: str) -> dict[str, str]:
    """The headers of an S3 request, with AWS Signature Version 4."""
    now, payload = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), "UNSIGNED-PAYLOAD"
    headers = {"host": host, "x-amz-content-sha256": payload, "x-amz-date": now}
    names, scope = ";".join(headers), f"{now[:8]}/{REGION}/s3/aws4_request"
    request = "\n".join([method, path, "", *(f"{name}:{value}" for name, value in headers.items()), "", names, payload])
    text = "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256(request.encode()).hexdigest()])
    signature = f"AWS4{SECRET_KEY}".encode()
    for part in [*scope.split("/"), text]:
        signature = hmac.digest(signature, part.encode(), "sha256")
    fields = f"Credential={ACCESS_KEY}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
    return headers | {"authorization": f"AWS4-HMAC-SHA256 {fields}"}


def get(connection: http.client.HTTPConnection, path: str, headers: dict[str, str]) -> http.client.HTTPResponse:
    connection.request("GET", path, headers=headers)
    response = connection.getresponse()
    if response.status != 200:
        raise SystemExit(f"GET {path}: {response.status} {response.read().decode()}")
    return response


def metric(url: str, series: str) -> float:
    with closing(connect(url)) as connection:
        lines = get(connection, "/metrics", {}).read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(f"pilgrimage_{series}"))


def bench(program: str, url: str, *load: str) -> float:
    """Records per second."""
    flags = [f"--url={url}", "--rounds=1", "--no-baseline", "--output=json"]
    return float(json.loads(subprocess.check_output([program, "bench", *load, *flags]))["rate"]["records_per_second"])


def report(title: str, baseline: list[float], measured: list[float], form: str) -> None:
    ratios = [one / other for other, one in zip(baseline, measured, strict=True)]
    before, after = (form.format(statistics.median(values)) for values in (baseline, measured))
    spread = f"lowest {min(ratios):.2f}, highest {max(ratios):.2f}"
    print(f"{title}: {before} -> {after}, ratio {statistics.median(ratios):.2f} ({spread})", flush=True)


def produce(args: argparse.Namespace, root: Path) -> None:
    store = [f"--object-store=s3://{BUCKET}/produce", "--upload-interval=1s"]
    with node(args.program, root / "plain") as plain, node(args.program, root / "tiered", *store) as tiered:

        def totals() -> tuple[float, float]:
            uploaded = metric(tiered, 'object_store_transferred_bytes_total{direction="up"}')
            return uploaded, call(tiered, "GET", "/v1/node")["bytes_in"]

        for title, load in [("single records", SINGLE), ("batches", BATCHES)]:
            rates: list[list[float]] = [[], []]
            before = totals()
            for turn in range(args.rounds):
                for side in (turn % 2, 1 - turn % 2):
                    url = (plain, tiered)[side]
                    rates[side].append(bench(args.program, url, *load, "--warmup=300ms", f"--duration={args.seconds}s"))
            uploaded, written = (now - then for now, then in zip(totals(), before, strict=True))
            report(f"Produce {title}, without and with uploads (goal: at least 0.85)", *rates, "{:,.0f} records/s")
            # A node that falls behind with its uploads looks faster than it is.
            print(f"  bytes uploaded per byte produced: {uploaded / written:.2f}")


def write_history(program: str, root: Path, prefix: str, mebibytes: int) -> str:
    """Leaves a topic in the bucket under `prefix`, and returns its name."""
    with node(program, root / prefix, f"--object-store=s3://{BUCKET}/{prefix}") as url:
        bench(program, url, *BATCHES, "--warmup=0s", f"--records={mebibytes * 1024}", "--keep")
        [topic] = [topic["name"] for topic in call(url, "GET", "/v1/topics")["topics"]]
        call(url, "PATCH", f"/v1/topics/{topic}", {"local_retention_bytes": 0, "auto_replication": True})
        [partition] = call(url, "POST", f"/v1/topics/{topic}/offload")["partitions"]
        if partition["local_start"] != partition["uploaded_to"]:
            raise SystemExit(f"the history is still on the disk: {partition}")
    shutil.rmtree(root / prefix)
    return str(topic)


def plain_rate(store: str, directory: Path, prefix: str) -> float:
    """MB/s of one GET after another, of the objects with records under `prefix`. Each is a directory to MinIO."""
    objects = sorted((directory / BUCKET / prefix).glob("topics/*/*/*.data"))
    paths = [f"/{path.relative_to(directory)}" for path in objects]
    with closing(connect(store)) as connection:
        size, buffer, started = 0, bytearray(MIB), time.perf_counter()
        for path in paths:
            response = get(connection, path, signed("GET", store.removeprefix("http://"), path))
            while received := response.readinto(buffer):
                size += received
        return size / 1e6 / (time.perf_counter() - started)


def cold_rate(url: str, topic: str) -> float:
    """MB/s of one page of binary batches after another."""
    [partition] = call(url, "GET", f"/v1/topics/{topic}/partitions")["partitions"]
    route = f"/v1/topics/{topic}/partitions/0/records?limit=100000&max_bytes={PAGE_BYTES}"
    with closing(connect(url)) as connection:
        size, offset, buffer, started = 0, 0, memoryview(bytearray(PAGE_BYTES)), time.perf_counter()
        while offset < partition["high_watermark"]:
            response = get(connection, f"{route}&from={offset}", {"accept": "application/vnd.pilgrimage.batches"})
            while header := response.read(BATCH_HEADER.size):
                length, base_offset, last_offset_delta = BATCH_HEADER.unpack(header)
                size += len(header) + response.readinto(buffer[: length - len(header)])
                offset = base_offset + last_offset_delta + 1
        return size / 1e6 / (time.perf_counter() - started)


def cold_read(url: str, topic: str) -> dict[str, float]:
    """The rate of a cold read, and the most that it adds to the node's memory and to its cache."""

    def memory() -> float:
        return float(call(url, "GET", "/v1/node")["memory"])

    samples = [memory()]
    with ThreadPoolExecutor(1) as pool:
        read = pool.submit(cold_rate, url, topic)
        while not read.done():
            time.sleep(0.1)
            samples.append(memory())
    cache = metric(url, "object_store_cache_bytes")
    return {"cold": read.result(), "memory": max(samples) - samples[0], "cache": cache}


def add_node(program: str, url: str, founder: Path, topic: str, store: str) -> float:
    """Seconds from the start of a second node until its replica is in sync."""

    def in_sync() -> bool:
        return len(call(url, "GET", f"/v1/topics/{topic}/partitions")["partitions"][0]["isr"]) == 2

    peer = call(url, "GET", "/v1/cluster")["nodes"][0]["peer"]
    flags = [store, f"--join={peer}", f"--cluster-secret-file={founder / 'cluster.key'}"]
    started = time.perf_counter()
    with node(program, founder.with_name(f"{founder.name}-added"), *flags):
        wait_until("the new replica", in_sync)
        return time.perf_counter() - started


def histories(args: argparse.Namespace, root: Path, minio_url: str) -> None:
    sizes = {"short": args.mebibytes, "long": 10 * args.mebibytes}
    topics = {prefix: write_history(args.program, root, prefix, size) for prefix, size in sizes.items()}
    seen: dict[str, list[float]] = defaultdict(list)
    for turn in range(args.rounds):
        for prefix in sorted(sizes, reverse=turn % 2 == 0):
            store, storage = f"--object-store=s3://{BUCKET}/{prefix}", root / f"{prefix}-{turn}"
            started = time.perf_counter()
            with node(args.program, storage, store, "--restore") as url:
                wait_until("the restore", lambda url=url: responds(url, "/readyz"))
                seen[f"restore {prefix}"].append(time.perf_counter() - started)
                if prefix == "long":
                    for name, value in cold_read(url, topics[prefix]).items():
                        seen[name].append(value)
                    seen["plain"].append(plain_rate(minio_url, root / "minio", prefix))
                seen[f"add {prefix}"].append(add_node(args.program, url, storage, topics[prefix], store))

    report("Plain GETs and a cold read (goal: at least 0.70)", seen["plain"], seen["cold"], "{:,.0f} MB/s")
    for title, name in [("added memory", "memory"), ("cached blocks", "cache")]:
        most = max(seen[name])
        print(f"  {title}: {most / MIB:.0f} MiB, ratio to the cache's size (goal: at most 1) {most / CACHE_BYTES:.2f}")
    history = f"with {sizes['short']:,} and {sizes['long']:,} MiB of history (goal: at most 2)"
    report(f"Adding a node {history}", seen["add short"], seen["add long"], "{:.2f} s")
    report(f"Restoring {history}", seen["restore short"], seen["restore long"], "{:.2f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures object storage against its goals.")
    parser.add_argument("program", help="a release build of pilgrimage")
    parser.add_argument("--rounds", type=int, default=5, help="of each measurement")
    parser.add_argument("--seconds", type=float, default=2, help="of each turn that produces")
    parser.add_argument("--mebibytes", type=int, default=64, help="of the shorter history")
    parser.add_argument("--storage", help="a directory on the disk to measure")
    args = parser.parse_args()
    if min(args.rounds, args.seconds, args.mebibytes) <= 0:
        parser.error("--rounds, --seconds and --mebibytes must be above 0")
    with tempfile.TemporaryDirectory(dir=args.storage) as directory, minio(Path(directory) / "minio") as url:
        produce(args, Path(directory))
        histories(args, Path(directory), url)


if __name__ == "__main__":
    main()
