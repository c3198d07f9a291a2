"""Issues a cluster's certificates with `quipuctl ca`."""

import shutil
import socket
import ssl
import subprocess

from cryptography import x509

from support.programs import CTL
from support.testenv import WAIT_S


def ca(work_dir, *args, fails=None):
    """Runs `quipuctl ca`. With `fails`, expects a failure whose message contains that text."""
    result = subprocess.run([CTL, "ca", *map(str, args), "--dir", work_dir],
                            capture_output=True, text=True, timeout=WAIT_S)
    if fails:
        assert result.returncode in (1, 2) and fails in result.stderr, result
    else:
        assert result.returncode == 0, result.stderr
    return result.stdout


def load(path):
    return x509.load_pem_x509_certificate(path.read_bytes())


class Pki:
    """Creates a cluster's CA and distributes the certificates to the nodes."""

    def __init__(self, cluster):
        self.cluster, self.dir = cluster, cluster.dir / "ca"
        ca(self.dir, "init", "quipu")
        for n in cluster.nodes:
            ca(self.dir, "issue", "node", n)
            self.copy(n)

    def copy(self, n):
        """Installs node n's files. Each node has its own trust bundle, as on separate hosts."""
        for name, to in (("bundle.crt", f"trust-{n}.crt"),
                         (f"node-{n}.crt", f"node-{n}.crt"),
                         (f"node-{n}.key", f"node-{n}.key")):
            shutil.copy(self.dir / name, self.cluster.dir / to)

    def peer(self, n):
        for arg in self.cluster.nodes[n].args:
            if str(arg).startswith(f"peers.{n}="):
                host, port = arg.split("=")[1].rsplit(":", 1)
                return host, int(port)

    def handshake(self, n, cert, trust, wait_s=0.3):
        """Connects to node n's peer port with the client certificate `cert`.

        Returns the serial number of the node's certificate, or None if the node rejects the
        client. In TLS 1.3, a client sees the rejection only on its first read, which waits
        for wait_s seconds.
        """
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.load_verify_locations(trust)
        context.load_cert_chain(f"{cert}.crt", f"{cert}.key")
        with socket.create_connection(self.peer(n), WAIT_S) as plain:
            try:
                with context.wrap_socket(plain) as s:
                    serial = x509.load_der_x509_certificate(
                        s.getpeercert(True)).serial_number
                    s.settimeout(wait_s)    # an accepted client gets no data before its hello
                    try:
                        s.recv(1)
                    except TimeoutError:
                        return serial
            except (ssl.SSLError, ConnectionError):
                pass
        return None
