"""Certificates and carriers' keys that change are read again without being told to."""

import socket
import ssl

from cryptography import x509

from lib import push_service
from lib.checked import WAIT_S
from lib.server import Node
from lib.waiting import until
from test_ca import ca, load, metric


def test_new_files_are_found(folder):
    pki = folder / "ca"
    ca(pki, "init", "web")
    ca(pki, "issue", "gateway", "localhost", "--days", 30)
    node = Node(folder / "data", [f"gateway.tls_cert={pki}/gateway.crt", "node.reload_s=1",
                                  f"gateway.tls_key={pki}/gateway.key",
                                  *push_service.settings(folder)]).start()
    context = ssl.create_default_context(cafile=str(pki / "ca.crt"))

    def shown():
        with socket.create_connection((node.host, node.port), WAIT_S) as plain:
            with context.wrap_socket(plain, server_hostname="localhost") as s:
                return x509.load_der_x509_certificate(s.getpeercert(True)).serial_number

    def certificate():
        return load(pki / "gateway.crt").serial_number

    assert shown() == certificate()
    ca(pki, "issue", "gateway", "localhost", "--days", 60, "--force")
    until(lambda: shown() == certificate(), "the new certificate")
    assert metric(node, "cert_reloads") == 1
    # One that is no good is said once, and changes nothing.
    vapid = folder / "web.pem"
    good = vapid.read_bytes()
    vapid.write_text("no key")
    node.process.wait_line(r"event=certs_reload_failed reason=.*web\.pem")
    assert shown() == certificate()
    vapid.write_bytes(good)
    until(lambda: metric(node, "cert_reloads") == 2, "the good key")
    assert metric(node, "cert_reloads_failed") == 1
    node.finish()
