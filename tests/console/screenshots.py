"""Screenshots of `towpath demo --console`: the README's picture, or every page in both themes and at both widths."""

import json
import os
import re
import subprocess
import sys

from browser import NARROW, TABS, WIDE, click, click_other, launch
from daemon import BINARY
from playwright.sync_api import Page, expect, sync_playwright

README_PICTURE = "docs/console.png"
WAIT_MS = 150_000


def save(page: Page, folder: str, name: str) -> None:
    for width, viewport in [("wide", WIDE), ("narrow", NARROW)]:
        for theme in ("light", "dark"):
            page.set_viewport_size(viewport)
            page.emulate_media(color_scheme=theme)
            page.screenshot(path=f"{folder}/{name}-{width}-{theme}.png", full_page=True)


def every_page(page: Page, console: str, folder: str) -> None:
    os.makedirs(folder, exist_ok=True)
    paths = ["", "/map", "/link", "/discovered?cluster=legacy&family=inventory", "/groups?group=ranker"]
    paths += ["/groups?group=search-ranker", *(f"/families/searches{tab}" for tab in TABS), "/families/experiments"]
    paths += ["/tables", "/brokers", "/history", "/evidence", "/evidence/experiments", "/estate-report"]
    paths += ["/evidence/experiments/report"]
    for path in paths:
        page.goto(console + path)
        save(page, folder, re.sub(r"\W+", "-", path).strip("-") or "estate")
    page.goto(f"{console}/families/searches")
    click_other(page, "Cut over the producers")
    expect(page.locator(".heading .badge")).not_to_have_text("in progress")
    save(page, folder, "blocked")
    page.goto(f"{console}/families/carts")
    click(page, "Migrate")
    save(page, folder, "migrate")
    page.goto(f"{console}/families/product-views")
    click_other(page, "Cut over the groups")
    expect(page.locator(".heading .badge")).to_have_text("passed")
    save(page, folder, "dry-run")
    click(page, "Cut over")
    expect(page.get_by_role("row", name="Wave 1")).to_contain_text("soaking")
    save(page, folder, "move-live")
    expect(page.locator(".heading .badge")).to_have_text("done")
    save(page, folder, "move-done")


def readme_picture(page: Page, console: str) -> None:
    page.goto(f"{console}/groups?group=view-analytics")
    click(page, "Cut over")
    click(page, "Cut over")
    expect(page.locator(".heading .badge")).to_have_text("done")
    page.set_viewport_size({"width": 1440, "height": 1320})
    page.goto(f"{console}/families/product-views")
    # The charts are full when their line begins near the left edge. The first samples may have no lag.
    expect(page.locator(".chart .line").first).to_have_attribute("d", re.compile(r"^M\d\d?,"))
    page.screenshot(path=README_PICTURE)


def main(destination: str) -> None:
    expect.set_options(timeout=WAIT_MS)
    with subprocess.Popen([BINARY, "demo", "--console", "--json"], stdout=subprocess.PIPE) as demo:
        try:
            assert demo.stdout
            console = json.loads(demo.stdout.readline())["console"]
            with sync_playwright() as playwright:
                page = launch(playwright).new_page(viewport=WIDE)
                page.goto(console)
                expect(page.get_by_role("row", name="experiments")).to_contain_text("Completed")
                if destination == "--readme":
                    readme_picture(page, console)
                else:
                    every_page(page, console, destination)
        finally:
            demo.terminate()


if __name__ == "__main__":
    main(sys.argv[1])
