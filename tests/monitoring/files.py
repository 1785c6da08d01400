"""What can be checked without a node."""

import json
import re
import subprocess
from pathlib import Path

from dashboard import DASHBOARD
from harness import ROOT, equal
from prometheus import shipped_rules
from scenarios import COVERED, scenario

# Only a bug in a node causes this, so tests/alerts.yaml gives promtool its series.
SYNTHETIC = {"InvariantViolated"}


@scenario("gate")
def every_alert_has_a_scenario() -> None:
    equal({rule["alert"] for rule in shipped_rules()} ^ COVERED, SYNTHETIC)
    for name in SYNTHETIC:
        assert f'alertname="{name}"' in (ROOT / "tests/alerts.yaml").read_text(), name


@scenario("gate")
def every_alert_links_to_a_heading_of_the_manual() -> None:
    for rule in shipped_rules():
        page, anchor = rule["annotations"]["runbook_url"].split("#")
        prose = "".join((ROOT / page).read_text().split("```")[::2])
        anchors = [re.sub(r"[^\w-]", "", it.lower().replace(" ", "-")) for it in re.findall(r"^#+ (.*)", prose, re.M)]
        assert anchor in anchors, rule


@scenario("gate")
def every_selector_names_a_documented_metric_and_the_job() -> None:
    """The chart replaces the job, so that the rules of one release ignore the nodes of another."""
    documented = re.findall(r"\w+", (ROOT / "src/docs/metrics.md").read_text())
    for rule in shipped_rules():
        for metric, job in re.findall(r'\b(pilgrimage_\w+|up)\b(\{job="pilgrimage")?', rule["expr"]):
            assert job and metric in ["up", *documented], (rule["alert"], metric)


@scenario("gate")
def the_overview_shows_dead_nodes_and_unknown_ages_but_no_cap_of_a_histogram() -> None:
    panels = {it["title"]: it for it in json.loads(DASHBOARD.read_text())["panels"]}
    series = {
        'up{job="j",instance="a"}': "1",
        'up{job="j",instance="b"}': "0",
        'pilgrimage_metrics_omitted{job="j",kind="queues"}': "67",
        'pilgrimage_metrics_omitted{job="j",kind="queue_run_times"}': "2407",
        'pilgrimage_queue_held_back{job="j",queue="known",cause="rate"}': "1",
        'pilgrimage_queue_oldest_due_seconds{job="j",queue="known"}': "9",
        'pilgrimage_queue_held_back{job="j",queue="unknown",cause="no_worker"}': "1",
    }

    def check(title: str, outer: str, value: float) -> dict[str, object]:
        query = panels[title]["targets"][0]["expr"].replace("$job", "j").replace("$queue", ".+")
        return {"expr": f"{outer}({query})", "exp_samples": [{"labels": "{}", "value": value}]}

    checks = [
        check("Nodes that respond", "sum", 0.5),
        check("Objects without metrics", "sum", 67),
        check("Queues that are held back", "count", 2),
    ]
    inputs = [{"series": name, "values": value} for name, value in series.items()]
    Path("panels.json").write_text(json.dumps({"tests": [{"interval": "1m", "input_series": inputs, "promql_expr_test": checks}]}))
    subprocess.run(["promtool", "test", "rules", "panels.json"], check=True)
