"""Checks that Quipu signs CloudFront URLs exactly as the AWS SDK does, and that the SDK accepts
the documented cache policy. The tests do not contact AWS."""
import http.server
import json
import os
import re
import subprocess
import threading
import xml.etree.ElementTree as xml

import pytest

from support.api.tus import Upload
from support.server import Node
from support.testenv import ROOT, WAIT_S
from support.waiting import until

KEY_ID = "K2JCJMDEHXQW5F"
POLICY = ROOT / "docs/operations/cloudfront-cache-policy.json"


@pytest.fixture
def mock_api():
    """A mock CloudFront API. Yields its URL and the list of (path, body) that it received."""
    class Api(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            received.append((self.path, self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(201)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_):
            pass

    received = []
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Api)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    yield f"http://127.0.0.1:{server.server_port}", received
    server.shutdown()


def leaves(tree, path=()):
    if isinstance(tree, dict):
        return [leaf for k, v in tree.items() for leaf in leaves(v, (*path, k))]
    return [(path, str(tree).lower() if isinstance(tree, bool) else str(tree))]


def test_signed_url_and_cache_policy_match_aws_sdk(node_dir, mock_api, tmp_path):
    key = tmp_path / "key.pem"
    subprocess.run(["openssl", "genrsa", "-out", key, "2048"], check=True,
                   stderr=subprocess.DEVNULL)
    os.chmod(key, 0o600)
    node = Node(tmp_path / "data", [
        f"media.origin={tmp_path}/origin", "media.origin_url=https://d1.cloudfront.net",
        f"media.origin_key={key}", f"media.origin_key_id={KEY_ID}"]).start()
    try:
        account, (device,) = node.account()
        u = Upload(node.address, node.token(account, device), os.urandom(1000)).upload_all()
        ours = until(lambda: u.get().headers.get("Location"), "downloads redirect to the origin")
    finally:
        node.finish()
    seconds = re.search(r"Expires=(\d+)", ours).group(1)
    address, received = mock_api
    theirs = subprocess.run(
        ["node", "cloudfront.mjs", ours.split("?")[0], KEY_ID, key, seconds, POLICY, address],
        cwd=node_dir, text=True, stdout=subprocess.PIPE, timeout=WAIT_S, check=True).stdout
    assert ours == theirs.strip()

    ((path, body),) = received
    assert path.endswith("/cache-policy")
    sent = xml.fromstring(re.sub(rb' xmlns="[^"]*"', b"", body))
    for names, value in leaves(json.loads(POLICY.read_text())):
        assert sent.findtext("/".join(names)) == value, names
