"""Settings, clients and quotas."""

import re

from confluent_kafka import Producer
from playwright.sync_api import Page, expect

from person import Person
from site_of import SCRIPT, Site


def test_settings_have_units_and_changed_ones_come_first(person: Person, page: Page, standalone: Site) -> None:
    standalone.milena("topics", "create", "orders", "--set", "retention.ms=1d", "--set", "segment.bytes=512MiB")
    person.open(standalone.url("#/topics/orders/settings"))
    rows = page.locator("main tbody tr")
    expect(rows.first).to_contain_text("retention.ms86400000 (1d)604800000 (7d)")
    expect(rows.nth(1)).to_contain_text("segment.bytes536870912 (512 MiB)1073741824 (1 GiB)")
    person.use("button", "Edit")
    person.type("Value", "36 hours")
    person.use("button", "Update config")
    person.sees("129600000 (1d 12h)")
    expect(rows.first.get_by_role("button")).to_be_focused()


def test_milenas_own_topic_config_can_be_edited(person: Person, page: Page, standalone: Site) -> None:
    standalone.milena("topics", "create", "orders", "--set", "milena.acks.mode=kafka")
    person.open(standalone.url("#/topics/orders/settings"))
    row = page.locator("main tbody tr").first
    expect(row).to_contain_text("milena.acks.modekafka")
    person.use("button", "Edit")
    person.type("Value", "durable")
    person.use("button", "Update config")
    expect(row).to_contain_text("milena.acks.modedurable")


def test_connected_clients_are_listed(person: Person, page: Page, standalone: Site) -> None:
    producer = Producer({"bootstrap.servers": standalone.broker.bootstrap, "client.id": SCRIPT})
    producer.produce("orders", "v")
    producer.flush()
    person.open(standalone.url())
    person.sees(" free of ")
    person.use("link", "Clients")
    person.sees(SCRIPT)
    row = page.locator("main tbody tr", has_text=SCRIPT).first
    expect(row).to_contain_text(re.compile(r"127\.0\.0\.1:\d+ANONYMOUS20\d\d-"))


def test_a_quota_is_set(person: Person, standalone: Site) -> None:
    person.open(standalone.url("#/clients/quotas"))
    person.use("button", "New quota")
    person.type("Entity", "user/alice")
    person.type("Value", "10 MiB/s")
    person.use("button", "Set quota")
    person.sees("10 MiB/s")
    assert standalone.milena("quotas").split()[3:] == ["user/alice", "producer_byte_rate", "10", "MiB/s"]


def test_quota_dialogs_store_only_what_was_meant(page: Page, standalone: Site) -> None:
    person, rows = Person(page, by_keyboard=False), page.locator("main tbody tr")
    person.open(standalone.url("#/clients/quotas"))
    person.use("button", "New quota")
    person.sees("per broker")
    for entity, value, error in [("user/a*", "1", "cannot be a pattern"), ("user/User:alice", " ", "must be a number")]:
        person.type("Entity", entity)
        person.type("Value", value)
        person.use("button", "Set quota")
        person.sees(error)
    person.type("Value", "1 MiB")
    person.use("button", "Set quota")
    person.use("button", "Edit")
    expect(page.get_by_label("Entity")).to_have_count(0)
    person.type("Value", "2 MiB")
    person.use("button", "Set quota")
    expect(rows).to_have_text([re.compile("user/alice.*2[.0]* MiB/s")])
    person.use("button", "Edit")
    page.get_by_label("Action").select_option("remove")
    person.use("button", "Set quota")
    person.sees("No quotas are configured")


def test_views_match_the_address_and_the_mode(page: Page, standalone: Site) -> None:
    standalone.create(["orders"])
    standalone.commit("billing", "orders", 0)
    person = Person(page, by_keyboard=False)
    person.open(standalone.url("#/groups?page=9"))
    person.sees("billing")
    person.use("link", "Topics")
    person.use("button", "New topic")
    page.go_back()
    expect(page.get_by_role("dialog")).to_be_hidden()
    for view, option in [("backups", "--object-storage"), ("access", "authorizer.class.name")]:
        person.open(standalone.url(f"#/{view}"))
        person.sees(option)


def test_read_only_console_says_how_to_allow_changes(page: Page, site: Site) -> None:
    for place, shown in {"topics": "Topics", "topics/orders": "Records", "groups/group-0001": "Partitions"}.items():
        page.goto(site.url(f"#/{place}"))
        expect(page.get_by_role("table", name=shown)).to_be_visible()
        expect(page.locator("main")).to_contain_text("milena.page.changes=true")
        expect(page.get_by_role("button", name=re.compile("New topic|Produce|Skip|Reset"))).to_have_count(0)


def test_topic_sizes_match_the_cli(page: Page, three: Site) -> None:
    three.milena("topics", "create", "sized", "--replicas", "3", "-p", "1")
    three.produce("sized", [("k", "x" * 100 * 1024)])
    page.goto(three.url("#/topics?search=sized"))
    expect(page.locator("td[data-label='Size']")).to_have_text("100 KiB")
    expect(page.locator("td[data-label='Disk usage']")).to_have_text("300 KiB")
    headings, row = three.milena("topics", "sized", "-o", "wide").splitlines()
    assert headings.split()[5:] == ["DISK", "USAGE", "SIZE"]
    assert row.split()[5:] == ["300", "KiB", "100", "KiB"]
    assert "100 KiB" in three.milena("topics", "describe", "sized")
    assert "DISK USAGE" in three.milena("log-dirs", "--by-topic", "--sort", "disk-usage")
    three.milena("topics", "create", "sized-once", "--replicas", "1", "-p", "1")
    three.produce("sized-once", [("k", "x" * 200 * 1024)])
    for column, largest in [("size", "sized-once"), ("disk-usage", "sized")]:
        assert three.milena("topics", "sized*", "-o", "wide", "--sort", column).splitlines()[1].split()[0] == largest
