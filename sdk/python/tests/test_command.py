"""`python -m pilgrimage work`."""

import os
import signal

import pytest
from pilgrimage import Tasks
from programs import is_alive, program
from support import TIMEOUT, wait_until

APP = """
import os, pathlib, time
from pilgrimage import {kind}Client, {kind}Tasks

app = {kind}Tasks({kind}Client({url!r}), queue={name!r})

@app.task
def version():
    return [{version}, os.getpid()]

@app.task(queue={name!r} + ".other")
def other(): ...

@app.task(throws=ZeroDivisionError)
def divide():
    return 1 / 0

@app.task(retries=0)
def slow():
    pathlib.Path("begun").touch()
    while {version} == 1 and not os.path.exists("go") and not app.current_job().stopping:
        time.sleep(0.02)
    return {version}
"""


@pytest.fixture
def write(node, name, tmp_path):
    return lambda version=1, kind="": (tmp_path / "shop.py").write_text(APP.format(url=node.url, name=name, version=version, kind=kind))


@pytest.fixture
def submit(client, name):
    def submit(task, queue=name):
        return Tasks(client, queue).task(name=task)(lambda: None).submit()

    return submit


def command(directory, *arguments):
    return program(directory, "-m", "pilgrimage", "work", *arguments)


def output(directory):
    return (directory / "output").read_text()


@pytest.mark.parametrize(
    ("kind", "flag", "number"), [("", "--concurrency", signal.SIGINT), ("", "--processes", signal.SIGTERM), ("Async", "--concurrency", signal.SIGTERM), ("Async", "--processes", signal.SIGINT)]
)
def test_a_signal_stops_the_command_once_its_jobs_are_done(name, tmp_path, write, submit, kind, flag, number):
    write(kind=kind)
    # A shell lets its background commands ignore SIGINT.
    (tmp_path / "shop.py").write_text(f"import signal; signal.signal(2, signal.default_int_handler)\n{(tmp_path / 'shop.py').read_text()}")
    other, slow = submit("other", f"{name}.other"), submit("slow")
    with command(tmp_path, "shop:app", flag, "2", "--queue", name, "--grace", "none") as process:
        assert (submit("version").result(wait=TIMEOUT)[1] == process.pid) == (flag == "--concurrency")
        assert submit("divide").get(TIMEOUT).result_error == "ZeroDivisionError: division by zero"
        wait_until((tmp_path / "begun").exists)
        os.killpg(process.pid, number)
        wait_until(lambda: "stopping" in output(tmp_path))
        (tmp_path / "go").touch()
        assert process.wait(TIMEOUT) == 0
    assert (slow.result(wait=TIMEOUT), other.get().state) == (1, "not_reached") and "Traceback" not in output(tmp_path)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["shop"], "'shop' is not MODULE:APP"),
        (["shoq.jobs:app"], "there is no module 'shoq.jobs'"),
        (["shop:apq"], "has no attribute 'apq'"),
        (["shop:os"], "shop:os is a module"),
        (["broken:app"], "No module named 'missing'"),
        (["shop:app", "--queue", "unknown"], "unknown"),
        (["shop:app", "--grace", "soon"], "'soon' is not a duration"),
    ],
)
def test_a_mistake_is_named(tmp_path, write, arguments, message):
    write()
    (tmp_path / "broken.py").write_text("import missing")
    with command(tmp_path, *arguments) as process:
        assert process.wait(TIMEOUT) in (1, 2)
    assert message in output(tmp_path) and ("Traceback" in output(tmp_path)) == (arguments == ["broken:app"])


def test_a_reload_outlasts_a_syntax_error_and_gives_running_jobs_back(tmp_path, write, submit):
    write()
    slow = submit("slow")
    with command(tmp_path, "shop:app", "--reload") as process:
        wait_until((tmp_path / "begun").exists)
        write(version="(")
        wait_until(lambda: "starts again when a file changes" in output(tmp_path) and "SyntaxError" in output(tmp_path))
        write(version=20)
        assert slow.result(wait=TIMEOUT) == 20
        os.killpg(process.pid, signal.SIGINT)
        assert process.wait(TIMEOUT) == 0


def test_a_worker_ends_with_its_reloader(tmp_path, write, submit):
    write()
    with command(tmp_path, "shop:app", "--reload"):
        _, worker = submit("version").result(wait=TIMEOUT)
    wait_until(lambda: not is_alive(worker))
