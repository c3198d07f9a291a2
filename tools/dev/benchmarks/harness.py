"""Shared by the benchmarks that compare several runs: clusters, options and saved results.

tools/dev/bench starts these benchmarks from the root of the source tree, and sets the environment.
"""
import argparse
import json
import os
import re
import shutil
import signal
import ssl
import statistics
import subprocess
import sys
import time
import urllib.request
from contextlib import suppress
from pathlib import Path

DIR = Path(os.environ["QUIPU_CLUSTER_DIR"]).resolve()
BASE_PORT = int(os.environ["QUIPU_BASE_PORT"])
PROGRAMS = Path(os.environ["B"]).resolve()
TIMEOUT_S = 120
BALANCE_S = 3.5     # the leaders of a new cluster move after three seconds
HTTP = urllib.request.build_opener(
    urllib.request.ProxyHandler({}),
    urllib.request.HTTPSHandler(context=ssl._create_unverified_context()))

signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))   # stops the servers


def log(message):
    print(f"bench: {message}", file=sys.stderr, flush=True)


def run(*command, **options):
    """Returns the output of a command, and exits if it fails."""
    result = subprocess.run(list(map(str, command)), stdout=subprocess.PIPE, text=True, **options)
    if result.returncode:
        sys.exit(f"{result.stdout}{result.stderr or ''}bench: {' '.join(result.args)} "
                 f"exited with status {result.returncode}")
    return result.stdout


def wait_until(condition, description, interval_s=0.02):
    end = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > end:
            sys.exit(f"bench: timed out waiting for {description}")
        time.sleep(interval_s)


def parse_report(text):
    """Returns the numeric fields of a report in the text format of quipu-bench."""
    return {name: float(value) for name, value in re.findall(r"^(\w+) +(-?[\d.]+)$", text, re.M)}


def join(values):
    return ",".join(map(str, values))


class Cluster:
    """A temporary Quipu cluster without quotas. Use it as a context manager.

    It is driven through tools/dev/bench.bash. If `tree` is the source tree of another commit, that
    commit's scripts and programs are used, since they know its names for settings and commands.
    Clusters that run at the same time need different values of `position`.
    """

    def __init__(self, settings="", nodes=3, workers=0, tree=None, position=0):
        self.dir = Path(f"{DIR}.cluster-{position}")
        self.port = BASE_PORT + 20 * position
        self.scheme = "https" if "gateway.tls_cert" in settings else "http"
        self.nodes, self.workers = range(1, nodes + 1), range(11, 11 + workers)
        self.tree = tree
        self.env = dict(os.environ, NAME="bench", B="build/release" if tree else str(PROGRAMS),
                        QUIPU_BENCH_DIR=str(self.dir), QUIPU_BENCH_PORT=str(self.port),
                        QUIPU_CLUSTER_SET=settings, QUIPU_CLUSTER_SIZE=str(nodes),
                        QUIPU_CLUSTER_WORKERS=str(workers))

    def __enter__(self):
        try:
            self.shell("cluster_new")
            time.sleep(BALANCE_S if len(self.nodes) > 1 else 0)
        except BaseException as error:
            self.__exit__(error)
            raise
        return self

    def __exit__(self, error, *_):
        for number in [*self.workers, *self.nodes]:
            with suppress(SystemExit):      # the process is not running
                self.shell("cluster", "kill", number)
        if error:
            log(f"data and logs are left in {self.dir}")
        else:
            shutil.rmtree(self.dir)

    def shell(self, *command, stderr=subprocess.PIPE):
        return run("bash", "-ec", '. tools/dev/bench.bash; "$@"; trap - EXIT', "-", *command,
                   cwd=self.tree, env=self.env, stderr=stderr)

    def bench(self, *arguments):
        return parse_report(self.shell("bench", *arguments, stderr=None))

    def pid(self, number):
        return int((self.dir / f"{number}/pid").read_text())

    def address(self, number):
        return f"127.0.0.1:{self.port + number}"

    def metrics(self, *names):
        """Returns the sum of each metric over the nodes."""
        text = "".join(HTTP.open(f"{self.scheme}://{self.address(n)}/metrics",
                                 timeout=TIMEOUT_S).read().decode() for n in self.nodes)
        return [sum(map(float, re.findall(rf"^(?:quipu_)?{re.escape(name)} (\S+)", text, re.M)
                        or sys.exit(f"bench: the nodes have no metric {name}"))) for name in names]

    def wait_for_stable_leaders(self):
        """Waits until the leader balancer has finished. Returns the number of elections so far."""
        counts = [None]

        def unchanged():
            counts.extend(self.metrics("raft_elections_total"))
            return counts[-1] == counts[-2]
        wait_until(unchanged, "the end of the elections", BALANCE_S)
        return counts[-1]

    def file_bytes(self, pattern):
        """Returns the size of the matching files in the data directory of node 1."""
        return sum(path.stat().st_size for path in (self.dir / "1/data").rglob(pattern))


def positive(text):
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def names_from(choices):
    """Returns an argparse type for a comma-separated list."""
    def names(text):
        if not set(text.split(",")) <= set(choices):
            raise argparse.ArgumentTypeError(f"choose from {', '.join(choices)}")
        return text.split(",")
    return names


def make_parser(name, description, **numbers):
    """Each keyword argument adds a numeric option, given as (default, help)."""
    parser = argparse.ArgumentParser(prog=f"tools/dev/bench {name} --", description=description,
                                     formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    for option, (default, text) in numbers.items():
        parser.add_argument("--" + option.replace("_", "-"), type=positive, default=default,
                            metavar="N", help=text)
    return parser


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
