"""Measures how much a backlog to blocked destinations delays a message to another contact.

Two senders take turns, and only one of them has the backlog. It has exhausted its send limit for
each of the blocked destinations."""

import json
import subprocess
import time

from bench.common.cluster import Cluster
from bench.common.options import make_parser
from bench.common.results import Results, interleave, print_table
from bench.common.workspace import DIR, PROGRAMS, run
from support.client.users import is_acknowledged

SENDERS = ["free", "blocked"]
STREAMED = 10   # messages per round that one process sends


class People:
    def __init__(self, cluster):
        self.home, self.address = cluster.dir / "people", cluster.address(1)
        self.ctl = [PROGRAMS / "quipuctl", "--data", cluster.dir / "1/data", "--home", self.home]

    def invite(self, name, *contacts):
        run(*self.ctl, "--gateway", f"ws://{self.address}", "invite", name, stderr=subprocess.PIPE)
        for contact in contacts:
            run(*self.ctl, "introduce", name, contact, stderr=subprocess.PIPE)

    def quipu(self, name, *args):
        return [str(a) for a in (PROGRAMS / "quipu", "--home", self.home / name, *args)]


def command_ms(people, sender):
    start = time.monotonic()
    run(*people.quipu(sender, "-q", "send", "friend", "hello"))
    return 1000 * (time.monotonic() - start)


def message_ms(people, sender):
    """Yields the time from the input of each message to its acknowledgement, in one process."""
    with subprocess.Popen(people.quipu(sender, "--json", "send", "friend"), text=True, bufsize=1,
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        for number in range(STREAMED + 1):
            start = time.monotonic()
            process.stdin.write("hello\n")
            next(line for line in process.stdout if is_acknowledged(json.loads(line)))
            if number:  # the first includes the start of the process
                yield 1000 * (time.monotonic() - start)
        process.communicate()


def main(options):
    args = make_parser("blocked", __doc__, destinations=(20, "number of blocked destinations"),
                       messages=(1000, "messages waiting for each"),
                       rounds=(20, "measurements of each sender")).parse_args(options)
    burst = args.rounds * (STREAMED + 2) + 10
    with Cluster(f"sends.burst={burst} sends.refill=1h", nodes=1) as cluster:
        people, results = People(cluster), Results(f"{DIR}.blocked.jsonl")
        people.invite("friend")
        for sender in SENDERS:
            people.invite(sender, "friend")
            command_ms(people, sender)
        for number in range(args.destinations):
            people.invite(f"limited{number}", "blocked")
            subprocess.run(people.quipu("blocked", "--timeout", "2", "send", f"limited{number}"),
                           input="x\n" * (burst + args.messages), text=True,
                           capture_output=True, check=False)
        waiting = run(*people.quipu("blocked", "--json", "outbox")).count('"waiting"')
        for _, sender in interleave(SENDERS, args.rounds):
            results.add(sender=sender, command_ms=command_ms(people, sender))
            for ms in message_ms(people, sender):
                results.add(sender=sender, message_ms=ms)
    print(f"{waiting} messages were waiting")
    print_table(["Median time in ms", "No backlog", "With the backlog", "Ratio"],
                [[title, *(times := [results.median(field, sender=s) for s in SENDERS]),
                  times[1] / times[0]]
                 for title, field in (("A message from a running process", "message_ms"),
                                      ("One run of `quipu send`", "command_ms"))])
