"""How fast the console renders a large estate, and what open tabs cost the clusters: tests/bench/run-sizes console."""

import statistics
import tempfile
import time

from sizes import Estate, Size, binaries, get, line

# 1,050 groups and 10,010 partitions.
SIZE = Size("console", families=70, groups=15, partitions=143)
FAMILY = "/console/families/family-0"
PAGES = [
    "/console",
    "/console?families=group-69-14",
    "/console/map",
    "/console/history",
    "/console/evidence/family-0",
    "/console/groups?group=group-0-0",
    *(FAMILY + tab for tab in ["", "/groups", "/topics", "/differences", "/scorecard", "/plan"]),
]
ROUNDS = 7
# Longer than the console shares its snapshot of the estate, so that each round computes it.
BETWEEN_ROUNDS_S = 1.1
TABS_S = 15


def render_ms(estate: Estate, path: str) -> float:
    began = time.monotonic()
    get(estate.service.port, path)
    return 1000 * (time.monotonic() - began)


def requests_per_s(estate: Estate, pages: list[str]) -> float:
    """The requests that the brokers receive while each page is open in a tab."""
    began, before = time.monotonic(), estate.requests()
    while time.monotonic() - began < TABS_S:
        for path in pages:
            render_ms(estate, path)
        time.sleep(1)
    return (estate.requests() - before) / (time.monotonic() - began)


def main() -> None:
    [(_, binary)] = binaries()
    with tempfile.TemporaryDirectory(prefix="towpath-console-") as folder:
        estate = Estate(binary, folder, {"discovery": {"clusters": ["source"], "interval_ms": 60_000}})
        try:
            estate.fill(SIZE)
            linked, refused = estate.link(SIZE)
            assert linked == SIZE.families and estate.wait_until_equal(linked), refused
            took: dict[str, list[float]] = {path: [] for path in PAGES}
            for _ in range(ROUNDS):
                time.sleep(BETWEEN_ROUNDS_S)
                for path in PAGES:
                    took[path].append(render_ms(estate, path))
            line(["page", "median ms", "least", "most"])
            line(["---"] * 4)
            for path, times in took.items():
                line([path, *(f"{pick(times):.0f}" for pick in (statistics.median, min, max))])
            without, with_tabs = requests_per_s(estate, []), requests_per_s(estate, PAGES)
            print(
                f"\nRequests per second to both brokers: {without:.0f} without tabs, {with_tabs:.0f} with {len(PAGES)}."
            )
        finally:
            estate.close()


if __name__ == "__main__":
    main()
