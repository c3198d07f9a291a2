"""Small HTTP, SOCKS5 and reverse proxies, for testing the client on awkward networks."""

import base64
import contextlib
import gzip
import http.client
import select
import socket
import socketserver
import threading
import urllib.parse
from http.server import BaseHTTPRequestHandler

from support.testenv import WAIT_S

USER, PASSWORD = "proxy user", "p@ss"
CREDENTIALS = f"{urllib.parse.quote(USER)}:{urllib.parse.quote(PASSWORD)}"


class Server(socketserver.ThreadingTCPServer):
    """Serves on loopback within a `with` block. `requests` lists what the handlers have seen."""
    daemon_threads = True

    def __init__(self, handler, upstream, host="127.0.0.1", tls=None, port=0):
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        super().__init__((host, port), handler)
        self.upstream, self.tls, self.requests = upstream, tls, []
        self.port = self.server_address[1]
        self.address = f"[{host}]:{self.port}" if ":" in host else f"{host}:{self.port}"
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def __exit__(self, *exc):
        self.shutdown()
        self.server_close()

    def finish_request(self, request, client_address):
        request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.suppress(OSError):
            with self.tls.wrap_socket(request, server_side=True) if self.tls else request as s:
                super().finish_request(s, client_address)

    def connect(self):
        """Connects to the upstream server, whichever name the client has asked for."""
        host, port = self.upstream.rsplit(":", 1)
        return socket.create_connection((host, int(port)))


def splice(client, server):
    """Copies both ways until either side closes. One thread, because TLS sockets need that."""
    peer = {client: server, server: client}
    with server:
        while True:
            for source in select.select(list(peer), [], [])[0]:
                if not (data := source.recv(65536)):
                    return
                peer[source].sendall(data)


class DyingLink(socketserver.BaseRequestHandler):
    """Forwards TCP. `requests` lists the connections. One that the test removes from the list
    drops everything from then on, without closing."""

    def on_forwarded(self, size):
        pass

    def handle(self):
        self.server.requests.append(self)
        with self.server.connect() as server:
            peer = {self.request: server, server: self.request}
            while self in self.server.requests:
                for source in select.select(list(peer), [], [])[0]:
                    if self not in self.server.requests:
                        break
                    if not (data := source.recv(65536)):
                        return
                    peer[source].sendall(data)
                    self.on_forwarded(len(data))
            while self.request.recv(65536):
                pass


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def __getattr__(self, name):
        if name.startswith("do_"):
            return self.serve
        raise AttributeError(name)

    def log_message(self, *args):
        pass

    def reply(self, status, **headers):
        self.send_response(status)
        for name, value in {**headers, "Content-Length": "0"}.items():
            self.send_header(name, value)
        self.end_headers()

    def fetch(self, path, **extra):
        """Forwards the request. Returns the status, headers and body of the response."""
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        headers = {k: v for k, v in self.headers.items() if not k.lower().startswith("proxy-")}
        with contextlib.closing(http.client.HTTPConnection(self.server.upstream,
                                                           timeout=WAIT_S)) as c:
            c.request(self.command, path, body or None, {**headers, **extra})
            response = c.getresponse()
            return response.status, response.getheaders(), response.read()

    def relay(self, status, headers, body):
        self.send_response_only(status)
        for name, value in headers:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


class HttpProxy(Handler):
    """A forward proxy that requires CREDENTIALS."""

    def serve(self):
        expected = "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
        if self.headers["Proxy-Authorization"] != expected:
            self.close_connection = True
            return self.reply(407)
        self.server.requests.append((self.command, self.path))
        if self.command != "CONNECT":
            return self.relay(*self.fetch("/" + self.path.split("/", 3)[3]))
        self.close_connection = True
        self.wfile.write(b"HTTP/1.1 200 Connection established\r\nVia: test\r\n\r\n")
        splice(self.connection, self.server.connect())


class SocksProxy(socketserver.StreamRequestHandler):
    """A SOCKS5 proxy (RFC 1928) that requires CREDENTIALS (RFC 1929) and resolves names."""

    def field(self):
        return self.rfile.read(self.rfile.read(1)[0])

    def handle(self):
        assert self.rfile.read(1) == b"\5" and 2 in self.field()
        self.wfile.write(b"\5\2")
        assert (self.rfile.read(1), self.field(), self.field()) == (
            b"\1", USER.encode(), PASSWORD.encode())
        self.wfile.write(b"\1\0")
        assert self.rfile.read(4) == b"\5\1\0\3"
        self.server.requests.append(("CONNECT", self.field().decode()))
        self.rfile.read(2)
        self.wfile.write(b"\5\0\0\1" + bytes(6))
        splice(self.connection, self.server.connect())


class ReverseProxy(Handler):
    """Serves the gateway under PREFIX, and uses everything that HTTP allows: interim responses,
    large headers, chunks with trailers, compression, and a redirect for each download."""
    PREFIX = "/some/prefix"
    INTERIM = b"HTTP/1.1 103 Early Hints\r\nLink: </style.css>; rel=preload\r\n\r\n"
    PADDING = [(f"X-Padding-{i}", "x" * 8000) for i in range(5)]

    def serve(self):
        self.server.requests.append((self.command, self.path, self.headers, self.client_address))
        if self.path.startswith("/cdn/"):
            return self.relay(*self.fetch(self.path[4:], Authorization=self.server.authorization))
        if not self.path.startswith(self.PREFIX + "/"):
            return self.reply(404)
        path = self.path[len(self.PREFIX):]
        self.wfile.write(self.INTERIM)
        if self.headers["Upgrade"]:
            return self.upgrade(path)
        if self.command == "GET" and path.startswith("/v1/media/"):
            self.server.authorization = self.headers["Authorization"]
            scheme = "https" if self.server.tls else "http"
            return self.reply(307, Location=f"{scheme}://{self.headers['Host']}/cdn{path}")
        status, headers, body = self.fetch(path)
        headers = [(k, self.PREFIX + v if k == "Location" else v) for k, v in headers]
        if body:
            headers = [h for h in headers if h[0] != "Content-Length"]
            headers.append(("Transfer-Encoding", "chunked"))
            if "gzip" in self.headers.get("Accept-Encoding", ""):
                headers.append(("Content-Encoding", "gzip"))
                body = gzip.compress(body)
            chunks = [body[i:i + 100] for i in range(0, len(body), 100)]
            body = b"".join(b"%x\r\n%s\r\n" % (len(c), c) for c in chunks) + b"0\r\nA: b\r\n\r\n"
        self.relay(status, self.PADDING + headers, body)

    def upgrade(self, path):
        self.close_connection = True
        server = self.server.connect()
        fields = "".join(f"{k}: {v}\r\n" for k, v in self.headers.items())
        server.sendall(f"GET {path} HTTP/1.1\r\n{fields}\r\n".encode())
        padding = "".join(f"{k}: {v}\r\n" for k, v in self.PADDING).encode()
        self.wfile.write(server.recv(65536).replace(b"\r\n", b"\r\n" + padding, 1))
        splice(self.connection, server)
