"""Runs the terminal client through docs/operations/nginx-prefix.conf, with TLS, HTTP/2 and
compression."""
import pytest

from support import certs
from support.client.files import exchange_file
from support.client.users import Users, remove_a_device
from support.host.nginx import nginx
from support.server import Node


@pytest.fixture
def node(tmp_path):
    instance = Node(tmp_path / "data").start()
    yield instance
    instance.finish()


def test_client_works_under_a_prefix_of_an_http2_server(node, tmp_path, monkeypatch):
    users = Users(node, tmp_path / "users")
    certs.ca(tmp_path)
    certs.leaf(tmp_path, "web", "localhost", addresses=["127.0.0.1"])
    monkeypatch.setenv("CURL_CA_BUNDLE", str(tmp_path / "ca.crt"))
    with nginx(tmp_path, "nginx-prefix.conf",
               (r"server 127\.0\.0\.1:8080", f"server {node.address}"),
               (r"listen 443", f"access_log {tmp_path}/access; gzip on; gzip_types *;"
                               "listen 127.0.0.1:PORT"),
               (r"/etc/ssl/chat\.crt", f"{tmp_path}/web.crt"),
               (r"/etc/ssl/private/chat\.key", f"{tmp_path}/web.key")) as address:
        exchange_file(users, f"wss://{address}/chat")
        remove_a_device(users, node, f"wss://{address}/chat")
    log = (tmp_path / "access").read_text()
    assert 'GET /chat/v1/stream HTTP/1.1" 101' in log
    assert 'POST /chat/v1/media HTTP/2.0" 201' in log
