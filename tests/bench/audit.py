"""Measures the readers of the message log, their effect on senders, and the cost of signing."""

import collections
import contextlib
import json
import statistics
import subprocess
import sys
import time
from pathlib import Path

from bench.common.cluster import Cluster
from bench.common.options import make_parser
from bench.common.results import Results, interleave, parse_report, print_report
from bench.common.workspace import DIR, background, log, run, started
from support.api.device import Device, hex_id
from support.api.traffic import RestSender
from support.server import Admin

SEND_RATE = 1000
SHARDS = 64
SIGN_OFTEN = "50ms"
POLL_S = 0.02
PERSON_MESSAGES = 1000


@contextlib.contextmanager
def steady_sends(cluster, seconds):
    """Sends at SEND_RATE during the block. Yields a dict that has the report afterwards."""
    report = {}
    with started(*cluster.command("corpus", "-q", "--rate", SEND_RATE, "-m", SEND_RATE * seconds),
                 ready_file=cluster.dir / "begun", stdout=subprocess.PIPE) as sender:
        yield report
        report.update(parse_report(sender.communicate()[0]))
    if sender.returncode:
        sys.exit(f"bench: the run at {SEND_RATE} messages per second failed")


def peak_rss_mib(pid):
    """Returns 0 after the process has exited. Unlike getrusage(), this excludes the memory that
    the process had before exec()."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmHWM:"):
            return int(line.split()[1]) / 1024
    return 0


def read_rates(readers):
    run(*readers.replay, "--since=0s")     # waits for the checkpoints of the last records
    records = count_records(readers)
    figures = {"records": records}
    for name, command in ("replay", readers.replay), ("kcat", readers.kcat):
        begin, rss = time.monotonic(), 0
        process = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        while process.poll() is None:
            rss = max(rss, peak_rss_mib(process.pid))
            time.sleep(POLL_S)
        if process.returncode:
            sys.exit(f"bench: {command[0]} failed with status {process.returncode}")
        figures[f"{name}_records_per_s"] = round(records / (time.monotonic() - begin))
        figures[f"{name}_peak_rss_mib"] = round(rss, 1)
    return figures


def signing_delays(readers, seconds):
    """Each delay is an upper bound. It starts before the last poll that did not show the record,
    and ends after the first poll that shows its checkpoint."""
    unsigned = collections.defaultdict(collections.deque)    # per shard: (end, time)
    previous = time.monotonic()
    ends = [shard["end"] for shard in readers.shards()]
    deadline, delays = previous + seconds, []
    while previous < deadline or any(unsigned.values()):
        if previous > deadline + 30:
            sys.exit("bench: some records were not signed within 30 s")
        time.sleep(POLL_S)
        before, shards, after = time.monotonic(), readers.shards(), time.monotonic()
        for i, shard in enumerate(shards):
            if shard["end"] > ends[i] and before < deadline:
                unsigned[i].append((shard["end"], previous))
            while unsigned[i] and unsigned[i][0][0] <= shard["signed"]:
                delays.append(after - unsigned[i].popleft()[1])
            ends[i] = shard["end"]
        previous = before
    if not delays:
        sys.exit("bench: the log did not grow")
    return {"signed_after_p50_ms": round(1000 * statistics.median(delays)),
            "signed_after_max_ms": round(1000 * max(delays))}


def measure_latency(cluster, args, results):
    for _, case in interleave(["alone", "replay"], args.rounds):
        cluster.restart_cold()
        cluster.wait_for_stable_leaders()
        with contextlib.ExitStack() as stack:
            with steady_sends(cluster, args.seconds) as report:
                replay = case == "replay" and stack.enter_context(
                    background(*cluster.readers().replay, stdout=subprocess.DEVNULL))
            if replay and replay.poll():
                sys.exit("bench: the replay failed")
            if replay and replay.returncode == 0:
                log("the replay ended early; the log was too short")
        results.add(case=case, p99=report["ack_p99_us"])
    print_report("audit: cold replay at the default rate limit",
                 ack_p99_us=results.median_and_range("p99", case="alone"),
                 ack_p99_with_replay_us=results.median_and_range("p99", case="replay"))


def publish_rate(cluster, seconds):
    return cluster.bench("publish", "-q", "-n", 1024, "-b", 256, "-t", seconds)["acks_per_s"]


def measure_signing(args, results):
    """Throughput varies between runs by far more than signing costs. The cost is per checkpoint,
    so this signs far more often than once per second and shard, and scales the loss down."""
    for _, interval in interleave(["0", SIGN_OFTEN], args.rounds):
        # The interval is changed by a restart, because the first start waits for a checkpoint.
        with Cluster(f"audit.checkpoint_interval=1s shards.count={SHARDS}") as cluster:
            cluster.control("stop")
            cluster.edit_config("checkpoint_interval = 1s", f"checkpoint_interval = {interval}")
            cluster.control("start")
            cluster.wait_for_stable_leaders()
            [before] = cluster.metrics("audit_checkpoints_total")
            rate = publish_rate(cluster, args.seconds)
            [after] = cluster.metrics("audit_checkpoints_total")
        results.add(case=interval, rate=rate, checkpoints=(after - before) / args.seconds)
    loss = 1 - results.median("rate", case=SIGN_OFTEN) / results.median("rate", case="0")
    checkpoints = results.median("checkpoints", case=SIGN_OFTEN)
    print_report("audit: cost of signing",
                 unsigned_acks_per_s=results.median_and_range("rate", case="0"),
                 often_signed_acks_per_s=results.median_and_range("rate", case=SIGN_OFTEN),
                 checkpoints_per_s=round(checkpoints),
                 signing_cost_percent=round(100 * loss * SHARDS / checkpoints, 1))


class Person:
    """An account that exchanges messages with another one, through the first node."""

    def __init__(self, cluster):
        self.address = cluster.address(1)
        admin = Admin(cluster.dir / "1/data")
        devices = []
        for _ in range(2):
            account = admin("account-add")["id"]
            number = admin("device-add", account=account)["device"]
            devices.append(Device(account, number,
                                  admin("token", account=account, device=number)["token"]))
        self.account = hex_id(devices[0])
        self.senders = RestSender(self, *devices), RestSender(self, *reversed(devices))


def count_records(readers):
    return sum(shard["end"] - shard["start"] for shard in readers.shards())


def time_report(cluster, person):
    begin = time.monotonic()
    result = json.loads(run(cluster.programs / "quipu-audit", "report", person.account, "--json",
                            "--server", f"http://{person.address}", "--trust",
                            cluster.dir / "cluster.trust", "--credential",
                            cluster.dir / "auditor.credential", "--save", cluster.dir / "account"))
    if result["sent"] + result["received"] != PERSON_MESSAGES:
        sys.exit(f"bench: the report is wrong: {result['summary']}")
    return round(time.monotonic() - begin, 2)


def measure_report(args):
    """The person's messages are spread evenly over the log. The default rate limit applies."""
    with Cluster() as cluster:
        person, readers, sent = Person(cluster), cluster.readers(), 0
        with background(*cluster.command("publish", "-q", "-n", 1024, "-b", 256, "-t", 3600),
                        stdout=subprocess.DEVNULL) as publisher:
            while sent < PERSON_MESSAGES:
                if publisher.poll() is not None:
                    sys.exit("bench: the publisher has stopped")
                time.sleep(POLL_S)
                due = min(PERSON_MESSAGES * count_records(readers) // args.records, PERSON_MESSAGES)
                while sent < due:
                    person.senders[sent % 2].send()
                    sent += 1
        first, second = time_report(cluster, person), time_report(cluster, person)
        print_report("audit: report on one account", records=count_records(readers),
                     messages=sent, first_s=first, repeated_s=second,
                     bundle_kib=(cluster.dir / "account").stat().st_size // 1024)


def main(options):
    args = make_parser("audit", __doc__, seconds=(10, "duration of each run"),
                       rounds=(6, "runs of each case"),
                       records=(10_000_000, "size of the log for the report on one account")
                       ).parse_args(options)
    results = Results(f"{DIR}.audit.jsonl")
    with Cluster("audit.read_rate=0") as cluster:
        publish_rate(cluster, 2 * args.seconds)
        figures = read_rates(cluster.readers())
        with steady_sends(cluster, args.seconds):
            figures |= signing_delays(cluster.readers(), args.seconds)
        print_report("audit: readers without a rate limit", **figures)
        cluster.edit_config("read_rate = 0", "")
        measure_latency(cluster, args, results)
    measure_signing(args, results)
    measure_report(args)
