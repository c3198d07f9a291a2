"""Tests `quipuctl cluster init`, saved contexts and the admin port
(docs/operations/administration.md)."""

import datetime
import json
import os
import re
import shutil
import signal
import socket
import ssl
import stat
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace

import pytest

from support import certs
from support.ctl.remote import Laptop
from support.node_state import actions
from support.programs import run
from support.server import QUIPUD, Admin, Process, make_temp_dir, remove_dir
from support.testenv import BUILD, ROOT, WAIT_S
from support.waiting import until

ADMIN_PORT = 9082
HANDSHAKES_MAX = 32
CONNS_MAX = 16

# Adding a command here is a security decision: see `viewer` in gateway/admin/commands.h.
VIEWER_COMMANDS = {
    "audit-keys", "audit-status", "audit-trust", "cert-revoked", "certs", "clock", "config",
    "consumers", "feature", "histograms", "leaders", "media", "members", "node-list", "nodes",
    "placement", "plan", "push-status", "retention", "shards", "stats", "status", "workers",
    "slots"}


def host(i):
    """Returns a loopback address that no other test process uses."""
    pid = os.getpid()
    return f"127.{128 + 16 * i + (pid >> 16 & 15)}.{pid >> 8 & 255}.{pid & 255}"


class Site(Laptop):
    """Three log nodes and a gateway worker, run from the output of `cluster init`."""

    def __init__(self, directory):
        super().__init__(directory)
        self.pki = directory / "prod/pki"
        self.processes = {}
        self.run("cluster", "init", "prod", host(1), host(2), host(3), "--in-place",
                 "--worker", f"{host(0)}=gateway", "--set", "node.roles=log",
                 "--set", "shards.count=4", "--set", "journal.file_size=1MiB",
                 "--set", "checkpoint.age=1s",
                 "--set", "registration.url=https://sms.example.org/hook-secret")
        self.issue("viewer", "oncall")

    def etc(self, i):
        return self.dir / "prod" / host(i)

    def start(self, i, *args, like=None):
        etc = self.etc(i if like is None else like)
        self.processes[i] = Process(["--config", etc / "quipud.conf", *args])

    def issue(self, kind, name):
        self.run("ca", "issue", kind, name, "--dir", self.pki)
        return self.pki / f"{kind}-{name}"

    @contextmanager
    def context(self, name, cert, *args):
        self.run("context", "add", name, *args, "--ca", self.pki / "bundle.crt",
                 "--cert", f"{cert}.crt", "--key", f"{cert}.key")
        try:
            yield
        finally:
            self.run("context", "remove", name)
            self.run("context", "use", "prod")

    @contextmanager
    def replaced(self, path, text):
        """Changes a file of the nodes for the duration of the block."""
        before = path.read_text()
        path.write_text(text)
        try:
            yield
        finally:
            path.write_text(before)
            self.run("reload")

    def connect(self, cert, i=1):
        return TlsAdmin(self.pki / "bundle.crt", cert and self.pki / cert, host(i))


class TlsAdmin(Admin):
    """A connection to an admin port that shares no code with quipuctl."""

    def __init__(self, ca, cert, address):
        context = ssl.create_default_context(cafile=ca)
        context.check_hostname = False
        if cert:
            context.load_cert_chain(f"{cert}.crt", f"{cert}.key")
        self.sock = context.wrap_socket(socket.create_connection((address, ADMIN_PORT), WAIT_S))
        self.file = self.sock.makefile("rwb")

    def error(self, command, **fields):
        return self.raw(json.dumps({"command": command, **fields}).encode()).get("error")

    def refusal(self):
        """Returns the server's unsolicited error, and checks that it then disconnects."""
        response = json.loads(self.file.readline())
        assert self.file.readline() == b""
        return f"{response['error']}: {response['detail']}"


@pytest.fixture(scope="module")
def site():
    directory = make_temp_dir()
    site = Site(directory)
    try:
        for i in range(4):
            site.start(i)
        for process in site.processes.values():
            process.wait_line("event=ready")
        # These two connections expire while other tests run.
        certs.leaf(site.pki, "brief", "admin-brief.prod.quipu",
                   days=datetime.timedelta(seconds=10) / certs.DAY)
        with site.connect("brief", 3) as site.brief_client, \
                socket.create_connection((host(3), ADMIN_PORT), WAIT_S) as site.silent_client:
            site.brief_client("status")
            yield site
        # A graceful stop runs the leak checks. Node 1 has had most of the connections.
        assert site.processes[1].terminate() == 0, site.processes[1].log
    finally:
        for process in site.processes.values():
            process.kill()
        remove_dir(directory)


@pytest.fixture
def laptop(work_dir):
    return Laptop(work_dir)


# ---- cluster init and contexts ----

def test_cluster_init_writes_the_layout_of_the_package(laptop):
    output = laptop.run("cluster", "init", "prod", "a.example", "10.0.0.2", "fd00::3",
                        "--worker", "p.example=push", "--worker", "m.example=media",
                        "--set", "media.path=/mnt/quipu").stdout
    root = laptop.dir / "prod"
    assert "prod/a.example" in output and "quipuctl status" in output
    for name in ("a.example", "10.0.0.2", "fd00::3", "p.example", "m.example"):
        run([QUIPUD, "--check-config", "--config", root / name / "quipud.conf"])
        text = (root / name / "quipud.conf").read_text()
        assert ("data = /var/lib/quipu\n" in text) == (name not in ("p.example", "m.example"))
        assert all((root / name / f).exists() for f in re.findall(r"= /etc/quipu/(\S+)", text))
    assert os.listdir(root / "p.example/keys") == ["push-address.key"]
    assert (root / "m.example/keys/token.key").read_text() == \
        (root / "secrets/token-media.key").read_text() != (root / "secrets/token.key").read_text()
    names = laptop.run("ca", "show", "--dir", root / "pki").stdout.split()
    assert {"worker-1.push.prod.quipu", "worker-2.media.prod.quipu"} <= set(names)
    assert len({p.read_bytes() for p in root.glob("*/keys/log.key")}) == 1
    assert len({p.read_bytes() for p in root.glob("*/keys/cosign.key")}) == 3
    assert list(root.rglob("ca.key")) == [root / "pki/ca.key"]
    assert {stat.S_IMODE(p.stat().st_mode) for p in root.rglob("*.key")} == {0o600}


def test_cluster_init_prints_the_ports_that_it_configured(laptop):
    output = laptop.run("cluster", "init", "prod", "a", "--set", "node.roles=log",
                        "--set", "gateway.listen=0.0.0.0:8080", "--set", "gateway.insecure=yes",
                        "--set", "gateway.tls_cert=", "--set", "gateway.tls_key=",
                        "--set", "admin.listen=0.0.0.0:7000").stdout
    assert "8080 (clients)" in output and "7000 (administrators)" in output


def test_cluster_init_without_hosts_writes_only_secrets(laptop):
    laptop.run("cluster", "init", "k", "--nodes", 1, "--dir", "out")
    assert sorted(os.listdir(laptop.dir / "out")) == ["pki", "secrets"]
    assert sorted(os.listdir(laptop.dir / "out/secrets")) == [
        "ca.crt", "cosign-1.key", "log.key", "node-1.crt", "node-1.key", "number.key",
        "push-address.key", "token-media.key", "token.key",
        *(f"worker-{r}.{x}" for r in ("gateway", "media", "push") for x in ("crt", "key"))]


@pytest.mark.parametrize("name, pod", [("prod", "prod-quipu-log-1"), ("quipu", "quipu-log-1")])
def test_cluster_init_prints_the_pod_names_of_the_chart(laptop, name, pod):
    assert f"port-forward {pod} " in laptop.run("cluster", "init", name, "--nodes", 1).stdout


def test_cluster_init_installs_a_public_gateway_certificate(laptop):
    certs.ca(laptop.dir)
    certs.leaf(laptop.dir, "public", "chat.example.org")
    laptop.run("cluster", "init", "prod", "a", "--gateway", "wss://chat.example.org:443",
               "--gateway-cert", "public.crt", "--gateway-key", "public.key")
    installed = laptop.dir / "prod/a/gateway.crt"
    assert installed.read_text() == (laptop.dir / "public.crt").read_text()
    context = laptop.json("context", "list")["contexts"]["prod"]
    assert context["gateways"] == ["wss://chat.example.org:443"] and "gateway_ca" not in context


def test_cluster_init_overwrites_neither_files_nor_contexts(laptop):
    laptop.run("cluster", "init", "prod", "a")
    key = (laptop.dir / "prod/pki/ca.key").read_text()
    again = ["cluster", "init", "prod", "a"]
    assert laptop.run(*again, "--dir", "other", status=1).stderr.startswith(
        'quipuctl: the context "prod" already exists')
    assert "not empty" in laptop.run(*again, "--context", "other", status=1).stderr
    assert (laptop.dir / "prod/pki/ca.key").read_text() == key
    assert sorted(os.listdir(laptop.dir)) == ["config", "prod"]


@pytest.mark.parametrize("args, message", [
    ([], "either a list of hosts or --nodes"),
    (["a", "A"], "listed twice"),
    (["../a"], "invalid host"),
    (["pki"], "invalid host"),
    (list("abcdefghij"), "at most 9"),
    (["a", "--set", "raft.nonsense=1"], "unknown key"),
    (["a", "--worker", "b=chat"], "unknown role"),
    (["a", "--worker", "b=log"], "log role"),
    (["a", "--gateway", "https://x"], "wss://HOST:PORT"),
    (["a", "--admin", "x.y"], "invalid admin name"),
])
def test_cluster_init_writes_nothing_if_an_argument_is_invalid(laptop, args, message):
    assert message in laptop.run("cluster", "init", "prod", *args, status=2).stderr
    assert os.listdir(laptop.dir) == []


def test_cluster_init_rejects_a_name_that_kubernetes_would(laptop):
    assert "capital" in laptop.run("cluster", "init", "Prod", "--nodes", 1, status=2).stderr


def test_context_selection_has_a_fixed_precedence(laptop):
    laptop.run("cluster", "init", "one", host(5))
    laptop.run("cluster", "init", "two", host(6))

    def target(*args, **env):
        return laptop.run("shard", "list", *args, status=3, **env).stderr

    assert host(6) in target()
    laptop.run("context", "use", "one")
    assert host(5) in target()
    assert "local/admin.sock" in target(QUIPU_NODE_DATA="local")
    assert host(6) in target(QUIPU_NODE_DATA="local", QUIPU_CONTEXT="two")
    assert host(5) in target("--context", "one", QUIPU_CONTEXT="two")
    assert "local/admin.sock" in target("--data", "local", QUIPU_CONTEXT="two")
    (laptop.dir / "data").mkdir()
    (laptop.dir / "data/node.meta").touch()
    assert "choose one" in laptop.run("invite", "anna", status=2).stderr
    assert host(6) in target(QUIPU_CONTEXT="two")
    laptop.run("context", "remove", "one")
    assert "data/admin.sock" in target() and "no cluster is selected" in target()
    assert "no cluster is selected" not in target("--data", "data")
    assert "no context named" in laptop.run("status", "--context", "one", status=1).stderr
    (laptop.dir / "config/quipu/contexts.json").write_text("{")
    assert "cannot parse" in laptop.run("status", status=1).stderr


# ---- commands ----

def test_status_top_and_doctor_cover_all_nodes_and_workers(site):
    until(lambda: [w["nodes"] for w in site.json("workers")["workers"]] == [3], "the worker")
    states = site.states(status=0)
    print(*(process.log for process in site.processes.values()), sep="\n\n")    # shown on failure
    assert states == {1: "ready", 2: "ready", 3: "ready"}
    text = site.run("status").stdout
    assert all(f"{host(i)}:{ADMIN_PORT}" in text for i in (1, 2, 3)) and "gateway" in text
    top = site.json("top", "--once")
    assert [n["id"] for n in top["nodes"]] == [1, 2, 3] and len(top["workers"]) == 1
    assert site.json("doctor", status=None)["queried"] == 3
    assert site.findings() == []


def test_worker_keeps_its_connections_while_the_nodes_of_a_new_cluster_register(site):
    site.processes[0].wait_line("event=node_table_changed epoch=6")
    assert "event=peer_removed" not in site.processes[0].log


def test_invited_users_reach_the_gateway_and_the_log_names_the_certificate(site):
    for name in ("anna", "bert"):
        assert site.run("invite", name).stderr == ""
    site.run("introduce", "anna", "bert")

    node = SimpleNamespace(data=site.etc(1) / "data")
    records = until(lambda: [r for r in actions(node) if r["action"] == "account-add"], "a record")
    assert {(r["actor"], r.get("uid")) for r in records} == {("admin-root.prod.quipu", None)}


def test_refused_invite_removes_only_a_directory_that_it_created(site, work_dir):
    (work_dir / "old").mkdir()
    (work_dir / "old/notes").touch()
    with site.context("viewer", site.pki / "viewer-oncall", f"{host(1)}:{ADMIN_PORT}",
                      "--gateway", f"wss://{host(0)}:8443"):
        for name in ("eve", "old"):
            assert site.json("invite", name, "--home", work_dir, status=1)["error"] == "forbidden"
    assert not (work_dir / "eve").exists() and (work_dir / "old/notes").exists()


def test_commands_find_the_right_nodes(site):
    lines = site.run("--json", "reload").stdout.splitlines()
    assert [json.loads(line)["node_id"] for line in lines] == [1, 2, 3]
    assert site.json("status", "--node", 3)["id"] == 3
    assert "not a member" in site.run("status", "--node", 9, status=1).stderr
    assert "--node" in site.run("clock", "accept", status=2).stderr
    assert "belongs to node 3" in site.run("node", "stop", 2, "--node", 3, status=1).stderr
    assert "not a member" in site.run("node", "stop", 9, status=1).stderr
    assert "data directory" in site.run("unsafe-recover", "--context", "prod", status=2).stderr


def test_node_stop_reaches_the_named_node(site):
    site.run("node", "stop", 2)
    assert site.processes[2].end() == 0
    site.start(2)
    until(lambda: set(site.states().values()) == {"ready"}, "all nodes")


def test_node_list_tells_an_isolated_node_from_a_stopped_one(site, work_dir):
    site.processes[2].terminate()
    until(lambda: "node 2 is unreachable; restart it" in site.run("node", "list").stdout, "advice")
    # Its peers dial another port, and it has no node table with their real addresses.
    settings = [f"node.data={work_dir}/data", f"peers.listen={host(2)}:9091",
                f"peers.1={host(1)}:9091", f"peers.3={host(3)}:9091"]
    site.start(2, *(arg for setting in settings for arg in ("--set", setting)))
    try:
        until(lambda: site.states()[2] == "not ready", "the admin port")
        output = site.run("node", "list").stdout
        assert "node 2 is running, but" in output and "restart" not in output
    finally:
        site.processes[2].kill()
        site.start(2)
    until(lambda: set(site.states().values()) == {"ready"}, "all nodes")


def test_hung_node_is_reported_and_avoided(site):
    site.processes[1].process.send_signal(signal.SIGSTOP)
    try:
        with ThreadPoolExecutor() as pool:
            account = pool.submit(site.json, "account", "add")
            result = site.json("status", status=4)
        assert [n["id"] for n in result["nodes"] if n["state"] == "unreachable"] == [1]
        assert "no response" in result["nodes"][0]["error"]
        assert account.result()["id"]
    finally:
        site.processes[1].process.send_signal(signal.SIGCONT)
    until(lambda: set(site.states().values()) == {"ready"}, "all nodes")


def test_context_without_discovery_uses_only_its_addresses(site):
    with site.context("forwarded", site.pki / "viewer-oncall", f"{host(2)}:{ADMIN_PORT}",
                      "--no-discovery"):
        assert site.states(status=0) == {1: "not queried", 2: "ready", 3: "not queried"}
        assert site.json("doctor", status=None)["queried"] == 1 and site.findings() == []
        assert "read-only" in site.run("account", "add", status=1).stderr


def test_doctor_reports_keys_that_differ(site):
    with site.replaced(site.etc(2) / "keys/log.key", (site.etc(2) / "keys/number.key").read_text()):
        assert [(f["id"], f["location"]) for f in site.findings()] == [("keys-differ", "node 2")]


def test_doctor_reports_a_worker_whose_keys_differ(site):
    def differences():
        return [f["detail"] for f in site.findings() if f["id"] == "keys-differ"]

    worker = site.processes[0].process
    with site.replaced(site.etc(0) / "keys/log.key", (site.etc(2) / "keys/number.key").read_text()):
        worker.send_signal(signal.SIGHUP)
        assert until(differences, "the finding") == ["log.key differs from that of node 1"]
    worker.send_signal(signal.SIGHUP)
    until(lambda: not differences(), "the finding to disappear")


# ---- authorization ----

def test_doctor_reports_nodes_that_lack_the_storage_of_a_media_worker(site, work_dir):
    site.start(4, "--roles", "media", "--listen", f"{host(0)}:8444",
               "--set", f"tls.cert={site.pki}/worker-media.crt",
               "--set", f"tls.key={site.pki}/worker-media.key",
               "--set", f"media.path={work_dir}/media", like=0)
    try:
        until(lambda: ["cannot delete attachments" in f["detail"] for f in site.findings()]
              == [True] * 3, "doctor reports each node")
    finally:
        site.processes.pop(4).terminate()


def test_viewer_may_run_only_the_listed_commands(site):
    table = (ROOT / "gateway/admin/commands.tbl").read_text()
    commands = re.findall(r'^COMMAND\("([\w-]+)"', table, re.M)
    assert len(commands) == table.count('COMMAND("') and "token" in commands
    with site.connect("viewer-oncall") as viewer, site.connect("admin-root") as admin:
        allowed = {c for c in commands if viewer.error(c, dry_run=True) != "forbidden"}
        assert allowed == VIEWER_COMMANDS
        assert viewer.error("scrub", status=True) is None
        assert viewer.error("scrub", status="yes") == "forbidden"
        account = admin("account-add")["id"]
        admin("device-add", account=account)
        seen = json.dumps([viewer.raw(json.dumps({"command": c}).encode()) for c in allowed])
        keys = [p.read_text().strip() for p in site.etc(1).glob("keys/*") if p.name != "token.key"]
        keys.append(json.loads((site.etc(1) / "keys/token.key").read_text())["keys"][0]["d"])
        assert [s for s in (account, "hook-secret", *keys) if s in seen] == []
        assert "hook-secret" in admin("config")["config"]["registration.url"]


def test_requests_that_arrive_with_close_notify_are_all_answered(site):
    with site.connect("viewer-oncall") as viewer:
        viewer("status")
        # Corking puts the requests and the alert into one segment.
        viewer.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
        viewer.sock.sendall(b'{"command":"feature"}\n' * 3)
        viewer.sock.setblocking(False)
        with pytest.raises(ssl.SSLWantReadError):
            viewer.sock.unwrap()
        viewer.sock.settimeout(WAIT_S)
        viewer.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 0)
        assert [json.loads(viewer.file.readline())["ok"] for _ in range(3)] == [True] * 3


def test_other_certificates_are_refused(site, work_dir):
    for name in ("ca.crt", "ca.key"):
        shutil.copy(site.pki / name, work_dir)
    certs.leaf(work_dir, "other-cluster", "admin-root.test.quipu")
    certs.leaf(work_dir, "expired", "admin-root.prod.quipu", days=-1)
    certs.ca(work_dir, "foreign")
    certs.leaf(work_dir, "forged", "admin-root.prod.quipu", issuer="foreign")
    for cert in ("node-2", "worker-1", work_dir / "other-cluster"):
        with site.connect(cert) as client:
            assert re.match("forbidden: .* not an admin or viewer", client.refusal())
    for cert in (None, "gateway", work_dir / "expired", work_dir / "forged"):
        with site.connect(cert) as client, pytest.raises(ssl.SSLError, match="alert"):
            client.sock.recv(1)


def test_quipuctl_refuses_a_server_that_is_not_a_node(site):
    with site.context("wrong", site.pki / "admin-root", f"{host(0)}:8443"):
        assert "certificate" in site.run("shard", "list", status=3).stderr


def test_revoking_a_certificate_closes_its_connections_on_every_node(site):
    cert, name = site.issue("admin", "leaver"), "admin-leaver.prod.quipu"
    with site.connect(cert, 1) as first, site.connect(cert, 2) as second:
        first("status")
        second("status")
        assert name in site.run("cert", "revoke", name).stdout
        assert first.file.readline() == second.file.readline() == b""
    with site.connect(cert, 2) as client:
        assert "is revoked" in client.refusal()
    with site.context("leaver", cert, f"{host(1)}:{ADMIN_PORT}"):
        assert "is revoked" in site.run("status", status=1).stderr
    assert name in site.run("cert", "revoked", "--node", 2).stdout
    assert name not in site.run("cert", "reinstate", name, "--node", 2).stdout
    with site.connect(cert, 2) as client:
        client("status")


@pytest.mark.parametrize("command, name, message", [
    ("revoke", "leaver", "expected the full name"),
    ("revoke", "admin-leaver.other.quipu", '"other", but this cluster is "prod"'),
    ("revoke", "worker-1.prod.quipu", "expected the full name"),
    ("revoke", "node-1.prod.quipu", "remove the node"),
    ("reinstate", "admin-nobody.prod.quipu", "is not revoked")])
def test_a_revocation_that_would_have_no_effect_is_refused(site, command, name, message):
    assert message in site.run("cert", command, name, status=1).stderr


def test_connection_ends_when_its_certificate_expires(site):
    assert site.brief_client.file.readline() == b""


def test_reload_applies_a_changed_trust_bundle_to_open_connections(site, work_dir):
    certs.ca(work_dir)
    certs.leaf(work_dir, "guest", "admin-guest.prod.quipu")
    bundle = site.etc(1) / "bundle.crt"
    with site.replaced(bundle, bundle.read_text() + (work_dir / "ca.crt").read_text()):
        site.run("reload", "--node", 1)
        guest = site.connect(work_dir / "guest")
        guest("status")
    with guest:
        assert guest.file.readline() == b""


# ---- limits ----

def test_unauthenticated_clients_cannot_lock_out_administrators(site):
    def open_socket(source):
        return stack.enter_context(
            socket.create_connection((host(1), ADMIN_PORT), WAIT_S, (source, 0)))

    with ExitStack() as stack:
        slow_admin = open_socket(host(6))
        flood = [open_socket(host(5)) for _ in range(4 * HANDSHAKES_MAX)]
        assert flood[-HANDSHAKES_MAX].recv(1) == b""
        context = ssl.create_default_context(cafile=site.pki / "bundle.crt")
        context.check_hostname = False
        context.load_cert_chain(site.pki / "admin-root.crt", site.pki / "admin-root.key")
        with context.wrap_socket(slow_admin) as tls:
            tls.sendall(b'{"command":"leaders"}\n')
            assert json.loads(tls.recv(4096))["ok"]
        assert site.json("status", "--node", 1)["id"] == 1
        assert site.json("status", "--data", site.etc(1) / "data")["id"] == 1


def test_unfinished_handshake_is_closed(site):
    assert site.silent_client.recv(1) == b""


def test_viewers_cannot_use_up_the_connections_of_administrators(site):
    with ExitStack() as stack:
        for _ in range(CONNS_MAX):
            stack.enter_context(site.connect("viewer-oncall", 2))("status")
        assert stack.enter_context(site.connect("viewer-oncall", 2)).refusal().startswith("busy")
        assert site.json("status", "--node", 2)["id"] == 2
        assert site.json("status", "--data", site.etc(2) / "data")["id"] == 2


def test_node_add_writes_nothing_if_it_would_replace_files(site):
    before = sorted(path for path in (site.dir / "prod").glob("*/*"))
    key = (site.pki / "node-2.key").read_bytes()
    for node, address, message in [(2, host(4), "already in the cluster"),
                                   (4, host(3), "run `quipuctl node replace 3`"),
                                   (4, host(0), "worker"), (4, "../x", "invalid host")]:
        assert message in site.run("node", "add", node, "--addr", f"{address}:9081",
                                   "--dir", "prod", status=1).stderr
    assert sorted(path for path in (site.dir / "prod").glob("*/*")) == before
    assert (site.pki / "node-2.key").read_bytes() == key and 4 not in site.states()


@pytest.mark.parametrize("command", [("status",), ("shard", "list")])
def test_context_loses_an_obsolete_address(site, command):
    addresses = [f"{host(i)}:{ADMIN_PORT}" for i in (6, 2)]
    with site.context("stale", site.pki / "admin-root", *addresses):
        assert "obsolete address" in site.run(*command).stderr
        assert site.addresses("stale") == [f"{host(i)}:{ADMIN_PORT}" for i in (1, 2, 3)]
        assert site.run(*command).stderr == ""
    with site.context("fixed", site.pki / "admin-root", *addresses, "--no-discovery"):
        site.run(*command, status=None)
        assert site.addresses("fixed") == addresses


def test_all_members_are_found_through_a_node_that_knows_only_one(site, work_dir):
    certs.leaf(site.pki, "outsider", "node-7.prod.quipu")
    settings = ["node.id=7", "node.cluster=prod", "node.roles=log", f"node.data={work_dir}/data",
                f"node.keys={site.etc(1)}/keys", f"tls.ca={site.pki}/bundle.crt",
                f"tls.cert={site.pki}/outsider.crt", f"tls.key={site.pki}/outsider.key",
                f"peers.1={host(1)}:9081", f"peers.7={host(7)}:9081",
                f"admin.listen={host(7)}:{ADMIN_PORT}"]
    outsider = Process([arg for setting in settings for arg in ("--set", setting)])
    try:
        with site.context("outsider", site.pki / "admin-root", f"{host(7)}:{ADMIN_PORT}"):
            until(lambda: site.states() == {1: "ready", 2: "ready", 3: "ready", 7: "not ready"},
                  "a response from every node")
    finally:
        outsider.kill()


def test_set_address_changes_only_that_address(laptop):
    def conf(name):
        return (laptop.dir / "prod" / name / "quipud.conf").read_text()

    laptop.run("cluster", "init", "prod", "n1=a", "n2=b", "xn2=c", "--worker", "w=gateway")
    before = {name: conf(name) for name in ("n1", "n2", "w")}
    for node, address, message in [(2, "n1:9081", "already exists"), (4, "n4:9081", "no quipud"),
                                   (2, "../x:9081", "invalid host")]:
        assert message in laptop.run("node", "set-address", node, address, "--dir", "prod",
                                     status=1).stderr
    assert laptop.run("node", "set-address", 2, "new:9081", "--dir", "prod").stdout.endswith(
        "quipu-install-host prod/new\n")
    for old, new in [("n1", "n1"), ("n2", "new"), ("w", "w")]:
        assert conf(new) == re.sub(r"\bn2:", "new:", before[old]) != before[old]
    assert not (laptop.dir / "prod/n2").exists()
    assert laptop.addresses("prod") == ["n1:9082", "new:9082", "xn2:9082"]


# ---- tests that change the cluster, and therefore come last ----

def gateways_of_new_user(site, name):
    site.run("invite", name)
    return json.loads((site.dir / "people" / name / "profile.json").read_text())["gateways"]


def test_one_command_adds_a_node_which_status_and_invite_then_use(site):
    (site.etc(1) / "keys/provider.secret").write_text("added after cluster init")
    output = site.run("node", "add", 4, "--addr", f"{host(4)}:9081", "--rack", "b",
                      "--dir", "prod").stdout
    assert f"quipud --config prod/{host(4)}/quipud.conf" in output
    assert stat.S_IMODE((site.etc(4) / "keys/provider.secret").stat().st_mode) == 0o600
    assert ((site.etc(4) / "keys/cosign.key").read_bytes() ==
            (site.dir / "prod/secrets/cosign-4.key").read_bytes() !=
            (site.etc(1) / "keys/cosign.key").read_bytes())
    until(lambda: site.states().get(4) == "unreachable", "the new member")
    until(lambda: site.json("node", "list")["nodes"][3]["rack"] == "b", "its rack before its start")
    site.start(4, "--roles", "log,gateway")
    until(lambda: site.states().get(4) == "ready", "node 4")
    until(lambda: site.json("node", "list")["nodes"][3]["rack"] == "b", "its rack")
    assert not {"keys-differ", "wrong-key"} & {f["id"] for f in site.findings()}

    tls = ssl.create_default_context(cafile=site.pki / "bundle.crt")
    tls.wrap_socket(socket.create_connection((host(4), 8443)), server_hostname=host(4)).close()
    assert gateways_of_new_user(site, "carl") == [f"wss://{host(i)}:8443" for i in (0, 4)]


def test_one_command_moves_a_node_and_its_users_can_follow(site):
    def restart():
        site.start(4, "--roles", "log,gateway", like=5)
        until(lambda: [(n["state"], n["address"]) for n in site.json("status", status=None)["nodes"]
                       if n["id"] == 4] == [("ready", f"{host(5)}:{ADMIN_PORT}")], "the moved node")

    def carl(*args):
        return run([BUILD / "quipu", "--home", site.dir / "people/carl", *args]).stdout

    def uncovered():
        return [(f["location"], f["detail"].split()[-1]) for f in site.findings()
                if f["id"] == "cert-host"]

    old = {name: (site.etc(4) / name).read_text() for name in ("gateway.crt", "gateway.key")}
    move = ["node", "set-address", 4, f"{host(5)}:9081", "--dir", "prod"]
    assert "stop it first" in site.run(*move, status=1).stderr
    site.processes[4].terminate()
    site.run(*move)
    restart()
    assert gateways_of_new_user(site, "erik") == [f"wss://{host(i)}:8443" for i in (0, 5)]
    assert host(4) in carl("server")
    carl("server", "--gateway", f"wss://{host(5)}:8443")
    assert carl("server") == f"wss://{host(5)}:8443\n"
    carl("profile", "name", "Carl")
    assert uncovered() == []

    with site.replaced(site.etc(5) / "gateway.crt", old["gateway.crt"]):
        key = (site.etc(5) / "gateway.key").read_text()
        (site.etc(5) / "gateway.key").write_text(old["gateway.key"])
        site.run("reload", "--node", 4)
        assert gateways_of_new_user(site, "fred") == [f"wss://{host(0)}:8443"]
        assert uncovered() == [("node 4", host(5))]
        with site.context("balanced", site.pki / "admin-root", f"{host(1)}:{ADMIN_PORT}",
                          "--gateway", "wss://chat.example.org:443"):
            assert uncovered() == []
        (site.etc(5) / "gateway.key").write_text(key)


def test_invite_omits_a_departing_node(site):
    site.run("node", "decommission", 4)
    until(lambda: site.json("node", "list")["nodes"][3]["state"] == "leaving", "the new state")
    assert gateways_of_new_user(site, "dora") == [f"wss://{host(0)}:8443"]


def test_node_add_takes_over_the_host_or_the_id_of_a_former_node(site):
    def add(node, i, *args, status=0):
        return site.run("node", "add", node, "--addr", f"{host(i)}:9081", "--dir", "prod", *args,
                        status=status)

    def undo(node):
        site.run("node", "decommission", node)
        site.run("node", "forget", node)
        until(lambda: len(site.json("node", "list")["nodes"]) == 4, "the removal")

    assert "--rack is required" in add(7, 6, status=1).stderr
    add(7, 6, "--rack", "c")
    undo(7)
    assert "former node 7" in add(7, 7, "--rack", "c").stdout and not site.etc(6).exists()
    undo(7)
    assert "former node 7" in add(8, 7, "--rack", "c").stdout
    assert "id = 8\n" in (site.etc(7) / "quipud.conf").read_text()
    assert len(list(site.dir.glob("prod/retired/*/node.key"))) == 2
