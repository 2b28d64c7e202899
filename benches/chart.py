"""Draws the chart of docs/reference/performance.md from a file of `benches/compare --save`: chart.py FIGURES.csv >CHART.svg"""

import csv
import statistics
import sys
from collections.abc import Iterator
from pathlib import Path

# The title of each figure in the chart.
PANELS = {
    "steps-256 rate": "Calls a second on loopback, with 256 in flight (more is better)",
    "slow-links: median under load": "Round trips of 70 ms that a call takes, at 200 calls a second (5 is the minimum)",
    "slow-syncs: median under load": "Syncs of 20 ms that a call takes, at 100 calls a second (5 is the minimum)",
}
# The name and the colour of each side.
SIDES = {"abide": ("Abide", "#2563eb"), "peer": ("Restate", "#9ca3af")}
WIDTH, PANEL_HEIGHT = 680, 96
BAR_LEFT, BAR_WIDTH_MAX = 80, 520


def main() -> None:
    rows = csv.reader(Path(sys.argv[1]).read_text(encoding="utf-8").splitlines())
    rounds = {(figure, side): [float(value) for value in values if value] for figure, _unit, side, *values in rows}
    height = PANEL_HEIGHT * len(PANELS) + 8
    print(f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" font-family="sans-serif" font-size="13">')
    print('<rect width="100%" height="100%" fill="white"/>')
    for number, (figure, title) in enumerate(PANELS.items()):
        print(*panel(number * PANEL_HEIGHT, title, {side: rounds[figure, side] for side in SIDES}), sep="\n")
    print("</svg>")


def panel(top: int, title: str, rounds: dict[str, list[float]]) -> Iterator[str]:
    """A bar for the median of each side, with a line from its lowest round to its highest."""
    scale = BAR_WIDTH_MAX / max(map(max, rounds.values()))
    yield f'<text x="16" y="{top + 26}" font-weight="bold">{title}</text>'
    for number, (side, values) in enumerate(rounds.items()):
        (name, colour), middle, median = SIDES[side], top + 48 + 26 * number, statistics.median(values)
        low, high = (round(BAR_LEFT + scale * value) for value in (min(values), max(values)))
        yield f'<text x="16" y="{middle + 5}">{name}</text>'
        yield f'<rect x="{BAR_LEFT}" y="{middle - 10}" width="{round(scale * median)}" height="20" fill="{colour}"/>'
        yield f'<path d="M{low} {middle}H{high}" stroke="black" stroke-width="2"/>'
        yield f'<text x="{high + 8}" y="{middle + 5}">{median:,.{0 if median >= 100 else 1}f}</text>'


if __name__ == "__main__":
    main()
