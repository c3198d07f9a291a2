"""Calls the REST routes for contacts and for other resources that have an ETag."""

import json
import urllib.error
import urllib.request

from support.testenv import WAIT_S


def call(node, device, method, path, body=None, **headers):
    """Returns (status, ETag, parsed JSON or None)."""
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    if body is not None:
        headers["Content-Type"] = "application/json"
    request = urllib.request.Request(
        f"http://{node.address}{path}",
        None if body is None else json.dumps(body).encode(),
        {"Authorization": f"Bearer {device.token}", **headers}, method=method)
    try:
        with urllib.request.urlopen(request, timeout=WAIT_S) as response:
            content = response.read()
            return (response.status, response.headers["ETag"],
                    json.loads(content) if content else None)
    except urllib.error.HTTPError as e:
        content = e.read()
        return e.code, e.headers["ETag"], json.loads(content) if content else None


def contact_path(device):
    return f"/v1/contacts/{device.account:016x}"


def set_contact(node, device, other, **flags):
    response = call(node, device, "PUT", contact_path(other), flags)
    assert response[0] == 204, response
