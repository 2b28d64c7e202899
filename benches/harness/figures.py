"""The results of benches/compare, and the table that shows them. Start at `print_table`."""

import csv
import statistics
from pathlib import Path

# The values of one round by name and unit. A value is None if the server lacks the metric for it.
Figures = dict[tuple[str, str], float | None]


class Failure(Exception):
    """A case has no valid result, for example because a call failed or had a wrong result."""


def quotient(dividend: float | None, divisor: float | None) -> float | None:
    return None if dividend is None or not divisor else dividend / divisor


def formatted(value: float | None) -> str:
    if value is None:
        return "not reported"
    return f"{value:,.0f}" if abs(value) >= 1000 else f"{value:.4g}"


def print_table(results: dict[str, list[Figures]]) -> None:
    """Prints the medians of the rounds of each side, and their ratios to those of the first side."""
    first, *others = results
    columns = [*results, *(f"{side} / {first}" for side in others)]
    print("| figure | unit | " + " | ".join(columns) + " |")
    print("| --- | --- |" + " ---: |" * len(columns))
    for name in dict.fromkeys(name for rounds in results.values() for figures in rounds for name in figures):
        values = {side: [figures[name] for figures in rounds if name in figures] for side, rounds in results.items()}
        ratios = [quotient(median(values[side]), median(values[first])) for side in others]
        cells = [*name, *map(with_spread, values.values()), *("–" if ratio is None else f"{ratio:.2f}" for ratio in ratios)]
        print("| " + " | ".join(cells) + " |")


def save(results: dict[str, list[Figures]], file: Path) -> None:
    """Writes a row for each figure and side, with the value of each round."""
    with file.open("w", newline="", encoding="utf-8") as output:
        rows = csv.writer(output, lineterminator="\n")
        for side, rounds in results.items():
            for name in dict.fromkeys(name for figures in rounds for name in figures):
                values = [figures.get(name) for figures in rounds]
                if any(value is not None for value in values):
                    rows.writerow([*name, side, *("" if value is None else f"{value:.5g}" for value in values)])


def with_spread(values: list[float | None]) -> str:
    """The median, followed by the lowest and the highest value."""
    if not values:
        return "–"
    known = sorted({value for value in values if value is not None})
    spread = f" ({formatted(known[0])} to {formatted(known[-1])})" if len(known) > 1 else ""
    return formatted(median(values)) + spread


def median(values: list[float | None]) -> float | None:
    known = [value for value in values if value is not None]
    return statistics.median(known) if known else None
