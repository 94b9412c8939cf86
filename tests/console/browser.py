"""Chromium, and what every page of the console must satisfy."""

import os
import shutil
import sys

from playwright.sync_api import Browser, Page, Playwright

WIDE = {"width": 1440, "height": 900}
NARROW = {"width": 400, "height": 800}
TABS = [
    "",
    "/groups",
    "/producers",
    "/topics",
    "/gates",
    "/differences",
    "/offsets",
    "/scorecard",
    "/plan",
    "/recovery",
]


def launch(playwright: Playwright) -> Browser:
    path = shutil.which("chromium") or sys.exit("chromium is not on PATH; fix: sudo apt-get install chromium")
    return playwright.chromium.launch(executable_path=path, args=["--disable-gpu", "--disable-quic"])


def click(page: Page, button: str) -> None:
    """Clicks a button, and waits for the page that it leads to."""
    with page.expect_navigation():
        page.get_by_role("button", name=button, exact=True).click()


def follow(page: Page, link: str) -> None:
    with page.expect_navigation():
        page.get_by_role("link", name=link, exact=True).first.click()


def faults(page: Page) -> list[str]:
    """The serious findings of axe-core, and whether the page is wider than the window."""
    with open(os.environ["TOWPATH_AXE"]) as file:
        page.evaluate(f"() => {{ if (!window.axe) {{ {file.read()} }} }}")
    found = page.evaluate("axe.run({ resultTypes: ['violations'], preload: false }).then((it) => it.violations)")
    serious = [f"{it['id']}: {it['nodes'][0]['html']}" for it in found if it["impact"] in ("serious", "critical")]
    overflow = page.evaluate("document.documentElement.scrollWidth - innerWidth")
    return serious + [f"{overflow} px too wide"] * (overflow > 0)
