"""Tests Quipu's push providers (push_peer.c) against mock APNs, FCM and Web Push services
(node/push-services.mjs). node-apn cross-checks the mock APNs. http_ece, web-push-testing and a
real Firefox decrypt the Web Push payloads."""
import base64
import json
import os
import shutil
import subprocess
import urllib.request

import pytest

from support.host.ports import free_port
from support.testenv import BUILD
from support.waiting import until

TOPIC, KID, TEAM = "org.example.quipu", "ABCDE12345", "TEAM123456"
EMAIL, PROJECT = "push@quipu-test.example", "quipu-test"


def openssl(*args):
    return subprocess.run(["openssl", *map(str, args)], check=True, capture_output=True,
                          text=True).stdout


def write_secret(path, text):
    path.write_text(text)
    path.chmod(0o600)
    return path


class Process:
    """A Node.js helper process whose output includes lines of JSON."""

    def __init__(self, directory, command, **env):
        self.log = directory / "services.log"
        with open(self.log, "w") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, cwd=directory,
                                            stdin=subprocess.DEVNULL,
                                            env=dict(os.environ, **env))

    def lines(self):
        assert self.process.poll() is None, self.log.read_text()
        return [json.loads(line) for line in self.log.read_text().splitlines(True)
                if line.startswith("{") and line.endswith("\n")]

    def stop(self):
        self.process.terminate()
        self.process.wait(15)


class Services(Process):
    def __init__(self, directory, node_dir):
        self.directory = directory
        self.cert, tls_key = directory / "ca.pem", directory / "tls.key"
        openssl("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256",
                "-nodes", "-keyout", tls_key, "-out", self.cert, "-days", 2, "-subj",
                "/CN=localhost", "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1")
        self.ec = write_secret(directory / "ec.pem", openssl(
            "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256"))
        rsa = write_secret(directory / "rsa.pem", openssl("genpkey", "-algorithm", "RSA"))
        (directory / "apns.json").write_text(json.dumps({
            "key": openssl("pkey", "-in", self.ec, "-pubout"), "kid": KID, "team": TEAM,
            "topic": TOPIC}))
        (directory / "google.json").write_text(json.dumps({
            "key": openssl("pkey", "-in", rsa, "-pubout"), "kid": "0123", "email": EMAIL,
            "project": PROJECT}))
        super().__init__(directory, ["node", node_dir / "push-services.mjs", self.cert,
                                     tls_key, directory / "apns.json", directory / "google.json"],
                         QUIET=os.environ.get("QUIET", ""))
        self.info = until(self.lines, "the push services are listening")[0]
        self.url = f"https://127.0.0.1:{self.info['port']}"
        write_secret(directory / "account.json", json.dumps({
            "type": "service_account", "project_id": PROJECT, "private_key_id": "0123",
            "client_email": EMAIL, "private_key": rsa.read_text(),
            "token_uri": f"{self.url}/token"}))
        self.conf = directory / "push.conf"
        self.conf.write_text(f"""[push]
apns_key = {self.ec}
apns_key_id = {KID}
apns_team = {TEAM}
apns_url = {self.url}
fcm_account = {directory}/account.json
fcm_url = {self.url}
web_key = {self.ec}
web_contact = mailto:ops@example.org
allow_private_hosts = yes
ca = {self.cert}
""")

    def push(self, *jobs):
        """Sends the jobs through push_peer and returns their outcomes."""
        out = subprocess.run([BUILD / "tests/interop/push_peer", self.conf], text=True,
                             input="".join(json.dumps(j) + "\n" for j in jobs),
                             capture_output=True, timeout=120)
        assert out.returncode == 0, out.stderr
        print(out.stderr)
        results = [json.loads(line) for line in out.stdout.splitlines()]
        assert [s["n"] for s in results] == list(range(1, len(jobs) + 1))
        return results

    def apns(self, token="ab" * 32, **extra):
        return {"kind": "apns", "topic": TOPIC, "token": token, "urgent": True, **extra}

    def web(self, path="/wp/0", **extra):
        return {"kind": "web", "token": self.url + path, "p256dh": self.info["p256dh"],
                "auth": self.info["auth"], "urgent": True, **extra}


@pytest.fixture(scope="module")
def services(tmp_path_factory, node_dir):
    s = Services(tmp_path_factory.mktemp("push"), node_dir)
    yield s
    s.stop()


def accepted_by(services, name):
    return [line for line in services.lines() if line.get("service") == name]


def test_all_three_services_accept_notifications(services):
    jobs = [services.apns(), services.apns(urgent=False),
            {"kind": "fcm", "token": "some:token", "urgent": True}, services.web(),
            services.web(urgent=False)]
    results = services.push(*jobs)
    assert [s["outcome"] for s in results] == ["sent"] * 5, results
    alert, background = accepted_by(services, "apns")
    assert alert["payload"]["aps"]["badge"] == 2
    assert alert["payload"]["quipu"] == alert["id"].replace("-", "")
    assert background["type"] == "background"
    assert accepted_by(services, "fcm")[0]["payload"]["badge"] == "2"
    web = accepted_by(services, "web")
    assert web[0]["payload"]["badge"] == 2 and web[0]["type"] == "high"
    assert web[0]["size"] == web[1]["size"]


# Expected outcome -> the service's errors that must produce it.
APNS_ERRORS = {
    "rejected": ["BadCollapseId", "BadDeviceToken", "BadExpirationDate", "BadMessageId",
                 "BadPriority", "BadTopic", "DeviceTokenNotForTopic", "DuplicateHeaders",
                 "InvalidPushType", "MissingDeviceToken", "MissingTopic", "PayloadEmpty",
                 "TopicDisallowed", "BadPath", "MethodNotAllowed", "PayloadTooLarge"],
    "retry": ["IdleTimeout", "BadCertificate", "BadCertificateEnvironment",
              "ExpiredProviderToken", "Forbidden", "InvalidProviderToken",
              "MissingProviderToken", "UnrelatedKeyIdInToken", "BadEnvironmentKeyIdInToken",
              "TooManyProviderTokenUpdates", "TooManyRequests", "InternalServerError",
              "ServiceUnavailable", "Shutdown"],
    "gone": ["ExpiredToken", "Unregistered"],
}
FCM_ERRORS = {
    "rejected": ["INVALID_ARGUMENT", "SENDER_ID_MISMATCH"],
    "gone": ["UNREGISTERED"],
    "retry": ["QUOTA_EXCEEDED", "UNAVAILABLE", "INTERNAL", "THIRD_PARTY_AUTH_ERROR"],
}
WEB_PUSH_ERRORS = {
    "rejected": [400, 401, 403, 413], "gone": [404, 410], "retry": [429, 500, 502, 503],
}


def test_every_documented_error_maps_to_an_outcome(services):
    cases = [(o, services.apns(r.encode().hex()), r) for o in APNS_ERRORS for r in APNS_ERRORS[o]]
    cases += [(o, {"kind": "fcm", "token": c, "urgent": True}, c)
              for o in FCM_ERRORS for c in FCM_ERRORS[o]]
    cases += [(o, services.web(f"/wp/{s}"), str(s))
              for o in WEB_PUSH_ERRORS for s in WEB_PUSH_ERRORS[o]]
    results = services.push(*[job for _, job, _ in cases])
    mismatches = [(name, s) for (o, _, name), s in zip(cases, results)
                  if s["outcome"] != o or name not in s["reason"]]
    assert not mismatches, mismatches
    by_name = {name: s for (_, _, name), s in zip(cases, results)}
    assert by_name["Unregistered"]["gone_ms"] == 1700000000123
    assert by_name["ServiceUnavailable"]["retry_ms"] >= 7000  # the mock sends Retry-After: 7


def test_mock_apns_works_with_node_apn(services, node_dir):
    """A widely used client must understand the mock's responses."""
    reasons = ["BadDeviceToken", "Unregistered", "TooManyRequests"]
    out = subprocess.run(
        ["node", node_dir / "apn-peer.mjs", str(services.info["port"]), services.cert,
         services.ec, KID, TEAM, TOPIC, "ab" * 32, *[r.encode().hex() for r in reasons]],
        capture_output=True, text=True, timeout=60)
    assert out.returncode == 0, out.stderr
    results = [json.loads(line) for line in out.stdout.splitlines()]
    assert results == [{"status": 200}, {"status": 400, "reason": "BadDeviceToken"},
                       {"status": 410, "reason": "Unregistered"},
                       {"status": 429, "reason": "TooManyRequests"}]


# ---- Third-party decryption of Web Push payloads

FIREFOX = shutil.which("firefox-esr") or shutil.which("firefox")


def vapid_key(services):
    point = subprocess.run(["openssl", "pkey", "-in", services.ec, "-pubout", "-outform",
                            "DER"], check=True, capture_output=True).stdout[-65:]
    return base64.urlsafe_b64encode(point).decode().rstrip("=")


def post(url, body):
    request = urllib.request.Request(url, json.dumps(body).encode(),
                                     {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=30) as response:
        return json.load(response)["data"]


def test_web_push_testing_accepts_notification(services, node_dir, tmp_path):
    """web-push-testing independently verifies the VAPID token and decrypts the payload."""
    port = free_port()
    service = Process(tmp_path, ["node", node_dir / "node_modules/web-push-testing/src/"
                                 "bin/server.js", str(port)])
    try:
        until(lambda: "running" in service.log.read_text(), "web-push-testing is listening")
        base_url = f"http://localhost:{port}"
        subscription = post(f"{base_url}/subscribe", {"userVisibleOnly": "true",
                                                      "applicationServerKey": vapid_key(services)})
        results = services.push({"kind": "web", "token": subscription["endpoint"], "urgent": True,
                                 **{k: v.rstrip("=") for k, v in subscription["keys"].items()}})
        assert results[0]["outcome"] == "sent", (results, service.log.read_text())
        got = post(f"{base_url}/get-notifications", {"clientHash": subscription["clientHash"]})
    finally:
        service.stop()
    assert json.loads(got["messages"][0])["badge"] == 2, got


@pytest.mark.skipif(not FIREFOX, reason="no Firefox on this machine")
def test_firefox_receives_notification(services, node_dir, tmp_path):
    browser = Process(tmp_path, ["node", node_dir / "firefox-push.mjs", FIREFOX,
                                 tmp_path / "profile", vapid_key(services)])
    try:
        subscription = until(browser.lines, "the page subscribes", 60)[0]
        assert "endpoint" in subscription, subscription
        results = services.push({"kind": "web", "token": subscription["endpoint"], "urgent": True,
                                 "p256dh": subscription["p256dh"], "auth": subscription["auth"]})
        assert results[0]["outcome"] == "sent", results
        events = until(lambda: len(browser.lines()) > 2 and browser.lines(),
                       "the service worker receives the notification", 60)[1:]
    finally:
        browser.stop()
    payload = next(t["read"] for t in events if "read" in t)
    assert payload["badge"] == 2 and len(payload["quipu"]) == 32
    assert {"ack": 100} in events
