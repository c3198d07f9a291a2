"""Orders the runs of a benchmark, and saves and prints their results."""

import json
import re
import statistics
from pathlib import Path

from bench.common.workspace import log


def parse_report(text):
    """Returns the numeric fields of a report in the text format of quipu-bench."""
    return {name: float(value) for name, value in re.findall(r"^(\w+) +(-?[\d.]+)$", text, re.M)}


def print_report(title, **figures):
    """Prints figures in the text format of quipu-bench."""
    for name, value in {"bench": title, **figures}.items():
        print(f"{name:28} {value}")
    print()


def interleave(items, rounds):
    """Yields (round, item). The order alternates, so that a drift affects all items equally."""
    for number in range(1, rounds + 1):
        for item in items if number % 2 else items[::-1]:
            log(f"round {number} of {rounds}: {item}")
            yield number, item


class Results:
    """One row per run, saved at once as a line of JSON so that an interruption loses nothing."""

    def __init__(self, path, keep=False):
        self.path = Path(path)
        if not keep:
            self.path.write_text("")
        self.rows = [json.loads(line) for line in self.path.read_text().splitlines()]
        log(f"the raw results are in {path}")

    def add(self, **row):
        self.rows.append(row)
        with self.path.open("a") as file:
            print(json.dumps(row), file=file)

    def values(self, field, **match):
        return [row[field] for row in self.rows if field in row and match.items() <= row.items()]

    def distinct(self, field, **match):
        return list(dict.fromkeys(self.values(field, **match)))

    def median(self, field, **match):
        return statistics.median(self.values(field, **match))

    def median_and_range(self, field, **match):
        values = self.values(field, **match)
        return "{} ({} to {})".format(*(rounded(f(values)) for f in (statistics.median, min, max)))


def rounded(value):
    """Formats a number with three significant digits."""
    return f"{float(f'{value:.3g}'):,.12g}"


def print_table(headers, rows):
    """Prints a Markdown table."""
    print("\n| " + " | ".join(headers) + " |\n|" + "---|" * len(headers))
    for row in rows:
        print("| " + " | ".join(c if isinstance(c, str) else rounded(c) for c in row) + " |")
