"""Runs the chart on three kubelets (`make test-kube`), and disrupts it while clients send.

The tests share one cluster, and one of the last destroys a machine. The logs of Kubernetes and of
the pods stay in pytest's temporary directory.
"""

import asyncio
import collections
import contextlib
import http.client
import json
import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import yaml

from chart import CHART, NAMESPACE, RELEASE, helm, name_of  # noqa: F401
from kube_cluster import MACHINES, KubeCluster, machine_wide_settings, own_cgroups
from support.api.device import new_accounts
from support.api.keyring import b64
from support.api.traffic import read_all
from support.ctl.backup import verify
from support.programs import CTL, run
from support.server import Node
from support.testenv import WAIT_S
from support.waiting import until

SENDERS = 16
SEND_INTERVAL_S = 0.2
STALL_MAX_S = 5
ROLLOUT_S = 600
SHARDS = 8
REPLICAS = {"log": 3, "gateway": 3, "push": 2, "media": 2, "backup": 1}
VALUES = {
    # All clients have one address, and send more than people do.
    "config": {"gateway": {"connect_burst": 0}, "sends": {"burst": 0, "non_contact_burst": 0},
               "shards": {"count": SHARDS}},
    "log": {"minReadySeconds": 9, "persistence": {"storageClass": "local"}},
    # With these requests, the surplus pods of a rollout fit on every machine.
    "gateway": {"resources": {"requests": {"cpu": "100m"}}},
    "media": {"resources": {"requests": {"cpu": "100m"}}, "persistence": {"storageClass": "local"}},
    "backup": {"existingSecret": "backup", "existingClaim": "backups",
               "resources": {"requests": {"cpu": "50m"}}},
}


class Release:
    def __init__(self, cluster, helm):
        self.cluster, self.helm = cluster, helm
        cluster.create("storage.k8s.io/v1", "StorageClass", "local",
                       provisioner="kubernetes.io/no-provisioner",
                       volumeBindingMode="WaitForFirstConsumer")
        self.volumes = {n: cluster.add_volume(f"log-{n}", "ReadWriteOnce", [n]) for n in MACHINES}
        cluster.add_volume("media", "ReadWriteMany", MACHINES)
        subprocess.run([CTL, "cluster", "init", RELEASE, "--nodes", "3"], cwd=cluster.dir,
                       env={"HOME": cluster.dir}, check=True, stdout=subprocess.DEVNULL)
        cluster.run("create", "namespace", NAMESPACE)
        cluster.run("label", "namespace", NAMESPACE,
                    "pod-security.kubernetes.io/enforce=restricted")
        cluster.run("config", "set-context", "--current", "--namespace", NAMESPACE)
        cluster.run("create", "secret", "generic", name_of("keys"),
                    f"--from-file={cluster.dir}/{RELEASE}/secrets")
        self.prepare_backup()
        self.deploy(VALUES)
        self.address = cluster.get("service", name_of("gateway"))["spec"]["clusterIP"] + ":8080"

    def prepare_backup(self):
        """Follows docs/operations/kubernetes.md. The volume is on a machine that survives."""
        cluster, pki = self.cluster, self.cluster.dir / RELEASE / "pki"
        self.backup_key = cluster.dir / "backup.key"
        run([CTL, "ca", "issue", "admin", "backup", "--dir", pki])
        run([CTL, "backup", "keygen", self.backup_key])
        cluster.run("create", "secret", "generic", "backup", *(f"--from-file={path}" for path in (
            self.backup_key, pki / "admin-backup.crt", pki / "admin-backup.key")))
        self.backup = cluster.add_volume("backups", "ReadWriteOnce", [1]) / "live"
        cluster.create("v1", "PersistentVolumeClaim", "backups", spec={
            "accessModes": ["ReadWriteOnce"], "storageClassName": "local", "volumeName": "backups",
            "resources": {"requests": {"storage": "1Gi"}}})
        until(lambda: cluster.get("pvc", "backups")["status"]["phase"] == "Bound", "the claim",
              ROLLOUT_S, 1)

    def deploy(self, values):
        self.helm.run("upgrade", "--install", RELEASE, CHART, "--kubeconfig",
                      self.cluster.kubeconfig, values=values)

    def pods(self):
        return self.cluster.get("pods")["items"]

    def pods_of(self, *roles):
        return [pod for pod in self.pods()
                if pod["metadata"]["name"].startswith(tuple(map(name_of, roles)))]

    def pod_ids(self, roles):
        return {pod["metadata"]["uid"] for pod in self.pods_of(*roles)}

    def machines_of(self, role):
        return [pod["spec"]["nodeName"] for pod in self.pods_of(role)]

    def wait_ready(self, replaced=frozenset()):
        """Waits until all pods exist and are ready, and none has an ID in `replaced`."""
        def is_ready():
            pods = self.pods()
            statuses = [status for pod in pods if "deletionTimestamp" not in pod["metadata"]
                        and pod["metadata"]["uid"] not in replaced
                        for status in pod["status"].get("containerStatuses", [])]
            assert not any(status["restartCount"] for status in statuses), statuses
            return len(pods) == sum(s["ready"] for s in statuses) == sum(REPLICAS.values())

        try:
            until(is_ready, "all pods to be ready", ROLLOUT_S, 2)
        finally:
            print(self.cluster.run("get", "pods", "--output=wide").stdout)

    def node(self):
        """The log node on machine 1, through the admin socket on its volume."""
        return contextlib.closing(AdminNode(self.volumes[1] / "data"))


class AdminNode(Node):
    close = Node.close_admin


class Sender:
    """Sends numbered messages over one connection, and retries each on a new one."""

    def __init__(self, address, device, to):
        self.connection = http.client.HTTPConnection(address)
        self.device, self.to = device, to
        self.acked, self.longest_s, self.stopped = [], 0, threading.Event()
        self.errors = collections.Counter()

    def attempt(self, request):
        try:
            # The Service includes a dead machine's pod until Kubernetes has noticed the loss.
            if not self.connection.sock:
                self.connection.timeout = 0.3
                self.connection.connect()
                self.connection.sock.settimeout(1.5)
            self.connection.request("PUT", f"/v1/messages/{self.to.account:016x}", request, {
                "Authorization": f"Bearer {self.device.token}", "Content-Type": "application/json"})
            response = self.connection.getresponse()
            response.read()
            outcome = response.status
        except (OSError, http.client.HTTPException) as e:
            outcome = type(e).__name__
        if outcome != 200:
            self.errors[outcome] += 1
            self.connection.close()
        return outcome == 200

    def run(self):
        with contextlib.closing(self.connection):
            while not self.stopped.wait(SEND_INTERVAL_S):
                seq, started = len(self.acked) + 1, time.monotonic()
                request = json.dumps({"seq": seq, "after": seq - 1, "seen": 0, "class": 1,
                                      "mid": b64(os.urandom(16)), "body": b64(b"%d" % seq)})
                until(lambda: self.attempt(request), "an acknowledgement", 4 * WAIT_S, 0.05)
                self.longest_s = max(self.longest_s, time.monotonic() - started)
                self.acked.append(b"%d" % seq)


@contextlib.contextmanager
def uninterrupted_traffic(release):
    """Sends during the block. No send may stall, and each must arrive once and in order."""
    def wait_for_acks():
        wanted = [len(sender.acked) + 5 for sender in senders]
        until(lambda: all(len(s.acked) >= n for s, n in zip(senders, wanted)), "acks", 4 * WAIT_S)

    with release.node() as node:
        senders = [Sender(release.address, *(device for (device,) in new_accounts(node, 2)))
                   for _ in range(SENDERS)]
    with ThreadPoolExecutor(SENDERS) as pool:
        threads = [pool.submit(sender.run) for sender in senders]
        try:
            wait_for_acks()
            yield
            wait_for_acks()
        finally:
            for sender in senders:
                sender.stopped.set()
        for thread in threads:
            thread.result()
    longest_s = max(sender.longest_s for sender in senders)
    print(f"{sum(len(s.acked) for s in senders)} messages, longest wait {longest_s:.1f} s, "
          f"retries {dict(sum((s.errors for s in senders), collections.Counter()))}")
    for sender in senders:
        inbox = asyncio.run(read_all(release.address, sender.to))
        assert [record["body"] for record in inbox] == sender.acked
    assert longest_s <= STALL_MAX_S


@pytest.fixture(scope="module")
def release(image, helm, conda_tool, tmp_path_factory):
    if not own_cgroups():
        pytest.skip("the simulated machines need cgroup v1")
    version = yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"]
    settings = machine_wide_settings()
    with KubeCluster(tmp_path_factory.mktemp("kube"), conda_tool) as cluster:
        release = Release(cluster.start(image, f"localhost/quipu:{version}"), helm)
        release.wait_ready()
        yield release
    assert machine_wide_settings() == settings


def test_log_nodes_take_their_racks_from_the_zones(release):
    zones = {int(pod["metadata"]["name"][-1]): pod["spec"]["nodeName"].replace("machine", "zone")
             for pod in release.pods_of("log")}
    with release.node() as node:
        assert {row["id"]: row["rack"] for row in node.admin("node-list")["nodes"]} == zones


def test_restart_of_all_roles_at_once_stalls_nothing_and_keeps_pods_apart(release):
    with uninterrupted_traffic(release):
        old = release.pod_ids(REPLICAS)
        release.cluster.run("rollout", "restart", "deployments,statefulsets")
        release.wait_ready(old)
    assert {role: len(set(release.machines_of(role))) for role in REPLICAS} == REPLICAS


def test_upgrade_stalls_nothing(release):
    with uninterrupted_traffic(release):
        old = release.pod_ids(REPLICAS.keys() - {"backup"})     # which does not read `config`
        release.deploy({**VALUES, "config": {**VALUES["config"], "scrub": {"interval": "1h"}}})
        release.wait_ready(old)


def test_drain_stalls_nothing_and_a_log_pod_regains_its_machine(release):
    cluster = release.cluster
    with uninterrupted_traffic(release):
        cluster.run("drain", "machine-2", "--delete-emptydir-data", timeout=ROLLOUT_S)
        # Another tenant takes the CPUs while the log pod is away.
        cluster.create("v1", "Pod", "tenant", spec={
            "nodeName": "machine-2", "automountServiceAccountToken": False,
            "terminationGracePeriodSeconds": 1,
            "securityContext": {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{
                "name": "idle", "image": release.pods()[0]["spec"]["containers"][0]["image"],
                "command": ["sleep", "infinity"], "resources": {"requests": {"cpu": "1100m"}},
                "securityContext": {"allowPrivilegeEscalation": False,
                                    "capabilities": {"drop": ["ALL"]}}}]})
        until(lambda: cluster.get("pod", "tenant")["status"]["phase"] == "Running", "the tenant",
              ROLLOUT_S, 1)
        cluster.run("uncordon", "machine-2")
        release.wait_ready()


def test_loss_of_a_machine_stalls_nothing(release):
    def is_withdrawn():
        slices = release.cluster.get("endpointslices", "--selector",
                                     f"kubernetes.io/service-name={name_of('gateway')}")["items"]
        return not any(endpoint["nodeName"] == "machine-3" and endpoint["conditions"]["ready"]
                       for item in slices for endpoint in item["endpoints"])

    with uninterrupted_traffic(release):
        release.cluster.destroy_machine(3)
        until(lambda: "machine-3" not in release.cluster.ready_machines() and is_withdrawn(),
              "Kubernetes to notice the loss", ROLLOUT_S, 2)


def test_backup_has_followed_the_cluster_through_all_of_this(release):
    now_ms = time.time() * 1000
    until(lambda: verify(release.backup, "--encryption-key", release.backup_key)["complete_ms"] >
          now_ms, "a later restore point", 60, 5)
