"""Tests the WebSocket API, the origin check and tests/interop/e2ee in headless Chromium."""
import json
import shutil
import signal
import subprocess
from urllib.parse import quote

import pytest

from javascript import HERE, PageServer
from support.waiting import until

CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser")
pytestmark = pytest.mark.skipif(not CHROMIUM, reason="no Chromium on this machine")


def visit(pages, tmp_path, job, page="page.html"):
    """Opens a page in Chromium and returns the result that the page posts."""
    url = f"{pages.origin}/{page}#" + quote(json.dumps(job))
    log = tmp_path / "chromium.log"
    with open(log, "wb") as out:
        browser = subprocess.Popen(
            [CHROMIUM, "--headless=new", "--no-sandbox", "--disable-gpu",
             "--disable-dev-shm-usage", "--no-first-run", "--no-proxy-server",
             f"--user-data-dir={tmp_path}/profile", url],
            stdout=out, stderr=out, stdin=subprocess.DEVNULL, start_new_session=True)
    try:
        return until(lambda: pages.results.get(job["test"]), "the page posts its result", 60)
    except AssertionError:
        raise AssertionError(log.read_text(errors="replace")[-3000:])
    finally:
        browser.send_signal(signal.SIGTERM)
        try:
            browser.wait(15)
        except subprocess.TimeoutExpired:
            browser.kill()


def test_page_sends_and_receives_messages(server, pages, tmp_path):
    user = server.new_user()
    result = visit(pages, tmp_path, {"test": "talk", "ws": server.ws, "count": 10,
                                     "token": user["token"], "to": user["account"]})
    assert result["opened"] and result["protocol"] == "quipu.v1.json", result
    assert sorted(result["acks"]) == list(range(1, 11)), result
    assert result["got"] == [f"from a page {i}" for i in range(1, 11)], result
    assert result["close"] == 1000


def test_page_from_unlisted_origin_is_rejected(server, unlisted_pages, tmp_path):
    user = server.new_user()
    result = visit(unlisted_pages, tmp_path,
                   {"test": "foreign", "ws": server.ws, "count": 1,
                    "token": user["token"], "to": user["account"]})
    assert not result["opened"], result
    assert result["close"] == 1006


def test_javascript_encrypts_and_decrypts_in_browser(e2ee_dir, tmp_path):
    shutil.copy(HERE / "e2ee.html", e2ee_dir)
    pages = PageServer(e2ee_dir)
    try:
        result = visit(pages, tmp_path, {"test": "e2ee"}, "e2ee.html")
    finally:
        pages.close()
    assert result["error"] is None, result["error"]
    assert result["read"] == [f"from a page {i}" for i in range(10)], result
