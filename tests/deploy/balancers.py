"""Runs the load balancer configurations of tools/deploy, and clients for testing them."""

import contextlib
import os
import socket
import subprocess
import threading
from types import SimpleNamespace

from support import certs
from support.api.http_client import call_raw
from support.api.keyring import b64
from support.host.nginx import edited, is_listening
from support.host.ports import free_port
from support.testenv import ROOT, WAIT_S
from support.waiting import until

HAPROXY_CONFIG = ROOT / "tools/deploy/haproxy/haproxy.cfg"


def issue_certificate(directory):
    """Writes public-ca.crt, and a certificate for 127.0.0.1 as web.crt, web.key and web.pem."""
    certs.ca(directory, "public-ca")
    certs.leaf(directory, "web", "localhost", "public-ca", addresses=["127.0.0.1"])
    (directory / "web.pem").write_text(
        (directory / "web.crt").read_text() + (directory / "web.key").read_text())


@contextlib.contextmanager
def run_haproxy(path, port):
    with open(path.with_suffix(".log"), "w") as log:
        process = subprocess.Popen(["haproxy", "-db", "-f", path], stdout=log)
    try:
        until(lambda: is_listening(process, port), "HAProxy to listen")
        yield f"127.0.0.1:{port}"
    finally:
        process.terminate()
        process.wait(WAIT_S)


def haproxy(directory, *changes):
    """Runs the edited() configuration with the certificate in `directory`. Yields its address."""
    port = free_port()
    (directory / "haproxy.cfg").write_text(edited(HAPROXY_CONFIG, port, [
        (r"/run/haproxy/admin\.sock", f"{directory}/haproxy.sock"),
        (r"\tuser haproxy\n\tgroup haproxy\n", ""),
        (r":::443 v4v6", "127.0.0.1:PORT"),
        (r"/etc/haproxy/quipu\.pem", f"{directory}/web.pem"), *changes]))
    return run_haproxy(directory / "haproxy.cfg", port)


def servers_up(directory, backend):
    """Returns the IP addresses of the servers that have passed HAProxy's latest health check."""
    with socket.socket(socket.AF_UNIX) as s:
        s.connect(f"{directory}/haproxy.sock")
        s.sendall(b"show stat\n")
        header, *lines = s.makefile().read().strip("# \n").split("\n")
    rows = [dict(zip(header.split(","), line.split(","))) for line in lines]
    return sorted(row["addr"].rsplit(":", 1)[0] for row in rows if
                  (row["pxname"], row["status"], row["check_status"]) == (backend, "UP", "L7OK"))


def tls_tunnel(directory, address):
    """Yields an address that forwards plain TCP to `address` over verified TLS, for clients that
    have no TLS of their own."""
    port = free_port()
    (directory / "tunnel.cfg").write_text(
        f"listen tunnel\n bind 127.0.0.1:{port}\n timeout connect 30s\n timeout client 1h\n"
        f" timeout server 1h\n server s {address} ssl ca-file {directory}/public-ca.crt\n")
    return run_haproxy(directory / "tunnel.cfg", port)


def send_message(address, sender, recipient):
    """Sends the sender's next message through the alias of the send route."""
    sender.seq += 1
    body = (f'{{"seq":{sender.seq},"after":0,"seen":0,"class":1,"body":"aGVsbG8",'
            f'"mid":"{b64(os.urandom(16))}"}}')
    return call_raw(address, "PUT", f"/api/messages/{recipient.account:016x}", sender.token, body,
                    Content_Type="application/json")


@contextlib.contextmanager
def no_failed_requests(*requests):
    """Repeats each request in its own thread during the `with` block, and asserts that all of
    them have succeeded. A request is a function that returns an http_client.Response."""
    traffic, stop = SimpleNamespace(succeeded=0, failed=[]), threading.Event()

    def repeat(request):
        while not stop.wait(0.01):
            try:
                response = request()
                assert response.status < 300, response
                traffic.succeeded += 1
            except Exception as e:
                traffic.failed.append(repr(e))

    threads = [threading.Thread(target=repeat, args=[request]) for request in requests]
    for thread in threads:
        thread.start()
    try:
        yield traffic
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    assert traffic.succeeded and not traffic.failed, traffic.failed[:10]
