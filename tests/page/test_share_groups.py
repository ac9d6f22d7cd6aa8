"""In-flight records and dead letters of a share group, in the console and the CLI."""

import json

from harness import wait
from harness.share_groups import ShareGroup
from harness.shares import ACCEPT, REJECT, RELEASE, Member, Queue
from playwright.sync_api import Page, expect

from site_of import Site


def test_records_in_flight_and_dead_letters_are_shown_and_the_group_is_reset(page: Page, standalone: Site) -> None:
    queue = Queue(standalone.broker.bootstrap, "jobs")
    queue.create("dlq.jobs", errors_deadletterqueue_group_enable="true")
    queue.configure(errors_deadletterqueue_topic_name="dlq.jobs")
    queue.produce(3)
    standalone.milena("groups", "reset", "jobs", "--share", "--topic", "jobs", "--to", "beginning", "--yes")
    group, member = ShareGroup(queue), Member(queue)
    group.join(member.id, ["jobs"], 1)
    member.fetch()
    assert member.acknowledge((0, 2, ACCEPT, RELEASE, REJECT)) == 0
    assert member.fetch() == [(1, 1, 2)]

    def described() -> dict:
        [told] = json.loads(standalone.milena("groups", "describe", "jobs", "-o", "json"))
        return told["deadLetters"]["newest"] and told["progress"][0]["lag"] == 1 and told

    told = wait.until(described, "a dead letter")
    [letter] = told["deadLetters"]["newest"]
    assert (told["kind"], told["progress"][0]["committed"], letter["offset"]) == ("share", 1, 2)
    shown = [" ".join(line.split()) for line in standalone.milena("groups", "describe", "jobs").splitlines()]
    assert any(line.startswith("jobs 0 1 1 acquired 2") for line in shown), shown
    assert any(line.startswith("jobs 0 2 1 ") and line.endswith(letter["reason"]) for line in shown), shown
    assert ["jobs", "1"] in [line.split()[:3:2] for line in standalone.milena("groups").splitlines()]

    page.goto(standalone.url("#/groups/jobs"))
    expect(page.get_by_role("table", name="Records in flight")).to_contain_text("jobs-0: 1acquired2")
    expect(page.get_by_role("table", name="Dead letters")).to_contain_text(letter["reason"])

    member.hang_up()
    group.beat(member.id, -1)
    standalone.milena("groups", "reset", "jobs", "--to", "end", "--yes")
    assert group.offsets_and_lag() == {("jobs", 0): (3, 0)}
    page.get_by_role("button", name="Reset offsets").click()
    page.get_by_label("Mode").select_option("Execute")
    page.get_by_role("button", name="Continue").click()
    wait.until(lambda: group.offsets_and_lag() == {("jobs", 0): (0, 3)}, "the reset")
    standalone.milena("groups", "delete", "jobs", "--yes")
    assert group.describe()["ErrorCode"] == 69
