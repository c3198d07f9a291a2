"""An unreliable Web Push service (RFC 8030, over TLS). It alternates at random between working
normally and one of several failure modes, and reports every request to a callback."""

import ssl
import threading
import time

from support.mocks.post_server import PostServer

# Mode -> (HTTP status or None, probability of delivery, maximum response delay in seconds).
ALWAYS, MAYBE, NEVER = 1.0, 0.5, 0.0
MODES = {
    "healthy": (201, ALWAYS, 0), "slow": (201, ALWAYS, 1.0), "busy": (429, NEVER, 0),
    "down": (503, NEVER, 0), "disconnects": (None, MAYBE, 0), "hangs": (None, MAYBE, 9.0),
    "refuses": (None, NEVER, 0),
}
FAILURE_S = (2.0, 8.0)  # range of a failure's duration
HEALTHY_S = 12.0        # mean time between failures


class UnreliablePushService(PostServer):
    """Calls `on_request(path, body, delivered, status)` for each request. `status` is the
    HTTP status of the response, or the name of the mode if no response is sent."""

    def __init__(self, host, context, rng, on_request):
        self.rng, self.on_request = rng, on_request
        self.mode, self.mode_ends = "healthy", 0.0
        self.faults_disabled = False    # stay healthy from now on
        self.drop_all = False           # respond as usual, but deliver nothing
        super().__init__(host, context)
        threading.Thread(target=self._change_modes, daemon=True).start()

    def _update_mode(self):
        """Switches to another mode when the current one has expired, and returns the mode."""
        now = time.monotonic()
        if self.faults_disabled:
            self.mode = "healthy"
        elif now > self.mode_ends:
            self.mode = self.rng.choice(list(MODES)) if self.mode == "healthy" else "healthy"
            self.mode_ends = now + (self.rng.expovariate(1 / HEALTHY_S) if self.mode == "healthy"
                                    else self.rng.uniform(*FAILURE_S))
        return self.mode

    def _change_modes(self):
        while True:
            if self._update_mode() == "refuses":
                self.close()
                while self._update_mode() == "refuses":
                    time.sleep(0.1)
                self.listen()
            time.sleep(0.1)

    def respond(self, path, headers, body):
        mode = self.mode
        status, probability, pause = MODES[mode]
        self.on_request(path, body, not self.drop_all and self.rng.random() < probability,
                        status or mode)
        if pause:
            end = time.monotonic() + self.rng.uniform(0.1, pause)
            while time.monotonic() < end and not self.faults_disabled:
                time.sleep(0.05)
        if status == 503 and self.rng.random() < 0.5 or status == 429:
            return status, {"Retry-After": self.rng.randint(1, 3)}
        return status, {}


def server_context(cert, key):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(cert, key)
    return tls
