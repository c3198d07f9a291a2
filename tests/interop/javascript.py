"""Installs the npm packages of the tests, and serves their pages to a browser."""

import http.server
import json
import shutil
import subprocess
import threading
from pathlib import Path

HERE = Path(__file__).resolve().parent


class PageServer:
    """An HTTP server for test pages. A page reports its outcome with POST /result."""

    def __init__(self, directory=HERE):
        pages = self
        self.results = {}

        class Handler(http.server.SimpleHTTPRequestHandler):
            def __init__(self, *args):
                super().__init__(*args, directory=str(directory))

            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"]))
                result = json.loads(body)
                pages.results[result["test"]] = result
                self.send_response(204)
                self.end_headers()

            def log_message(self, *args):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.origin = f"http://127.0.0.1:{self.server.server_address[1]}"
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def close(self):
        self.server.shutdown()
        self.server.server_close()


def install_packages(source, directory):
    """Copies `source` to `directory` and installs the npm packages of its lock file there,
    which keeps node_modules out of the source tree."""
    marker = directory / "node_modules/.package-lock-of"
    lock = (source / "package-lock.json").read_text()
    outdated = not marker.exists() or marker.read_text() != lock
    for old in directory.glob("*"):
        if old.name != "node_modules" or outdated:
            shutil.rmtree(old) if old.is_dir() else old.unlink()
    shutil.copytree(source, directory, dirs_exist_ok=True,
                    ignore=shutil.ignore_patterns("node_modules"))
    if outdated:
        subprocess.run(["npm", "ci", "--no-audit", "--no-fund", "--ignore-scripts"],
                       cwd=directory, check=True, stdout=subprocess.DEVNULL, timeout=300)
        marker.write_text(lock)
    return directory
