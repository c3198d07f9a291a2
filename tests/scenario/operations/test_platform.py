"""Runs the programs with the files, environment and limits that Kubernetes, systemd and new volumes
give them (docs/operations/platforms.md)."""

import contextlib
import io
import os
import signal
import socket
import subprocess
import sys

import pytest
from PIL import Image

from support import certs
from support.api.http_client import call_raw
from support.audit.replay import write_trust_file
from support.host.namespace import namespace, own_hosts_file, read_only
from support.host.processes import children
from support.host.shim import Shim
from support.presets import SMALL, running
from support.programs import run_wrapped
from support.server import KAFKA, QUIPUD, Node, Process
from support.testenv import BUILD, SANITIZED, WAIT_S
from support.waiting import until

UNKNOWN_ID = 54321      # has no passwd entry
AS_UNKNOWN_USER = ["setpriv", f"--reuid={UNKNOWN_ID}", f"--regid={UNKNOWN_ID}", "--clear-groups"]
SERVICE_LINKS = [
    "QUIPU_PORT=tcp://10.0.0.1:443", "QUIPU_SERVICE_HOST=10.0.0.1",
    "QUIPU_GATEWAY_PORT=tcp://10.0.0.2:443", "QUIPU_GATEWAY_SERVICE_HOST=10.0.0.2",
    "QUIPU_GATEWAY_SERVICE_PORT=443", "QUIPU_GATEWAY_SERVICE_PORT_HTTP=443",
    "QUIPU_MEDIA_PORT_8080_TCP=tcp://10.0.0.3:8080", "QUIPU_MEDIA_PORT_8080_TCP_PROTO=tcp",
    "QUIPU_PUSH_METRICS_OF_A_RELEASE_WITH_A_LONG_NAME_PORT_8080_TCP_ADDR=10.0.0.4",
    "QUIPU_PEERS_PORT=udp://[fd00::1]:9081", "QUIPU_LOG_SERVICE_HOST=10.0.0.5"]
EMPTY_VARIABLES = [f"{name}=" for name in (
    "QUIPU_NODE_ID", "QUIPU_NODE_DATA", "QUIPU_HOME", "QUIPU_PASSPHRASE", "TMPDIR", "https_proxy",
    "SSL_CERT_FILE", "NOTIFY_SOCKET", "WATCHDOG_USEC")]
HAS_IMAGE_HELPER = (BUILD / "quipu-image").exists()

unsanitized = pytest.mark.skipif(SANITIZED, reason="the sanitizers need more resources")
AS_PID_1 = ["unshare", "--user", "--map-root-user", "--pid", "--fork", "--kill-child"]
needs_namespaces = pytest.mark.skipif(
    subprocess.run([*AS_PID_1, "true"], capture_output=True).returncode != 0,
    reason="cannot create a user namespace")


def needs_root(test):
    # setpriv keeps root's access until it has started its command, so `env` starts quipud.
    usable = os.geteuid() == 0 and subprocess.run(
        [*AS_UNKNOWN_USER, "env", QUIPUD, "--version"], capture_output=True).returncode == 0
    return pytest.mark.skipif(not usable, reason="cannot run quipud as another user")(test)


def jpeg():
    out = io.BytesIO()
    Image.new("RGB", (64, 48), "red").save(out, "JPEG")
    return out.getvalue()


def use_every_program(root, wrap, settings=(), restart=lambda: None):
    """Sends a file, audits, backs up, restores and dumps. Each directory below `root` may exist."""
    data, home, source = root / "data", root / "home", root / "in.jpg"
    settings = [f"media.path={root}/media", f"media.origin={root}/origin",
                f"node.keys={root}/keys", *settings]
    source.write_bytes(jpeg())
    original = [] if HAS_IMAGE_HELPER else ["--original"]

    def ctl(*args):
        return run_wrapped(wrap, "quipuctl", "--data", data, *args)

    with running(data, settings, wrap) as node:
        for name in ("alice", "bob"):
            ctl("invite", name, "--home", home, "--gateway", f"ws://{node.address}")
        ctl("introduce", "alice", "bob", "--home", home)
        run_wrapped(wrap, "quipu", "--home", home / "alice", "--file", source, *original, "send",
                    "bob",
                    "hello")
        assert "hello" in run_wrapped(wrap, "quipu", "--home", home / "bob", "--sync", "history",
                                      "alice")
        until(lambda: list(root.glob("origin/objects/*/*")), "the copy at the origin")
        ctl("auditor", "grant", "a", "--output", home / "credential")
        write_trust_file(node, root / "trust")
        run_wrapped(wrap, "quipu-audit", "replay", "--trust", root / "trust", "--credential",
                    home / "credential", "--server", f"http://{node.address}")
        ctl("backup", "--to", root / "backup")
        node.kill()     # leaves the lock and the socket behind
        restart()
        node.start()
        ctl("reload")
    run_wrapped(wrap, "quipu-dump", data)
    run_wrapped(wrap, "quipuctl", "--data", root / "restored", "restore", "--from", root / "backup")
    with running(root / "restored", settings, wrap):
        pass


def make_volumes(root):
    """Creates the directories of use_every_program() as new file systems."""
    volumes = [root / name for name in ("data", "media", "origin", "keys", "home", "home/alice",
                                        "backup", "restored")]
    for volume in volumes:
        volume.mkdir()
        (volume / "lost+found").mkdir(0o700)
        (volume / ".snapshot").mkdir()
        (volume / ".snapshot/node.meta").write_text("not a file of this node")
    return volumes


def apply_fs_group(root):
    """Changes the modes as the kubelet does before each start of a pod with fsGroup."""
    for path in root.rglob("*"):
        if not path.is_symlink():
            path.chmod(path.stat().st_mode | (0o2770 if path.is_dir() else 0o660))


def test_pod_with_a_read_only_root_and_new_volumes(work_dir):
    root = work_dir / ("long" * 30)     # too long for the address of a Unix socket
    root.mkdir()
    mounts = [f"mount --bind {volume} {volume}" for volume in make_volumes(root)]
    script = "; ".join([*mounts, read_only(root), "mount -o remount,bind,ro /",
                        "if mountpoint -q /tmp; then mount -o remount,bind,ro /tmp; fi",
                        "test ! -w /tmp"])
    with namespace(script) as enter:
        wrap = [*enter, "env", "-u", "HOME", "-u", "USER", *SERVICE_LINKS, *EMPTY_VARIABLES]
        use_every_program(root, wrap, restart=lambda: apply_fs_group(root))


@needs_root
def test_volumes_of_root_are_used_through_their_group(work_dir):
    work_dir.chmod(0o755)
    for volume in make_volumes(work_dir):
        os.chown(volume, 0, UNKNOWN_ID)
        volume.chmod(0o2775 if volume.name == "origin" else 0o2770)
    use_every_program(work_dir, AS_UNKNOWN_USER)
    assert (work_dir / "origin/objects/00").stat().st_mode & 0o005 == 0o005


@needs_root
def test_volume_without_write_access_is_reported_with_its_owner(work_dir):
    work_dir.chmod(0o755)
    assert f"(owner 0:0, mode 0755) as user {UNKNOWN_ID}" in run_wrapped(
        AS_UNKNOWN_USER, "quipud", "--data", work_dir, want=1)


HOSTILE_PARENT = """
import errno, os, seccomp, signal, sys
os.umask(0o777)
signal.signal(signal.SIGCHLD, signal.SIG_IGN)
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM, signal.SIGCHLD})
rules = seccomp.SyscallFilter(seccomp.ALLOW)
for name in "io_uring_setup unshare setns memfd_create mlock mlockall".split():
    rules.add_rule(seccomp.ERRNO(errno.EPERM), name)
rules.load()
os.execv(sys.argv[1], sys.argv[1:])
"""


@unsanitized
def test_service_with_low_limits_a_seccomp_filter_and_an_odd_umask(work_dir, monkeypatch):
    (work_dir / "elsewhere").mkdir()
    (work_dir / "data").symlink_to("elsewhere")
    monkeypatch.delenv("QUIPU_JOURNAL_FILE_SIZE")   # the defaults must fit
    use_every_program(work_dir, ["prlimit", "--nofile=1024", f"--as={4 << 30}", "--memlock=0",
                                 f"--fsize={64 << 20}", sys.executable, "-c", HOSTILE_PARENT])
    assert (work_dir / "data/node.meta").stat().st_mode & 0o777 == 0o600


def test_host_with_only_ipv6(work_dir):
    with namespace("ip link set lo up; ip address del 127.0.0.1/8 dev lo", "--net") as wrap:
        use_every_program(work_dir, wrap, ["gateway.listen=[::1]:8080", "peers.1=[::1]:9081"])


def test_ipv6_wildcard_address_accepts_ipv4(work_dir):
    with namespace("ip link set lo up", "--net") as wrap, \
            running(work_dir / "data", ["gateway.listen=[::]:8080", "gateway.insecure=yes"], wrap):
        for host in ("127.0.0.1", "[::1]"):
            subprocess.run([*wrap, sys.executable, "-c", "import sys, urllib.request as u; "
                            "u.urlopen(sys.argv[1])", f"http://{host}:8080/metrics"], check=True)


def test_dump_reads_a_read_only_volume(work_dir):
    with running(work_dir / "data"):
        pass
    with namespace(read_only(work_dir)) as wrap:
        assert "state.mdb" in run_wrapped(wrap, "quipu-dump", work_dir / "data")


@unsanitized
@pytest.mark.skipif(not HAS_IMAGE_HELPER, reason="quipu-image is not built")
@needs_namespaces
def test_image_sandbox_keeps_lower_inherited_limits(work_dir):
    drop = ["unshare", "--user", "--map-root-user"]     # the right to raise a hard limit
    with running(work_dir / "data", wrap=[*drop, "prlimit", "--cpu=9"]) as node:
        account, (device,) = node.account()
        response = call_raw(node.address, "POST", "/v1/pictures", node.token(account, device),
                            jpeg(),
                            Content_Type="image/jpeg")
        assert response.status == 201, response


def test_cluster_init_accepts_a_new_volume(work_dir):
    (work_dir / "volume/lost+found").mkdir(parents=True)
    run_wrapped(["env", f"XDG_CONFIG_HOME={work_dir}"], "quipuctl", "cluster", "init", "prod",
                "node1.example.org", "--dir", work_dir / "volume")


# ---- Environment and limits --------------------------------------------------------------

def test_variables_lose_their_newline_and_misspelt_ones_are_still_errors():
    assert "cluster = prod\n" in run_wrapped(["env", "QUIPU_NODE_CLUSTER=prod\r\n"], "quipud",
                                             "--print-config")
    assert "unknown key gateway.port" in run_wrapped(["env", "QUIPU_GATEWAY_PORT=80"], "quipud",
                                                     "--check-config", want=1)


def test_file_size_limit_is_reported_at_startup(work_dir):
    assert "LimitFSIZE" in run_wrapped(["prlimit", f"--fsize={1 << 20}"], "quipud", "--data",
                                       work_dir,
                                       want=1)


@needs_root
@unsanitized
def test_task_limit_is_reported_at_startup(work_dir):
    assert "TasksMax" in run_wrapped([*AS_UNKNOWN_USER, "prlimit", "--nproc=6"], "quipud", "--data",
                                     work_dir, want=1)
    assert "TasksMax" in run_wrapped([*AS_UNKNOWN_USER, "prlimit", "--nproc=1"], "quipu", "--home",
                                     work_dir, "devices", want=1)


@unsanitized
def test_stacks_that_exceed_the_address_space_are_reported_at_startup(work_dir):
    assert "ulimit -s" in run_wrapped(["prlimit", f"--stack={1 << 30}", f"--as={4 << 30}"],
                                      "quipud",
                                      "--data", work_dir, want=1)


def test_node_waits_for_its_own_name(work_dir):
    with namespace(own_hosts_file(work_dir, "") + "; ip link set lo up", "--net") as wrap:
        certs.ca(work_dir)
        certs.leaf(work_dir, "node", "node-1.quipu.quipu")
        node = Node(work_dir / "data", [
            *SMALL, "peers.1=log-0.test:9081", f"tls.ca={work_dir}/ca.crt",
            f"tls.cert={work_dir}/node.crt", f"tls.key={work_dir}/node.key"])
        process = Process(node.args, wrap)
        try:
            process.wait_line('event=own_name_unresolved host="log-0.test"')
            (work_dir / "hosts").write_text("127.0.0.1 log-0.test\n")
            process.wait_line("event=ready")
        finally:
            process.kill()


# ---- Service managers --------------------------------------------------------------------

@contextlib.contextmanager
def notifying_server(work_dir, stderr, **variables):
    """Yields quipud and a function that waits for its next notification with the given text."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(work_dir / "notify"))
        manager.settimeout(WAIT_S)
        with subprocess.Popen([QUIPUD, *Node(work_dir / "data", SMALL).args], stderr=stderr, env={
                **os.environ, "NOTIFY_SOCKET": str(work_dir / "notify"), **variables}) as server:
            try:
                yield server, lambda text: until(lambda: manager.recv(100) == text, text)
            finally:
                server.kill()


def test_watchdog_gets_keepalives_and_the_log_may_be_a_socket(work_dir):
    journal, stderr = socket.socketpair()
    with journal, stderr, \
            notifying_server(work_dir, stderr, WATCHDOG_USEC="90000") as (_, expect):
        expect(b"READY=1")
        for _ in range(3):
            expect(b"WATCHDOG=1")
        assert b"event=ready" in journal.recv(65536)


def test_server_outlives_the_reader_of_its_log(work_dir):
    with notifying_server(work_dir, subprocess.PIPE) as (server, expect):
        server.stderr.close()
        expect(b"READY=1")
        server.terminate()
        assert server.wait(WAIT_S) == 0


@unsanitized
@needs_namespaces
def test_server_as_process_1_reaps_orphans_and_stops_gracefully(work_dir):
    node = Node(work_dir / "data", SMALL, wrap=AS_PID_1).start()
    try:
        (init,) = children(node.process.process.pid)
        before = children(init)
        # As with `kubectl exec`, the shell exits before its child.
        with subprocess.Popen(["nsenter", "--target", str(init), "--user", "--pid",
                               "--preserve-credentials", "sh", "-c", "exec 3<&0; cat <&3 &"],
                              stdin=subprocess.PIPE):
            until(lambda: children(init) != before, "the orphan")
        until(lambda: children(init) == before, "the orphan to be reaped")
        os.kill(init, signal.SIGTERM)
        assert node.process.end() == 0 and "event=stopped" in node.process.log
    finally:
        node.kill()


@unsanitized
@needs_namespaces
def test_command_as_process_1_is_stopped_by_sigterm(work_dir):
    with socket.socket(socket.AF_UNIX) as silent_server:
        silent_server.bind(str(work_dir / "admin.sock"))
        silent_server.settimeout(WAIT_S)
        silent_server.listen()
        command = [*AS_PID_1, BUILD / "quipuctl", "--data", work_dir, "status"]
        with subprocess.Popen(command) as job, silent_server.accept()[0]:
            os.kill(children(job.pid)[0], signal.SIGTERM)
            assert job.wait(WAIT_S) == 128 + signal.SIGTERM


@pytest.mark.skipif(SANITIZED, reason="sanitizers reject a preloaded library")
def test_shutdown_uses_no_closed_descriptor(work_dir):
    shim = Shim(work_dir / "shim")
    with running(work_dir / "data", [KAFKA, "node.loops=4"], shim.wrap):
        assert shim["syncs"], "the node has not loaded torture-shim.so"
    assert shim["closed_polls"] == 0
