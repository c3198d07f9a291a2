"""A man-in-the-middle proxy between a client and its gateway, for key transparency tests.

A GET under /v1/transparency/ or /v1/discovery/ is intercepted, so that a test can reroute it or
forge the response. All other requests are forwarded. Each connection carries only one request.
"""

import http.client
import json
import re
import socket
import threading

from support.testenv import WAIT_S


def _forward(a, b):
    try:
        while data := a.recv(65536):
            b.sendall(data)
    except OSError:
        pass
    for s in (a, b):
        try:
            s.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass


def _read_body(client, received):
    header, body = received.split(b"\r\n\r\n", 1)
    length = re.search(rb"\r\ncontent-length: (\d+)", header.lower())
    while length and len(body) < int(length[1]) and (data := client.recv(65536)):
        body += data
    return body


class Proxy:
    """Forwards to `to` (HOST:PORT). Tests replace five hooks:

    on_request(path)       runs before any request is handled
    drops(path)            returns true to close the connection instead; `dropped` gets the body
    withholds(path)        returns true to discard a response of 200; `withheld` gets the path
    route(path)            may return another address for an intercepted request
    forge(path, response)  returns the JSON object to send to the client, or None for a 404
    """

    def __init__(self, to):
        self.to = to
        self.on_request = lambda path: None
        self.drops = lambda path: False
        self.withholds = lambda path: False
        self.route = lambda path: None
        self.forge = lambda path, response: response
        self.paths, self.dropped, self.withheld = [], [], []
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        while True:
            try:
                client, _ = self.listener.accept()
            except OSError:
                return
            threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client):
        client.settimeout(WAIT_S)
        header = b""
        while b"\r\n\r\n" not in header:
            data = client.recv(65536)
            if not data:
                client.close()
                return
            header += data
        method, path, _ = header.split(b"\r\n", 1)[0].decode().split(" ")
        self.paths.append(path)
        self.on_request(path)
        if self.drops(path):
            self.dropped.append(_read_body(client, header))
            client.close()
            return
        if method == "GET" and path.startswith(("/v1/transparency/", "/v1/discovery/")):
            self._intercept(client, path, header)
            return
        host, port = self.to.rsplit(":", 1)
        server = socket.create_connection((host, int(port)))
        if b"\r\nupgrade:" not in header.lower():
            header = header.replace(b"\r\n", b"\r\nConnection: close\r\n", 1)
        server.sendall(header)
        client.settimeout(None)
        threading.Thread(target=_forward, args=(client, server), daemon=True).start()
        if self.withholds(path) and server.recv(12, socket.MSG_PEEK) == b"HTTP/1.1 200":
            self.withheld.append(path)
        else:
            _forward(server, client)

    def _intercept(self, client, path, header):
        fields = dict(line.split(": ", 1) for line in
                      header.decode().split("\r\n\r\n")[0].split("\r\n")[1:])
        c = http.client.HTTPConnection(self.route(path) or self.to, timeout=WAIT_S)
        c.request("GET", path, headers={"Authorization": fields["Authorization"]})
        upstream = c.getresponse()
        body = self.forge(path, json.loads(upstream.read()))
        c.close()
        content = json.dumps(body).encode()
        status = 404 if body is None else upstream.status
        client.sendall(f"HTTP/1.1 {status} x\r\nContent-Type: application/json\r\n"
                       f"Content-Length: {len(content)}\r\nConnection: close\r\n\r\n"
                       .encode() + content)
        client.close()

    def close(self):
        self.listener.close()
