"""Tests that a node reloads changed TLS certificates and push provider keys without a signal."""

import socket
import ssl

from cryptography import x509

from support.ctl.ca import ca, load
from support.mocks import push_service
from support.server import Node, metric
from support.testenv import WAIT_S
from support.waiting import until


def test_changed_certificate_and_key_files_are_reloaded(work_dir):
    pki = work_dir / "ca"
    ca(pki, "init", "web")
    ca(pki, "issue", "gateway", "localhost", "--days", 30)
    node = Node(work_dir / "data", [f"gateway.tls_cert={pki}/gateway.crt",
                                    "node.reload_interval=1s",
                                    f"gateway.tls_key={pki}/gateway.key",
                                    *push_service.settings(work_dir)]).start()
    context = ssl.create_default_context(cafile=str(pki / "ca.crt"))

    def served_serial():
        with socket.create_connection((node.host, node.port), WAIT_S) as plain:
            with context.wrap_socket(plain, server_hostname="localhost") as s:
                return x509.load_der_x509_certificate(s.getpeercert(True)).serial_number

    def file_serial():
        return load(pki / "gateway.crt").serial_number

    assert served_serial() == file_serial()
    ca(pki, "issue", "gateway", "localhost", "--days", 60, "--force")
    until(lambda: served_serial() == file_serial(), "the new certificate")
    assert metric(node, "cert_reloads") == 1
    # An invalid file is reported once, and the previous keys stay in use.
    vapid = work_dir / "web.pem"
    good = vapid.read_bytes()
    vapid.write_text("no key")
    node.process.wait_line(r"event=certs_reload_failed reason=.*web\.pem")
    assert served_serial() == file_serial()
    vapid.write_bytes(good)
    until(lambda: metric(node, "cert_reloads") == 2, "the reload of the valid key")
    assert metric(node, "cert_reloads_failed") == 1
    node.finish()
