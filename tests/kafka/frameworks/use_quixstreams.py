"""Runs Quix Streams applications with their default settings: state, changelog topics, repartitioning and windows."""

import json
import tempfile
import time
from collections.abc import Callable
from typing import Any

from common import (
    BOOTSTRAP,
    TIMEOUT,
    Record,
    equal,
    http,
    main,
    new_topic,
    page,
    produce,
    unique,
)
from quixstreams import Application, State
from quixstreams.dataframe import StreamingDataFrame
from quixstreams.dataframe.windows import Sum

SHOPS = [f"shop-{number}" for number in range(6)]


def sell(topic: str, amounts: range, timestamp: int = 0) -> None:
    """Each shop sells for each amount."""
    sales = [(shop, {"amount": amount, "size": "small" if amount < 5 else "large"}) for amount in amounts for shop in SHOPS]
    produce(topic, [Record(shop.encode(), json.dumps(sale).encode(), timestamp=timestamp) for shop, sale in sales])


def run(group: str, source: str, sink: str, pipeline: Callable[[StreamingDataFrame], StreamingDataFrame], outputs: int) -> None:
    """Runs an instance with an empty disk, so any earlier state must come from the changelog."""
    with tempfile.TemporaryDirectory() as state_dir:
        app = Application(BOOTSTRAP, consumer_group=group, auto_offset_reset="earliest", state_dir=state_dir, loglevel="WARNING")
        pipeline(app.dataframe(app.topic(source))).to_topic(app.topic(sink))
        equal(len(app.run(count=outputs, timeout=TIMEOUT)), outputs)


def add(sale: Any, state: State) -> Any:
    state.set("total", state.get("total", 0) + sale["amount"])
    return {"total": state.get("total")}


def results(topic: str) -> list[tuple[str, Any]]:
    return [(record["key"], json.loads(record["value"])) for record in page(topic)]


def state_is_restored_from_its_changelog() -> None:
    group, sales, totals = unique("quix"), new_topic("sales", 3), unique("totals")
    for amounts in (range(10), range(10, 20)):
        sell(sales, amounts)
        run(group, sales, totals, lambda frame: frame.apply(add, stateful=True), 60)
        equal(dict(results(totals)), {shop: {"total": sum(range(amounts.stop))} for shop in SHOPS})
        equal(http("GET", f"/v1/groups/{group}/lag?topics={sales}")["lag"], 0)
    equal(len(page(totals)), 120)
    changelog = http("GET", f"/v1/topics/changelog__{group}--{sales}--default")
    equal(changelog["cleanup"], "compact")


def group_by_goes_through_a_repartition_topic() -> None:
    group, sales, totals = unique("quix"), new_topic("sales", 3), unique("totals")
    sell(sales, range(10))
    run(group, sales, totals, lambda frame: frame.group_by("size").apply(add, stateful=True), 60)
    equal(dict(results(totals)), {"small": {"total": 60}, "large": {"total": 210}})


def a_window_stays_open_across_a_restart() -> None:
    group, sales, totals = unique("quix"), new_topic("sales", 3), unique("totals")

    def per_minute(frame: StreamingDataFrame) -> StreamingDataFrame:
        return frame.tumbling_window(60_000).agg(total=Sum("amount")).current()

    start = int(time.time()) // 60 * 60_000
    for offset, total in ((0, 45), (59_999, 90), (60_000, 45)):
        sell(sales, range(10), start + offset)
        run(group, sales, totals, per_minute, 60)
        equal({shop: window["total"] for shop, window in results(totals)}, dict.fromkeys(SHOPS, total))


main(state_is_restored_from_its_changelog, group_by_goes_through_a_repartition_topic, a_window_stays_open_across_a_restart)
