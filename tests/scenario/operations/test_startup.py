"""Tests startup with invalid settings, data directories, certificates and disks. Each failure must
give a clear message and exit status, and must leave existing data unchanged."""

import hashlib
import os
import shutil
import socket
import subprocess

import pytest

from support import certs
from support.api.device import new_accounts
from support.host import tmpfs
from support.server import QUIPUD, Cluster, Node, Process, own_address
from support.testenv import ROOT, WAIT_S
from support.waiting import run, until


def start_error(args, code=1, env=None):
    """Runs quipud, checks that it exits with `code`, and returns its stderr."""
    result = subprocess.run([str(QUIPUD), *map(str, args)], timeout=2 * WAIT_S,
                            stdin=subprocess.DEVNULL, capture_output=True,
                            env={**os.environ, **(env or {})})
    text = result.stderr.decode()
    assert result.returncode == code, text
    return text


def digest(directory, exclude=("lock", "admin.sock")):
    """Returns a hash of the names and contents of all files in a directory tree."""
    h = hashlib.sha256()
    for path in sorted(directory.rglob("*")):
        if path.name in exclude or not path.is_file():
            continue
        h.update(str(path.relative_to(directory)).encode() + b"\0")
        h.update(path.read_bytes())
    return h.hexdigest()


@pytest.fixture
def used_node(work_dir):
    """A stopped node with 20 stored messages. Its check() starts it and reads them back."""
    node = Node(work_dir / "data").start()
    (a,), (b,) = new_accounts(node, 2)

    async def scenario():
        await a.connect(node.address)
        for i in range(20):
            await a.send(b.account, b"%d" % i)
        await a.close()

    run(scenario())
    node.stop()

    async def read_messages():
        b.cursor = None
        await b.connect(node.address)
        await b.wait_inbox(20)
        assert b.bodies() == [b"%d" % i for i in range(20)]
        await b.close()

    def check():
        node.start()
        run(read_messages())
        node.stop()

    node.check = check
    yield node
    node.kill()


# ---- Configuration -----------------------------------------------------------------------

@pytest.mark.parametrize("args, code, words", [
    (["--set", "gateway.listn=1"], 1, ["gateway.listn", "unknown"]),
    (["--set", "gatway.listen=1"], 1, ["gatway", "unknown"]),
    (["--set", "raft.election_timeout=abc"], 1, ["raft.election_timeout", "abc"]),
    (["--set", "node.id=99"], 1, ["node.id", "99", "63"]),
    (["--set", "journal.max=1KiB"], 1, ["journal.max"]),
    (["--set", "push.grace=500"], 1, ["push.grace", "needs a unit"]),
    (["--set", "store.segment_size=2GiB"], 1, ["store.segment_size", "1GiB"]),
    (["--set", "node.cluster=a b"], 1, ["node.cluster"]),
    (["--set", "nope"], 2, ["nope", "="]),
    (["--listen", "127.0.0.1"], 1, ["gateway.listen", "127.0.0.1"]),
    (["--listen", "127.0.0.1:99999"], 1, ["gateway.listen", "65535"]),
    (["--listen", "0.0.0.0:0"], 1, ["gateway.listen", "tls_cert"]),
    (["--config", "/nonexistent"], 1, ["/nonexistent", "No such file"]),
    (["--join"], 1, ["node.join", "[peers]"]),
    (["--nonsense"], 2, ["nonsense", "--help"]),
    (["extra"], 2, ["extra"]),
])
def test_invalid_argument_is_reported(work_dir, args, code, words):
    text = start_error(["--data", work_dir / "data", *args], code)
    for word in words:
        assert word in text
    assert not (work_dir / "data").exists()


def test_config_file_error_includes_the_line_number(work_dir):
    file = work_dir / "quipud.conf"
    file.write_text("[node]\ndata = x\n\n[gateway]\nlisten = 127.0.0.1:0\n"
                    "heartbeet = 5\n")
    text = start_error(["--config", file])
    assert f"{file}:6" in text and "heartbeet" in text
    assert "heartbeet" in start_error(["--config", file, "--check-config"])


def test_invalid_environment_variable_is_reported(work_dir):
    text = start_error(["--data", work_dir / "data"],
                       env={"QUIPU_GATEWAY_HEARTBEAT_INTERVAL": "often"})
    assert "QUIPU_GATEWAY_HEARTBEAT_INTERVAL" in text and "often" in text


def test_check_config_accepts_a_valid_file(work_dir):
    file = work_dir / "quipud.conf"
    file.write_text(f"[node]\ndata = {work_dir}/data\n[gateway]\n"
                    "listen = 127.0.0.1:0\nheartbeat_interval = 2min\n")
    result = subprocess.run([str(QUIPUD), "--config", str(file),
                             "--check-config"], capture_output=True, timeout=2 * WAIT_S)
    assert result.returncode == 0 and b"is valid" in result.stdout
    assert not (work_dir / "data").exists()


def test_port_in_use_is_reported(used_node):
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        s.listen()
        address = f"127.0.0.1:{s.getsockname()[1]}"
        text = start_error(["--data", used_node.data, "--listen", address])
        assert address in text and "in use" in text
    used_node.check()


def test_two_servers_cannot_share_a_port(fresh_node, work_dir):
    text = start_error(["--data", work_dir / "other", "--listen", fresh_node.address])
    assert fresh_node.address in text and "in use" in text


# ---- Data directory ----------------------------------------------------------------------

def test_two_servers_cannot_share_a_data_directory(used_node):
    used_node.start()
    pid = used_node.process.process.pid
    text = start_error(["--data", used_node.data, "--listen", "127.0.0.1:0"])
    assert str(used_node.data) in text and f"in use by process {pid}" in text
    assert used_node.admin("status")["ready"]
    used_node.stop()
    used_node.check()


def test_data_directory_that_cannot_be_created_is_reported(work_dir):
    (work_dir / "file").write_text("x")
    for data, reason in ((work_dir / "file", "Not a directory"),
                         (work_dir / "file" / "data", "Not a directory"),
                         (work_dir / "no" / "data", "No such file")):
        text = start_error(["--data", data, "--listen", "127.0.0.1:0"])
        assert str(data) in text and reason in text
    assert (work_dir / "file").read_text() == "x"


def test_data_directory_of_another_node_is_rejected(used_node):
    before = digest(used_node.data)
    text = start_error([*used_node.args, "--set", "node.id=2"])
    assert str(used_node.data) in text and "node 1" in text.replace("id 1", "node 1")
    text = start_error([*used_node.args, "--set", "node.cluster=other"])
    assert "cluster" in text
    assert digest(used_node.data) == before
    used_node.check()


def test_the_number_of_shards_is_fixed(used_node):
    locks = "lock", "admin.sock", "state.mdb-lock"
    before = digest(used_node.data, locks)
    for count in (32, 8):
        text = start_error([*used_node.args, "--set", f"shards.count={count}"])
        assert "with 16 shards" in text and f"shards.count is {count}" in text
    assert len(list((used_node.data / "shards").iterdir())) == 16
    assert digest(used_node.data, locks) == before
    used_node.check()


def test_the_number_of_shards_is_fixed_before_the_first_checkpoint(work_dir):
    node = Node(work_dir / "data").start()
    account, _ = node.account()
    node.kill()     # the data is only in the journal
    for count in (32, 8):
        text = start_error([*node.args, "--set", f"shards.count={count}"])
        assert "with 16 shards" in text and f"shards.count is {count}" in text
    node.start()
    assert node.admin("status")["shards"] == 16
    assert node.token(account, 1)
    node.stop()


def test_world_readable_token_key_is_rejected(used_node):
    key = used_node.data / "token.key"
    key.chmod(0o644)
    text = start_error(used_node.args)
    assert str(key) in text and "0600" in text
    key.chmod(0o600)
    used_node.check()


def test_malformed_token_key_is_rejected(used_node):
    key = used_node.data / "token.key"
    good = key.read_bytes()
    key.write_bytes(b"-----BEGIN PRIVATE KEY-----\n")
    text = start_error(used_node.args)
    assert str(key) in text and "JWK" in text
    key.write_bytes(good)
    used_node.check()


# ---- File formats ------------------------------------------------------------------------

def bump_version(path, at=8):
    data = bytearray(path.read_bytes())
    version = int.from_bytes(data[at:at + 4], "little")
    assert 1 <= version < 10, "not a version field"
    data[at:at + 4] = (version + 10).to_bytes(4, "little")
    path.write_bytes(data)


def test_data_of_a_development_build_is_rejected_and_not_modified(work_dir):
    node = Node(work_dir / "data")
    (node.data / "journal").mkdir(parents=True)
    (node.data / "node.meta").write_bytes(
        (ROOT / "tests/upgrade/development-node.meta").read_bytes())
    before = digest(node.data)
    text = start_error(node.args)
    assert "node.meta: unsupported format version 2" in text and "development build" in text
    assert digest(node.data) == before


@pytest.mark.parametrize("files", [
    ["node.meta", "node.meta.2"], ["journal/00000000.jnl"]])
def test_newer_file_format_is_rejected_and_not_modified(used_node, files):
    good = {f: (used_node.data / f).read_bytes() for f in files}
    for file in files:
        bump_version(used_node.data / file)
    before = digest(used_node.data)
    text = start_error(used_node.args)
    assert "version" in text and "newer" in text
    assert files[0].rsplit("/", 1)[-1].split(".")[0] in text
    assert digest(used_node.data) == before
    for file, data in good.items():
        (used_node.data / file).write_bytes(data)
    used_node.check()


def test_existing_data_directory_determines_the_bootstrap_nodes(used_node):
    """An added [peers] entry does not change the quorum, and --join is ignored."""
    host = own_address()
    used_node.args += ["--set", f"peers.1={host}:27990", "--set", f"peers.2={host}:27991",
                       "--set", f"node.keys={used_node.data}", "--join"]
    used_node.check()
    used_node.start()
    assert used_node.admin("status")["shards"] == 16
    assert "event=join_ignored" in used_node.process.log
    used_node.stop()


def test_one_corrupt_copy_of_node_meta_is_repaired(used_node):
    path = used_node.data / "node.meta"
    good = path.read_bytes()
    path.write_bytes(good[:100] + bytes([good[100] ^ 0xff]) + good[101:])
    used_node.check()
    assert path.read_bytes() == good


def test_two_corrupt_copies_of_node_meta_prevent_startup(used_node):
    for name in ("node.meta", "node.meta.2"):
        path = used_node.data / name
        good = path.read_bytes()
        path.write_bytes(good[:100] + bytes([good[100] ^ 0xff]) + good[101:])
    before = digest(used_node.data)
    text = start_error(used_node.args)
    assert "node.meta" in text
    assert digest(used_node.data) == before


# ---- Certificates ------------------------------------------------------------------------

@pytest.fixture
def node_args(work_dir):
    """Creates valid and invalid certificates. Returns a function that builds node 1's args."""
    certs.ca(work_dir)
    certs.ca(work_dir, "other-ca")
    name = "node-1.quipu.quipu"
    certs.leaf(work_dir, "good", name)
    certs.leaf(work_dir, "wrong-name", "node-2.quipu.quipu")
    certs.leaf(work_dir, "wrong-cluster", "node-1.other.quipu")
    certs.leaf(work_dir, "expired", name, days=-1)
    certs.leaf(work_dir, "foreign", name, issuer="other-ca")
    (work_dir / "empty.crt").write_text("")
    shutil.copy(work_dir / "good.key", work_dir / "empty.key")
    shutil.copy(work_dir / "good.crt", work_dir / "mixed.crt")
    shutil.copy(work_dir / "foreign.key", work_dir / "mixed.key")
    host = own_address()
    peers = [f"peers.{i}={host}:{19000 + i}" for i in (1, 2, 3)]

    def args(cert, ca="ca"):
        settings = [*peers, f"transparency.key={work_dir}/log.key", f"tls.ca={work_dir}/{ca}.crt",
                    f"tls.cert={work_dir}/{cert}.crt",
                    f"tls.key={work_dir}/{cert}.key"]
        return ["--data", work_dir / "data", "--listen", "127.0.0.1:0",
                *[x for s in settings for x in ("--set", s)]]
    return args


@pytest.mark.parametrize("cert, ca, words", [
    ("wrong-name", "ca", ["node-1.quipu.quipu", "node-2.quipu.quipu"]),
    ("wrong-cluster", "ca", ["node-1.quipu.quipu", "node-1.other.quipu"]),
    ("expired", "ca", ["expired"]),
    ("foreign", "ca", ["foreign.crt"]),
    ("good", "other-ca", ["good.crt"]),
    ("missing", "ca", ["missing.crt", "No such file"]),
    ("empty", "ca", ["empty.crt"]),
    ("mixed", "ca", ["mixed"]),
    ("good", "nowhere", ["nowhere.crt", "No such file"]),
])
def test_invalid_peer_certificate_is_reported(node_args, cert, ca, words):
    text = start_error(node_args(cert, ca))
    for word in words:
        assert word in text, text


def test_node_starts_with_a_valid_certificate(node_args):
    process = Process(node_args("good"))
    try:
        process.wait_line("event=listening")
        assert process.terminate() == 0
    finally:
        process.kill()


def test_peer_with_a_certificate_from_another_ca_is_rejected():
    with Cluster(2) as cluster:
        cluster.nodes[2].stop()
        certs.ca(cluster.dir, "other-ca")
        certs.leaf(cluster.dir, "node-2", "node-2.quipu.quipu",
                   issuer="other-ca")
        other_ca = f"tls.ca={cluster.dir}/other-ca.crt"
        untrusted = cluster.nodes[2]
        untrusted.args = [other_ca if str(a).startswith("tls.ca=") else a
                          for a in untrusted.args]
        untrusted.start(wait=False)
        # The node with the lower ID connects. It logs the certificate error, and the other
        # node logs the TLS alert.
        cluster.nodes[1].process.wait_line(
            r"event=peer_connect_failed peer=2 .*ERR_TLS.*certificate")
        untrusted.process.wait_line(r"event=peer_rejected .*ERR_TLS")
        assert not cluster.nodes[1].admin("nodes")["nodes"][1]["up"]


def test_plain_http_requires_loopback(work_dir):
    args = ["--data", work_dir / "data", "--listen", "0.0.0.0:8080", "--check-config"]
    assert "would serve plain HTTP to the network" in start_error(args)
    start_error([*args, "--set", "gateway.insecure=yes"], code=0)


def test_tls_for_clients(work_dir):
    import ssl

    certs.ca(work_dir)
    certs.leaf(work_dir, "web", "localhost", addresses=["127.0.0.1"])
    bad = start_error(["--data", work_dir / "data", "--listen", "127.0.0.1:0",
                       "--set", f"gateway.tls_cert={work_dir}/no.crt",
                       "--set", f"gateway.tls_key={work_dir}/web.key"])
    assert "no.crt" in bad and "No such file" in bad
    node = Node(work_dir / "data", [f"gateway.tls_cert={work_dir}/web.crt",
                                    f"gateway.tls_key={work_dir}/web.key"])
    node.start()
    try:
        (a,), (b,) = new_accounts(node, 2)
        context = ssl.create_default_context(cafile=work_dir / "ca.crt")

        async def scenario():
            for device in (a, b):
                await device.connect(node.address, scheme="wss", ssl=context)
            for size in (0, 1, 16384, 61440):
                await a.send(b.account, bytes(size))
            await b.wait_inbox(4)
            assert [len(x or b"") for x in b.bodies()] == [0, 1, 16384, 61440]
            await b.close()
            with pytest.raises(ssl.SSLError):
                await b.connect(node.address, scheme="wss",
                                ssl=ssl.create_default_context())
            await a.abort()
        run(scenario())
        # Plain HTTP and an incomplete handshake both end with a closed connection.
        for data in (b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n", b"\x16\x03"):
            with socket.create_connection((node.host, node.port), WAIT_S) as s:
                s.sendall(data)
                s.shutdown(socket.SHUT_WR)
                while s.recv(4096):
                    pass
        until(lambda: node.admin("status")["http"] == 0, "the connections to be released")
    finally:
        node.kill()


# ---- Disks -------------------------------------------------------------------------------

@pytest.fixture
def small_disk():
    with tmpfs.Tmpfs(48 << 20) as mounted:
        yield mounted


def test_startup_fails_on_a_disk_that_is_too_small(small_disk):
    settings = ["--set", "journal.file_size=64MiB"]
    process = small_disk.process(["--data", small_disk.mount_point, "--listen", "127.0.0.1:0",
                                  *settings])
    try:
        assert process.end() == 1
        assert "No space left" in process.log or "no space" in process.log
    finally:
        process.kill()


def test_startup_fails_on_a_read_only_disk(small_disk):
    small_disk.read_only()
    process = small_disk.process(["--data", f"{small_disk.mount_point}/data", "--listen",
                                  "127.0.0.1:0"])
    try:
        assert process.end() == 1
        assert "Read-only file system" in process.log
    finally:
        process.kill()


def test_full_disk_loses_no_acknowledged_message(small_disk):
    # Disk pressure limits are off, so writes run into ENOSPC. This imitates another program
    # that fills the disk between two checks. test_disk_pressure.py tests the limits.
    settings = ["disk.warn=100", "disk.refuse=100", "disk.readonly=100",
                "disk.reserve=0",
                "journal.file_size=1MiB", "journal.max=8MiB",
                "journal.queue=2MiB", "shards.count=2"]
    node = Node(small_disk.path / "data", settings, wrap=small_disk.wrap)
    node.args[1] = f"{small_disk.mount_point}/data"
    node.start()
    acked = []
    try:
        (a,), (b,) = new_accounts(node, 2)

        async def fill():
            await a.connect(node.address)
            (small_disk.path / "filler").write_bytes(
                bytes(small_disk.free() - (2 << 20)))
            try:
                while len(acked) < 3000:
                    body = os.urandom(20000)
                    await a.send(b.account, body)
                    acked.append(body)
            except Exception:
                pass
            await a.abort()
        run(fill())
        assert 0 < len(acked) < 3000
        if node.process.process.poll() is None:
            node.kill()
        else:
            assert node.process.end() == 3
            assert "fatal" in node.process.log
            assert "space" in node.process.log.lower()
            node.kill()
        (small_disk.path / "filler").unlink()
        node.start()

        async def read_messages():
            await b.connect(node.address, window=50)
            await b.wait_inbox(len(acked))
            assert b.bodies()[:len(acked)] == acked
            await b.close()
        run(read_messages())
        assert node.stop()
    finally:
        node.kill()


def test_settings_are_shown_according_to_their_rank():
    def output(*args):
        return subprocess.check_output([QUIPUD, *args], text=True)

    assert 15 <= output("--list-settings").count("\n  ") <= 25
    assert "election_timeout" not in output("--list-settings")
    assert "election_timeout" in output("--list-all-settings")
    for text in output("--list-all-settings"), output("--print-config"):
        assert "hello_timeout" not in text and "gc_interval" not in text
    assert "gc_interval = 1d" in output("--print-config", "--set", "media.gc_interval=24h")
