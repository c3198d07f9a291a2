"""Sends generated messages, or those of CORPUS, through three nodes and verifies their delivery.
Without --encrypted, quipu-audit replay and kcat must then each return exactly those messages.
Further options, such as --rate N or --json, are passed to `quipu-harness corpus`."""

import random
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from bench.common.cluster import GATEWAY, MANY_REGISTRATIONS, PEER, Cluster
from bench.common.options import make_parser
from bench.common.results import parse_report
from bench.common.workspace import PROGRAMS, TIMEOUT_S, join, log, run, started
from support.corpus import CORPUS_ARGS
from support.server import Admin
from support.waiting import until

# These rates, in messages per second, make the run last long enough for the faults to hit it.
KILL_RATE, BLACKOUT_RATE, SPLIT_RATE = 1500, 4000, 400
BLACKOUT_AFTER_S = 6
SPLIT_ATTEMPTS = 5
CONTROL_MESSAGES = 500
PLACES = ["in_files", "unpacked", "in_memory", "on_the_wire"]


class PlaintextSearch:
    """Searches the servers for the texts of the messages that the options `messages` select."""

    def __init__(self, cluster, messages):
        self.cluster, self.messages = cluster, messages

    def command(self, name, *options):
        return list(map(str, [PROGRAMS / "quipu-harness", name, "-q", *self.messages, *options]))

    def files_and_memory(self):
        """Returns the command that searches all nodes, and fails if it finds a text."""
        nodes = self.cluster.nodes
        return self.command("search", "--paths", join(self.cluster.dir / str(n) for n in nodes),
                            "--pids", join(map(self.cluster.pid, nodes)))

    def tap(self):
        """Starts a process that searches all client and peer traffic until it gets SIGTERM."""
        addresses = [self.cluster.address(n, port) for n in self.cluster.nodes
                     for port in (GATEWAY, PEER)]
        return started(*self.command("tap", "--gateway", join(addresses)),
                       ready_file=self.cluster.dir / "tapped", stdout=subprocess.PIPE)

    def expect_nothing(self, tap):
        tap.terminate()
        print(tap.communicate()[0], end="")
        if tap.returncode:
            sys.exit("bench: the search found plaintext in the traffic, or could not run")
        run(*self.files_and_memory(), stdout=None)

    def run_control(self):
        """Sends the messages unencrypted, and checks that every search finds them."""
        with self.tap() as tap:
            self.cluster.bench("corpus", "-q", *self.messages)
            tap.terminate()
            found = parse_report(tap.communicate()[0])

        def found_everywhere():     # segments are written with a delay
            search = subprocess.run(self.files_and_memory(), stdout=subprocess.PIPE, text=True)
            found.update({name: n for name, n in parse_report(search.stdout).items() if n})
            return all(found.get(f"found_{place}") for place in PLACES)
        until(found_everywhere, f"the positive control to find plaintext {PLACES}", TIMEOUT_S)
        log("positive control passed: every search finds the unencrypted messages")


def kill_leaders(cluster, ended, search):
    while not ended.wait(10 if search else 5):
        with Admin(cluster.dir / f"{random.choice(cluster.nodes)}/data") as admin:
            leaders = [shard["leader"] for shard in admin("shards")["shards"] if shard["leader"]]
        if not leaders:
            continue
        leader = random.choice(leaders)
        if search:
            run(*search.command("search", "--pids", cluster.pid(leader)))
        cluster.control("kill", leader)
        cluster.control("restart", leader)
        log(f"node {leader} killed and restarted")


def black_out(cluster):
    time.sleep(BLACKOUT_AFTER_S)
    cluster.kill_all()
    cluster.control("start")
    log("all nodes killed and restarted")


def split(cluster, ended):
    """Adds one shard at a time, so that slots are moving whenever a leader is killed."""
    for count in range(5, 17):
        for attempts_left in reversed(range(SPLIT_ATTEMPTS)):
            try:
                cluster.ctl("shard", "split", "--count", count, "--wait")
                break
            except SystemExit:
                if not attempts_left:
                    raise
                time.sleep(1)
        if ended.is_set():
            sys.exit(f"bench: the messages ended at {count} shards; lower --rate")
    log("4 shards have become 16")


def audit(cluster):
    """Verifies the log against the state of the previous call."""
    trust = cluster.dir / "first.trust"
    if not trust.exists():
        trust.write_text(cluster.ctl("audit", "trust"))
    return run(PROGRAMS / "quipu-audit", "verify", "--server", f"http://{cluster.address(1)}",
               "--credential", cluster.dir / "auditor.credential", "--trust", trust,
               "--state", cluster.dir / "audit.state")


def send_under_faults(cluster, args, options, search=None):
    rate = SPLIT_RATE if args.split else KILL_RATE if args.kill else args.blackout * BLACKOUT_RATE
    command = cluster.command("corpus", *(["--rate", rate] if rate else []), *options)
    ended, faults = threading.Event(), []
    with ThreadPoolExecutor() as pool, started(*command, ready_file=cluster.dir / "begun") as load:
        if args.kill:
            faults.append(pool.submit(kill_leaders, cluster, ended, search))
        if args.blackout:
            faults.append(pool.submit(black_out, cluster))
        if args.split:
            faults.append(pool.submit(split, cluster, ended))
        try:
            load.wait()
        finally:
            ended.set()
    for fault in faults:
        fault.result()
    if load.returncode:
        sys.exit(f"bench: quipu-harness corpus exited with status {load.returncode}")


def parse(options):
    """Returns this driver's options, those that select the messages, and the others."""
    parser = make_parser("corpus", __doc__)
    fault = parser.add_mutually_exclusive_group()
    fault.add_argument("--kill", action="store_true",
                       help="kill and restart a leader every 5 seconds, or 10 with --encrypted")
    fault.add_argument("--blackout", action="store_true", help="kill and restart all nodes at once")
    parser.add_argument("--encrypted", action="store_true",
                        help="use end-to-end encryption, several devices per user, and groups; "
                        "then search the servers' files, memory and traffic for plaintext")
    parser.add_argument("--split", action="store_true",
                        help="split 4 shards into 16 meanwhile; then run quipu-audit verify")
    for names in ["-m", "--messages"], ["--every"], ["--seed"]:
        parser.add_argument(*names, metavar="N", help="as in quipu-harness corpus")
    args, options = parser.parse_known_args(options)
    selection = [f"--{name}={vars(args)[name]}" for name in ("messages", "every", "seed")
                 if vars(args)[name]]
    return args, [*CORPUS_ARGS, *selection], options


def main(options):
    args, messages, options = parse(options)
    with Cluster(MANY_REGISTRATIONS + (" shards.count=4" if args.split else "")) as cluster:
        if args.split:
            audit(cluster)
        if args.encrypted:
            search = PlaintextSearch(cluster, messages)
            with search.tap() as tap:
                send_under_faults(cluster, args, [*messages, "--encrypted", *options], search)
                search.expect_nothing(tap)
            PlaintextSearch(cluster, [*messages, "-m", CONTROL_MESSAGES]).run_control()
        else:
            send_under_faults(cluster, args, [*messages, "--acks", cluster.dir / "acks", *options])
            count = cluster.readers().check([cluster.dir / "acks"])
            log(f"replay and kcat returned exactly the {count} acknowledged messages")
        if args.split:
            log(audit(cluster))
