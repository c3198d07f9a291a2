"""Destroys a whole cluster under encrypted traffic, and restores it from a continuous backup in
MinIO. The users do nothing but keep their clients running."""
import shutil
import subprocess
import threading
from collections import Counter
from contextlib import ExitStack, closing

import pytest

from support.audit.audit_api import wait_signed
from support.audit.verify import RESTORED, Auditor
from support.client.users import Users, link
from support.ctl.backup import config, following, restore, settings_of, wait_backed_up
from support.host.bucket import Bucket
from support.host.minio import Minio
from support.programs import QUIPU, quipuctl
from support.server import Cluster, Process
from support.testenv import WAIT_S
from support.waiting import until

QUEUED = 3      # the exit status of quipu send if the message waits in the outbox
# Each conversation is (sender, its name for the chat, the recipients' name for it, their devices).
CONVERSATIONS = [("alice", "bob", "alice", ["bob", "tablet"]),
                 ("bob", "carol", "bob", ["carol", "laptop"]),
                 ("carol", "hikers", "hikers", ["alice", "bob", "tablet"]),
                 ("alice", "hikers", "hikers", ["bob", "tablet", "carol", "laptop"])]


class Traffic(threading.Thread):
    """Sends numbered messages in all conversations, whether or not the cluster is up."""

    def __init__(self, users):
        super().__init__()
        self.users, self.rounds, self.stopped, self.failures = users, 0, False, []

    def run(self):
        while not self.stopped:
            for sender, chat, *_ in CONVERSATIONS:
                result = subprocess.run(
                    self.users.args(sender, "--timeout", 1, "send", chat,
                                    f"{sender} to {chat} {self.rounds}"),
                    capture_output=True, text=True, timeout=2 * WAIT_S)
                if result.returncode not in (0, QUEUED):
                    self.failures.append(result.stderr)
            self.rounds += 1

    def wait_rounds(self, count):
        target = self.rounds + count
        until(lambda: self.rounds >= target, f"{count} rounds of messages", 6 * WAIT_S)

    def close(self):
        self.stopped = True
        self.join()


@pytest.fixture
def location(tmp_path):
    (tmp_path / "minio").mkdir()
    service = Minio(tmp_path / "minio")
    try:
        setting = Bucket(service.start(), tmp_path).setting
        yield setting.removeprefix("media.store=").replace("timeout_s=1", f"timeout_s={WAIT_S}")
    finally:
        service.stop()


def destroy(cluster, saved):
    """Kills all nodes and deletes their data, except for the keys, which no backup contains."""
    for node in cluster.running():
        node.kill()
    for i, node in cluster.nodes.items():
        (saved / str(i)).mkdir(parents=True)
        for key in node.data.glob("*.key"):
            shutil.copy(key, saved / str(i))
        shutil.rmtree(node.data)


def rebuild(cluster, saved, location, *options):
    for i, node in cluster.nodes.items():
        restore(location, "--config", config(saved / "node.conf", settings_of(node)),
                "--epoch", 1000, *options)
        shutil.copytree(saved / str(i), node.data, dirs_exist_ok=True)
    for node in cluster.nodes.values():
        node.start(wait=False)
    cluster.wait_ready()


def miscounted(users, first_round, rounds):
    """Returns the messages that a device does not show exactly once, since its first round."""
    wrong = {}
    for sender, chat, shown_as, devices in CONVERSATIONS:
        for device in devices:
            shown = Counter(m.get("text") for m in users.json(device, "history", shown_as))
            texts = [f"{sender} to {chat} {i}" for i in range(first_round.get(device, 0), rounds)]
            wrong |= {(device, text): shown[text] for text in texts if shown[text] != 1}
    return wrong


def test_cluster_is_restored_from_minio_and_every_message_arrives_once(location, tmp_path):
    key = ["--encryption-key", tmp_path / "backup.key"]
    quipuctl("backup", "keygen", key[1])
    cluster = Cluster(shards=4, settings=["audit.checkpoint_interval=20ms",
                                          "gateway.connect_burst=0", "sends.burst=0",
                                          "registration.provider=log",
                                          f"registration.key={tmp_path}/number.key"])
    for i, node in cluster.nodes.items():       # The addresses must survive the restore.
        node.args[node.args.index("--listen") + 1] = f"{cluster.host}:{cluster.base + 8 + i}"
    with cluster, ExitStack() as stack:
        nodes = cluster.running()
        users = Users(nodes[0], tmp_path / "users", names=("alice", "bob", "carol"),
                      gateways=[f"ws://{node.address}" for node in nodes])

        def stay_online(device):
            stack.callback(Process(users.args(device, "follow")[1:], program=QUIPU).kill)

        auditor = Auditor(nodes[0], tmp_path)
        users.run("alice", "group", "create", "hikers", "bob", "carol")
        for device in "tablet", "stolen":
            link(users, nodes[0], "bob", device)
        for device in "alice", "bob", "tablet", "carol":
            stay_online(device)
        traffic = stack.enter_context(closing(Traffic(users)))
        traffic.start()
        with following(nodes, location, *key):
            users.run("bob", "devices", "remove", 3)
            traffic.wait_rounds(2)
            wait_backed_up(nodes)
        # The backup has stopped, so the restore loses this account, device and the next messages.
        users.register("dave", "+4915112345601")
        users.run("alice", "contacts", "add", "dave", users.account("dave"))
        users.run("alice", "send", "dave", "welcome")
        link(users, nodes[0], "carol", "laptop")
        first_round = {"laptop": traffic.rounds + 1}
        stay_online("laptop")
        traffic.wait_rounds(4)
        auditor.audit()

        destroy(cluster, tmp_path / "keys")
        traffic.wait_rounds(1)
        rebuild(cluster, tmp_path / "keys", location, *key)
        assert "was removed" in users.run("stolen", "--sync", "follow", want=1).stderr
        stay_online("dave")
        until(lambda: [m.get("text") for m in users.json("dave", "history")] == ["welcome"],
              "the lost account's message", 6 * WAIT_S, 0.5)
        traffic.wait_rounds(3)
        traffic.close()

        assert not traffic.failures
        try:
            until(lambda: not miscounted(users, first_round, traffic.rounds), "all messages",
                  6 * WAIT_S, 0.5)
        finally:
            assert miscounted(users, first_round, traffic.rounds) == {}
        auditor.enroll(nodes[0])
        wait_signed(nodes[0])
        auditor.audit(status=RESTORED)
