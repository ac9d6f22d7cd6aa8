"""Tailing, searching, copying, resending and exporting records in the web console."""

import csv
import json

from playwright.sync_api import Page, expect

from person import Person
from site_of import LONG_AGO, Site


def test_follow_pauses_on_hover_or_focus(person: Person, page: Page, standalone: Site) -> None:
    standalone.create(["orders"])
    standalone.produce("orders", [("k", "aimed at")])
    person.open(standalone.url("#/topics/orders"))
    person.use("link", "Follow")
    person.sees("following")
    first = page.get_by_role("table", name="Records").locator("tbody tr").first
    target = first.get_by_role("link") if person.by_keyboard else first.get_by_role("cell").last
    person.tab_to(target) if person.by_keyboard else target.hover()
    place = first.bounding_box()
    person.sees("paused")
    standalone.produce("orders", [("k", "newer")])
    # Force a complete refresh after the new record was produced. The paused list must not move.
    page.evaluate("dispatchEvent(new Event('milena-changed'))")
    expect(page.locator("body.busy")).to_have_count(0)
    assert first.bounding_box() == place
    person.activate(target)
    expect(page.locator("tr.opened")).to_contain_text("aimed at")
    page.keyboard.press("Escape")
    expect(page.locator("tr.opened")).to_have_count(0)
    page.keyboard.press("Escape")
    page.mouse.move(0, 0)
    expect(first).to_contain_text("newer")


def test_a_record_is_copied_and_sent_again(person: Person, page: Page, standalone: Site) -> None:
    standalone.create(["orders"], partitions=3)
    trace = "at frame " * 300 + "the end"
    headers = [("trace", trace), ("raw", b"\xff")]
    standalone.produce("orders", [("k", '{"city":"Köln"}')], partition=1, headers=headers, timestamp=LONG_AGO)
    person.open(standalone.url("#/topics/orders"))
    person.sees("Times in Europe/Berlin")
    person.sees("2020-03-01 15:30:00.000")
    person.use("link", "0")
    person.sees(trace)
    person.use("button", "Copy value")
    person.sees("Copied")
    assert page.evaluate("navigator.clipboard.readText()") == '{"city":"Köln"}'
    person.use("button", "Resend")
    person.use("button", "Send")
    person.sees("Written to partition 1 at offset 1")
    page.keyboard.press("Escape")
    expect(page.get_by_role("button", name="Resend")).to_be_focused()
    old, new = standalone.records("orders")
    assert new == {**old, "offset": 1, "timestamp": new["timestamp"]}


def test_what_the_list_shows_is_exported_in_full(person: Person, page: Page, standalone: Site) -> None:
    standalone.create(["orders"])
    long = 'a,"b"\n' * 1000
    standalone.produce("orders", [("hit", "=1+1"), ("other", "x"), ("hit", long), ("@hit", b"\xff")])
    person.open(standalone.url("#/topics/orders?key=hit&from=oldest"))
    with page.expect_download() as download:
        person.use("button", "Export JSON")
    exported = [json.loads(line) for line in download.value.path().read_text().splitlines()]
    assert exported == [record for record in standalone.records("orders") if record["key"] != "other"]
    with page.expect_download() as download:
        person.use("button", "Export CSV")
    with download.value.path().open(encoding="utf-8-sig", newline="") as sheet:
        cells = [(row["key"], row["value"]) for row in csv.DictReader(sheet)]
    assert cells == [("hit", "'=1+1"), ("hit", long), ("'@hit", "base64:/w==")]


def test_export_says_that_it_has_only_one_page(page: Page, standalone: Site) -> None:
    standalone.create(["orders"])
    standalone.produce("orders", [("k", "v")] * 51)
    page.goto(standalone.url("#/topics/orders"))
    page.get_by_role("button", name="Export JSON").click()
    expect(page.locator("#notice")).to_contain_text("only the 50 records on this page")


def test_a_partition_is_in_the_order_of_its_offsets(page: Page, standalone: Site) -> None:
    standalone.create(["orders"])
    for late in [5, 1, 9, 3]:
        standalone.produce("orders", [("k", "v")], timestamp=LONG_AGO + late)
    page.goto(standalone.url("#/topics/orders"))
    expect(page.locator("main tbody a")).to_have_text(["3", "2", "1", "0"])
    page.get_by_label("Show").select_option("time")
    expect(page.locator("main tbody a")).to_have_text(["0", "1", "2", "3"])


def test_a_search_says_how_far_it_got_and_can_continue(person: Person, page: Page, standalone: Site) -> None:
    standalone.create(["orders"])
    standalone.produce("orders", [("k", "needle")], timestamp=LONG_AGO - 60_000)
    standalone.produce("orders", [("k", "hay")] * 60_000, timestamp=LONG_AGO)
    person.open(standalone.url("#/topics/orders"))
    person.type("Value contains", "needle")
    person.use("button", "Show")
    person.sees("records, back to 2020-03-01 15:30:00 (Europe/Berlin).")
    person.use("link", "Continue search")
    expect(page.locator("main tbody")).to_contain_text("needle")
    person.sees("back to the oldest record at 2020-03-01 15:29:00")
