"""Push services (RFC 8030, over TLS) with bad days: each has its port and its moods, and
tells whom it rang, or did not, and what the server heard of it."""

import socket
import ssl
import threading
import time
from http.server import BaseHTTPRequestHandler

# What a service does to a request: its status, whether the device rings, the answer's pause.
RING, MAYBE, NOT = 1.0, 0.5, 0.0
MOODS = {
    "well": (201, RING, 0), "slow": (201, RING, 1.0), "busy": (429, NOT, 0),
    "down": (503, NOT, 0), "breaks off": (None, MAYBE, 0), "hangs": (None, MAYBE, 9.0),
    "refuses": (None, NOT, 0),
}
LASTS_S = (2.0, 8.0)
WELL_S = 12.0           # on average


class Bell(threading.Thread):
    """`asked(path, body, rings, said)` is called for each request: whether the device
    rings, and the status that the server is told, or what it gets instead."""

    def __init__(self, host, context, dice, asked):
        super().__init__(daemon=True)
        self.context, self.dice, self.asked = context, dice, asked
        self.mood, self.until = "well", 0.0
        self.calm = self.lies = self.over = False
        with socket.create_server((host, 0)) as s:
            self.address = s.getsockname()
        self.url = f"https://{host}:{self.address[1]}"

    def _feel(self):
        """Moods change with time; the last one stays well."""
        now = time.monotonic()
        if self.calm:
            self.mood = "well"
        elif now > self.until:
            self.mood = self.dice.choice(list(MOODS)) if self.mood == "well" else "well"
            self.until = now + (self.dice.expovariate(1 / WELL_S) if self.mood == "well"
                                else self.dice.uniform(*LASTS_S))
        return self.mood

    def run(self):
        while not self.over:
            if self._feel() == "refuses":
                time.sleep(0.1)
                continue
            with socket.create_server(self.address, backlog=256) as s:
                s.settimeout(0.2)
                while self._feel() != "refuses" and not self.over:
                    try:
                        threading.Thread(target=self._serve, args=s.accept(),
                                         daemon=True).start()
                    except TimeoutError:
                        pass

    def _serve(self, link, address):
        try:
            link.settimeout(60)
            with self.context.wrap_socket(link, server_side=True) as link:
                Request(link, address, self)
        except (OSError, ssl.SSLError):
            pass    # the node is gone, or its net is

    def answer(self, request, body):
        mood = self.mood
        status, rings, pause = MOODS[mood]
        self.asked(request.path, body, not self.lies and self.dice.random() < rings,
                   status or mood)
        if pause:
            end = time.monotonic() + self.dice.uniform(0.1, pause)
            while time.monotonic() < end and not self.calm:
                time.sleep(0.05)
        if status is None:
            request.close_connection = True
            return
        request.send_response(status)
        if status == 503 and self.dice.random() < 0.5 or status == 429:
            request.send_header("Retry-After", str(self.dice.randint(1, 3)))
        request.send_header("Content-Length", "0")
        request.end_headers()


class Request(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.answer(self, body)

    def log_message(self, *_):
        pass


def context(cert, key):
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    made.load_cert_chain(cert, key)
    return made
