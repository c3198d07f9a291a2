"""The systems of the benchmark `compare`: how each is installed, configured and loaded."""

import os
import re
import shutil
import socket
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from bench.common.cluster import Cluster
from bench.common.results import parse_report
from bench.common.workspace import BASE_PORT, DIR, PROGRAMS, TIMEOUT_S, join, run
from support.testenv import ROOT
from support.waiting import until

UNSTABLE = ROOT / "build/deps/unstable/usr"
PEERLOAD = ROOT / "build/peerload"
DATA, PKI = Path(f"{DIR}.peer"), Path(f"{DIR}.pki")
CA, CERT, KEY = PKI / "bundle.crt", PKI / "gateway.crt", PKI / "gateway.key"
TLS_SETTINGS = f"gateway.tls_cert={CERT} gateway.tls_key={KEY}"
PORTS = [BASE_PORT + 41, BASE_PORT + 42, BASE_PORT + 43]
PEER_PORT_OFFSET = 10


def install_peers():
    run("tools/dev/setup", "compare")
    run("tools/dev/deps", "--unstable", "nats-server", "etcd-server")
    run("go", "build", "-o", PEERLOAD, cwd=Path(__file__).with_name("peerload"),
        env=dict(os.environ, GO111MODULE="off", GOPATH="/usr/share/gocode"))


def create_certificate():
    shutil.rmtree(PKI, ignore_errors=True)
    run(PROGRAMS / "quipuctl", "ca", "init", "bench", "--dir", PKI)
    run(PROGRAMS / "quipuctl", "ca", "issue", "gateway", "127.0.0.1", "--dir", PKI)


class System:
    """start(tls) is a context manager. It yields a function that takes a workload, its duration
    in seconds and further options of quipu-bench, and returns the report."""
    workloads = ["publish"]
    version_option = "--version"

    def __init__(self, title, durability, **variant):
        self.title, self.durability = title, durability
        vars(self).update(variant)

    def version(self):
        output = subprocess.run([self.program, self.version_option], capture_output=True, text=True)
        match = re.search(r"\d+\.\d+\.\d+", output.stdout)
        return match[0] if match else sys.exit(f"bench: cannot run {self.program}: {output.stderr}")


class Quipu(System):
    program, workloads = PROGRAMS / "quipud", ["publish", "chat"]

    @contextmanager
    def start(self, tls):
        with Cluster(TLS_SETTINGS if tls else "") as cluster:
            yield lambda workload, seconds, *options: cluster.bench(
                workload, "--bytes", 256, "--seconds", seconds, *options)


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Peer(System):
    """arguments(port, directory, tls) returns the command line of one server."""
    nodes, load_options = 3, []

    def launch(self, port, tls):
        if is_listening(port):
            sys.exit(f"bench: port {port} is in use; set QUIPU_BENCH_PORT")
        directory = DATA / str(port)
        directory.mkdir(parents=True)
        with open(directory / "log", "w") as output:
            return subprocess.Popen([self.program, *map(str, self.arguments(port, directory, tls))],
                                    cwd=directory, stdout=output, stderr=output)

    @contextmanager
    def running(self, tls):
        """Yields the IDs of the servers' processes, and a function that returns the command line
        of peerload for some options."""
        ports, servers = PORTS[:self.nodes], []

        def ready():
            if any(server.poll() is not None for server in servers):
                sys.exit(f"bench: {self.program} exited; see the logs in {DATA}")
            return all(map(is_listening, ports))

        def command(*options):
            return [PEERLOAD, "--servers", join(f"127.0.0.1:{port}" for port in ports),
                    "--pids", join(server.pid for server in servers), *options,
                    *self.load_options, type(self).__name__.lower()]

        shutil.rmtree(DATA, ignore_errors=True)
        try:
            for port in ports:
                servers.append(self.launch(port, tls))
            until(ready, f"{self.program} to listen")
            yield [server.pid for server in servers], command
        finally:
            for server in servers:
                server.kill()
                server.wait()
        shutil.rmtree(DATA)

    @contextmanager
    def start(self, tls):
        with self.running(tls) as (_, command):
            yield lambda _workload, seconds, *options: parse_report(run(
                *command("--seconds", seconds, *options), timeout=4 * seconds + TIMEOUT_S))


class Redis(Peer):
    program, wait = "redis-server", False

    @property
    def load_options(self):
        return ["--replicas", self.nodes - 1, f"--wait={self.wait}"]

    def arguments(self, port, _directory, tls):
        # Replication stays unencrypted. Snapshots and rewrites of the append-only file are off,
        # because they would only add stalls to a workload that deletes nothing.
        offset = PEER_PORT_OFFSET if tls else 0
        arguments = ["--bind", "127.0.0.1", "--port", port + offset, "--appendonly", "yes",
                     "--appendfsync", "always", "--save", "", "--auto-aof-rewrite-percentage", 0,
                     "--repl-diskless-sync", "no", "--client-output-buffer-limit", "replica 0 0 0"]
        if port != PORTS[0]:
            until(lambda: is_listening(PORTS[0]), "the Redis primary")
            arguments += ["--replicaof", "127.0.0.1", PORTS[0] + offset]
        if tls:
            arguments += ["--tls-port", port, "--tls-cert-file", CERT, "--tls-key-file", KEY,
                          "--tls-auth-clients", "no"]
        return arguments


class Nats(Peer):
    program, sync_interval = UNSTABLE / "sbin/nats-server", "2m"

    def arguments(self, port, directory, tls):
        (directory / "conf").write_text(
            f'jetstream {{ store_dir: "{directory}", sync_interval: "{self.sync_interval}" }}\n')
        routes = {p: f"nats://127.0.0.1:{p + PEER_PORT_OFFSET}" for p in PORTS}
        return ["--config", "conf", "--addr", "127.0.0.1", "--port", port, "--name", port,
                "--cluster_name", "bench", "--cluster", routes[port],
                "--routes", join(routes.values()),
                *(["--tls", "--tlscert", CERT, "--tlskey", KEY] if tls else [])]


class Etcd(Peer):
    program = UNSTABLE / "bin/etcd"

    def arguments(self, port, _directory, tls):
        url = f"{'https' if tls else 'http'}://127.0.0.1:{port}"
        peers = {p: f"http://127.0.0.1:{p + PEER_PORT_OFFSET}" for p in PORTS}
        # A separate port for HTTP lets etcd use its faster gRPC server with TLS.
        return ["--name", port, "--log-level", "error", "--listen-client-urls", url,
                "--listen-client-http-urls", f"http://127.0.0.1:{port + 2 * PEER_PORT_OFFSET}",
                "--advertise-client-urls", url, "--listen-peer-urls", peers[port],
                "--initial-advertise-peer-urls", peers[port],
                "--initial-cluster", join(f"{p}={peers[p]}" for p in PORTS),
                *(["--cert-file", CERT, "--key-file", KEY] if tls else [])]


class Mosquitto(Peer):
    program, version_option, nodes, workloads = "/usr/sbin/mosquitto", "-h", 1, ["chat"]

    def arguments(self, port, directory, tls):
        # With `user root`, a broker that root started can still read the key.
        lines = ["user root", "allow_anonymous true", "set_tcp_nodelay true", "log_type error",
                 "max_inflight_messages 1024", f"listener {port} 127.0.0.1",
                 *([f"certfile {CERT}", f"keyfile {KEY}"] if tls else [])]
        (directory / "conf").write_text("\n".join(lines) + "\n")
        return ["-c", "conf"]


SYSTEMS = {
    "quipu": Quipu("Quipu", "fsync on 2 of 3 nodes"),
    "nats-fsync": Nats("NATS, sync always", "fsync on 2 of 3 nodes", sync_interval="always"),
    "nats": Nats("NATS", "written on 2 of 3 nodes, no fsync"),
    "redis-wait": Redis("Redis, WAIT 1", "fsync on 1 of 3 nodes, received by 2", wait=True),
    "redis": Redis("Redis", "fsync on 1 of 3 nodes"),
    "redis-single": Redis("Redis, no replicas", "fsync on the only node", nodes=1),
    "etcd": Etcd("etcd", "fsync on 2 of 3 nodes"),
    "mosquitto": Mosquitto("mosquitto, QoS 1", "in the memory of the only node"),
}
