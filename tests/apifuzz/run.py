"""Stateful API fuzzer: authenticated requests with boundary values against real nodes.

The sweep sends every field of every operation with each value at the edge of its declared range.
The random phase then combines boundary values, repeats requests and disconnects in the middle.

A run fails on a crash, a sanitizer report, a 500, a request without a response, a status that
docs/reference/openapi.yaml lacks, or a bystander that can no longer send and receive.
It continues after a failure for as long as all nodes run. QUIPU_BUILD selects the binaries.
"""

import argparse
import asyncio
import os
import random
import re
import subprocess
import sys
import time
from collections import Counter, deque
from contextlib import ExitStack, closing

from apifuzz import transport
from apifuzz.api import load_operations
from apifuzz.model import Model
from apifuzz.values import Values, fields
from support import testenv
from support.api import wire
from support.api.device import Closed, RequestError, new_accounts
from support.api.keyring import rest
from support.api.phones import SmsProvider
from support.mocks import push_service
from support.server import QUIPUD, Cluster, make_temp_dir, remove_dir

SETTINGS = [
    # Rate limits stay enabled, but high enough for requests to reach the shards.
    "sends.burst=1000000", "sends.non_contact_burst=1000000", "quota.write_rate=1GiB",
    "quota.storage=1024GiB", "quota.request_percent=50", "gateway.reject_delay=5ms",
    "gateway.auth_failures=1000000", "registration.number_codes=1000",
    "registration.country_hourly_limit=1000000",
    # Background work runs often, so that it reads what the fuzzer has stored.
    "store.segment_size=1MiB", "checkpoint.age=5s", "retain.period=5s",
    "scrub.consistency_interval=20s", "media.gc_interval=5s",
    "push.grace=100ms", "push.min_interval=1s", "journal.file_size=8MiB"]
# Relative frequency in the random phase.  Accounts must live long enough to accumulate state.
WEIGHTS = {"frame": 2, "rest": 1, "admin": 0.2, "frame send": 15, "PUT /v1/messages/{account}": 5,
           "POST /v1/groups/{group}/changes": 6, "PATCH /v1/media/{media}": 3,
           "DELETE /v1/accounts/me": 0.2, "DELETE /v1/tokens": 0.1, "POST /v1/accounts": 0.6,
           "DELETE /v1/devices/{device}": 0.3, "POST /v1/pictures": 0.1}
FAULT_EVENTS = re.compile(
    r"event=(encode_failed|inbox_gap|query_failed|subscription_read_failed|fanout_dropped"
    r"|shard_faulty|peer_message_invalid)\b")
# Request headers that any route may receive, although the OpenAPI document does not list them.
HEADERS = [("Connection", "close"), ("Connection", "close, upgrade"), ("Expect", "100-continue"),
           ("Content-Type", ""), ("Transfer-Encoding", "chunked"), ("Authorization", "Bearer "),
           ("Origin", "null"), ("If-Match", '"0"'), ("If-Range", "*"), ("Range", "bytes=-0"),
           ("X-Forwarded-For", "[,")]
CHECK_EVERY_STEPS = 200


def abbreviate(value):
    return re.sub(r"[^\s']{100,}", lambda m: f"{m[0][:24]}...({len(m[0])} characters)",
                  repr(value))[:1500]


class Fuzzer:
    def __init__(self, nodes, seed, sms, push):
        self.nodes, self.seed = nodes, seed
        self.rng = random.Random(seed)
        self.values = Values(self.rng)
        self.operations = {str(operation): operation for operation in load_operations()}
        self.coverage = {name: Counter() for name in self.operations}
        self.history = deque(maxlen=5)
        self.failures = set()
        self.steps = 0
        self.pinned_node = None
        self.protocol = wire.CBOR       # of the frames of the current step
        self.loop = asyncio.new_event_loop()
        self.wait = self.loop.run_until_complete
        (self.victim,), (self.friend,) = new_accounts(nodes[0], 2)
        for device in self.victim, self.friend:     # they accept messages and groups from anyone
            assert rest(nodes[0], device, "PUT", "/v1/settings", {"requests": False})[0] == 204
        self.auditor = nodes[0].auditor()
        self.model = Model(self.values, self.perform, sms, push, f"{self.victim.account:016x}")

    def fail(self, summary, detail=""):
        if summary not in self.failures:
            self.failures.add(summary)
            print(f"FAIL at step {self.steps} of seed {self.seed}: {summary}\n{detail}\n"
                  "Most recent requests, oldest first:")
            for operation, node, request in self.history:
                print(f"  {operation} ({node}): {abbreviate(request)}", flush=True)

    # ---- requests

    def transmit(self, operation, device, request, copies=1, **abandon):
        node = self.pinned_node or self.rng.choice(self.nodes)
        if operation.transport == "frame":
            if operation.name == "hello":
                self.history.append((operation, self.protocol, request))
                return self.wait(transport.hello_call(node, device, request, self.protocol))
            if not device.stream or device.stream.protocol != self.protocol:
                self.perform("frame hello", device, token=device.token, window=256)
            if not device.stream:
                return transport.Response("no-session")
            self.history.append((operation, self.protocol, request))
            return self.wait(transport.frame_call(device, operation.name, request, copies))
        self.history.append((operation, node.address, request))
        if operation.transport == "admin":
            return transport.admin_call(node, operation.name, request)
        if request["query"].get("wait"):    # a long poll
            abandon.setdefault("patience_s", 0.05)
        token = device and device.token
        if "/v1/audit/" in operation.name and self.rng.random() < 0.9:
            token = self.auditor
        return transport.rest_call(node, operation, request, token, **abandon)

    def execute(self, operation, device, request, on_success=None, **options):
        """Sends a request, checks its response and updates the model."""
        response = self.transmit(operation, device, request, **options)
        if challenge := response.headers.get("Quipu-Challenge"):
            request["header"]["Quipu-Signature"] = device.signer().header(
                challenge, *transport.rest_target(operation, request), request.get("body"))
            response = self.transmit(operation, device, request, **options)
        status = response.status
        self.coverage[str(operation)][status] += 1
        if status in (500, "timeout"):
            self.fail(f"{operation}: {status}", response.body)
        elif operation.statuses and isinstance(status, int) and status not in operation.statuses:
            self.fail(f"{operation}: {status} is not in docs/reference/openapi.yaml", response.body)
        if response.ok:
            self.values.remember(response.body)
            if "ETag" in response.headers:
                self.values.seen_etags.append(response.headers["ETag"])
            if on_success:
                on_success(response)
        elif device and (response.problem in ("device-removed", "token-expired") or
                         response.problem == "rate" and self.rng.random() < 0.25):
            self.model.retire(self.model.accounts[device.account])
        return response

    def perform(self, name, device, **parts):
        """Sends a valid request: with the given parts, or else as the model builds it."""
        operation, distorting = self.operations[name], self.model.distorting
        request = self.values.plausible(operation.schema) | parts
        self.model.distorting = False
        on_success = None if parts else self.model.build(operation, device, request)
        response = self.execute(operation, device, request, on_success)
        self.model.distorting = distorting
        return response

    def step(self, operation, changes, optional=0.0, distort=False, protocol=None, repeat=False,
             **options):
        """Builds a valid request, applies `changes` ([(path, value)]) and sends it.
        `repeat` sends it again through each node, because a leader and a follower differ."""
        self.steps += 1
        device = self.model.pick_device()
        assert device, "no account can be registered"
        self.protocol = protocol or (device.stream.protocol if device.stream else
                                     self.rng.choice((wire.JSON, wire.CBOR)))
        self.model.distorting = distort
        request = self.values.plausible(operation.schema, optional=optional)
        on_success = self.model.build(operation, device, request)
        device = request.pop("sender", device)
        for path, value in changes:
            self.values.assign(request, operation.schema, path, value)
        response = self.execute(operation, device, request, on_success, **options)
        if repeat:
            for self.pinned_node in self.nodes:
                device.disconnect()
                self.execute(operation, device, request)
            self.pinned_node = None
        if response.status in ("close-1006", "reset") or self.steps % CHECK_EVERY_STEPS == 0:
            self.check_health()
        # Each step has its own seed, so one different response does not change all later steps.
        self.rng.seed(f"{self.seed}/{self.steps}")

    def sweep(self):
        for operation in self.operations.values():
            for protocol in (wire.JSON, wire.CBOR) if operation.transport == "frame" else (None,):
                self.step(operation, [], protocol=protocol)
                for path, schema in fields(operation.schema):
                    for value in self.values.edges(schema):
                        self.step(operation, [(path, value)], protocol=protocol,
                                  repeat=len(self.nodes) > 1)

    def random_step(self):
        rng, operations = self.rng, list(self.operations.values())
        operation, = rng.choices(operations, [WEIGHTS.get(str(o), WEIGHTS[o.transport])
                                              for o in operations])
        candidates = list(fields(operation.schema))
        count = min((len(candidates) + 1) // 2, rng.choice((0, 0, 0, 0, 1, 1, 2, 3)))
        changes = [(path, self.values.boundary(schema))
                   for path, schema in rng.sample(candidates, count)]
        if operation.transport == "rest" and not operation.content_type and rng.random() < 0.02:
            changes.append((("body",), "unexpected"))
        if operation.transport == "rest" and rng.random() < 0.1:
            name, value = rng.choice(HEADERS)
            changes.append((("header", name), value))
        options = {} if rng.random() < 0.9 else rng.choice((
            {"repeat": True}, {"copies": rng.choice((2, 5, 40))},
            {"patience_s": rng.choice((0, 0.001, 0.005)), "body_fraction": rng.choice((0.5, 1))}))
        self.step(operation, changes, rng.choice((0, 0.2, 0.5)), rng.random() < 0.25, **options)

    # ---- checks

    async def exchange_messages(self):
        """The victim receives all that the fuzzer sent to it, adopts those Lamport timestamps as
        a real client does, and exchanges a message with a friend.  Pages must show it too."""
        devices = self.victim, self.friend
        try:
            for device in devices:
                welcome = await device.connect(self.rng.choice(self.nodes).address,
                                               self.rng.choice((wire.JSON, wire.CBOR)))
                device.cursor = max(device.cursor, welcome.get("truncated", 1) - 1)
                await device.wait_inbox(welcome["n"])
            for sender, recipient in devices, reversed(devices):
                body, cursor = os.urandom(16), recipient.cursor
                recipient.auto_recv = False     # retention must keep the record for the page
                await sender.send(recipient.account, body, after=0)
                await recipient.until(lambda: body in recipient.bodies())
                bodies = []
                while body not in bodies:
                    page = await recipient.request("sync", cursor=cursor, limit=500)
                    assert page["items"], f"no page contains the message: {page}"
                    bodies, cursor = [item.get("body") for item in page["items"]], page["next"] - 1
        finally:
            for device in devices:
                await device.close()
                device.inbox.clear()

    def check_health(self):
        for node in self.nodes:
            node.admin("status")
            for line in filter(FAULT_EVENTS.search, node.process.log.splitlines()):
                self.fail(f"a node logged {FAULT_EVENTS.search(line)[1]}", line)
        testenv.assert_no_reports()
        try:
            self.wait(self.exchange_messages())
        except (Closed, RequestError, asyncio.TimeoutError, AssertionError) as error:
            self.fail("a bystander can no longer send and receive", repr(error))

    def report_crashes(self):
        for node in self.nodes:
            try:
                code = node.process.end(timeout=testenv.SLOW)
            except subprocess.TimeoutExpired:
                continue
            self.fail(f"node {node.address} exited with status {code}",
                      "\n".join(node.process.log.splitlines()[-30:]))

    def run(self, steps, seconds):
        deadline = time.monotonic() + seconds
        try:
            self.sweep()
            steps += self.steps
            while self.steps < steps or time.monotonic() < deadline:
                self.random_step()
            self.check_health()
        except Exception as error:
            self.report_crashes()
            self.fail(f"the run cannot continue: {error!r}")
            raise
        finally:
            for name, statuses in self.coverage.items():
                print(f"{name:44}", *(f"{s}:{statuses[s]}" for s in sorted(statuses, key=str)))
            requests = sum(statuses.total() for statuses in self.coverage.values())
            print(f"seed {self.seed}: {self.steps} steps, {requests} requests, "
                  f"{len(self.model.accounts)} accounts, {len(self.failures)} failures")
            for account in self.model.accounts.values():
                self.model.retire(account)
            if tasks := asyncio.all_tasks(self.loop):   # they end with their connections
                self.wait(asyncio.wait(tasks, timeout=10))


def supported(settings):
    """Drops the settings that the binary lacks, so that older builds can be fuzzed too."""
    return [setting for setting in settings if subprocess.run(
        [QUIPUD, "--check-config", "--set", setting], capture_output=True).returncode == 0]


def main():
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=int, default=random.randrange(10 ** 6))
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--minutes", type=float, default=0, help="minimum duration of the run")
    parser.add_argument("--steps", type=int, default=0, help="minimum number of random steps")
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE",
                        help="override a server setting, for example to lower a limit")
    args = parser.parse_args()
    print(f"seed {args.seed}, {args.nodes} nodes of {testenv.BUILD}", flush=True)
    with ExitStack() as stack:
        testenv.enable_reports()
        stack.callback(testenv.finish_reports)
        folder = make_temp_dir()
        stack.callback(remove_dir, folder)
        sms = stack.enter_context(closing(SmsProvider()))
        push = stack.enter_context(closing(push_service.Service()))
        for service in sms, push:   # an abandoned request makes the node disconnect from them
            service.server.handle_error = lambda *_: None
        cluster = stack.enter_context(Cluster(args.nodes, [
            *supported(SETTINGS), *push_service.settings(folder), "push.allow_private_hosts=yes",
            "registration.provider=webhook", f"registration.url={sms.url}",
            "registration.allow_private_hosts=yes",
            f"registration.key={folder}/number.key", *args.set],
            shards=4))
        fuzzer = Fuzzer(cluster.running(), args.seed, sms, push)
        fuzzer.run(args.steps, args.minutes * 60)
    return 1 if fuzzer.failures else 0


if __name__ == "__main__":
    sys.exit(main())
