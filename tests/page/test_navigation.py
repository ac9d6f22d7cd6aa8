"""Shortcuts, focus, back navigation, and forms on a phone."""

import pytest
from playwright.sync_api import Page, expect

from person import Person
from site_of import Site


@pytest.mark.parametrize("width", [1400, 390])
def test_slash_searches_and_enter_and_arrows_reach_the_hits(page: Page, standalone: Site, width: int) -> None:
    standalone.create(["audit", "orders", "orders-eu"])
    standalone.produce("orders", [("k", "needle"), ("k", "hay")])
    page.set_viewport_size({"width": width, "height": 800})
    page.goto(standalone.url())
    expect(page.get_by_role("heading", level=1)).to_have_text("Cluster is healthy")
    page.keyboard.press("/")
    expect(page.get_by_label("Search topics")).to_be_focused()
    page.keyboard.type("ord")
    for key, name in [("Enter", "orders"), ("ArrowDown", "orders-eu"), ("ArrowUp", "orders")]:
        page.keyboard.press(key)
        expect(page.locator(":focus")).to_have_text(name)
    page.keyboard.press("Enter")
    expect(page.get_by_role("table", name="Records")).to_be_visible()
    page.keyboard.type("/needle")
    for key, opened in [("ArrowDown", 0), ("Enter", 1), ("Escape", 0)]:
        page.keyboard.press(key)
        expect(page.locator("tr.opened")).to_have_count(opened)
        expect(page.locator(":focus")).to_have_text("0")
    page.get_by_role("link", name="Configuration").press("Enter")
    expect(page.get_by_role("table", name="Configuration")).to_be_visible()
    expect(page.locator(":focus")).to_have_text("Configuration")


def test_focus_stays_on_a_row_that_moves(page: Page, standalone: Site) -> None:
    standalone.create(["orders"])
    standalone.produce("orders", [("k", "v")] * 3)
    standalone.commit("one", "orders", 1)
    standalone.commit("other", "orders", 2)
    page.goto(standalone.url("#/groups"))
    page.get_by_role("link", name="other").focus()
    standalone.commit("other", "orders", 0)
    expect(page.locator("main tbody a")).to_have_text(["other", "one"])
    expect(page.locator(":focus")).to_have_text("other")


def test_a_list_keeps_its_place(person: Person, page: Page, site: Site) -> None:
    person.open(site.url("#/topics?search=tenant-01&page=2"))
    link = page.get_by_role("link", name="tenant-01140.events")
    link.focus()
    scrolled = page.evaluate("scrollY")
    assert scrolled > 0
    for come_back in [page.go_back, lambda: person.use("link", "Topics /")]:
        person.activate(link)
        person.sees("There are no records here")
        come_back()
        expect(link).to_be_focused()
        assert page.evaluate("scrollY") == scrolled


def test_forms_for_records_fit_a_phone(page: Page, standalone: Site) -> None:
    standalone.create(["orders"])
    page.set_viewport_size({"width": 390, "height": 800})
    page.goto(standalone.url("#/topics/orders?from=time"))
    page.get_by_role("button", name="Produce").click()
    overflowing = """(fields) => fields.filter((it) =>
        it.getBoundingClientRect().right > it.form.getBoundingClientRect().right + 1).map((it) => it.name)"""
    assert page.locator("input, select, textarea").evaluate_all(overflowing) == []
