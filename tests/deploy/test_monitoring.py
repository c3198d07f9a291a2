"""Checks the alerts and dashboards with promtool, and with a Prometheus that scrapes two clusters.

Grafana is not run. The test sends each panel's queries to Prometheus, as Grafana would.
"""

import asyncio
import json
import math
import os
import re
import socket
import subprocess
import urllib.parse
import urllib.request
from contextlib import ExitStack, closing

import pytest
import yaml

from support.api import tus
from support.api.device import FLAG_ACCEPT, RequestError, new_accounts
from support.api.keyring import rest
from support.audit.audit_api import fetch, request
from support.mocks import push_service
from support.server import Cluster, make_temp_dir, own_address, remove_dir
from support.testenv import ROOT, WAIT_S
from support.waiting import until

RULES_DIR = ROOT / "tools/deploy/prometheus"
GRAFANA_DIR = ROOT / "tools/deploy/grafana"
RULES = yaml.safe_load((RULES_DIR / "alerts.yaml").read_text())
ALERTS = {rule["alert"]: rule for group in RULES["groups"] for rule in group["rules"]
          if "alert" in rule}
DASHBOARDS = [json.loads(path.read_text()) for path in sorted(GRAFANA_DIR.glob("*.json"))]

# The live tests use the shipped expressions, but shorten every `for` of up to five minutes.
SHORT_FOR_S = 8
ALERT_WAIT_S = WAIT_S + 4 * SHORT_FOR_S
# The test machine may be busy, and the test certificates are short-lived.
MAY_BE_PENDING = {"QuipuSlowFsync", "QuipuSlowSends", "QuipuFrequentElections",
                  "QuipuCertificateExpiring"}


def promtool(*args, **options):
    result = subprocess.run(["promtool", *args], cwd=RULES_DIR, capture_output=True, **options)
    assert result.returncode == 0, (result.stdout + result.stderr).decode()


# ---- The files ---------------------------------------------------------------------------

def test_promtool_accepts_the_configuration_and_the_rule_tests_pass():
    promtool("check", "config", "prometheus.yaml")
    promtool("test", "rules", "alerts_test.yaml")


def test_every_alert_has_a_severity_a_runbook_and_a_test():
    text = (ROOT / "docs/operations/runbooks.md").read_text()
    runbooks = {title.lower().replace(" ", "-"): body
                for title, body in re.findall(r"^## (.*)\n((?:(?!## ).*\n)*)", text, re.M)}
    tested = set()
    for test in yaml.safe_load((RULES_DIR / "alerts_test.yaml").read_text())["tests"]:
        check, = test["promql_expr_test"]
        name = re.fullmatch(r'ALERTS{alertname="(\w+)",alertstate="firing"}', check["expr"])[1]
        firing, = check["exp_samples"]
        assert 'cluster="good"' not in firing["labels"]
        assert any('cluster="good"' in series["series"] for series in test["input_series"])
        tested.add(name)
    assert tested == set(ALERTS) == set(re.findall(r"`(Quipu\w+)`", text))
    for name, alert in ALERTS.items():
        assert alert["labels"]["severity"] in ("warning", "critical")
        assert alert["annotations"]["summary"]
        anchor = alert["annotations"]["runbook_url"].partition("/operations/runbooks.md#")[2]
        assert f"`{name}`" in runbooks[anchor]


def test_dashboards_are_current():
    subprocess.run([GRAFANA_DIR / "generate", "--check"], check=True)


# ---- A Prometheus with two clusters ------------------------------------------------------

class Deployment:
    """Three nodes, either with all roles or with workers, and clients that use every role."""

    def __init__(self, stack, work_dir, separate_roles):
        (work_dir / "origin").mkdir(parents=True)
        push = [*push_service.settings(work_dir), "push.allow_private_hosts=yes"]
        media = [f"media.origin={work_dir}/origin", "media.origin_url=http://cdn.example.org/"]
        common = [*media, "push.grace=100ms", "push.min_interval=1s", "disk.warn=92",
                  "sends.burst=0", "sends.non_contact_burst=0", "quota.write_rate=0",
                  "store.segment_size=64KiB"]
        self.cluster = stack.enter_context(Cluster(
            settings=common + (["node.roles=log"] if separate_roles else push)))
        self.gateway = self.media = self.cluster.nodes[1]
        if separate_roles:
            self.gateway, self.media, self.push = (
                self.cluster.worker(role, common + push).start()
                for role in ("gateway", "media", "push"))
        self.cluster.wait_balanced()
        self.processes = [*self.cluster.nodes.values(), *self.cluster.workers]
        self.auditor = self.gateway.auditor()
        (self.alice,), (self.bob,), (self.offline,) = new_accounts(self.gateway, 3)
        browser = push_service.Browser(stack.enter_context(closing(push_service.Service())), "a")
        assert rest(self.gateway, self.offline, "PUT", "/v1/push", browser.subscription())[0] == 204

    async def _send_messages(self):
        for device in (self.alice, self.bob):
            await device.connect(self.gateway.address)
        await asyncio.gather(*(self.alice.send(self.bob.account, b"hello") for _ in range(20)))
        await self.bob.send(self.offline.account, b"wake up")
        with pytest.raises(RequestError):
            await self.alice.send(1, b"to an unknown account")
        for device in (self.alice, self.bob):
            await device.close()

    async def use_remaining_caches(self):
        """Accepts a recipient repeatedly, and reads its inbox from sealed segments."""
        (sender,), (recipient,) = new_accounts(self.gateway, 2)
        await sender.connect(self.gateway.address)
        for _ in range(10):
            await sender.send(recipient.account, os.urandom(30_000), flags=FLAG_ACCEPT)
        await recipient.connect(self.gateway.address)
        await recipient.wait_inbox(10)
        for device in (sender, recipient):
            await device.close()

    def apply_load(self):
        asyncio.run(self._send_messages())
        for _ in range(2):      # The second request finds the credential in the cache.
            fetch(self.gateway, "/v1/audit/0/head", self.auditor)
        upload = tus.Upload(self.media.address, self.alice.token, os.urandom(4096))
        if upload.create().status != 429:       # The load exceeds the rate limit of uploads.
            assert upload.patch().status == 204
            upload.get()
        etag = request(self.gateway, "/v1/contacts", self.alice.token).headers["ETag"]
        request(self.gateway, "/v1/contacts", self.alice.token, headers={"If-None-Match": etag})


class Prometheus:
    def __init__(self, stack, work_dir, deployments):
        rules = json.loads(json.dumps(RULES))
        for rule in (rule for group in rules["groups"] for rule in group["rules"]):
            if re.fullmatch("[1-5]m", rule.get("for", "")):
                rule["for"] = f"{SHORT_FOR_S}s"
        config = yaml.safe_load((RULES_DIR / "prometheus.yaml").read_text())
        config["global"] = {"scrape_interval": "2s", "evaluation_interval": "1s"}
        del config["alerting"]
        config["scrape_configs"][0].update(scheme="http", static_configs=[
            {"targets": [process.address for process in deployment.processes],
             "labels": {"quipu_cluster": name}} for name, deployment in deployments.items()])
        (work_dir / "alerts.yaml").write_text(yaml.dump(rules))
        (work_dir / "prometheus.yaml").write_text(yaml.dump(config))
        with socket.create_server((own_address(), 0)) as unused:
            self.address = "%s:%d" % unused.getsockname()
        process = stack.enter_context(subprocess.Popen(
            ["prometheus", "--config.file=prometheus.yaml", "--storage.tsdb.path=tsdb",
             f"--web.listen-address={self.address}", "--log.level=warn"], cwd=work_dir))
        stack.callback(process.kill)
        until(self._is_ready, "Prometheus")

    def _is_ready(self):
        try:
            return self.get("query", query="1")
        except OSError:
            return False

    def get(self, path, **parameters):
        url = f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(url, timeout=WAIT_S) as response:
            return json.load(response)["data"]

    def query(self, expr):
        """Returns the labels of the results that have a finite value."""
        return [result["metric"] for result in self.get("query", query=expr)["result"]
                if math.isfinite(float(result["value"][1]))]

    def alerts(self, cluster, state="firing", window="3s"):
        """Returns the names of the alerts that were in `state` during the last `window`."""
        return {labels["alertname"] for labels in self.query(
            f'last_over_time(ALERTS{{quipu_cluster="{cluster}",alertstate="{state}"}}[{window}])')}

    def expand(self, dashboard, cluster):
        """Yields (title, query) for all panels, with "All" selected in the instance variable."""
        values = {"$cluster": cluster, "$__rate_interval": "1m"}

        def substitute(text):
            return re.sub(r"\$\w+", lambda variable: values[variable[0]], text)

        for variable in dashboard["templating"]["list"]:
            if variable["type"] == "query":
                series, label = re.fullmatch(r"label_values\((.*), (\w+)\)",
                                             substitute(variable["query"])).groups()
                choices = {labels[label] for labels in self.query(series)}
                assert choices and (variable["name"] != "cluster" or cluster in choices)
                values.setdefault("$" + variable["name"], "|".join(choices))
        for panel in dashboard["panels"]:
            for target in panel["targets"]:
                yield f"{dashboard['title']}: {panel['title']}", substitute(target["expr"])


@pytest.fixture(scope="module")
def monitored():
    """Returns (Prometheus, {cluster name: Deployment}). The later tests kill processes."""
    with ExitStack() as stack:
        work_dir = make_temp_dir()
        stack.callback(remove_dir, work_dir)
        deployments = {name: Deployment(stack, work_dir / name, name == "separate")
                       for name in ("separate", "combined")}
        prometheus = Prometheus(stack, work_dir, deployments)
        targets = sum(len(deployment.processes) for deployment in deployments.values())
        until(lambda: len(prometheus.query("up == 1")) == targets, "the first scrapes")
        yield prometheus, deployments


def until_under_load(deployments, condition, what):
    def step():
        for deployment in deployments:
            deployment.apply_load()
        return condition()
    until(step, what, ALERT_WAIT_S)


def test_every_dashboard_query_returns_data(monitored):
    prometheus, deployments = monitored
    empty = {(cluster, title, query) for cluster in deployments for dashboard in DASHBOARDS
             for title, query in prometheus.expand(dashboard, cluster)}

    def all_have_data():
        empty.difference_update([item for item in empty if prometheus.query(item[2])])
        return not empty

    try:
        until_under_load(deployments.values(), all_have_data, "data for every query")
    finally:
        print(*sorted(empty), sep="\n")
    for deployment in deployments.values():
        asyncio.run(deployment.use_remaining_caches())
    unused = "sum by (quipu_cluster, cache) (quipu_cache_hits_total) == 0"
    until_under_load(deployments.values(), lambda: not prometheus.query(unused),
                     "a hit in every cache")


def test_metrics_pass_promtool_and_include_all_that_the_rules_use(monitored):
    prometheus, deployments = monitored
    for deployment in deployments.values():
        for process in deployment.processes:
            promtool("check", "metrics", input=request(process, "/metrics").content)
    expressions = " ".join(rule["expr"] for group in RULES["groups"] for rule in group["rules"])
    used = set(re.findall(r"\b(?:instance:)?(?:quipu|process)_[\w:]+", expressions))
    assert used - set(prometheus.get("label/__name__/values")) == {"quipu_cluster"}     # the label


def test_healthy_clusters_raise_no_alert(monitored):
    prometheus, deployments = monitored
    until_under_load(deployments.values(), lambda: prometheus.query(
        f"min(count_over_time(quipu_cluster:outage[1h])) > {2 * SHORT_FOR_S}"), "rule evaluations")
    for cluster in deployments:
        assert prometheus.alerts(cluster, window="1h") == set()
        assert prometheus.alerts(cluster, "pending") <= MAY_BE_PENDING
    assert {rule["health"] for group in prometheus.get("rules")["groups"]
            for rule in group["rules"]} == {"ok"}


def test_killed_processes_raise_the_matching_alerts(monitored):
    prometheus, deployments = monitored
    expected = {cluster: set() for cluster in deployments}

    def expect(cluster, names, load=()):
        """Waits for new alerts, and checks that no others have ever fired in either cluster."""
        expected[cluster] |= names
        until_under_load(load, lambda: names <= prometheus.alerts(cluster), names)
        assert {name: prometheus.alerts(name, window="1h") for name in deployments} == expected

    separate, combined = deployments["separate"], deployments["combined"]
    for cluster, deployment in deployments.items():
        address = deployment.cluster.nodes[3].address
        deployment.cluster.nodes[3].kill()
        expect(cluster, {"QuipuProcessDown", "QuipuQuorumAtRisk"}, [deployment])
        assert [labels["instance"] for labels in prometheus.query(
            f'ALERTS{{alertname="QuipuProcessDown",quipu_cluster="{cluster}"}}')] == [address]

    separate.push.kill()
    expect("separate", {"QuipuNoPushWorker"}, [separate])

    combined.cluster.nodes[2].kill()
    expect("combined", {"QuipuShardWithoutLeader", "QuipuClusterUnavailable",
                        "QuipuProcessNotReady"})
