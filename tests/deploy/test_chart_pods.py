"""Runs the chart's pods from the image (pods.py), behind HAProxy with DNS discovery.

The tests share one cluster. The logs of its pods and of HAProxy stay in pytest's temporary
directory.
"""

import io
import json
import os
import re
import shutil
import ssl
import subprocess

import pytest
from PIL import Image

from balancers import (haproxy, issue_certificate, no_failed_requests, send_message, servers_up,
                       tls_tunnel)
from chart import RELEASE, helm, name_of, workload  # noqa: F401
from pods import DOMAIN, HOST, START_S, Kubelet
from support import certs
from support.api.device import new_accounts
from support.api.http_client import call_raw
from support.api.keyring import b64, rest
from support.api.tus import Upload
from support.corpus import CORPUS_ARGS
from support.mocks.network import Handler, Server
from support.mocks.push_service import Browser, Service, vapid_key
from support.server import Node
from support.testenv import BUILD, ROOT, WAIT_S
from support.waiting import until

# At this rate, in messages per second, the corpus outlasts the restarts.
CORPUS_RATE = 200
SMS_PORT = 8000
VALUES = {
    # All clients have one address, and the corpus exceeds the limits of real users.
    # Fewer shards make a change of the log nodes faster.
    "config": {"gateway": {"connect_burst": 0}, "sends": {"burst": 0, "non_contact_burst": 0},
               "shards": {"count": 16},
               "quota": {"write_rate": 0, "storage": 0, "request_percent": 0},
               "push": {"allow_private_hosts": True, "grace": "100ms"}},
    "gateway": {"service": {"headless": True}, "drainDelaySeconds": 5, "secrets": ["sms"],
                "config": {"registration": {
                    "provider": "webhook", "url": f"http://{HOST}:{SMS_PORT}/",
                    "secret": "/etc/quipu/keys/sms.key", "allow_private_hosts": True}}},
    "media": {"service": {"headless": True}, "drainDelaySeconds": 5},
    "push": {"secrets": ["push"], "config": {"push": {
        "web_key": "/etc/quipu/keys/web.pem", "web_contact": "mailto:admin@example.org",
        "ca": "/etc/quipu/keys/push-ca.crt"}}},
}


class SmsWebhook(Handler):
    """Appends each request to the file `upstream`, in the format of the provider `log`."""

    def serve(self):
        sms = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with open(self.server.upstream, "a") as file:
            print(json.dumps({**sms, "time": file.tell()}), file=file)
        self.reply(204)


def quipuctl(directory, *args):
    """Runs quipuctl outside the pods, with `directory` as its home. Returns the output."""
    return subprocess.check_output([BUILD / "quipuctl", *args], text=True, timeout=WAIT_S,
                                   cwd=directory, env={"HOME": str(directory)})


class Deployment(Kubelet):
    """The release. `https` is HAProxy's address, and `address` a plain HTTP tunnel to it."""

    def install(self):
        self.start_network()
        self.enter_context(Server(SmsWebhook, self.dir / "sms.log", HOST, port=SMS_PORT))
        (self.dir / "sms.log").touch()
        log = workload(self.manifests, "log")
        first = log["spec"]["ordinals"]["start"]
        for ordinal in range(first, first + log["spec"]["replicas"]):
            self.start(log, ordinal)
        autoscaler = self.manifests["HorizontalPodAutoscaler", name_of("gateway")]
        for role in "gateway", "push", "media":
            manifest = workload(self.manifests, role)
            for _ in range(manifest["spec"].get("replicas", autoscaler["spec"]["minReplicas"])):
                self.start(manifest)
        self.wait_ready(*self.pods.values())
        issue_certificate(self.dir)
        self.https = self.enter_context(haproxy(
            self.dir, (r"parse-resolv-conf", f"nameserver cluster {HOST}:53"),
            *[(rf"{role}\.quipu\.example\.org", f"{name_of(role)}.{DOMAIN}")
              for role in ("gateway", "media")]))
        self.address = self.enter_context(tls_tunnel(self.dir, self.https))
        self.wait_balanced()

    def of(self, role):
        return [pod for pod in self.pods.values() if pod.name.startswith(name_of(role))]

    def wait_balanced(self):
        for role in "gateway", "media":
            until(lambda: servers_up(self.dir, role) == sorted(pod.ip for pod in self.of(role)),
                  f"HAProxy to use exactly the {role} pods")

    def add(self, role, count=1):
        self.wait_ready(*[self.start(workload(self.manifests, role)) for _ in range(count)])
        self.wait_balanced()

    def start_node(self, node_id):
        return self.start(workload(self.manifests, "log"), node_id)

    def node(self, node_id):
        return self.pods[f"{name_of('log')}-{node_id}"]

    def data(self, node_id):
        return self.node(node_id).mounts["/var/lib/quipu"] / "data"

    def new_devices(self, count):
        node = Node(self.data(1))
        try:
            return [device for (device,) in new_accounts(node, count)]
        finally:
            node.close_admin()

    def quipuctl(self, *args):
        """Runs quipuctl as the chart's notes do."""
        return self.node(1).exec("quipuctl", "--data", "/var/lib/quipu/data", *args)


@pytest.fixture(scope="module")
def deployment(image, helm, tmp_path_factory):
    directory = tmp_path_factory.mktemp("pods")
    steps = quipuctl(directory, "cluster", "init", RELEASE, "--nodes", "3",
                     "--dir", directory / "init")
    assert f"create secret generic {name_of('keys')} " in steps
    secrets = {name_of("keys"): directory / "init/secrets", "sms": directory / "sms",
               "push": directory / "push"}
    for name in "sms", "push":
        secrets[name].mkdir()
    (secrets["sms"] / "sms.key").write_text(os.urandom(16).hex())
    vapid_key(secrets["push"])
    certs.ca(secrets["push"], "push-ca")
    certs.leaf(secrets["push"], "service", "push", "push-ca", addresses=[HOST])
    with Deployment(directory, image, helm.render(VALUES), secrets) as instance:
        instance.install()
        yield instance
    for volume in directory.glob("data-*"):
        shutil.rmtree(volume)


def assert_push_is_delivered(deployment):
    alice, bob = deployment.new_devices(2)
    files, tls = deployment.secrets["push"], ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files / "service.crt", files / "service.key")
    service = Service(HOST, tls)
    try:
        browser = Browser(service, "bob")
        assert rest(deployment, bob, "PUT", "/v1/push", browser.subscription())[0] == 204
        assert send_message(deployment.address, alice, bob).status == 200
        path, _, body = service.received.get(timeout=WAIT_S)
        assert path == "/bob" and browser.open(body)
    finally:
        service.close()


def scale_and_restart(deployment):
    deployment.add("gateway", 3)
    assert len(deployment.of("gateway")) == 6
    deployment.delete(*deployment.of("gateway")[:4])
    for node_id in 3, 2, 1:
        deployment.delete(deployment.node(node_id))
        deployment.wait_ready(deployment.start_node(node_id))
    for role in "gateway", "push", "media":
        for pod in deployment.of(role):
            deployment.add(role)
            deployment.delete(pod)
    assert len(deployment.of("gateway")) == 2


def test_corpus_passes_while_gateways_scale_and_every_pod_restarts(deployment):
    original = {pod.id for pod in deployment.pods.values()}
    alice, bob = deployment.new_devices(2)
    upload = Upload(deployment.address, alice.token, os.urandom(100_000)).upload_all()
    sending, log = deployment.dir / "sending", deployment.dir / "corpus.log"
    with open(log, "w") as progress:
        bench = subprocess.Popen(
            [BUILD / "quipu-harness", "corpus", *CORPUS_ARGS, "--json",
             "--gateway", deployment.address, "--rate", str(CORPUS_RATE), "--ready-file", sending,
             "--admin", ",".join(f"{deployment.data(n)}/admin.sock" for n in (1, 2, 3)),
             "--token-key", deployment.secrets[name_of("keys")] / "token.key"],
            stdout=subprocess.PIPE, stderr=progress, cwd=deployment.dir)
    try:
        until(lambda: sending.exists() or bench.poll() is not None, "the corpus to start", START_S)
        with no_failed_requests(lambda: send_message(deployment.address, alice, bob), upload.get):
            scale_and_restart(deployment)
        assert bench.poll() is None, log.read_text()
        sending.unlink()    # lifts the rate limit
        output = bench.communicate(timeout=2 * START_S)[0]
    finally:
        bench.kill()
    assert bench.returncode == 0, f"{output}\n{log.read_text()}"
    report = json.loads(output)
    print(report)
    assert report["read_back"] == report["messages"] > 50_000
    assert report["reconnects"] >= report["recipients"]
    assert not original & {pod.id for pod in deployment.pods.values()}
    assert rest(deployment, bob, "GET", "/v1/account")[1]["n"] == alice.seq
    assert upload.get().content == upload.data
    assert_push_is_delivered(deployment)


def test_no_key_is_written_to_a_persistent_volume(deployment):
    volumes = deployment.node(1).mounts
    for path in "/var/lib/quipu", "/var/lib/quipu-media":
        assert len(list(volumes[path].iterdir())) == 2  # with lost+found
        assert not list(volumes[path].rglob("*.key"))


def test_admin_ports_accept_the_certificate_from_cluster_init(deployment):
    pki = deployment.dir / "init/pki"
    quipuctl(deployment.dir, "context", "add", "pods", "--no-discovery", "--ca", pki / "bundle.crt",
             "--cert", pki / "admin-root.crt", "--key", pki / "admin-root.key",
             *[f"{pod.ip}:9082" for pod in deployment.of("log")])
    for node_id in 1, 2, 3:
        assert json.loads(quipuctl(deployment.dir, "--json", "--node", str(node_id),
                                   "status"))["ready"]


def test_smoke_test_of_the_rollout_passes_in_a_log_pod(deployment):
    script = (ROOT / "tools/deploy/smoke-test").read_text()
    assert "delivered a message" in deployment.node(1).exec(
        "bash", "-c", script, "smoke-test", f"ws://{name_of('gateway')}:8080",
        "--data", "/var/lib/quipu/data")


def test_profile_pictures_are_converted_in_a_media_pod(deployment):
    if not (BUILD / "quipu-image").exists():
        pytest.skip("quipu-image has not been built")
    photo = io.BytesIO()
    Image.new("RGB", (800, 600), "teal").save(photo, "JPEG")
    (alice,) = deployment.new_devices(1)
    response = call_raw(deployment.address, "POST", "/v1/pictures", alice.token, photo.getvalue(),
                        Content_Type="image/jpeg")
    assert response.status == 201, response


def test_web_app_works(deployment):
    playwright = ROOT / "tests/web/node_modules/.bin/playwright"
    if not (playwright.exists() and (ROOT / "build/web").exists()):
        pytest.skip("the web app has not been built")
    subprocess.run([playwright, "test", "-c", ROOT / "tests/web", "--project=chromium",
                    "/core.spec"], check=True, stdin=subprocess.DEVNULL, timeout=3 * START_S,
                   env={**os.environ, "QUIPU_WEB_URL": f"https://{deployment.https}",
                        "QUIPU_SMS_LOG": str(deployment.dir / "sms.log")})


def test_backup_pod_writes_a_backup_that_can_be_restored(deployment, helm):
    """Follows docs/operations/kubernetes.md."""
    pki, secret = deployment.dir / "init/pki", deployment.dir / "backup-secret"
    secret.mkdir()
    quipuctl(deployment.dir, "ca", "issue", "admin", "backup", "--dir", pki)
    quipuctl(deployment.dir, "backup", "keygen", secret / "backup.key")
    for name in "admin-backup.crt", "admin-backup.key":
        shutil.copy(pki / name, secret)
    deployment.secrets["backup"] = secret
    deployment.manifests = helm.render({
        **VALUES, "backup": {"existingSecret": "backup", "existingClaim": "backups"}})
    pod = deployment.start(workload(deployment.manifests, "backup"))
    until(lambda: all(re.search(rb"^quipu_backup_complete_seconds [1-9]",
                                call_raw(f"{node.ip}:8080", "GET", "/metrics").content, re.M)
                      for node in deployment.of("log")), "a report to every node", START_S)
    deployment.delete(pod)
    assert "can be restored" in quipuctl(deployment.dir, "backup", "verify",
                                         deployment.dir / "backups/live",
                                         "--encryption-key", secret / "backup.key")


def test_log_nodes_can_be_added_and_replaced(deployment, helm):
    """Follows docs/operations/kubernetes.md."""
    pki, secret = deployment.dir / "init/pki", deployment.secrets[name_of("keys")]
    quipuctl(deployment.dir, "ca", "issue", "node", "4", "--dir", pki)
    for name in "node-4.crt", "node-4.key":
        shutil.copy(pki / name, secret)
    (secret / "cosign-4.key").write_text(b64(os.urandom(32)) + "\n")
    deployment.manifests = helm.render({**VALUES, "log": {"replicas": 4}})
    pod = deployment.start_node(4)
    deployment.quipuctl("node", "add", "4", "--addr", f"{pod.name}.{name_of('log')}.{DOMAIN}:9081")
    deployment.wait_ready(pod)
    until(lambda: len(list(deployment.data(4).glob("shards/*"))) >= 16 * 3 // 4,
          "node 4 to get its share of the replicas", START_S)

    deployment.manifests = helm.render({**VALUES, "log": {"replicas": 4, "rejoin": [2]}})
    volume = deployment.data(2).parent
    deployment.delete(deployment.node(2))
    shutil.rmtree(volume)
    pod = deployment.start_node(2)
    deployment.node(1).process.wait_line("peer_disk_rejected")
    deployment.quipuctl("node", "replace", "2", "--wait")
    deployment.wait_ready(pod)
    assert_push_is_delivered(deployment)
