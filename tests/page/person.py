"""Simulates a mouse or keyboard user, and counts the steps that a task takes."""

import time
from dataclasses import dataclass

import pytest
from playwright.sync_api import Locator, Page, expect

# JavaScript that returns the key that moves the focus toward an element, or null if the element has the
# focus.
KEY_TOWARDS = """(target) => target === document.activeElement ? null
    : document.activeElement.compareDocumentPosition(target) & Node.DOCUMENT_POSITION_FOLLOWING ? "Tab" : "Shift+Tab"
"""


@dataclass
class Person:
    page: Page
    by_keyboard: bool
    steps: int = 0
    tabs: int = 0
    began: float = 0

    def open(self, url: str) -> None:
        self.began = self.began or time.monotonic()
        self.page.goto(url)

    def use(self, role: str, name: str) -> None:
        """Activates the first element with this ARIA role (link or button) and name."""
        self.activate(self.page.get_by_role(role, name=name, exact=True).first)

    def activate(self, target: Locator) -> None:
        self.steps += 1
        if self.by_keyboard:
            self.tab_to(target)
            self.page.keyboard.press("Enter")
        else:
            self.expect_within_window(target)
            target.click()

    def type(self, label: str, text: str) -> None:
        self.steps += 1
        field = self.page.get_by_label(label, exact=True).filter(visible=True)
        self.expect_within_window(field)
        self.tab_to(field) if self.by_keyboard else field.click()
        self.page.keyboard.press("ControlOrMeta+a")
        self.page.keyboard.insert_text(text)

    def confirm(self, action: str, topic: str | None = None) -> None:
        """Confirms a deletion in the open dialog."""
        if topic is not None:
            self.type("Type the topic's name to confirm", topic)
        self.activate(self.page.get_by_role("dialog").get_by_role("button", name=action))

    def tab_to(self, target: Locator) -> None:
        for _ in range(60):
            if not (key := target.evaluate(KEY_TOWARDS)):
                return
            self.page.keyboard.press(key)
            self.tabs += 1
        pytest.fail(f"Tab does not lead to {target}")

    def sees(self, text: str) -> None:
        self.expect_within_window(self.page.get_by_text(text).locator("visible=true").first)

    def expect_within_window(self, target: Locator) -> None:
        """Asserts that the target is visible without horizontal scrolling."""
        expect(target).to_be_visible()
        assert target.evaluate("(it) => it.getBoundingClientRect().right <= innerWidth"), target

    def effort(self) -> str:
        return f"{self.steps} steps, {self.tabs} tabs, {time.monotonic() - self.began:.1f} s"
