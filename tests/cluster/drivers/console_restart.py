"""Finds a failed connector's error in the web console and restarts it: `console_restart.py URL CONNECTOR ERROR`."""
import shutil
import sys

from playwright.sync_api import expect, sync_playwright

url, connector, error = sys.argv[1:]
expect.set_options(timeout=300_000)
with sync_playwright() as playwright:
    only_localhost = ["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost", "--disable-background-networking"]
    page = playwright.chromium.launch(executable_path=shutil.which("chromium-headless-shell"), args=only_localhost).new_page()
    page.goto(url)
    page.get_by_role("link", name="Connectors").click()
    section = page.get_by_role("region", name=connector)
    expect(section.locator("p.bad")).to_contain_text(error)
    section.get_by_role("button", name="Restart").click()
    page.get_by_role("button", name="Restart connector").click()
    expect(section.get_by_role("table")).to_contain_text("RUNNING")
