"""Measures tiered storage on MinIO, with a minimum retention of ten years."""

import contextlib
import shutil
import subprocess
import sys
import time
from pathlib import Path

from bench.audit import count_records, publish_rate, steady_sends
from bench.common.cluster import Cluster
from bench.common.options import make_parser
from bench.common.results import Results, interleave, print_report
from bench.common.workspace import DIR, background, run
from support.host.bucket import Bucket
from support.host.minio import Minio
from support.waiting import until

# With these small sizes, disk usage reaches its steady state within minutes.
SETTINGS = ("shards.count=8 store.segment_size=8MiB retain.period=1s retain.rate=64MiB tier.age=1s "
            "journal.file_size=8MiB journal.max=128MiB journal.queue=16MiB")
# The directory shows the cost of tiering without that of a server on the same cores.
CASES = ["local", "directory", "minio"]
SOAK_RATE = 2000
SAMPLES = 10


def size_of(directory):
    return int(subprocess.run(["du", "-sb", directory], capture_output=True).stdout.split()[0])


@contextlib.contextmanager
def cluster_with(case, settings=""):
    """Yields a cluster, whose `bucket_dir` has MinIO's files."""
    directory = Path(f"{DIR}.minio")
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    minio = Minio(directory).start()
    try:
        location = Bucket(minio, directory).setting.replace("media.store", "tier.location")
        (directory / "plain").mkdir()
        locations = {"local": "", "directory": f"tier.location={directory / 'plain'}",
                     "minio": location.partition("&part_mib")[0]}
        with Cluster(f"{SETTINGS} {settings} {locations[case]}") as cluster:
            cluster.bucket_dir = directory / "data"
            cluster.ctl("retention", "minimum", "3650d")
            yield cluster
    finally:
        minio.stop()
        shutil.rmtree(directory)


def soak(options):
    minutes = make_parser("tier-soak", __doc__,
                          minutes=(30, "duration")).parse_args(options).minutes
    with cluster_with("minio") as cluster, background(
            *cluster.command("publish", "-q", "-n", 4096, "-b", 256, "--rate", SOAK_RATE,
                             "-t", 120 * minutes), stdout=subprocess.DEVNULL) as publisher:
        local, bucket = [], []
        for _ in range(SAMPLES):
            time.sleep(60 * minutes / SAMPLES)
            local.append(size_of(cluster.dir / "1/data/shards") >> 20)
            bucket.append(size_of(cluster.bucket_dir) >> 20)
        if publisher.poll() is not None:
            sys.exit("bench: the publisher has stopped")
        print_report("tier: soak", minutes=minutes, records=count_records(cluster.readers()),
                     shards_mib=local, state_mib=cluster.file_bytes("state.mdb") >> 20,
                     bucket_mib=bucket)


def wait_for_uploads(cluster):
    written = [None]

    def unchanged():
        written.extend(cluster.metrics("tier_written_bytes_total"))
        return written[-1] == written[-2]
    until(unchanged, "the end of the uploads", 600, 5)
    return written[-1]


def measure(case, seconds):
    with cluster_with(case, "audit.read_rate=0") as cluster:
        cluster.wait_for_stable_leaders()
        figures = {"acks": publish_rate(cluster, seconds)}
        [during] = cluster.metrics("tier_written_bytes_total")
        total = wait_for_uploads(cluster)
        figures["uploaded"] = round(100 * during / total) if total else 0
        readers = cluster.readers()
        begin = time.monotonic()
        run(*readers.replay, stdout=subprocess.DEVNULL)
        figures["replay"] = round(count_records(readers) / (time.monotonic() - begin))
        cluster.edit_config("read_rate = 0", "")
        cluster.restart_cold()
        cluster.wait_for_stable_leaders()
        with steady_sends(cluster, 10) as alone:
            pass
        with contextlib.ExitStack() as stack, steady_sends(cluster, 10) as beside:
            stack.enter_context(background(*readers.replay, stdout=subprocess.DEVNULL))
        return figures | {"p99": alone["ack_p99_us"], "replay_p99": beside["ack_p99_us"]}


def main(options):
    args = make_parser("tier", __doc__, seconds=(30, "duration of each run of publish"),
                       rounds=(3, "runs of each case")).parse_args(options)
    results = Results(f"{DIR}.tier.jsonl")
    for _, case in interleave(CASES, args.rounds):
        results.add(case=case, **measure(case, args.seconds))
    for case in CASES:
        print_report(f"tier: {case}", acks_per_s=results.median_and_range("acks", case=case),
                     uploaded_during_publish_percent=results.median("uploaded", case=case),
                     replay_records_per_s=results.median_and_range("replay", case=case),
                     ack_p99_us=results.median_and_range("p99", case=case),
                     ack_p99_with_replay_us=results.median_and_range("replay_p99", case=case))
