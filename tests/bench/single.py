"""The benchmarks that only prepare a cluster for one command of quipu-bench or quipu-harness."""

import os
import sys
import time
from pathlib import Path

from bench.common.cluster import LIMITS, MANY_REGISTRATIONS, RESTART, Cluster
from bench.common.options import make_parser
from bench.common.results import print_report
from bench.common.workspace import BASE_PORT, DIR, run
from support import certs
from support.corpus import CORPUS_ARGS
from support.mocks.push_service import vapid_key, write_address_key
from support.testenv import BUILD

# The journals are small, so that a stopped node falls behind them and needs a snapshot.
CATCHUP_SETTINGS = "journal.file_size=16MiB journal.max=128MiB"
# With these small sizes, disk usage reaches its steady state within minutes.
SOAK_SETTINGS = ("retain.period=5s store.segment_size=1MiB checkpoint.applied_size=1MiB "
                 "journal.file_size=8MiB journal.max=128MiB journal.queue=16MiB")
PUSH_GRACE_MS = 2000


def command(*arguments, **cluster_options):
    """Returns the benchmark that runs one command on a new cluster."""
    def benchmark(options):
        with Cluster(**cluster_options) as cluster:
            cluster.show(*arguments, *options)
    return benchmark


failover = command("failover", *RESTART)
keys = command("keys", settings=MANY_REGISTRATIONS)
group_send = command("group-send", settings=MANY_REGISTRATIONS, nodes=1)
client = command("client", *CORPUS_ARGS, nodes=1)
soak = command("soak", "--ttl", 60, "--csv", f"{DIR}.soak.csv", "--plot", f"{DIR}.soak.svg",
               settings=SOAK_SETTINGS)


def sync(options):
    with Cluster() as cluster:
        arguments = ["sync", "--inbox-file", cluster.dir / "inbox"]
        cluster.show(*arguments, *options)
        for part in "stream", "page":
            cluster.restart_cold()
            cluster.show(*arguments, "--only", part, "--label", "cold", *options)


def group_open(options):
    """The history is written without limits. The device then opens it under the default ones."""
    with Cluster(nodes=1) as cluster:
        cluster.bench("group-open", "--only", "populate", *options)
        for name in LIMITS:
            section, key = name.split(".")
            cluster.edit_config(f"{key} = 0", f"# {section}.{key} has its default")
        cluster.control("stop")
        cluster.control("start")
        for _ in range(3):
            cluster.show("group-open", "--only", "open", *options)


def time_restart(cluster, mib):
    """Writes until node 1 has `mib` MiB of segments, and at least once, so that it has entries to
    replay. Then kills it. Returns the seconds until it is ready again, and the segments' bytes."""
    size = 0
    while size < mib << 20:
        cluster.bench("publish", "-q", "--bytes", 4096, "--seconds", 1)
        size = cluster.file_bytes("*.seg*")
    cluster.control("kill", 1)
    begin = time.monotonic()
    cluster.control("restart", 1)
    return time.monotonic() - begin, size


def restart(_options):
    with Cluster() as cluster:
        seconds, size = time_restart(cluster, 1024)
    print_report("restart after SIGKILL", segment_bytes=size, ready_after_ms=round(1000 * seconds))


def catchup(options):
    rate = os.environ.get("CATCHUP_RATE", 0)
    for shards, label in (16, "16 shards"), (1, "1 shard"):
        with Cluster(f"{CATCHUP_SETTINGS} snapshot.rate={rate} shards.count={shards}") as cluster:
            cluster.show("catchup", *RESTART, "--label", label, *options)


def media(options):
    run("tools/dev/setup", "bench")
    with Cluster(nodes=1) as cluster:
        cluster.show("media", *options)


def push(options):
    run("tools/dev/setup", "bench")
    directory, port = Path(f"{DIR}.push"), BASE_PORT + 90
    directory.mkdir(exist_ok=True)
    certs.ca(directory)
    certs.leaf(directory, "tls", "localhost", addresses=["127.0.0.1"])
    # APNs takes the same kind of key as Web Push.
    with Cluster(f"push.apns_key={vapid_key(directory)} push.apns_key_id=ABCDE12345 "
                 f"push.apns_team=TEAM123456 push.apns_url=https://127.0.0.1:{port} "
                 f"push.address_key={write_address_key(directory / 'address.key')} "
                 f"push.ca={directory}/ca.crt push.allow_private_hosts=yes "
                 f"push.grace={PUSH_GRACE_MS}ms", nodes=1) as cluster:
        cluster.show("push", "--tls-dir", directory, "--port", port, "--grace", PUSH_GRACE_MS,
                     *RESTART, *options, cluster.dir / "1/quipud.conf")


def web(options):
    """Measures the web app. It starts its own server, as the browser tests do."""
    parser = make_parser("web", web.__doc__, messages=(100_000, "size of the history"))
    parser.add_argument("--search-only", action="store_true",
                        help="stop after the history's transfer and the searches")
    args = parser.parse_args(options)
    run("tests/web/node_modules/.bin/playwright", "test", "-c", "tests/web/bench", stdout=None,
        env=dict(os.environ, QUIPU_BENCH_MESSAGES=str(args.messages), QUIPU_BUILD=str(BUILD),
                 QUIPU_BENCH_SEARCH_ONLY=str(int(args.search_only))))


def saturation(options):
    """Fails if a node mistakes overload for a fault. The TTL bounds the disk space."""
    with Cluster("retain.period=5s store.segment_size=8MiB") as cluster:
        cluster.ctl("retention", "ttl", "60s")
        before = cluster.wait_for_stable_leaders()
        report = cluster.bench("publish", "-q", "-n", 4096, "-b", 256, "-t", 600, *options)
        elections, failovers = cluster.metrics("raft_elections_total", "leadership_failovers_total")
        print_report("saturation", acks_per_s=report["acks_per_s"], ack_p99_us=report["ack_p99_us"],
                     elections=elections - before, failovers=failovers)
        if elections != before or failovers:
            sys.exit("bench: the load moved leaderships")
