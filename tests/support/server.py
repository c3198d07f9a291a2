"""Starts and controls quipud processes, as single nodes or as a cluster.

Every wait has a timeout. Gateways bind port 0 and log the port that they were assigned. Peer
ports must be known in advance, so each pytest process uses its own loopback address for them.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
from pathlib import Path

from support import certs, testenv
from support.testenv import BUILD, WAIT_S
from support.unix_socket import connect_unix
from support.waiting import until

QUIPUD = BUILD / "quipud"
QUIPUD_NEXT = BUILD / "quipud-next"  # has one more feature level (tests/lib/next_version.h)
KAFKA = "kafka.listen=127.0.0.1:0"


class AdminError(Exception):
    def __init__(self, response):
        super().__init__(f"{response['error']}: {response['detail']}")
        self.error, self.detail = response["error"], response["detail"]


class Admin:
    """A connection to DATA/admin.sock."""

    def __init__(self, data, timeout=WAIT_S, wait_for_backlog=True):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(timeout)
        path = Path(data) / "admin.sock"
        if wait_for_backlog:
            until(lambda: self._connect(path), "space in the listen backlog")
        else:
            connect_unix(self.sock, path)
        self.file = self.sock.makefile("rwb")

    def _connect(self, path):
        try:
            connect_unix(self.sock, path)
            return True
        except BlockingIOError:     # the listen backlog is full
            return False

    def raw(self, line):
        self.file.write(line + b"\n")
        self.file.flush()
        response = self.file.readline()
        if not response.endswith(b"\n"):
            raise ConnectionResetError("the node closed the admin connection")
        return json.loads(response)

    def __call__(self, command, /, **fields):
        response = self.raw(json.dumps({"command": command, **fields}).encode())
        if not response["ok"]:
            raise AdminError(response)
        return response

    def close(self):
        try:
            self.file.close()
        except OSError:
            pass  # the server closed the connection first
        self.sock.close()

    def __enter__(self):
        return self

    def __exit__(self, *exc):
        self.close()


class Process:
    """One quipud process. A thread collects its log from stderr."""

    def __init__(self, args, wrap=(), program=QUIPUD, **popen):
        self.lines = []
        self.changed = threading.Condition()
        self.process = subprocess.Popen(
            [*wrap, str(program), *map(str, args)], stderr=subprocess.PIPE,
            stdout=subprocess.DEVNULL, stdin=subprocess.DEVNULL, **popen)
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    def _read(self):
        for line in self.process.stderr:
            with self.changed:
                self.lines.append(line.decode(errors="replace").rstrip("\n"))
                self.changed.notify_all()
        self.process.stderr.close()
        with self.changed:
            self.lines.append(None)
            self.changed.notify_all()

    @property
    def log(self):
        with self.changed:
            return "\n".join(line for line in self.lines if line is not None)

    def wait_line(self, pattern, timeout=WAIT_S):
        """Returns the match for the first matching log line. Fails if the process exits first."""
        end = time.monotonic() + timeout
        seen = 0
        with self.changed:
            while True:
                for line in self.lines[seen:]:
                    if line is None:
                        raise AssertionError(f"exited before logging {pattern!r}:\n" +
                                             "\n".join(self.lines[:-1]))
                    match = re.search(pattern, line)
                    if match:
                        return match
                seen = len(self.lines)
                left = end - time.monotonic()
                if left <= 0 or not self.changed.wait(left):
                    raise AssertionError(f"no {pattern!r} within {timeout} s")

    def kill(self):
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGKILL)
        self.process.wait(WAIT_S)
        self.reader.join(WAIT_S)

    def end(self, timeout=WAIT_S):
        """Waits for the process to exit and returns its exit code."""
        code = self.process.wait(timeout)
        self.reader.join(timeout)
        return code

    def terminate(self, timeout=WAIT_S):
        self.process.send_signal(signal.SIGTERM)
        return self.end(timeout)


class Node:
    """A node and its data directory, which persists across restarts."""

    def __init__(self, data, settings=(), args=(), wrap=()):
        self.data = Path(data)
        self.wrap = wrap
        self.program = QUIPUD
        self.args = ["--data", self.data, "--listen", "127.0.0.1:0"]
        self.set(*settings)
        self.args += args
        self.process = None
        self.port = None    # set only while the node is listening
        self._admin = None

    def set(self, *settings):
        """Overrides settings from the next start."""
        for setting in settings:
            self.args += ["--set", setting]

    def start(self, wait=True, **popen):
        assert self.process is None
        self.process = Process(self.args, self.wrap, self.program, **popen)
        address = self.process.wait_line(r"event=listening gateway=(\S+)")
        self.host, port = address.group(1).rsplit(":", 1)
        self.port = int(port)
        if wait:
            self.wait_ready()
        return self

    def wait_ready(self):
        self.process.wait_line("event=ready")

    @property
    def address(self):
        return f"{self.host}:{self.port}"

    @property
    def kafka_address(self):
        """The advertised address of the Kafka port, which the setting KAFKA enables."""
        return self.process.wait_line(r"event=kafka_listening .*advertised=(\S+)").group(1)

    @property
    def up(self):
        return self.port is not None

    def admin(self, command, /, **fields):
        if not self._admin:
            self._admin = Admin(self.data)
        return self._admin(command, **fields)

    def close_admin(self):
        if self._admin:
            self._admin.close()
        self._admin = None

    def _clear_process(self):
        self.close_admin()
        self.port = self.process = None

    def kill(self):
        """Kills the process with SIGKILL."""
        self.port = None
        if self.process:
            self.process.kill()
            self._clear_process()

    def stop(self):
        self.port = None
        code = self.process.terminate()
        log = self.process.log
        self._clear_process()
        assert code == 0, log
        return log

    @contextlib.contextmanager
    def paused(self):
        """Suspends the process. Everything that is sent meanwhile reaches it at once."""
        process = self.process.process
        process.send_signal(signal.SIGSTOP)
        try:
            os.waitid(os.P_PID, process.pid, os.WSTOPPED)
            yield
        finally:
            process.send_signal(signal.SIGCONT)

    def finish(self):
        """Stops the node gracefully at the end of a test, so that leak checks run."""
        try:
            if self.process:
                self.stop()
        finally:
            self.kill()

    def account(self, devices=1):
        """Creates an account. Returns (account ID, [device numbers])."""
        account = self.admin("account-add")["id"]
        return account, [self.admin("device-add", account=account)["device"]
                         for _ in range(devices)]

    def token(self, account, device, **fields):
        return self.admin("token", account=account, device=device,
                          **fields)["token"]

    def auditor(self, name=None, **fields):
        """Grants an auditor credential, by default under a new name. Returns (name, secret)."""
        name = name or f"auditor-{os.urandom(4).hex()}"
        return name, self.admin("auditor-grant", name=name, **fields)["secret"]


class Worker(Node):
    """A process without the log role. Its data directory must never be created."""

    def __init__(self, cluster, roles, settings=()):
        super().__init__(cluster.dir / "absent", settings, ["--roles", roles])
        self.cluster = cluster

    def admin(self, command, /, **fields):
        return self.cluster.any().admin(command, **fields)


def make_temp_dir():
    return Path(tempfile.mkdtemp(prefix="quipu-test-"))


def remove_dir(path):
    shutil.rmtree(path, ignore_errors=True)


def own_address():
    """Returns a loopback address, derived from the PID, that no other test process uses."""
    pid = os.getpid()
    return f"127.{64 + (pid >> 16 & 63)}.{pid >> 8 & 255}.{pid & 255}"


class Cluster:
    """A cluster of nodes 1..n with mutual TLS. Use it as a context manager.

    With kafka=True, each node has a Kafka port whose address stays the same across restarts.
    """

    clusters = 0

    def __init__(self, n=3, settings=(), shards=8, kafka=False):
        Cluster.clusters += 1
        self.dir = make_temp_dir()
        certs.ca(self.dir)
        self.host = own_address()
        # Each cluster gets its own range of peer ports.
        self.base = 20000 + Cluster.clusters * 16
        self.settings = settings
        self.kafka = kafka
        self.bootstrap_ids = range(1, n + 1)
        self.nodes = {}
        self.workers = []
        for i in self.bootstrap_ids:
            self.nodes[i] = self._node(i, [f"shards.count={shards}"])

    def peer_address(self, i):
        """Returns the address on which node i accepts peer connections."""
        return f"{self.host}:{self.base + i}"

    def kafka_address(self, i):
        return f"{self.host}:{self.base - 10000 + i}"

    @property
    def kafka_brokers(self):
        """The value of bootstrap.servers."""
        return ",".join(self.kafka_address(i) for i in self.nodes)

    def _node(self, i, settings, args=()):
        certs.leaf(self.dir, f"node-{i}", f"node-{i}.quipu.quipu")
        peers = [f"peers.{k}={self.peer_address(k)}" for k in {*self.bootstrap_ids, i}]
        if self.kafka:
            settings = [*settings, f"kafka.listen={self.kafka_address(i)}"]
        return Node(self.dir / f"data-{i}",
                    [f"node.id={i}", *settings, f"tls.ca={self.dir}/ca.crt",
                     f"tls.cert={self.dir}/node-{i}.crt",
                     f"tls.key={self.dir}/node-{i}.key",
                     f"tokens.key={self.dir}/token.key",
                     f"transparency.key={self.dir}/log.key",
                     f"media.path={self.dir}/media", *peers, *self.settings],
                    args)

    def worker_certificate(self, roles, label="test"):
        """Issues a worker certificate if necessary. Returns its name, which is also its file's."""
        listed = "-".join(r for r in ("gateway", "push", "media") if r in roles)
        name = f"worker-{label}.{listed}.quipu.quipu"
        if not (self.dir / f"{name}.crt").exists():
            certs.leaf(self.dir, name, name)
        return name

    def worker(self, roles, settings=()):
        """Returns a stopped worker, whose only seed is the first running node."""
        cert = self.worker_certificate(roles)
        seed = next((i for i, node in self.nodes.items() if node.up), 1)
        self.workers.append(Worker(self, roles, [
            f"peers.seeds={self.peer_address(seed)}", f"tls.ca={self.dir}/ca.crt",
            f"tls.cert={self.dir}/{cert}.crt", f"tls.key={self.dir}/{cert}.key",
            f"node.keys={self.dir}", f"media.path={self.dir}/media", *settings]))
        return self.workers[-1]

    def joining_node(self, i):
        """Returns a stopped node i that joins through the bootstrap nodes when started."""
        self.nodes[i] = self._node(i, [], ["--join"])
        return self.nodes[i]

    def __enter__(self):
        try:
            # The first node creates the token signing key, and the others read it.
            for node in self.nodes.values():
                node.start(wait=False)
            self.wait_ready()
        except BaseException as e:
            self.__exit__(type(e))
            raise
        return self

    def __exit__(self, *exc):
        try:
            if not any(exc):
                for node in [*self.workers, *self.nodes.values()]:
                    node.finish()
            else:
                print(self.last_log_lines())
        finally:
            for node in [*self.workers, *self.nodes.values()]:
                node.kill()
            remove_dir(self.dir)

    def last_log_lines(self):
        return "\n".join(f"node {i}: {line}" for i, node in self.nodes.items() if node.process
                         for line in node.process.log.splitlines()[-40:])

    def wait_ready(self):
        for node in self.running():
            until(lambda n=node: n.admin("status")["ready"], "ready")

    def wait_balanced(self):
        """Waits until the leader balancer of a new cluster has made its last transfer.

        The transfers start about three seconds after the cluster has formed. During each one, a
        shard has no leader and drops ephemeral signals.
        """
        ids = sorted(self.nodes)
        until(lambda: all(s["leader"] == ids[s["shard"] % len(ids)] for node in self.running()
                          for s in node.admin("shards")["shards"]), "balanced leaders")
        self.wait_ready()

    def stop_balancer(self):
        """Stops the leader balancer once the leaders are balanced, by cordoning node 1.

        The cluster needs placement.automatic=no, or the controller balances them instead.
        """
        self.wait_balanced()
        self.any().admin("node-set", id=1, state="cordoned")
        until(lambda: all(node.admin("node-list")["nodes"][0]["state"] == "cordoned"
                          for node in self.running()), "the new state on every node")

    def transfer(self, shard, to):
        """Makes node `to` the shard's leader. A transfer that times out is requested again.

        Call stop_balancer() first: the balancer can undo a transfer between two polls.
        """
        def transferred():
            leader = self.leader_of(shard)
            if leader != to:
                try:
                    self.nodes[leader].admin("transfer", shard=shard, to=to)
                except AdminError as e:
                    assert e.error in ("busy", "no-leader")
            return leader == to
        until(transferred, f"node {to} to lead shard {shard}")

    def running(self):
        return [node for node in self.nodes.values() if node.up]

    def any(self):
        return self.running()[0]

    def shard_of(self, account):
        return self.any().admin("account", account=account)["shard"]

    def leader_of(self, shard):
        """Waits until the running nodes agree on the shard's leader and returns its ID."""
        def agreed():
            seen = {node.admin("shards", shard=shard)["shards"][0]["leader"]
                    for node in self.running()}
            leader = seen.pop() if len(seen) == 1 else 0
            return leader if leader and self.nodes[leader].up else 0
        return until(agreed, f"a leader of shard {shard}")


def metric(node, name):
    return node.admin("stats")["stats"][name]
