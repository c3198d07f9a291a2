"""Tests clusters whose gateway, push and media roles run in workers (docs/operations/roles.md)."""

import asyncio
import os
import signal
import subprocess

import pytest

from support import certs
from support.api import tus
from support.api.device import new_accounts
from support.api.http_client import call_raw
from support.api.keyring import rest
from support.api.phones import Phone
from support.api.traffic import chat
from support.programs import ctl_output
from support.mocks import push_service
from support.presets import log_nodes
from support.server import QUIPUD, QUIPUD_NEXT, Process, remove_dir
from support.testenv import BUILD, WAIT_S
from support.waiting import until


@pytest.fixture(scope="module")
def shared_cluster():
    with log_nodes() as instance:
        instance.wait_balanced()
        yield instance


@pytest.fixture
def cluster(shared_cluster):
    yield shared_cluster
    while shared_cluster.workers:
        shared_cluster.workers.pop().finish()
    assert not (shared_cluster.dir / "absent").exists()


def status_of(process, path):
    return call_raw(process.address, "GET", path).status


def workers_of(node):
    return node.admin("workers")["workers"]


def test_gateways_find_all_nodes_through_one_seed_and_leave_no_trace(cluster):
    table = [(n["id"], n["up"]) for n in cluster.any().admin("nodes")["nodes"]]
    first, second = cluster.worker("gateway").start(), cluster.worker("gateway").start()
    chat(first, second)
    for node in cluster.running():
        until(lambda: [w["roles"] for w in workers_of(node)] == ["gateway"] * 2, "two workers")
    first.stop()
    second.kill()
    for node in cluster.running():
        until(lambda: not workers_of(node), "the workers to be gone")
    assert [(n["id"], n["up"]) for n in cluster.any().admin("nodes")["nodes"]] == table


def test_top_shows_the_traffic_of_workers(cluster):
    gateway = cluster.worker("gateway").start()
    (alice,), (bob,) = new_accounts(gateway, 2)

    async def run():
        await alice.connect(gateway.address)
        top = await asyncio.create_subprocess_exec(
            BUILD / "quipuctl", "--data", cluster.any().data, "top", stdout=subprocess.PIPE)
        output = asyncio.ensure_future(top.stdout.readuntil(b"in total"))
        try:
            while not output.done():
                await alice.send(bob.account, b"hello")
        finally:
            top.kill()
            await top.wait()
        await alice.close()
        return output.result().decode()

    *_, row, total = asyncio.run(asyncio.wait_for(run(), WAIT_S)).splitlines()
    _, roles, acks, _, _, p99, connections, _ = row.split()
    assert (roles, connections) == ("gateway", "1") and int(acks) > 0 and float(p99) > 0
    assert total == f"{acks} acks/s in total"


def test_each_role_serves_only_its_own_routes(cluster):
    gateway, media, push = (cluster.worker(r).start() for r in ("gateway", "media", "push"))
    (alice,), = new_accounts(gateway, 1)
    for process in (cluster.any(), gateway, media, push):
        until(lambda: status_of(process, "/readyz") == 200, "readiness")  # leaders may be moving
        assert [status_of(process, p) for p in ("/livez", "/metrics")] == [200] * 2
        assert status_of(process, "/v1/server") == (200 if process is gateway else 404)
        upload = tus.Upload(process.address, alice.token, b"x" * 100)
        assert upload.create().status == (201 if process is media else 404)


def test_a_gateway_logs_verification_codes_without_a_data_directory(cluster):
    gateway = cluster.worker("gateway", ["registration.provider=log"]).start()
    phone = Phone("+12025550123", lambda _: gateway.process.wait_line(r"event=sms .*code=(\d+)")[1])
    phone.register(gateway.address)


def test_an_upload_resumes_on_another_media_worker(cluster):
    first, second = cluster.worker("media").start(), cluster.worker("media").start()
    (alice,), = new_accounts(first, 1)
    upload = tus.Upload(first.address, alice.token, os.urandom(200_000))
    assert upload.create().status == 201 and upload.patch(0, 70_000).status == 204
    first.stop()
    upload.address = second.address
    assert upload.patch(upload.offset()).status == 204
    assert upload.get().content == upload.data


def test_a_media_worker_with_a_bucket_deletes_its_abandoned_uploads(cluster, tmp_path):
    key = tmp_path / "credentials"
    key.touch(0o600)
    key.write_text("aws_access_key_id=a\naws_secret_access_key=b\n")
    cluster.worker("media", [
        f"media.path={tmp_path}/private", "media.orphan_scan_interval=1s",
        f"media.store=s3://bucket/q?key={key}&allow_private=yes&server=http://127.0.0.1:1"]).start()
    recent, abandoned = (tmp_path / "private/staging" / (digit * 32) for digit in "12")
    recent.touch()
    abandoned.touch()
    os.utime(abandoned, (0, 0))
    until(lambda: not abandoned.exists(), "the abandoned upload to be deleted")
    assert recent.exists()


def test_notifications_wait_in_the_log_until_a_push_worker_sends_them(cluster, tmp_path):
    service = push_service.Service()
    settings = ["push.allow_private_hosts=yes", *push_service.settings(tmp_path),
                f"push.address_key={cluster.dir}/push-address.key"]
    gateway = cluster.worker("gateway").start()
    (alice,), (bob,) = new_accounts(gateway, 2)
    browser = push_service.Browser(service, "bob")

    async def send():
        await alice.connect(gateway.address)
        await alice.send(bob.account, b"hello")
        await alice.close()

    try:
        push = cluster.worker("push", settings).start()
        until(lambda: status_of(gateway, "/v1/push/key") == 200, "the VAPID key")
        assert rest(gateway, bob, "PUT", "/v1/push", browser.subscription())[0] == 204
        push.stop()
        asyncio.run(send())
        until(lambda: any(n.admin("push-status")["lag_ms"] for n in cluster.running()),
              "the notification to be overdue")
        assert service.received.empty()
        push.start()
        path, _, body = service.received.get(timeout=WAIT_S)
        assert path == "/bob" and browser.open(body)["badge"] == 1
        until(lambda: rest(gateway, bob, "GET", "/v1/push")[1].get("notified"), "the outcome")
        assert service.received.empty()
        test = cluster.any().admin("push-test", account=f"{bob.account:016x}", device=bob.number)
        assert test["outcome"] == "sent"
    finally:
        service.close()


def test_a_stopping_worker_fails_readiness_before_it_refuses_clients(cluster):
    gateway = cluster.worker("gateway", ["gateway.drain_delay=10min"]).start()
    gateway.process.process.send_signal(signal.SIGTERM)
    until(lambda: status_of(gateway, "/readyz") == 503, "readiness to fail")
    chat(gateway, gateway)
    gateway.kill()


def test_sessions_survive_the_loss_of_each_node_including_the_seed():
    async def run(cluster, gateway):
        # The worker knows only the seed until it has received the node table.
        until(lambda: all(map(workers_of, cluster.running())), "the worker to find all nodes")
        (alice,), (bob,) = new_accounts(gateway, 2)
        await alice.connect(gateway.address)
        await bob.connect(gateway.address)
        for i, node in cluster.nodes.items():
            node.kill()
            await alice.send(bob.account, b"%d" % i)
            await bob.wait_inbox(i)
            node.start()
            await asyncio.to_thread(until, lambda: workers_of(node), "the worker to reconnect")
        assert bob.bodies() == [b"1", b"2", b"3"] and not bob.duplicates
        await alice.close()
        await bob.close()

    with log_nodes() as cluster:
        asyncio.run(run(cluster, cluster.worker("gateway").start()))


def test_a_worker_waits_for_its_cluster_and_follows_one_that_is_created_again():
    with log_nodes(1) as cluster:
        node = cluster.nodes[1]
        node.stop()
        gateway = cluster.worker("gateway").start(wait=False)
        assert [status_of(gateway, p) for p in ("/livez", "/readyz", "/v1/server")] == \
            [200, 503, 503]
        node.start()
        gateway.wait_ready()
        chat(gateway, gateway)
        node.stop()
        until(lambda: status_of(gateway, "/readyz") == 503, "readiness to fail")
        remove_dir(node.data)
        node.start()
        until(lambda: status_of(gateway, "/readyz") == 200, "readiness")
        chat(gateway, gateway)


def test_a_worker_keeps_dialing_its_seeds_after_reaching_a_node_that_has_not_joined():
    with log_nodes(1) as cluster:
        cluster.nodes[1].stop()
        joining = Process(cluster.joining_node(2).args)
        try:
            seeds = f"peers.seeds={cluster.peer_address(2)},{cluster.peer_address(1)}"
            gateway = cluster.worker("gateway", [seeds]).start(wait=False)
            gateway.process.wait_line("event=peer_up peer=2")
            cluster.nodes[1].start()
            gateway.wait_ready()
        finally:
            joining.kill()


def test_a_worker_stops_dialing_a_bootstrap_node_that_was_removed():
    with log_nodes(4, ["shards.count=2", "placement.replicas=3"]) as cluster:
        gateway = cluster.worker("gateway").start()
        gateway.process.wait_line("event=peer_configured peer=4")
        ctl_output(cluster.nodes[1], "node", "decommission", "4", "--wait")
        cluster.nodes[4].kill()
        ctl_output(cluster.nodes[1], "node", "forget", "4")
        gateway.process.wait_line("event=peer_removed peer=4")


def test_the_feature_level_waits_for_old_workers():
    with log_nodes(1, ["feature.auto_raise=no"]) as cluster:
        node = cluster.nodes[1]
        old = cluster.worker("gateway").start()
        node.stop()
        node.program = QUIPUD_NEXT
        node.start()
        until(lambda: workers_of(node), "the worker to reconnect")
        assert node.admin("feature")["supported"] == 1
        old.stop()
        until(lambda: node.admin("feature")["supported"] == 2, "a higher possible level")


@pytest.mark.parametrize("args, message", [
    (["--roles", "gateway,db"], 'unknown role "db"'),
    (["--roles", ","], "names no role"),
    (["--roles", "gateway"], "requires peers.seeds"),
    (["--roles", "push", "--set", "peers.seeds=log.example.org:9081"], "requires tls.ca"),
    (["--roles", "media", "--set", "peers.seeds=127.0.0.1:1"], "requires media.path"),
    (["--roles", "gateway", "--set", "peers.seeds=127.0.0.1:1"], "token.key does not exist")])
def test_an_incomplete_worker_configuration_is_explained(tmp_path, args, message):
    result = subprocess.run([QUIPUD, *args], cwd=tmp_path, capture_output=True, text=True,
                            timeout=WAIT_S)
    assert result.returncode == 1 and message in result.stderr
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("roles", ["gateway", "media", "push"])
def test_a_worker_reloads_its_certificate(cluster, roles):
    worker, file = cluster.worker(roles).start(), cluster.worker_certificate(roles)
    other = "media" if roles == "push" else "push"
    for name, event in (
            (f"worker-renewed.{roles}.quipu.quipu", "certs_reloaded"),
            ("node-1.quipu.quipu", "certs_reload_failed .*a worker needs worker-NAME"),
            (f"worker-a.{other}.quipu.quipu", f"certs_reload_failed .*permit the role {roles}")):
        certs.leaf(cluster.dir, file, name)
        worker.process.process.send_signal(signal.SIGHUP)
        worker.process.wait_line(f"event={event}")
    certs.leaf(cluster.dir, file, file)
    assert status_of(worker, "/readyz") == 200
