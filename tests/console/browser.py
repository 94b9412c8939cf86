"""Chromium, and what every page of the console must satisfy."""

import os
import shutil
import sys

from playwright.sync_api import Browser, Page, Playwright

WIDE = {"width": 1440, "height": 900}
LAPTOP = {"width": 1360, "height": 900}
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


# Runs of letters and digits that take two lines. A name of over 16 characters without a hyphen may break.
BROKEN_WORDS = r"""() => {
  const broken = [], walker = document.createTreeWalker(document.querySelector("main"), NodeFilter.SHOW_TEXT);
  for (let node; (node = walker.nextNode()); ) {
    if (node.parentElement.closest("pre, textarea, svg, .hidden")) continue;
    for (const word of node.data.matchAll(/[^\s-]+/g)) {
      for (const run of word[0].length > 16 ? [] : word[0].matchAll(/[\p{L}\d]+(?:[.,]\d+)*/gu)) {
        const range = new Range();
        range.setStart(node, word.index + run.index);
        range.setEnd(node, word.index + run.index + run[0].length);
        if (new Set([...range.getClientRects()].map((it) => Math.round(it.top))).size > 1) broken.push(run[0]);
      }
    }
  }
  return broken;
}"""


def launch(playwright: Playwright) -> Browser:
    path = shutil.which("chromium") or sys.exit("chromium is not on PATH; fix: sudo apt-get install chromium")
    return playwright.chromium.launch(executable_path=path, args=["--disable-gpu", "--disable-quic"])


def click(page: Page, button: str) -> None:
    """Clicks a button, and waits for the page that it leads to."""
    with page.expect_navigation():
        page.get_by_role("button", name=button, exact=True).click()


def click_other(page: Page, button: str) -> None:
    """Clicks one of a family's folded commands."""
    unfold(page)
    click(page, button)


def unfold(page: Page) -> None:
    page.get_by_role("heading", name="Other commands").click()


def follow(page: Page, link: str) -> None:
    with page.expect_navigation():
        page.get_by_role("link", name=link, exact=True).first.click()


def faults(page: Page) -> list[str]:
    """The serious findings of axe-core, broken words, and whether the page is wider than the window."""
    with open(os.environ["TOWPATH_AXE"]) as file:
        page.evaluate(f"() => {{ if (!window.axe) {{ {file.read()} }} }}")
    found = page.evaluate("axe.run({ resultTypes: ['violations'], preload: false }).then((it) => it.violations)")
    serious = [f"{it['id']}: {it['nodes'][0]['html']}" for it in found if it["impact"] in ("serious", "critical")]
    overflow = page.evaluate("document.documentElement.scrollWidth - innerWidth")
    broken = [f"a line breaks inside {word}" for word in page.evaluate(BROKEN_WORDS)]
    return serious + broken + [f"{overflow} px too wide"] * (overflow > 0)
