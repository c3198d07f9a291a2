"""Calls the REST routes for contacts and for other resources that have an ETag."""

from support.api import http_client


def call(node, device, method, path, body=None, **headers):
    """Returns (status, ETag, parsed JSON or None)."""
    response = http_client.call(node.address, method, path, body, device.token, **headers)
    return response.status, response.headers["ETag"], response.json


def contact_path(device):
    return f"/v1/contacts/{device.account:016x}"


def set_contact(node, device, other, **flags):
    response = call(node, device, "PUT", contact_path(other), flags)
    assert response[0] == 204, response
