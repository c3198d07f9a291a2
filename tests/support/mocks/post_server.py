"""The base of the mock services that receive POST requests and respond without a body."""

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        status, headers = self.server.respond(self.path, self.headers, body)
        if status is None:
            self.close_connection = True
            return
        self.send_response(status)
        for name, value in {**headers, "Content-Length": 0}.items():
            self.send_header(name, value)
        self.end_headers()

    def handle(self):
        try:
            super().handle()
        except OSError:
            pass    # the node has abandoned the request, or was killed

    def log_message(self, *_):
        pass


class _Server(ThreadingHTTPServer):
    request_queue_size = 256


class PostServer:
    """Listens at `url`. With `tls`, an ssl.SSLContext, it uses HTTPS."""

    def __init__(self, host="127.0.0.1", tls=None):
        self.address, self.tls = (host, 0), tls
        self.listen()
        self.url = f"{'https' if tls else 'http'}://{host}:{self.address[1]}"

    def respond(self, path, headers, body):
        """Returns the status, or None to close the connection, and the headers of the response.
        Runs on the thread of the connection."""
        return 200, {}

    def listen(self):
        """Accepts connections, on the same port if it is called again after close()."""
        self.server = _Server(self.address, _Handler)
        self.server.respond, self.address = self.respond, self.server.server_address
        if self.tls:
            # The handshake is deferred, so that a stalled client does not block the others.
            self.server.socket = self.tls.wrap_socket(self.server.socket, server_side=True,
                                                      do_handshake_on_connect=False)
        threading.Thread(target=self.server.serve_forever, args=[0.05], daemon=True).start()

    def close(self):
        """Refuses new connections. Open ones are still served."""
        self.server.shutdown()
        self.server.server_close()
