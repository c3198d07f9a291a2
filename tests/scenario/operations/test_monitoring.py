"""JSON logs and the metrics endpoint. tests/deploy/test_monitoring.py adds a real Prometheus."""

import asyncio
import json
import os
import re
import subprocess

import pytest

from support.api.device import RequestError, new_accounts
from support.audit.audit_api import request, send_messages
from support.server import QUIPUD, Cluster, Process
from support.waiting import until


def metrics(node):
    """Returns {series: value}, without the prefix quipu_."""
    text = request(node, "/metrics").content.decode()
    return {series.removeprefix("quipu_"): float(value)
            for series, value in re.findall(r"^([^#].*) (\S+)$", text, re.M)}


def outcomes(node, api):
    values = metrics(node)
    return [values[f'client_requests_total{{api="{api}",outcome="{outcome}"}}']
            for outcome in ("ok", "rejected", "failed")]


def test_every_log_line_is_json(tmp_path):
    process = Process(["--data", tmp_path, "--listen", "127.0.0.1:0",
                       "--set", "node.log_format=json", "--set", "node.loglevel=debug"])
    try:
        process.wait_line('"event":"ready"')
        assert process.terminate() == 0
    finally:
        process.kill()
    events = {line["event"]: line for line in map(json.loads, process.log.splitlines())}
    assert events["stopped"].keys() == {"ts", "level", "event", "node"}
    assert events["listening"]["gateway"].startswith("127.0.0.1:")


@pytest.mark.parametrize("args, env, reason", [
    (["--data", b"/dev/null/\xff", "--set", "node.log_format=json"], {}, "/dev/null/\ufffd"),
    (["--set", "node.id=x", "--set", "node.log_format=json"], {}, '"x" is not a number'),
    (["--config", "/dev/null/missing"], {"QUIPU_NODE_LOG_FORMAT": "json"}, "/dev/null/missing"),
])
def test_startup_errors_are_json(args, env, reason):
    result = subprocess.run([QUIPUD, *args], env={**os.environ, **env}, capture_output=True)
    last = [json.loads(line) for line in result.stderr.decode().splitlines()][-1]
    assert (result.returncode, last["level"], last["event"]) == (1, "error", "exiting")
    assert reason in last["reason"]


def test_routes_are_labeled_with_their_template(fresh_node):
    (alice,), = new_accounts(fresh_node, 1)
    for i in range(3):
        request(fresh_node, f"/v1/profile/{i}")
        request(fresh_node, f"/v1/unknown/{i}", method=f"METHOD{i}")
    request(fresh_node, "/v1/account", alice.token)
    request(fresh_node, "/readyz")
    assert {k: v for k, v in metrics(fresh_node).items() if k.startswith("http_requests")} == {
        'http_requests_total{method="GET",route="/v1/profile/{}",status="4xx"}': 3,
        'http_requests_total{method="other",route="unmatched",status="4xx"}': 3,
        'http_requests_total{method="GET",route="/v1/account",status="2xx"}': 1,
        'http_requests_total{method="GET",route="/readyz",status="2xx"}': 1}
    assert outcomes(fresh_node, "rest") == [1, 3, 0]


def test_consumer_lag_follows_the_committed_offset(fresh_node):
    (alice,), (bob,) = new_accounts(fresh_node, 2)
    auditor = fresh_node.auditor()
    shard = fresh_node.admin("account", account=f"{bob.account:016x}")["shard"]
    offset = send_messages(fresh_node, alice, bob.account, 3)[0]["offset"]

    def commit(offset):
        response = request(fresh_node, f"/v1/audit/{shard}/consumers/etl", auditor, "PUT",
                           {"offset": offset})
        assert response.status < 300, response.content

    def lag(unit):
        return metrics(fresh_node)[f'consumer_lag_{unit}{{consumer="kafka"}}']

    assert lag("records") == 0
    commit(offset)
    assert lag("records") >= 3
    until(lambda: lag("seconds") >= 1, "the age of the first message")
    assert lag("seconds") <= fresh_node.admin("status")["uptime_s"] + 1
    commit(offset + int(lag("records")))
    assert (lag("records"), lag("seconds")) == (0, 0)


def test_lost_nodes_show_in_gauges_and_request_outcomes():
    async def send_without_quorum(cluster, alice):
        node = cluster.nodes[1]
        await alice.connect(node.address)
        await alice.send(alice.account, b"stored")
        with pytest.raises(RequestError):
            await alice.send(1, b"to an unknown account")
        cluster.nodes[2].kill()
        until(lambda: metrics(node)["shards_leaderless"] == 2, "shards without leaders")
        with pytest.raises(RequestError):
            await alice.send(alice.account, b"not stored")
        await alice.abort()

    with Cluster(settings=["gateway.send_timeout=2s"], shards=2) as cluster:
        node = cluster.nodes[1]
        (alice,), = new_accounts(node, 1)

        def at_risk():
            return sum(metrics(n)["shards_quorum_at_risk"] for n in cluster.running())

        until(lambda: at_risk() == 0, "full redundancy")
        cluster.nodes[3].kill()
        until(lambda: at_risk() == 2, "shards at risk")
        asyncio.run(send_without_quorum(cluster, alice))
        assert request(node, "/v1/account", alice.token).status == 503
        assert outcomes(node, "websocket") == [1, 1, 1]
        assert outcomes(node, "rest") == [1, 0, 1]      # the success is the upgrade
        assert metrics(node)["ready"] == 0
        node.kill()
