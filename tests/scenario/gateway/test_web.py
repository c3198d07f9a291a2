"""Tests how quipud serves the web app, and the limits of development mode."""

import gzip
import json
import resource
import shutil
import socket
import subprocess

import pytest

from support.api.openapi import send
from support.server import QUIPUD, Node
from support.testenv import WAIT_S
from support.waiting import until

SCRIPT = b"export const numbers = " + str(list(range(300_000))).encode()
DEVELOPMENT = ["registration.provider=log", "web.development=yes"]
ALICE = "+12025550101"


def write_build(root, version):
    (root / "assets").mkdir(parents=True)
    (root / f"assets/app-{version}.js").write_bytes(SCRIPT)
    (root / f"assets/app-{version}.js.gz").write_bytes(gzip.compress(SCRIPT, 1))
    (root / f"assets/app-{version}.js.br").write_bytes(b"brotli")
    for name in "assets/engine.wasm", "sw.js", "manifest.webmanifest", "index.html":
        (root / name).write_text(f"{name} {version}")
    (root / "empty.css").touch()


def get(node, path, method="GET", **headers):
    """Returns (status, media type, content, headers)."""
    return send(node.address, method, path,
                headers={name.replace("_", "-"): value for name, value in headers.items()})


def resident_bytes(node):
    with open(f"/proc/{node.process.process.pid}/statm") as statm:
        return int(statm.read().split()[1]) * resource.getpagesize()


def unsent_bytes(client):
    """Returns the size of the send queue at the server's end of a connection."""
    ports = ":%04X" % client.getpeername()[1], ":%04X" % client.getsockname()[1]
    with open("/proc/net/tcp") as table:
        [queues] = [row[4] for row in map(str.split, table) if (row[1][-5:], row[2][-5:]) == ports]
    return int(queues.split(":")[0], 16)


@pytest.fixture
def start(work_dir):
    nodes = []

    def start_node(*settings, program=QUIPUD):
        nodes.append(Node(work_dir / "data", ["shards.count=1", *settings]))
        nodes[-1].program = program
        return nodes[-1].start()

    yield start_node
    for node in nodes:
        node.finish()


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    work_dir = tmp_path_factory.mktemp("web")
    root = work_dir / "web"
    write_build(root, 1)
    (work_dir / "secret.txt").write_text("secret")
    (root / "link.txt").symlink_to(work_dir / "secret.txt")
    (root / "parent").symlink_to(work_dir)
    (root / ".hidden.txt").write_text("secret")
    (root / "private.key").write_text("secret")
    node = Node(work_dir / "data", [
        f"web.root={root}", *DEVELOPMENT, f"media.origin={work_dir}/origin",
        "media.origin_url=https://cdn.example.org:8443/media"]).start()
    yield node
    node.finish()


@pytest.mark.parametrize("path, kind, cache", [
    ("/?profile=a", "text/html", "no-cache"),
    ("/sw.js?v=1", "text/javascript", "no-cache"),
    ("/empty.css", "text/css", "no-cache"),
    ("/manifest.webmanifest", "application/manifest+json", "no-cache"),
    ("/assets/engine.wasm", "application/wasm", "public, max-age=31536000, immutable")])
def test_files_have_types_and_validators(node, path, kind, cache):
    status, got, content, headers = get(node, path)
    assert (status, got, headers["Cache-Control"]) == (200, kind, cache)
    head = get(node, path, "HEAD")
    assert (head[0], head[2], head[3]["Content-Length"]) == (200, b"", str(len(content)))
    cached = get(node, path, If_None_Match=f'"other", W/{headers["ETag"]}')
    assert (cached[0], cached[2], cached[3]["ETag"]) == (304, b"", headers["ETag"])
    assert get(node, path, If_None_Match='"other"')[0] == 200
    assert get(node, path, "POST")[3]["Allow"] == "GET, HEAD"


def test_the_encoding_follows_accept_encoding(node):
    tags = {}
    for accepted, coding in (("gzip, deflate, br", "br"), ("GZIP", "gzip"), ("", None),
                             ("br;q=0, gzip; q=0.5", "gzip"), ("brotli,,gzip;q=0.0", None),
                             (";=,br;q=", None)):
        _, kind, content, headers = get(node, "/assets/app-1.js", Accept_Encoding=accepted)
        assert (kind, headers["Content-Encoding"]) == ("text/javascript", coding), accepted
        assert headers["Vary"] == "Accept-Encoding"
        content = gzip.decompress(content) if coding == "gzip" else content
        assert content == (b"brotli" if coding == "br" else SCRIPT)
        tags[coding] = headers["ETag"]
    assert len(set(tags.values())) == 3


def test_the_app_is_confined_and_the_api_is_inert(node):
    headers = get(node, "/")[3]
    [policy] = headers.get_all("Content-Security-Policy")
    rules = dict(rule.split(" ", 1) for rule in policy.split("; "))
    assert rules["default-src"] == rules["frame-ancestors"] == rules["base-uri"] == "'none'"
    assert rules["script-src"] == "'self' 'wasm-unsafe-eval'"
    assert rules["connect-src"] == "'self' blob: data: https://cdn.example.org:8443"
    assert rules["require-trusted-types-for"] == "'script'"
    assert headers["X-Content-Type-Options"] == "nosniff"
    assert headers["Referrer-Policy"] == "no-referrer"
    assert headers["Cross-Origin-Opener-Policy"] == "same-origin"
    assert "camera=(self)" in headers["Permissions-Policy"]
    assert "geolocation=(self)" in headers["Permissions-Policy"]
    for path in "/v1/server", "/v1/media/" + "0" * 32, "/missing.html":
        assert "sandbox" in get(node, path)[3]["Content-Security-Policy"]


@pytest.mark.parametrize("path", [
    "/../secret.txt", "/%2e%2e/secret.txt", "/assets/..%2f..%2fsecret.txt", "/link.txt",
    "/parent/secret.txt", "/.hidden.txt", "/private.key", "/assets", "/assets/", "//index.html",
    "/assets/app-1.js.gz", "/index.html%00", "/" + "a" * 1000 + ".js"], ids=lambda path: path[:30])
def test_nothing_else_is_served(node, path):
    status, kind, _, _ = get(node, path)
    assert status in (400, 404) and kind == "application/problem+json"


def test_a_new_build_needs_no_restart(start, work_dir):
    root = work_dir / "web"
    node = start(f"web.root={root}")
    status, kind, content, _ = get(node, "/")
    assert (status, kind) == (404, "text/html") and b"make web" in content
    write_build(root, 1)
    until(lambda: get(node, "/")[2] == b"index.html 1", "the first build")
    with socket.socket() as slow:
        slow.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        slow.settimeout(WAIT_S)
        slow.connect((node.host, node.port))
        slow.sendall(b"GET /assets/app-1.js HTTP/1.0\r\n\r\n")
        for version in 2, 3:
            write_build(work_dir / "next", version)
            shutil.rmtree(root)
            (work_dir / "next").rename(root)
            until(lambda: get(node, "/")[2] == b"index.html %d" % version, "the next build")
        # The download occupies little kernel memory, and outlives its build.
        assert 0 < unsent_bytes(slow) < len(SCRIPT) / 4
        assert slow.makefile("rb").read().endswith(b"\r\n\r\n" + SCRIPT)
    assert [get(node, f"/assets/app-{v}.js")[0] for v in (1, 2, 3)] == [404, 200, 200]


def test_the_server_stops_cleanly_while_it_loads_a_build(start, work_dir):
    node = start(f"web.root={work_dir / 'web'}")
    before = resident_bytes(node)
    write_build(work_dir / "next", 1)
    with open(work_dir / "next/large.js", "w") as large:
        large.truncate(56 << 20)
    (work_dir / "next").rename(work_dir / "web")
    until(lambda: resident_bytes(node) > before + (16 << 20), "the start of the load")
    node.finish()


def test_an_oversized_directory_is_not_loaded(start, work_dir):
    write_build(work_dir / "web", 1)
    with open(work_dir / "web/huge.js", "w") as huge:
        huge.truncate(1 << 30)
    node = start(f"web.root={work_dir}/web")
    node.process.wait_line("event=web_app_unavailable .*exceed")
    assert get(node, "/")[0] == 404


def test_an_installed_server_finds_the_app(start, work_dir):
    write_build(work_dir / "share/quipu/web", 1)
    (work_dir / "bin").mkdir()
    node = start(program=shutil.copy(QUIPUD, work_dir / "bin"))
    assert get(node, "/")[2] == b"index.html 1"


def demo(node, key, number=ALICE, headers={}):
    status, _, content, _ = send(node.address, "POST", "/v1/demo", {"key": key, "number": number},
                                 headers=headers)
    return json.loads(content)["code"] if status == 200 else status


def test_the_demo_key_reveals_only_the_codes_of_demo_numbers(node):
    assert (node.data / "demo.key").stat().st_mode & 0o077 == 0
    key = (node.data / "demo.key").read_text()
    for number in "+12025550199", ALICE:
        started = json.loads(send(node.address, "POST", "/v1/verification", {"number": number})[2])
        assert send(node.address, "POST", f"/v1/verification/{started['id']}/code", {})[0] == 202
    assert demo(node, key) == json.loads((node.data / "sms.log").read_text().split("\n")[1])["code"]
    assert demo(node, key, "+12025550199") == 403
    assert demo(node, "0" * 32) == demo(node, key[:-1]) == demo(node, "") == 403
    for host in "localhost", "localhost:8080", "[::1]:8080":
        headers = {"Host": host, "Origin": f"http://{host}"}
        assert demo(node, key, headers=headers) == demo(node, key)


@pytest.mark.parametrize("name, value", [
    ("Host", "rebound.example.org:8080"), ("Host", "127.0.0.1.example.org"),
    ("Origin", "https://example.org"), ("Origin", "null"), ("X-Forwarded-For", "127.0.0.1"),
    ("Forwarded", "for=192.0.2.1"), ("Via", "1.1 proxy")])
def test_development_mode_is_hidden_from_other_sites_and_proxies(node, name, value):
    assert demo(node, (node.data / "demo.key").read_text(), headers={name: value}) == 404
    assert json.loads(get(node, "/v1/server")[2])["development"]
    assert not json.loads(get(node, "/v1/server", **{name: value})[2])["development"]


def test_development_mode_and_the_app_can_be_off(start, work_dir):
    node = start("registration.provider=log", "web.enabled=no")
    assert json.loads(get(node, "/v1/server")[2]) == {"registration": True, "backup": True,
                                                      "development": False}
    assert demo(node, "0" * 32) == 404
    assert not (node.data / "demo.key").exists()
    assert get(node, "/")[:2] == (404, "application/problem+json")


@pytest.mark.parametrize("setting", [
    "gateway.listen=0.0.0.0:0", "gateway.forwarded=yes", "gateway.proxy_protocol=yes",
    "registration.provider=twilio"])
def test_development_mode_requires_loopback(setting):
    settings = [*DEVELOPMENT, "gateway.insecure=yes", "registration.allow_insecure_log=yes",
                setting]
    result = subprocess.run([QUIPUD, "--check-config", *(f"--set={s}" for s in settings)],
                            capture_output=True, text=True, timeout=WAIT_S)
    assert result.returncode == 1 and "web.development requires" in result.stderr
