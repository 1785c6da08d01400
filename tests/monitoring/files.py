"""What can be checked without a node."""

import re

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
