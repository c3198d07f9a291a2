"""No argument, setting, file or server response makes a program abort."""

import http.server
import json
import os
import re
import shlex
import subprocess
import threading

import pytest

from support.client.users import Users
from support.server import Node, Process
from support.testenv import BUILD, ROOT, WAIT_S

SMALL = ["shards.count=1", "journal.file_size=1MiB"]


def run(command, cwd, value="", **options):
    """Runs `command` with each @ replaced by `value`. Returns the status and all output."""
    program, *args = (word.replace("@", value) for word in shlex.split(command))
    done = subprocess.run([BUILD / program, *args], cwd=cwd, stdin=subprocess.DEVNULL,
                          capture_output=True, timeout=WAIT_S, errors="replace",
                          env=os.environ | {"QUIPU_HOME": "people/ann"}, **options)
    assert 0 <= done.returncode <= 5, (command, value[:40], done.stderr[-300:])
    return done.returncode, done.stdout + done.stderr


@pytest.fixture(scope="module")
def workdir(node):
    """The parent of the node's data directory, with a profile and some invalid files."""
    path = node.data.parent
    for command in "invite ann -g @", "invite bob -g @", "introduce ann bob", "ca init test":
        assert run(f"quipuctl {command}", path, f"ws://{node.address}")[0] == 0
    (path / "long.tsv").write_text("header\n1\ta\tb\t0\t" + "x" * 61441 + "\n")
    (path / "huge.users").write_text(f"1 {2 ** 62} 1 1 1 2 0\n1 1\n2 1\n")
    return path


@pytest.mark.parametrize("command, status, message", [
    ("quipu -H new -N a -g ws://@/chat?x register +4915100000001", 2, "--gateway .*ws://"),
    ("quipu -H new -N a -g @ register +4915100000001", 2, "--gateway .*ws://HOST:PORT"),
    ("quipu -H new -N a -g ws://h:65536 link", 2, "--gateway .*port must be"),
    ("quipu-audit keys ws://", 2, "gateway .*malformed host"),
    ("quipu-bench chat -g @ -c 1", 2, "--connections: expected a number from 2 "),
    ("quipu-harness e2ee -t 0", 2, "--seconds: expected a number from 1 "),
    ("quipu-harness keys -g ,", 2, "--gateway requires at least one address"),
    ("quipu-harness keys -g @/path", 2, "--gateway.*path is not"),
    ("quipu-harness keys -g @ -a ,", 2, "--admin requires at least one socket"),
    ("quipu-harness corpus -g @ long.tsv", 1, "long.tsv: the text on line 2 is longer"),
    ("quipu-bench sync -g @ --only page --inbox-file huge.users", 1,
     "huge.users: invalid inbox file"),
    ("quipud --check-config -s gateway.trusted_proxies=10.0.0.0/33", 1, "proxies.*CIDR range"),
    ("quipud --check-config -s gateway.trusted_proxies=10.0.0.0/8", 1, "proxies requires"),
    ("quipud --check-config -s registration.provider=twilio", 1, "registration.from"),
    ("quipud --check-config -s registration.provider=webhook", 1, "registration.url"),
    ("quipud --check-config -s registration.provider=pigeon", 1, "provider = pigeon"),
])
def test_invalid_input_is_explained(node, workdir, command, status, message):
    got, output = run(command, workdir, node.address)
    assert got == status and re.search(message, output), output


BOUNDARY_VALUES = ["", "0", str(2 ** 32), str(2 ** 64), "\udcff", "a" * 70000]


@pytest.mark.parametrize("command", [
    "quipu -T 0 send bob @", "quipu -T 0 -F long.tsv send bob @", "quipu -T 0 label bob @",
    "quipu -T 0 timer bob @s", "quipu -T 0 group join @", "quipu -n @ history", "quipu -t @ login",
    "quipuctl replica list @", "quipuctl invite @", "quipuctl node add 2 --addr @",
    "quipuctl ca issue gateway @", "quipuctl backup verify @", "quipu-audit keys @", "quipu-dump @",
    "quipud --check-config --listen @",
])
def test_boundary_arguments_do_not_abort(workdir, command):
    for value in BOUNDARY_VALUES:
        run(command, workdir, value)


@pytest.mark.parametrize("bound", ["min", "max"])
def test_a_node_starts_with_its_numeric_settings_at_their_bounds(work_dir, bound):
    rows = re.finditer(r'^X\((\w+), (\w+), \w+, (NUMBER|SIZE|MS|SECONDS), "[^"]*", '
                       r'(?P<min>\d+), (?P<max>\d+)',
                       (ROOT / "base/server/conf.tbl").read_text(), re.M)
    units = {"MS": "ms", "SECONDS": "s"}
    env = os.environ | {f"QUIPU_{row[1]}_{row[2]}".upper(): row[bound] + units.get(row[3], "")
                        for row in rows}
    del env["QUIPU_WITNESS_QUORUM"]  # limited by the number of witnesses
    del env["QUIPU_GATEWAY_DRAIN_DELAY"]  # would delay the shutdown by ten minutes
    env["QUIPU_NODE_ID"] = str(min(int(env["QUIPU_NODE_ID"]), 63))  # higher IDs must join
    node = Node(work_dir / "data", SMALL)
    try:
        node.start(wait=False, env=env).admin("status")
    finally:
        node.finish()


@pytest.mark.parametrize("command", ["quipu -T 0 send bob", "quipu-audit keys ws://@",
                                     "quipu-dump data/node.meta", "quipud"])
def test_closed_standard_streams_do_not_abort(node, workdir, command):
    run(command, workdir, node.address, preexec_fn=lambda: os.closerange(0, 3))
    assert run("quipu history", workdir)[0] == 0


P256 = "-newkey ec -pkeyopt ec_paramgen_curve:P-256"


@pytest.mark.parametrize("options, message", [
    (f"{P256} -subj /CN=ca", "no organization"),
    (f"{P256} -subj /O=a_b", "not a cluster name"),
    (f"{P256} -subj /O=a -addext subjectKeyIdentifier=none -addext authorityKeyIdentifier=none",
     "no subject key identifier"),
    ("-newkey ed25519 -subj /O=a", "neither ECDSA nor RSA"),
])
def test_an_unsuitable_ca_is_explained(work_dir, options, message):
    command = f"openssl req -x509 -nodes -days 999 -keyout ca.key -out ca.crt {options}"
    subprocess.run(command.split(), cwd=work_dir, check=True, capture_output=True)
    status, output = run("quipuctl ca issue node 1 --dir .", work_dir)
    assert status and message in output


def test_a_truncated_state_file_is_reported_as_corrupt(work_dir):
    node = Node(work_dir / "data", SMALL).start()
    node.finish()
    os.truncate(next(work_dir.rglob("state.mdb")), 2 * os.sysconf("SC_PAGESIZE"))
    process = Process(node.args)
    try:
        process.wait_line("state.mdb: LMDB open failed: MDB_PAGE_NOTFOUND")
    finally:
        process.kill()


class HostileGateway(http.server.BaseHTTPRequestHandler):
    """Rejects the token of a settings request, redirects any other GET to an invalid URL, and
    issues an oversized token for each POST."""

    protocol_version = "HTTP/1.1"

    def respond(self, status, body):
        self.send_response(status)
        self.send_header("Location", "http://user@127.0.0.1:99999/object")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        if self.path == "/v1/settings":
            self.respond(401, b'{"type": "/problems/token-expired"}')
        else:
            self.respond(302, b"")

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.respond(200, json.dumps({"token": "a" * 2049}).encode())


@pytest.fixture
def hostile_url():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), HostileGateway) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield f"ws://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_a_redirect_to_an_invalid_url_fails_the_request(work_dir, hostile_url):
    assert run("quipu-audit keys @", work_dir, hostile_url)[0] == 3


def test_an_oversized_token_is_not_stored(work_dir, hostile_url):
    node = Node(work_dir / "data", [*SMALL, "registration.provider=log"]).start()
    try:
        users = Users(node, work_dir, names=())
        users.register("ann", "+4915100000001")
        users.gateways("ann", [hostile_url])
        status, output = run("quipu -H ann settings", work_dir)
        assert status == 1 and "longer than 2048 bytes" in output
        users.gateways("ann", [f"ws://{node.address}"])
        assert "aaaa" not in users.token("ann")
        users.run("ann", "settings")
    finally:
        node.finish()
