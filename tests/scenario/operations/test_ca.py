"""Tests `quipuctl ca` and certificate reloading.

Covers the generated files, peer authentication, rotation to a new CA under load, and reloading
of invalid files.
"""

import asyncio
import datetime
import json
import re
import shutil
import signal
import socket
import ssl
import stat
import subprocess
import urllib.request

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from support.api.device import new_accounts
from support.api.traffic import Sender, assert_complete, read_inbox
from support.ctl.ca import Pki, ca, load
from support.programs import CTL
from support.server import AdminError, Cluster, Node, metric
from support.testenv import WAIT_S
from support.waiting import until

# Must stay below PEER_HANDSHAKE_MS, after which a node also closes an accepted connection.
REJECTION_WAIT_S = 3


def mode(path):
    return stat.S_IMODE(path.stat().st_mode)


def name_of(cert):
    return cert.subject.get_attributes_for_oid(NameOID.COMMON_NAME)[0].value


def usages(cert):
    return set(cert.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value)


def signed_by(cert, issuer):
    issuer.public_key().verify(cert.signature, cert.tbs_certificate_bytes,
                               ec.ECDSA(cert.signature_hash_algorithm))


# ---- generated files ---------------------------------------------------------------

def test_generated_certificates_and_file_modes(work_dir):
    pki = work_dir / "ca"
    ca(pki, "init", "prod")
    ca(pki, "issue", "node", 7, "--days", 90)
    ca(pki, "issue", "gateway", "chat.example.com", "10.0.0.1", "::1")
    assert mode(pki) == 0o700
    assert {mode(p) for p in pki.glob("*.key")} == {0o600}
    root, node, web = (load(pki / f"{n}.crt") for n in ("ca", "node-7", "gateway"))
    assert (pki / "bundle.crt").read_bytes() == (pki / "ca.crt").read_bytes()
    assert root.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    for cert, name in (node, "node-7.prod.quipu"), (web, "chat.example.com"):
        signed_by(cert, root)
        assert name_of(cert) == name
        assert not cert.extensions.get_extension_for_class(
            x509.BasicConstraints).value.ca
        names = cert.extensions.get_extension_for_class(
            x509.SubjectAlternativeName).value
        assert name in names.get_values_for_type(x509.DNSName)
    assert [str(a) for a in names.get_values_for_type(x509.IPAddress)] == [
        "10.0.0.1", "::1"]
    both = {ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH}
    assert usages(node) == both
    assert usages(web) == {ExtendedKeyUsageOID.SERVER_AUTH}
    left = node.not_valid_after - datetime.datetime.utcnow()
    assert datetime.timedelta(days=89) < left <= datetime.timedelta(days=90)
    shown = {c["file"]: c for c in json.loads(ca(pki, "show", "-j"))["certificates"]}
    assert sorted(shown) == ["ca.crt", "gateway.crt", "node-7.crt"]
    assert shown["node-7.crt"]["signed_by"] == "ca.crt"
    assert shown["node-7.crt"]["days"] in (89, 90)
    assert all(c["key"] == "ok" for c in shown.values())


def test_existing_files_are_overwritten_only_with_force(work_dir):
    pki = work_dir / "ca"
    ca(pki, "init", "prod")
    ca(pki, "issue", "node", 1)
    before = {p: p.read_bytes() for p in pki.iterdir()}
    ca(pki, "init", "prod", fails="--force")
    ca(pki, "issue", "node", 1, fails="--force")
    (pki / "node-2.key").write_text("mine")
    ca(pki, "issue", "node", 2, fails="node-2.key already exists")
    assert (pki / "node-2.key").read_text() == "mine"
    assert not (pki / "node-2.crt").exists()
    (pki / "node-2.key").unlink()
    assert {p: p.read_bytes() for p in pki.iterdir()} == before
    ca(pki, "issue", "node", 1, "--force")
    assert (pki / "node-1.crt").read_bytes() != before[pki / "node-1.crt"]


@pytest.mark.parametrize("args, reason", [
    (("init",), "CLUSTER"),
    (("init", "a,CA:TRUE"), "letters"),
    (("issue", "node", "0"), "1 to 1023"),
    (("issue", "node", "1024"), "1 to 1023"),
    (("issue", "gateway", "a,DNS:b"), "invalid host"),
    (("issue", "gateway", "node-1.prod.quipu"), "reserved for nodes"),
    (("issue", "gateway", "*.example.com"), "invalid host"),
    (("issue", "node", "1", "--days", "3651"), "rotate"),
    (("rotate", "switch"), "begin"),
    (("rotate", "finish"), "begin and switch steps first"),
    (("rotate",), '"begin", "switch" and "finish"'),
])
def test_invalid_arguments_are_rejected(work_dir, args, reason):
    ca(work_dir / "ca", "init", "prod")
    files = sorted(work_dir.rglob("*"))
    ca(work_dir / "ca", *args, fails=reason)
    assert sorted(work_dir.rglob("*")) == files


def test_commands_fail_without_a_ca(work_dir):
    ca(work_dir / "none", "issue", "node", 1, fails="ca.crt")
    ca(work_dir / "none", "show", fails="none")


# ---- peer certificates -------------------------------------------------------------


def cluster_with_pki():
    cluster = Cluster(settings=["gateway.send_timeout=3s", "node.reload_interval=0"])
    pki = Pki(cluster)
    for n, node in cluster.nodes.items():
        node.args += ["--set", f"tls.ca={cluster.dir}/trust-{n}.crt"]
    return cluster, pki


def wait_peers_connected(cluster):
    cluster.wait_ready()
    for node in cluster.running():
        until(lambda n=node: all(p["up"] for p in n.admin("nodes")["nodes"]), "peer connections")


def test_ca_rotation_under_load(work_dir):
    cluster, pki = cluster_with_pki()

    def step(phase, reissue=False):
        """Runs a rotation phase, then updates and reloads one node at a time.

        After each reload, the node must accept a peer that may not have been updated yet.
        """
        if phase:
            ca(pki.dir, "rotate", phase)
        for n, node in cluster.nodes.items():
            if reissue:
                ca(pki.dir, "issue", "node", n, "--force")
            pki.copy(n)
            serial = load(cluster.dir / f"node-{n}.crt").serial_number
            node.admin("reload")
            other = n % 3 + 1
            assert pki.handshake(n, cluster.dir / f"node-{other}",
                                 cluster.dir / f"trust-{other}.crt") == serial
        wait_peers_connected(cluster)
        # Restart one node, so that its peer connections need new handshakes.
        cluster.nodes[2].kill()
        cluster.nodes[2].start(wait=False)
        wait_peers_connected(cluster)

    async def run():
        (a,), (b,), (c,) = new_accounts(cluster.any(), 3)
        senders = [Sender(cluster, d, c) for d in (a, b)]
        for s in senders:
            s.start(4)
        for s in senders:
            await s.wait_acks(20)
        first = cluster.dir / "first"
        for suffix in "crt", "key":
            shutil.copy(pki.dir / f"node-3.{suffix}", first.with_suffix(f".{suffix}"))
        await asyncio.to_thread(step, "begin")
        await asyncio.to_thread(ca, pki.dir, "rotate", "finish", fails="begin")
        await asyncio.to_thread(ca, pki.dir, "rotate", "switch")
        await asyncio.to_thread(ca, pki.dir, "rotate", "finish", fails="old CA")
        await asyncio.to_thread(step, None, True)
        trust = cluster.dir / "trust-1.crt"
        # The old CA is trusted until the "finish" phase, and not afterwards.
        assert pki.handshake(1, first, trust)
        await asyncio.to_thread(step, "finish")
        assert pki.handshake(1, first, trust, REJECTION_WAIT_S) is None
        for s in senders:
            await s.wait_acks(20)
        for s in senders:
            await s.finish()
        assert_complete(senders, await read_inbox(
            cluster, c, sum(len(s.acked) for s in senders)))

    with cluster:
        asyncio.run(asyncio.wait_for(run(), 8 * WAIT_S))


def test_failed_reload_keeps_the_old_certificates():
    cluster, pki = cluster_with_pki()
    with cluster:
        wait_peers_connected(cluster)
        node, cert = cluster.nodes[1], cluster.dir / "node-1.crt"
        good = {p: p.read_bytes() for p in (cert, cluster.dir / "node-1.key",
                                            cluster.dir / "trust-1.crt")}
        as_node_2 = cluster.dir / "node-2", cluster.dir / "trust-2.crt"
        serial = load(cert).serial_number
        other = init_ca(cluster.dir / "other")
        for path, content, reason in (
                (cert, b"", "node-1.crt"),
                (cert, (pki.dir / "node-2.crt").read_bytes(), "node-1.key"),
                (cluster.dir / "node-1.key", b"x", "node-1.key"),
                (cluster.dir / "trust-1.crt", b"x", "trust-1.crt"),
                (cluster.dir / "trust-1.crt", (other / "ca.crt").read_bytes(),
                 "issuer")):
            path.write_bytes(content)
            with pytest.raises(AdminError, match=reason) as refused:
                node.admin("reload")
            assert refused.value.error == "rejected"
            assert pki.handshake(1, *as_node_2) == serial
            path.write_bytes(good[path])
        cert.unlink()
        node.process.process.send_signal(signal.SIGHUP)
        node.process.wait_line(r"event=certs_reload_failed reason=.*node-1\.crt.*No such file")
        assert metric(node, "cert_reloads_failed") == 6
        assert metric(node, "cert_reloads") == 0
        # Another node's certificate and key are valid for TLS but have the wrong node ID.
        for suffix in "crt", "key":
            shutil.copy(pki.dir / f"node-2.{suffix}", cluster.dir / f"node-1.{suffix}")
        with pytest.raises(AdminError, match="is for node-2"):
            node.admin("reload")
        ca(pki.dir, "issue", "node", 1, "--force", "--days", 20)
        pki.copy(1)
        node.process.process.send_signal(signal.SIGHUP)
        node.process.wait_line("event=certs_reloaded peer_expires=[1-9]")
        assert pki.handshake(1, *as_node_2) == load(cert).serial_number != serial
        assert 19 * 86400 < metric(node, "peer_cert_seconds") <= 20 * 86400
        assert metric(node, "gateway_cert_seconds") == 0
        wait_peers_connected(cluster)


def init_ca(path):
    ca(path, "init", "quipu")
    return path


def test_untrusted_peers_are_rejected():
    """Tries a certificate from another CA, and a gateway certificate from the cluster's CA."""
    cluster, pki = cluster_with_pki()
    with cluster:
        wait_peers_connected(cluster)
        other = init_ca(cluster.dir / "other")
        ca(other, "issue", "node", 2)
        ca(pki.dir, "issue", "gateway", "localhost")
        trust = cluster.dir / "trust-2.crt"
        assert pki.handshake(1, cluster.dir / "node-2", trust)

        def refused(cert, reason):
            """Also checks the log. It is limited to one rejection per second, so callers poll."""
            assert pki.handshake(1, cert, trust, REJECTION_WAIT_S) is None
            return re.search(f"event=peer_rejected .*{reason}", cluster.nodes[1].process.log)
        until(lambda: refused(other / "node-2", "issuer"), "rejection of the other CA")
        until(lambda: refused(pki.dir / "gateway", "purpose"), "rejection of the gateway cert")


# ---- gateway certificate -----------------------------------------------------------

def test_gateway_reloads_its_certificate(work_dir):
    pki = work_dir / "ca"
    ca(pki, "init", "web")
    ca(pki, "issue", "gateway", "localhost", "127.0.0.1", "--days", 30)
    node = Node(work_dir / "data", [f"gateway.tls_cert={pki}/gateway.crt",
                                    f"gateway.tls_key={pki}/gateway.key",
                                    "node.reload_interval=0"]).start()
    context = ssl.create_default_context(cafile=str(pki / "ca.crt"))

    def served_serial():
        with socket.create_connection((node.host, node.port), WAIT_S) as plain:
            with context.wrap_socket(plain, server_hostname="localhost") as s:
                return x509.load_der_x509_certificate(s.getpeercert(True)).serial_number

    async def run():
        (a,), (b,) = new_accounts(node, 2)
        for device in a, b:
            await device.connect(node.address, scheme="wss", ssl=context)
        before = load(pki / "gateway.crt").serial_number
        assert await asyncio.to_thread(served_serial) == before
        assert 29 * 86400 < metric(node, "gateway_cert_seconds") <= 30 * 86400
        ca(pki, "issue", "gateway", "localhost", "127.0.0.1", "--force", "--days", 60)
        assert await asyncio.to_thread(served_serial) == before
        result = subprocess.run([CTL, "-d", node.data, "reload"],
                                capture_output=True, text=True, timeout=WAIT_S)
        assert result.returncode == 0 and "reloaded" in result.stdout, result
        after = load(pki / "gateway.crt").serial_number
        assert after != before and await asyncio.to_thread(served_serial) == after
        assert metric(node, "gateway_cert_seconds") > 59 * 86400
        (pki / "gateway.crt").write_text("no certificate")
        result = subprocess.run([CTL, "-d", node.data, "reload"],
                                capture_output=True, text=True, timeout=WAIT_S)
        assert result.returncode == 1 and "gateway.crt" in result.stderr, result
        assert await asyncio.to_thread(served_serial) == after
        # Existing connections survive the reloads.
        await a.send(b.account, b"still here")
        await b.wait_inbox(1)
        for device in a, b:
            await device.close()
        page = await asyncio.to_thread(lambda: urllib.request.urlopen(
            f"https://localhost:{node.port}/metrics", context=context).read().decode())
        assert "quipu_cert_reloads_total 1" in page
        assert "quipu_cert_reloads_failed_total 1" in page
    try:
        asyncio.run(asyncio.wait_for(run(), 4 * WAIT_S))
    finally:
        node.finish()
