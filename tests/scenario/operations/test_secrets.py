"""Tests where keys are found, which files are accepted, and the encryption of push endpoints
(docs/operations/secrets.md)."""

import os
import shutil

from support import certs
from support.api.device import new_accounts
from support.api.keyring import rest
from support.api.push import push_ctl, subscribe
from support.api.traffic import RestSender
from support.ctl.doctor import doctor, ids
from support.host.namespace import namespace, read_only
from support.mocks.push_service import Browser, point, settings, write_address_key
from support.presets import SMALL, running
from support.programs import run_wrapped
from support.server import Cluster, Node, Process
from support.testenv import WAIT_S
from support.waiting import retry_if_file_vanishes, until

KEYS = {"token.key", "log.key", "number.key", "cosign.key", "push-address.key"}


def push_settings(work_dir):
    """Enables Web Push, and leaves the address key at its default location."""
    return ["push.allow_private_hosts=yes", "push.grace=0", "push.min_interval=1s",
            *(s for s in settings(work_dir) if not s.startswith("push.address_key"))]


def start_error(node):
    process = Process(node.args, node.wrap)
    assert process.end() == 1, process.log
    return process.log


def test_keys_move_out_of_the_data_directory_but_are_never_replaced(work_dir):
    data, keys = work_dir / "data", work_dir / "keys"
    everything = ["registration.provider=log", *push_settings(work_dir)]
    with running(data, everything) as node:
        (found,) = [f for f in doctor("-d", data)[1] if f["id"] == "keys-in-data"]
        assert "token.key, log.key, number.key, push-address.key" in found["detail"]
        (device,), = new_accounts(node, 1)
    moved = [*everything, f"node.keys={keys}"]
    assert f"{data}/token.key does: move it" in start_error(Node(data, [*SMALL, *moved]))
    keys.mkdir()
    for name in KEYS:
        (data / name).rename(keys / name)
    with running(data, moved) as node:
        assert rest(node, device, "GET", "/v1/push/key")[0] == 200
        assert rest(node, device, "DELETE", "/v1/push")[0] == 204
        assert "keys-in-data" not in ids(doctor("-d", data)[1])
    assert not list(data.glob("*.key"))


def project(source, volume, version):
    """Publishes the files of `source` as the kubelet does for a Secret with the default mode."""
    shutil.copytree(source, volume / version)
    for path in (volume / version).iterdir():
        path.write_bytes(path.read_bytes().replace(b"\n", b"\r\n") + b"\r\n")
        path.chmod(0o644)
        if not (volume / path.name).is_symlink():
            (volume / path.name).symlink_to(f"..data/{path.name}")
    (volume / "..data_tmp").symlink_to(version)
    (volume / "..data_tmp").rename(volume / "..data")


def test_kubernetes_secret_is_accepted_and_its_updates_are_loaded(work_dir):
    source, volume, data = work_dir / "source", work_dir / "volume", work_dir / "data"
    source.mkdir()
    certs.ca(source)
    certs.leaf(source, "web", "localhost")
    for name in ("sms", "turn", "origin"):
        (source / name).touch(0o600)
        (source / name).write_text("a" * 32 + "\n")
    settings(source)

    def using(keys):
        return [f"node.keys={keys}", "node.reload_interval=1s", f"gateway.tls_cert={keys}/web.crt",
                f"gateway.tls_key={keys}/web.key", f"push.web_key={keys}/web.pem",
                "push.web_contact=mailto:a@example.org", "registration.provider=webhook",
                "registration.url=https://sms.example.org/", f"registration.secret={keys}/sms",
                "turn.urls=turn:turn.example.org", f"turn.secret={keys}/turn",
                f"media.origin={work_dir}/cdn", "media.origin_url=https://cdn.example.org/",
                f"media.origin_key={keys}/origin"]

    with running(data, using(source)):
        assert KEYS <= set(os.listdir(source))
    project(source, volume, "..1")
    assert "all users can access it (mode 0644)" in start_error(Node(data, SMALL + using(volume)))
    with namespace(read_only(volume)) as wrap, running(data, using(volume), wrap) as node:
        run_wrapped([], "quipuctl", "token-keys", "add", source / "token.key")
        project(source, volume, "..2")
        node.process.wait_line("event=certs_reloaded .*token_keys=2")


def test_rotation_keeps_a_symbolic_link_and_group_access(work_dir):
    with running(work_dir / "data"):
        pass
    key, link = work_dir / "data/token.key", work_dir / "link"
    key.chmod(0o440)
    link.symlink_to(key)
    before = key.read_text()
    run_wrapped([], "quipuctl", "token-keys", "add", link)
    assert link.is_symlink() and key.read_text() != before and key.stat().st_mode & 0o777 == 0o640


# ---- Push endpoints ----------------------------------------------------------------------

@retry_if_file_vanishes
def stored_secrets(data, browser):
    """Returns the parts of the subscription that occur in any file below `data`."""
    parts = {"url": browser.endpoint.encode(), "auth": browser.auth,
             "p256dh": point(browser.key.public_key())}
    files = [path.read_bytes() for path in data.rglob("*") if path.is_file()]
    return {name for name, part in parts.items() if any(part in content for content in files)}


def test_endpoints_are_stored_encrypted(work_dir, service):
    data, browser = work_dir / "data", Browser(service, "bob")
    with running(data, push_settings(work_dir)) as node:
        ((bob,),) = new_accounts(node, 1)
        subscribe(node, bob, browser.subscription())
        assert push_ctl(node, "test", f"{bob.account:016x}", 1)["outcome"] == "sent"
        assert "quipu" in browser.open(service.received.get(timeout=WAIT_S)[2])
    assert stored_secrets(data, browser) == set()


def test_wrong_address_key_never_deletes_the_endpoint(work_dir, service):
    key, browser = work_dir / "data/push-address.key", Browser(service, "bob")
    with running(work_dir / "data", [*push_settings(work_dir), "push.max_attempts=1"]) as node:
        (alice,), (bob,) = new_accounts(node, 2)
        subscribe(node, bob, browser.subscription())
        key.rename(work_dir / "right")
        write_address_key(key)
        node.admin("reload")
        RestSender(node, alice, bob).send()
        node.process.wait_line("event=push_decryption_failed .*wrong push.address_key")
        (failed,) = until(lambda: push_ctl(node, "abandoned")["abandoned"], "the last attempt")
        assert "wrong push.address_key" in failed["reason"] and service.received.empty()
        assert rest(node, bob, "GET", "/v1/push")[1]["kind"] == "web"
        (work_dir / "right").rename(f"{key}.previous")
        node.admin("reload")
        push_ctl(node, "retry")
        assert browser.open(service.received.get(timeout=WAIT_S)[2])["badge"] == 1


def test_cluster_never_generates_an_address_key(work_dir, service):
    with Cluster(2, push_settings(work_dir), shards=1) as cluster:
        node = cluster.nodes[1]
        node.process.wait_line("event=push_address_key_missing")
        (bob,), = new_accounts(node, 1)
        status, problem = rest(node, bob, "PUT", "/v1/push", Browser(service, "b").subscription())
        assert status == 409 and "push.address_key" in problem["detail"]
        node.stop()
        node.args += ["--set", f"node.keys={node.data}"]
        assert "need the same push-address.key" in start_error(node)
        assert not list(cluster.dir.rglob("push-address.key"))
