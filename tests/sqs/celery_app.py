"""A Celery application, whose tasks append to the file `done`. See sdks.py."""

import signal
import sys
from pathlib import Path
from urllib.parse import quote, urlsplit

from celery import Celery, Task

endpoint, key, secret, action, queue, *bodies = sys.argv[1:]
assert endpoint.startswith("http://127.0.0.1:")
app = Celery("shop", broker=f"sqs://{key}:{quote(secret, safe='')}@{urlsplit(endpoint).netloc}")
transport = {"region": "us-east-1", "is_secure": False, "visibility_timeout": 10, "wait_time_seconds": 1}
app.conf.update(task_default_queue=queue, task_acks_late=True, broker_transport_options=transport)


@app.task(bind=True)
def record(task: Task, body: str) -> None:
    if body == "retried" and not task.request.retries:
        raise task.retry(countdown=1)
    if body == "interrupted" and not Path("started").exists():
        Path("started").touch()
        signal.pause()
    with open("done", "a") as done:
        done.write(f"{body}\n")


if action == "work":
    # One process, so that a kill leaves no children.
    app.worker_main(["worker", "--pool=solo", "--loglevel=info"])
for body in bodies:
    record.delay(body)
