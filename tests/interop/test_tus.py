"""Tests resumable uploads with two third-party tus 1.0 clients: tuspy and tus-js-client."""
import hashlib
import io
import json
import os
import subprocess

import pytest
import requests
from tusclient.client import TusClient


@pytest.fixture
def data():
    return os.urandom(1_000_003)


def download(server, url, token):
    response = requests.get(url, headers={"Authorization": f"Bearer {token}"}, timeout=30)
    assert response.status_code == 200
    return response.content


def test_tuspy_resumes_upload(server, two_users, data):
    token = two_users[0]["token"]
    client = TusClient(f"{server.http}/v1/media", {"Authorization": f"Bearer {token}"})
    options = {"metadata": {"digest": hashlib.sha256(data).hexdigest()}, "chunk_size": 300_000}
    first = client.uploader(file_stream=io.BytesIO(data), upload_checksum=True, **options)
    first.upload_chunk()
    resumed = client.uploader(file_stream=io.BytesIO(data), url=first.url, **options)
    assert resumed.offset == 300_000
    resumed.upload()
    assert download(server, first.url, token) == data


def test_tus_js_client_resumes_upload(server, two_users, data, node_dir, tmp_path):
    token = two_users[0]["token"]
    (tmp_path / "file").write_bytes(data)
    out = subprocess.run(
        ["node", node_dir / "tus.mjs", f"{server.http}/v1/media", token,
         hashlib.sha256(data).hexdigest(), tmp_path / "file", "200000"],
        capture_output=True, text=True, timeout=60)
    assert out.returncode == 0, out.stderr
    result = json.loads(out.stdout)
    assert result["offsets"][:2] == [200_000, 400_000] and result["offsets"][-1] == len(data)
    assert download(server, result["url"], token) == data
