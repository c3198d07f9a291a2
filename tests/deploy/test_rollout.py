"""tools/deploy/rollout, with Helm, the chart and a Kubernetes control plane.

Two parts stand in for the missing kubelet. A thread marks each pod as ready, unless its image has
the tag `never-ready`. `kubectl exec` runs the smoke test locally against a real quipud, but
with an invalid gateway address while the release has the tag `broken`.
"""

import json
import os
import threading

import pytest

from chart import CHART, NAMESPACE, RELEASE, helm, name_of  # noqa: F401
from control_plane import ControlPlane
from debian_host import run
from support.server import Node
from support.testenv import BUILD, ROOT
from support.waiting import until

VALUES = {"image": {"tag": "1.0"}, "log": {"minReadySeconds": 0}, "push": {"replicas": 1},
          "gateway": {"replicas": 1, "autoscaling": {"enabled": False}},
          "media": {"replicas": 1, "persistence": {"existingClaim": "media"}}}
READY = {"status": {"phase": "Running", "conditions": [
    {"type": "Ready", "status": "True", "lastTransitionTime": "2020-01-01T00:00:00Z"}]}}
KUBECTL = """#!/bin/bash
[ "$3" = exec ] || exec {kubectl} "$@"
gateway=$9
{kubectl} "$1" "$2" get "$5" --output=yaml | grep -q :broken && gateway=invalid
exec bash -s "$gateway" --data {data}
"""


def mark_pods_ready(plane, stop):
    while not stop.wait(0.3):
        for pod in plane.get("pods", "--namespace", NAMESPACE)["items"]:
            image = pod["spec"]["containers"][0]["image"]
            if pod["status"]["phase"] == "Pending" and not image.endswith(":never-ready"):
                plane.run("patch", "pod", pod["metadata"]["name"], "--namespace", NAMESPACE,
                          "--subresource=status", "--patch", json.dumps(READY), check=False)


class Release:
    def __init__(self, plane, helm, node):
        self.plane, self.helm = plane, helm
        (plane.dir / "kubectl").write_text(KUBECTL.format(kubectl=plane.kubectl, data=node.data))
        (plane.dir / "kubectl").chmod(0o755)
        self.environment = {
            **os.environ, "HOME": str(plane.dir), "RELEASE": RELEASE, "NAMESPACE": NAMESPACE,
            "GATEWAY": f"ws://{node.address}", "KUBECONFIG_DATA": plane.kubeconfig.read_text(),
            "PATH": f"{plane.dir}:{helm.program.parent}:{BUILD}:{os.environ['PATH']}"}

    def roll_out(self, version, **variables):
        return run(ROOT / "tools/deploy/rollout", version, check=False,
                   env={**self.environment, "ROLLOUT_TIMEOUT": "60s", **variables})

    def tags(self):
        workloads = self.plane.get("statefulsets,deployments", "--namespace", NAMESPACE)["items"]
        return {w["spec"]["template"]["spec"]["containers"][0]["image"].split(":")[1]
                for w in workloads}

    def history(self):
        return json.loads(run(self.helm.program, "history", RELEASE, "--namespace", NAMESPACE,
                              "--kubeconfig", self.plane.kubeconfig, "--output=json"))


@pytest.fixture(scope="module")
def release(tmp_path_factory, conda_tool, helm):
    directory = tmp_path_factory.mktemp("rollout")
    with ControlPlane(directory, conda_tool) as plane:
        plane.start()
        node = Node(directory / "data").start()
        plane.callback(node.finish)
        stop = threading.Event()
        kubelet = threading.Thread(target=mark_pods_ready, args=(plane, stop))
        kubelet.start()
        plane.callback(kubelet.join)
        plane.callback(stop.set)
        helm.run("install", RELEASE, CHART, "--kubeconfig", plane.kubeconfig,
                 "--create-namespace", "--wait", values=VALUES)
        yield Release(plane, helm, node)


def test_healthy_version_stays_with_the_old_values_and_a_held_feature_level(release):
    result = release.roll_out("2.0")
    assert result.returncode == 0, result.stderr
    assert release.tags() == {"2.0"}
    push = release.plane.get("deployment", name_of("push"), "-n", NAMESPACE)
    assert push["spec"]["replicas"] == VALUES["push"]["replicas"]
    config = release.plane.get("configmap", name_of("log"), "-n", NAMESPACE)["data"]
    assert "auto_raise = no" in config["node-1.conf"]


@pytest.mark.parametrize("version, timeout", [("broken", "60s"), ("never-ready", "15s")])
def test_faulty_version_is_rolled_back(release, version, timeout):
    tags, revision = release.tags(), release.history()[-1]["revision"]
    result = release.roll_out(version, ROLLOUT_TIMEOUT=timeout)
    assert result.returncode == 2, result.stderr
    assert release.tags() == tags
    last = release.history()[-1]
    assert (last["status"], last["description"]) == ("deployed", f"Rollback to {revision}")


def test_cluster_that_already_fails_is_not_upgraded(release):
    history = release.history()
    result = release.roll_out("3.0", GATEWAY="invalid")
    assert result.returncode == 1 and "already fails the smoke test" in result.stderr
    assert release.history() == history


def test_cluster_with_an_unready_log_pod_is_not_upgraded(release):
    history, log = release.history(), name_of("log")
    release.plane.run("patch", "pod", f"{log}-1", "-n", NAMESPACE, "--subresource=status",
                      "--patch", json.dumps(READY).replace("True", "False"))
    until(lambda: release.plane.get("statefulset", log, "-n", NAMESPACE)["status"]["readyReplicas"]
          == 2, "the StatefulSet's status")
    result = release.roll_out("3.0")
    assert result.returncode == 1 and "not all log pods are ready" in result.stderr
    assert release.history() == history
