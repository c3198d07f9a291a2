"""Checks the manifests of the Helm chart, and installs it on a real API server."""

import json
import re
import subprocess
from collections import Counter

import pytest
import yaml

from chart import CHART, NAMESPACE, RELEASE, helm, name_of, workload  # noqa: F401
from control_plane import ControlPlane
from support.server import QUIPUD
from support.testenv import ROOT, data_file
from support.waiting import until

ISTIO_CRDS = data_file("ISTIO_CRDS")
ROLES = "log", "gateway", "push", "media"
CONTROLLER_S = 90
S3 = {"s3": {"url": "s3://bucket/quipu?region=eu-north-1", "existingSecret": "s3"},
      "persistence": {"enabled": False}}
ISTIO = {"enabled": True, "hosts": ["chat.example.org"], "gateways": ["istio-system/public"]}


def pod_templates(manifests):
    return {role: workload(manifests, role)["spec"]["template"] for role in ROLES}


# ---- Manifests ---------------------------------------------------------------------------------

def test_chart_passes_lint_and_has_the_version_of_the_server(helm):
    helm.run("lint", "--strict", CHART)
    version = yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"]
    assert f'QUIPU_VERSION "{version}"' in (ROOT / "base/version.h").read_text()


@pytest.mark.parametrize("values, error", [
    ({"gateway": {"replica": 3}}, "replica"),
    ({"log": {"initialReplicas": 2}}, "initialReplicas"),
    ({"log": {"replicas": 2}}, "must not be less than log.initialReplicas"),
    ({"media": {"persistence": {"enabled": False}}}, "attachments need storage"),
    ({"media": {"s3": {"url": "s3://bucket"}}}, "requires media.s3.existingSecret"),
    ({"backup": {"existingClaim": "backups"}}, "requires backup.existingSecret"),
    ({"backup": {"existingClaim": "backups", "s3": {"url": "s3://b"}}}, "only one of"),
    ({"istio": {"enabled": True}}, "requires istio.hosts"),
    ({"ingress": {"enabled": True}}, "requires ingress.host"),
])
def test_invalid_values_are_rejected(helm, values, error):
    with pytest.raises(AssertionError, match=error):
        helm.render(values)


def test_server_accepts_every_rendered_configuration(helm, work_dir):
    manifests = helm.render({
        "ipv6": True, "istio": ISTIO, "media": S3, "log": {"replicas": 9, "rejoin": [2]},
        "config": {"quota": {"storage": 200000000}, "web": {"enabled": True}},
        "gateway": {"config": {"web": {"enabled": False}}}})
    settings = {}
    for role in ROLES:
        for name, text in manifests["ConfigMap", name_of(role)]["data"].items():
            (work_dir / name).write_text(text)
            command = [QUIPUD, "--roles", role, "--config", work_dir / name]
            subprocess.run([*command, "--check-config"], check=True)
            settings[role, name] = subprocess.check_output([*command, "--print-config"], text=True)
    joining = [n for n in range(1, 10) if "\njoin = yes" in settings["log", f"node-{n}.conf"]]
    assert joining == [2, 4, 5, 6, 7, 8, 9]
    assert "[web]\nenabled = no" in settings["gateway", "quipud.conf"]
    assert "eu-north-1&key=/etc/quipu/keys/s3.key" in settings["media", "quipud.conf"]


def test_backup_pod_can_reach_the_nodes_which_expect_it_but_lack_its_keys(helm):
    assert ("Deployment", name_of("backup")) not in helm.render()
    manifests = helm.render({"backup": {"existingSecret": "backup-secret",
                                        "s3": {"url": "s3://backups/prod?region=eu-north-1"}}})
    pod = workload(manifests, "backup")["spec"]["template"]
    location = "s3://backups/prod?region=eu-north-1&key=/etc/quipu/backup/s3.key"
    assert f"--to={location}" in pod["spec"]["containers"][0]["args"]
    assert f"[backup]\nlocation = {location}\n" in \
        manifests["ConfigMap", name_of("log")]["data"]["node-1.conf"]
    assert {"ports": [{"port": 9082}],
            "from": [{"podSelector": {"matchLabels": pod["metadata"]["labels"]}}]} in \
        manifests["NetworkPolicy", name_of("log")]["spec"]["ingress"]
    assert "backup-secret" not in json.dumps(pod_templates(manifests))


def test_each_role_mounts_only_its_own_keys(helm):
    def keys(template):
        (volume,) = [v for v in template["spec"]["volumes"] if v["name"] == "keys"]
        return {re.sub(r"-\d", "-N", item["key"]) for source in volume["projected"]["sources"]
                for item in source["secret"]["items"] if item["key"].endswith(".key")}

    templates = pod_templates(helm.render({"media": S3}))
    assert {role: keys(template) for role, template in templates.items()} == {
        "log": {"node-N.key", "cosign-N.key", "token.key", "log.key", "s3.key"},
        "gateway": {"worker-gateway.key", "token.key", "log.key", "number.key",
                    "push-address.key"},
        "push": {"worker-push.key", "push-address.key"},
        "media": {"worker-media.key", "token-media.key", "s3.key"}}


@pytest.mark.parametrize("values, restarted", [
    ({"config": {"node": {"loglevel": "debug"}}}, set(ROLES)),
    ({"push": {"config": {"push": {"timeout": "5s"}}}}, {"push"}),
    ({"log": {"config": {"journal": {"max": "8GiB"}}}}, {"log"}),
    ({"log": {"racks": {"1": "a"}}}, {"log"}),
    ({"log": {"replicas": 5, "rejoin": [2]}}, set()),
])
def test_a_change_restarts_only_the_roles_that_it_affects(helm, values, restarted):
    before, after = pod_templates(helm.render()), pod_templates(helm.render(values))
    assert {role for role in ROLES if before[role] != after[role]} == restarted


def test_listed_racks_replace_the_zones_of_the_kubernetes_nodes(helm):
    def variables(manifests):
        (container,) = pod_templates(manifests)["log"]["spec"]["containers"]
        return {variable["name"] for variable in container["env"]}

    listed = helm.render({"log": {"racks": {"1": "a", "2": "b", "3": "c"}}})
    assert "\nrack = b\n" in listed["ConfigMap", name_of("log")]["data"]["node-2.conf"]
    assert variables(helm.render()) - variables(listed) == {"QUIPU_NODE_RACK"}


@pytest.mark.parametrize("values, created, used", [
    ({}, ["prod-quipu-log.chat"], "prod-quipu-log.chat"),
    ({"priorityClassName": "storage"}, [], "storage"),
    ({"priorityClass": {"create": False}}, [], None),
])
def test_only_log_pods_have_a_priority_class(helm, values, created, used):
    manifests = helm.render({"log": values})
    assert [name for kind, name in manifests if kind == "PriorityClass"] == created
    assert {role: template["spec"].get("priorityClassName") for role, template in
            pod_templates(manifests).items()} == {**dict.fromkeys(ROLES), "log": used}


def test_empty_peer_lists_allow_nothing(helm):
    manifests = helm.render({"networkPolicy": {"clients": [], "monitoring": [], "admin": []}})
    ports = {role: [rule["ports"] for rule in
                    manifests["NetworkPolicy", name_of(role)]["spec"]["ingress"] or []]
             for role in ROLES}
    assert ports == {"log": [[{"port": 9081}]], "gateway": [], "push": [], "media": []}


def test_monitoring_resources_hold_the_alerts_and_dashboards(helm):
    enabled = {"enabled": True, "labels": {"release": "prometheus"}}
    manifests = helm.render({"monitoring": {
        "podMonitor": enabled, "dashboards": enabled,
        "prometheusRule": {**enabled, "docsUrl": "https://wiki.example.org"}}})
    monitor, rules = (manifests[kind, f"{RELEASE}-quipu"]
                      for kind in ("PodMonitor", "PrometheusRule"))
    dashboards = manifests["ConfigMap", name_of("dashboards")]
    for manifest in monitor, rules, dashboards:
        assert manifest["metadata"]["labels"]["release"] == "prometheus"
    for template in pod_templates(manifests).values():
        selector = monitor["spec"]["selector"]["matchLabels"]
        assert selector.items() <= template["metadata"]["labels"].items()
    alerts = (ROOT / "tools/deploy/prometheus/alerts.yaml").read_text()
    assert rules["spec"] == yaml.safe_load(
        alerts.replace("https://docs.example.org/quipu", "https://wiki.example.org"))
    assert dashboards["data"] == {f"quipu-{path.name}": path.read_text()
                                  for path in (ROOT / "tools/deploy/grafana").glob("*.json")}


def test_istio_retries_only_idempotent_requests_and_never_cuts_a_stream(helm):
    """Applies the VirtualService's matching rules to every route of the API."""
    rules = helm.render({"istio": ISTIO})["VirtualService", f"{RELEASE}-quipu"]["spec"]["http"]

    def matches(condition, text):
        return condition.get("exact", text) == text and re.fullmatch(
            condition.get("regex", ".*"), text)

    api = yaml.safe_load((ROOT / "docs/reference/openapi.yaml").read_text())
    for path, operations in api["paths"].items():
        for method in map(str.upper, operations):
            rule = next(r for r in rules if any(
                matches(m.get("uri", {}), path) and matches(m.get("method", {}), method)
                for m in r.get("match", [{}])))
            if path == "/metrics":
                assert rule["directResponse"] == {"status": 404}
                continue
            is_media = path.startswith(("/v1/media", "/v1/pictures"))
            is_send = method == "PUT" and "/messages" in path
            host = rule["route"][0]["destination"]["host"]
            assert host.startswith(name_of("media" if is_media else "gateway") + "."), path
            assert (rule["retries"]["attempts"] > 0) == (method in ("GET", "HEAD") or is_send), path
            assert ("timeout" not in rule) == (is_media or path == "/v1/stream"), path


# ---- The API server ----------------------------------------------------------------------------

@pytest.fixture(scope="module")
def control_plane(tmp_path_factory, conda_tool):
    with ControlPlane(tmp_path_factory.mktemp("kubernetes"), conda_tool) as plane:
        plane.start()
        plane.run("create", "namespace", NAMESPACE)
        plane.run("label", "namespace", NAMESPACE, "pod-security.kubernetes.io/enforce=restricted")
        plane.run("config", "set-context", "--current", "--namespace", NAMESPACE)
        yield plane


@pytest.fixture
def deploy(helm, control_plane):
    """Returns a function that installs or upgrades the release, and returns its notes."""
    kubeconfig = f"--kubeconfig={control_plane.kubeconfig}"

    def upgrade(values):
        # Helm does not report fields that the API server drops.
        path = control_plane.dir / "manifests.yaml"
        path.write_text(yaml.safe_dump_all(helm.render(values).values()))
        control_plane.run("apply", "--dry-run=server", "--validate=strict", "--filename", path,
                          "--server-side", "--field-manager=helm")
        return helm.run("upgrade", "--install", RELEASE, CHART, kubeconfig, values=values)

    yield upgrade
    subprocess.run([helm.program, "uninstall", RELEASE, "--namespace", NAMESPACE, kubeconfig,
                    "--ignore-not-found"], check=True)
    until(lambda: not pods(control_plane), "the pods to be deleted", CONTROLLER_S)


def pods(plane, role=None):
    selector = ["--selector", f"app.kubernetes.io/component={role}"] if role else []
    return {p["metadata"]["name"]: p for p in plane.get("pods", *selector)["items"]}


def wait_for_pods(plane, **expected):
    until(lambda: expected == Counter(p["metadata"]["labels"]["app.kubernetes.io/component"]
                                      for p in pods(plane).values()), f"{expected}", CONTROLLER_S)


def report_ready(plane, name):
    """Updates a pod's status as a kubelet would."""
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    plane.run("patch", "pod", name, "--subresource=status", "--patch",
              json.dumps({"status": status}))


def test_chart_installs_and_upgrades_under_restricted_pod_security(control_plane, deploy):
    def nodes_with_tag(tag):
        return sorted(int(p["metadata"]["labels"]["apps.kubernetes.io/pod-index"])
                      for p in pods(control_plane, "log").values()
                      if p["spec"]["containers"][0]["image"].endswith(f":{tag}"))

    values = {"image": {"tag": "old"}, "gateway": {"autoscaling": {"connections": 5000}},
              "ingress": {"enabled": True, "host": "chat.example.org", "tlsSecret": "tls"}}
    assert "https://chat.example.org/" in deploy(values)
    # All log pods are created although none is ready, and the autoscaler adds two gateways.
    wait_for_pods(control_plane, log=3, gateway=3, push=2, media=2)
    assert nodes_with_tag("old") == [1, 2, 3]
    for name in pods(control_plane):
        report_ready(control_plane, name)
    until(lambda: [b["status"]["disruptionsAllowed"] for b in control_plane.get("pdb")["items"]]
          == [1] * len(ROLES), "each budget to allow one eviction")

    values["image"]["tag"] = "new"
    deploy(values)
    assert control_plane.get("deployment", name_of("gateway"))["spec"]["replicas"] == 3
    for updated in [3], [2, 3], [1, 2, 3]:
        until(lambda: nodes_with_tag("new") == updated, f"new pods for the nodes {updated}")
        assert nodes_with_tag("old") == list(range(1, updated[0]))
        report_ready(control_plane, f"{name_of('log')}-{updated[0]}")
    # Each Deployment adds a new pod before it removes an old one.
    wait_for_pods(control_plane, log=3, gateway=4, push=3, media=3)

    before = {p["metadata"]["uid"] for p in pods(control_plane, "log").values()}
    assert "node add 5 --addr" in deploy({**values, "log": {"replicas": 5}})
    until(lambda: nodes_with_tag("new") == [1, 2, 3, 4, 5], "two more log pods")
    assert before < {p["metadata"]["uid"] for p in pods(control_plane, "log").values()}


def test_pod_security_is_enforced(control_plane, deploy):
    """Shows that the previous test would notice a violation."""
    deploy({"securityContext": {"allowPrivilegeEscalation": True}})
    until(lambda: "violates PodSecurity" in json.dumps(control_plane.get("events")),
          "a pod to be rejected", CONTROLLER_S)
    assert not pods(control_plane)


@pytest.mark.skipif(not ISTIO_CRDS, reason="needs ISTIO_CRDS; see docs/internals/testing.md")
def test_chart_installs_and_upgrades_with_istio(control_plane, deploy):
    control_plane.run("apply", "--server-side", "--filename", ISTIO_CRDS)
    control_plane.run("wait", "--for=condition=Established", "crd", "--all")
    deploy({"istio": ISTIO})
    wait_for_pods(control_plane, log=3, gateway=3, push=2, media=2)
    deploy({"istio": {**ISTIO, "hosts": ["other.example.org"]}, "media": S3})
    assert control_plane.get("virtualservice", f"{RELEASE}-quipu")["spec"]["hosts"] == [
        "other.example.org"]
    policy = control_plane.get("destinationrule", name_of("media"))["spec"]["trafficPolicy"]
    assert list(policy["loadBalancer"]) == ["consistentHash"]
    assert len(control_plane.get("peerauthentications")["items"]) == 2
