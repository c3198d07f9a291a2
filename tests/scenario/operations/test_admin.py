"""Tests the admin socket: its basic commands, their errors, pipelining and limits."""

import json
import os
import socket
import stat
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.programs import quipuctl
from support.server import Admin, AdminError, Node
from support.testenv import BUILD, WAIT_S
from support.waiting import until


@pytest.fixture
def admin(node):
    with Admin(node.data) as result:
        yield result


def error_of(admin, command, **fields):
    with pytest.raises(AdminError) as e:
        admin(command, **fields)
    return e.value.error


def test_socket_is_accessible_only_to_its_owner(node):
    mode = os.stat(node.data / "admin.sock").st_mode
    assert stat.S_ISSOCK(mode) and stat.S_IMODE(mode) == 0o600


def test_status(node, admin):
    s = admin("status")
    assert s["id"] == 1 and s["ready"] and not s["draining"]
    assert s["shards"] == s["led"] == 16 and s["faulty"] == 0
    assert s["listen"] == node.address and s["version"].count(".") == 2
    for name in ("uptime_s", "calls", "subs", "sessions", "http", "sends_open"):
        assert isinstance(s[name], int)
    before = s["journal"]
    assert before["syncs"] > 0 and before["files"] >= 1
    admin("account-add")
    after = admin("status")["journal"]
    assert after["entries"] > before["entries"]
    assert after["bytes"] > before["bytes"]


def test_nodes_and_leaders(admin):
    (one,) = admin("nodes")["nodes"]
    assert one.pop("disk") in ("ok", "warn")
    assert "disk-write" in one.pop("delay_ms")
    assert one == {"id": 1, "self": True, "up": True, "link": "good", "stuck": False,
                   "health": "ok"}
    assert admin("leaders")["leaders"] == [{"shard": i, "leader": 1}
                                           for i in range(16)]


def test_shards(admin):
    shards = admin("shards")["shards"]
    assert [s["shard"] for s in shards] == list(range(16))
    for s in shards:
        assert s["role"] == "leader" and s["leader"] == 1 and not s["faulty"]
        assert s["applied"] <= s["commit"] <= s["last"]
        assert s["durable"] <= s["applied"] and s["reason"] == ""
        assert len(s["root"]) == 64 and int(s["root"], 16) >= 0
        assert [v["id"] for v in s["voters"]] == [1]
    assert [s["shard"] for s in admin("shards", shard=7)["shards"]] == [7]
    assert error_of(admin, "shards", shard=16) == "bad-request"
    assert error_of(admin, "shards", shard="0") == "bad-request"


def test_provisioning_skips_existing_accounts(admin):
    existing = admin("account-add")["id"]
    ids = [f"{0x5150 << 32 | i:016x}" for i in range(199)]
    for bad in ([], ids[0], [ids[0], 1], [ids[0], "f" * 16], ids + ids[:2]):
        assert error_of(admin, "accounts-provision", ids=bad) == "bad-request"
    assert sorted(admin("accounts-provision", ids=[existing, *ids])["created"]) == ids
    assert admin("account", account=ids[-1])["devices"] == [1]
    assert admin("account", account=existing)["devices"] == []


def test_accounts_and_devices(admin):
    account = admin("account-add")["id"]
    assert len(account) == 16 and int(account, 16) >> 63 == 0
    assert error_of(admin, "account-add", id=account) == "exists"
    info = admin("account", account=account)
    assert info["n_devices"] == 0 and info["devices"] == []
    assert info["end"] == 0 and info["oldest"] == 1
    for i in range(1, 7):
        added = admin("device-add", account=account)
        assert added["device"] == i and added["epoch"] == 1
    assert error_of(admin, "device-add", account=account) == "too-many-devices"
    assert admin("device-remove", account=account, device=2)["device"] == 2
    assert error_of(admin, "device-remove", account=account,
                    device=2) == "not-found"
    assert admin("account", account=account)["devices"] == [1, 3, 4, 5, 6]
    # Device numbers are never reused.
    assert admin("device-add", account=account)["device"] == 7
    # They keep increasing beyond the limit on simultaneous devices.
    for number in range(7, 40):
        admin("device-remove", account=account, device=number)
        assert admin("device-add", account=account)["device"] == number + 1
    assert admin("account", account=account)["devices"] == [1, 3, 4, 5, 6, 40]


def test_account_add_with_an_explicit_id(admin):
    own = f"{int.from_bytes(os.urandom(8), 'big') >> 1 | 1:016x}"
    assert admin("account-add", id=own)["id"] == own
    for bad in ("0" * 16, "f" * 16, "1234", own.upper() + "X", 5, None, ""):
        assert error_of(admin, "account-add", id=bad) == "bad-request"


def test_unknown_account_is_not_found(admin):
    unknown = "00000000deadbeef"
    for command, extra in (("account", {}), ("device-add", {}),
                           ("device-remove", {"device": 1}),
                           ("token", {"device": 1})):
        assert error_of(admin, command, account=unknown, **extra) == "not-found"


def test_tokens(admin):
    account = admin("account-add")["id"]
    device = admin("device-add", account=account)["device"]
    result = admin("token", account=account, device=device, ttl=60)
    assert result["token"].count(".") == 2
    other = admin("token", account=account, device=device, epoch=1)
    assert other["token"] != result["token"]
    assert 500 < other["expires_s"] - result["expires_s"] < 560
    for bad in ({"device": 0}, {"device": "1"}, {"ttl": 0}, {"ttl": 1 << 40},
                {"ttl": "x"}, {"epoch": -1}, {"account": "x"}):
        fields = {"account": account, "device": device, **bad}
        assert error_of(admin, "token", **fields) == "bad-request"
    assert error_of(admin, "token", account=account, device=9) == "not-found"


def test_config_and_stats(node, admin):
    config = admin("config")["config"]
    assert config["node.data"] == str(node.data)
    assert config["gateway.max_connections"] == 16000
    assert config["gateway.insecure"] is False
    stats = admin("stats")["stats"]
    assert stats["sends"] >= 0 and set(stats["ack_seconds"]) >= {"count",
                                                                 "p99_us"}


def test_transfer_needs_another_node(admin):
    assert error_of(admin, "transfer", shard=0, to=2) == "not-found"
    assert error_of(admin, "transfer", shard=99, to=1) == "bad-request"
    assert error_of(admin, "transfer", shard=0) == "bad-request"


@pytest.mark.parametrize("line", [
    b"", b"nope", b"[]", b'"status"', b"{}", b'{"command":1}', b'{"command":"fly"}',
    b'{"command":"status","command":"status"}', b'{"command":"status"', b"\xff\xfe",
    b'{"command":"status\0"}'])
def test_malformed_request_leaves_the_connection_usable(admin, line):
    response = admin.raw(line)
    assert response["ok"] is False and response["error"] == "bad-request"
    assert response["detail"]
    assert admin("status")["ok"]


def test_responses_keep_the_order_of_requests(admin):
    account = admin("account-add")["id"]
    # Mix commands that wait for a Raft commit with commands that complete immediately.
    lines, want = [], []
    for i in range(200):
        if i % 3 == 0:
            lines.append({"command": "account", "account": account})
            want.append("shard")
        elif i % 3 == 1:
            lines.append({"command": "nodes"})
            want.append("nodes")
        else:
            lines.append({"command": "account-add"})
            want.append("id")

    def write():
        admin.file.write(b"".join(json.dumps(x).encode() + b"\n"
                                  for x in lines))
        admin.file.flush()
    writer = threading.Thread(target=write)
    writer.start()
    for name in want:
        response = json.loads(admin.file.readline())
        assert response["ok"] and name in response
    writer.join()


def test_pending_requests_complete_after_half_close(node):
    with Admin(node.data) as admin:
        admin.file.write(b'{"command":"account-add"}\n' * 20)
        admin.file.flush()
        admin.sock.shutdown(socket.SHUT_WR)
        responses = [json.loads(line) for line in admin.file]
        assert len(responses) == 20 and all(a["ok"] for a in responses)


def test_client_that_does_not_read_gets_backpressure(admin):
    line = b'{"command":"status","x":"%s"}\n' % (b"x" * 1000)
    admin.sock.settimeout(2)
    with pytest.raises(TimeoutError):
        admin.sock.sendall(line * 4000)


def test_overlong_request_closes_the_connection(node, admin):
    admin.file.write(b"x" * 5000)
    admin.file.flush()
    assert json.loads(admin.file.readline())["error"] == "bad-request"
    try:
        assert admin.file.readline() == b""
    except ConnectionResetError:
        pass
    with Admin(node.data) as other:
        assert other("status")["ok"]


def test_number_of_connections_is_limited(node):
    connections = []
    try:
        for _ in range(20):
            connections.append(Admin(node.data))
        accepted = 0
        for admin in connections:
            try:
                accepted += admin("status")["ok"]
            except OSError:
                pass
        assert 10 <= accepted <= 16
    finally:
        for admin in connections:
            admin.close()

    def can_connect():
        try:
            with Admin(node.data) as other:
                return other("status")["ok"]
        except OSError:
            return False
    until(can_connect, "a free connection slot")


def test_socket_works_in_a_data_directory_with_a_long_path(work_dir):
    deep = work_dir / ("d" * 100) / ("e" * 100)
    deep.mkdir(parents=True)
    node = Node(deep / "data").start()
    try:
        assert node.admin("status")["ready"]
        doctor = subprocess.run([BUILD / "quipuctl", "--data", node.data, "doctor"],
                                capture_output=True, text=True, timeout=WAIT_S)
        assert doctor.returncode in (0, 4), doctor  # 4: only warnings
        assert "cannot connect" not in doctor.stdout + doctor.stderr
        node.stop()
    finally:
        node.kill()


def test_device_replace_survives_a_lost_response(node, admin, work_dir):
    account, path = node.account()[0], str(work_dir / "relay.sock")
    with ThreadPoolExecutor() as pool, socket.socket(socket.AF_UNIX) as relay:
        relay.bind(path)
        relay.listen()
        relay.settimeout(WAIT_S)
        replace = pool.submit(quipuctl, "--socket", path, "device", "replace", account)
        for lost in "device-remove", None:
            with relay.accept()[0] as client, client.makefile("rb") as requests:
                for line in requests:
                    response = admin.raw(line.strip())
                    if json.loads(line)["command"] == lost:
                        break
                    client.sendall(json.dumps(response).encode() + b"\n")
    assert replace.result().returncode == 0, replace.result().stderr
    assert len(admin("account", account=account)["devices"]) == 1
