"""The options of tasks, and the cases of `sdk/tasks.json`, which all clients share."""

import json

import pytest
from pilgrimage import AsyncClient, AsyncTasks, Client, Reject, Retry, Snooze, Tasks
from pilgrimage._task_rules import Rules, awaits_hook, on_unknown, raised_deliveries
from support import ROOT

CASES = json.loads((ROOT / "sdk/tasks.json").read_text())
VERDICTS = {"retry": Retry, "reject": Reject, "snooze": Snooze}


@pytest.fixture
def app():
    """Its client is closed, so any request would raise."""
    with Client("http://localhost") as client:
        pass
    return Tasks(client)


def nothing():
    pass


def test_the_defaults(app):
    rules = Rules("a", "q", {})
    ours = {"retries": rules.retries, "backoff_ms": rules.backoff * 1000, "max_backoff_ms": rules.max_backoff * 1000, "jitter": rules.jitter}
    assert ours | {"deadline_ms": app._deadline * 1000} == CASES["defaults"]


def test_names(app):
    assert [app.task(nothing, name=name).name for name in CASES["names"]["valid"]] == CASES["names"]["valid"]
    for name in CASES["names"]["invalid"]:
        with pytest.raises(ValueError, match="name must have"):
            app.task(name=name)(nothing)
    assert app.task(nothing).name == "nothing"
    with pytest.raises(ValueError, match="already has a task 'nothing', in module test_task_rules"):
        app.task(nothing)


@pytest.mark.parametrize("case", CASES["invalid_options"], ids=str)
def test_a_bad_option_fails_at_the_declaration(app, case):
    with pytest.raises((TypeError, ValueError), match=f"^{case['names']} must"):
        app.task(**case["options"])(nothing)


def test_other_mistakes_fail_early(app):
    task = app.task(nothing, name="known")
    for mistake, message in [
        (lambda: app.task(nothing, retry_on=[OSError]), "retry_on must be an exception class"),
        (lambda: app.task(nothing, max_retries=1), "no option 'max_retries'"),
        (lambda: app.task("mail"), r"name='mail'"),
        (lambda: app.task(lambda: (yield), name="a"), "not a generator"),
        (lambda: app.task(lambda day: None, name="a", cron="0 3 * * *"), "'day' needs a default"),
        (lambda: app.task(nothing, on_dead=nothing), "must take one argument"),
        (lambda: task.options(countdown=1), "no option 'countdown'"),
        (lambda: task.options(headers={"Task": "other"}), "cannot be set"),
        (lambda: task.options(key=17), "key must be str or bytes"),
        (lambda: task.options(deadline=0), "deadline must"),
        (lambda: task.options(idempotency_key=" "), "idempotency key"),
        (lambda: task.submit_many([17]), "tuple of arguments"),
        (lambda: app.work(queues=["other"]), r"which are \['default'\]"),
        (lambda: Tasks(AsyncClient("http://localhost")), "needs AsyncTasks"),
        (lambda: AsyncTasks(app.client), "needs Tasks"),
    ]:
        with pytest.raises((TypeError, ValueError), match=message):
            mistake()


@pytest.mark.parametrize("case", CASES["failures"], ids=str)
def test_the_verdict_on_a_failure(case):
    retry = Retry(case["retry_delay_ms"] / 1000 if "retry_delay_ms" in case else None, reason="out of paper")
    verdict = Rules("a", "q", case["options"]).on_failure(retry, case["failures"], case["random"])
    assert type(verdict) is VERDICTS[case["verdict"]]
    if isinstance(verdict, Retry):
        assert (verdict.delay * 1000, verdict.reason) == (case["delay_ms"], "out of paper")
    else:
        assert str(verdict) == "out of paper"


@pytest.mark.parametrize("case", CASES["unknown"], ids=str)
def test_the_verdict_on_an_unknown_task(case):
    verdict = on_unknown("new", case["attempt"], case["failures"])
    assert (type(verdict), verdict.delay and verdict.delay * 1000) == (VERDICTS[case["verdict"]], case.get("delay_ms"))


@pytest.mark.parametrize("case", CASES["letters_without_hook"], ids=str)
def test_a_letter_waits_for_a_hook_only_for_a_while(case):
    assert awaits_hook(case["headers"], case["attempt"]) is case["waits"]


@pytest.mark.parametrize("case", CASES["max_deliveries"], ids=str)
def test_max_deliveries_is_only_raised(case):
    assert raised_deliveries(case["retries"], case["current"]) == case["raised_to"]
