"""The wheel, its types and its README."""

import inspect
import re
import subprocess
import sys
from pathlib import Path

import pilgrimage
import pytest
from pilgrimage.testing import Node
from support import ROOT, TIMEOUT


@pytest.mark.parametrize("name", ["Client", "Topics", "Schedules", "Sources", "ApiKeys", "Subscriptions", "Producer", "Messages", "Queue", "Jobs", "Subscription", "Group", "Task", "TaskHandle", "CollectedJobs"])
def test_both_clients_have_the_same_methods(name):
    def methods(kind):
        found = {name: method for name, method in inspect.getmembers(kind) if name[0] != "_" or (name == "__init__" and "Client" in kind.__name__)}
        # Each kind of task takes its own kind of handle.
        return {name: [it.replace(annotation=str(it.annotation).replace("AsyncTaskHandle", "TaskHandle")) for it in inspect.signature(method).parameters.values()] for name, method in found.items()}

    assert methods(getattr(pilgrimage, name)) == methods(getattr(pilgrimage, f"Async{name}"))


def test_the_package_is_installed_outside_the_checkout_and_marked_as_typed():
    package = Path(pilgrimage.__file__).parent
    assert not package.is_relative_to(ROOT) and (package / "py.typed").exists()


def test_the_examples_of_the_reference_run(pilgrimage_node, tmp_path):
    readme = (ROOT / "sdk/python/REFERENCE.md").read_text()
    blocks = re.findall(r"```python\n(.*?)```", readme, re.DOTALL)
    (tmp_path / "pilgrimage.yaml").write_text(re.search(r"```yaml\n(.*?)```", readme, re.DOTALL)[1])
    (tmp_path / "test_readme.py").write_text("\n".join(blocks).replace("http://localhost:8080", pilgrimage_node.url))
    # Importing the file runs the examples, and pytest then runs those that are tests.
    ended = subprocess.run([sys.executable, "-m", "pytest", "-qs"], cwd=tmp_path, capture_output=True, text=True, timeout=TIMEOUT)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    for expected in ("ada {'id': 17}", "mail to ada@example.com attempt 1", "Decimal('19.00')", "Decimal('6')", "[('invoice', 'done', '2')]", "{'id': 19}", "2 passed"):
        assert expected in ended.stdout


def test_a_node_that_cannot_start_says_why(monkeypatch):
    with pytest.raises(RuntimeError, match="--no-such-flag"):
        Node("--no-such-flag")
    monkeypatch.setenv("PILGRIMAGE_BINARY", "no-such-program")
    with pytest.raises(FileNotFoundError, match="PILGRIMAGE_BINARY"):
        Node()
