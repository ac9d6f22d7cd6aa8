"""The tasks of a Streams group, in the console and the CLI."""

import json

from harness.streams_groups import StreamsGroup, subtopology
from playwright.sync_api import Page, expect

from site_of import Site


def test_missing_topics_and_tasks_are_shown_and_the_group_is_reset(page: Page, standalone: Site) -> None:
    group = StreamsGroup(standalone.broker.bootstrap, "counter", subtopology(sources=["wide", "narrow"]))
    group.configure(streams_initial_rebalance_delay_ms=0, streams_assignment_interval_ms=0)
    group.create_topics(wide=2)
    group.join("a")
    missing = "No task is assigned until these topics exist: narrow"
    assert missing in standalone.milena("groups", "describe", "counter")
    page.goto(standalone.url("#/groups/counter"))
    expect(page.get_by_text(missing)).to_be_visible()

    group.create_topics(narrow=1)
    group.await_tasks("a", 2)
    assert group.commit("wide", 1, "a", group.told["a"]["MemberEpoch"], offset=5) == 0
    [told] = json.loads(standalone.milena("groups", "describe", "counter", "-o", "json"))
    read = [(at["topic"], at["partition"], at["committed"], at["client"]) for at in told["progress"]]
    assert read == [("narrow", 0, None, "tests"), ("wide", 0, None, "tests"), ("wide", 1, 5, "tests")]
    shown = [" ".join(line.split()) for line in standalone.milena("groups", "describe", "counter").splitlines()]
    assert {"State: Stable (streams, sticky)", "0_1 narrow,wide tests - -"} <= set(shown), shown
    expect(page.get_by_role("table", name="Tasks")).to_contain_text("0_1narrow, widetests")

    group.send("a", -1)
    standalone.milena("groups", "reset", "counter", "--to", "beginning", "--yes")
    assert group.committed("wide", 1) == 0
    standalone.milena("groups", "delete", "counter", "--yes")
    assert group.describe()["ErrorCode"] == 69
