"""The API documents before the tools that others will read them with."""
import json
import os
import subprocess

import pytest

from conftest import BUILD, HERE, ROOT, with_packages

# What the strictest rules of Redocly find, and why it stays.
STAYS = {
    ("info-license", "#/info"): "the project has no license that could be named",
    ("operation-2xx-response", "#/paths/~1v1~1stream/get/responses"):
        "a WebSocket begins with 101",
}
QUIET = {"REDOCLY_TELEMETRY": "off", "REDOCLY_SUPPRESS_UPDATE_NOTICE": "true"}


@pytest.fixture(scope="module")
def lint():
    return with_packages(HERE / "lint", BUILD / "interop-lint")


def said(folder, *args):
    return json.loads(subprocess.run(["node", *args], cwd=folder, stdout=subprocess.PIPE,
                                     env={**os.environ, **QUIET}, timeout=120).stdout)


def test_openapi(lint):
    found = said(lint, "node_modules/@redocly/cli/bin/cli.js", "lint",
                 ROOT / "docs/reference/openapi.yaml", "--extends=recommended-strict",
                 "--format=json")["problems"]
    assert {(p["ruleId"], p["location"][0]["pointer"]) for p in found} == set(STAYS), found


def test_asyncapi(lint):
    found = said(lint, "asyncapi.mjs", ROOT / "docs/reference/asyncapi.yaml")
    assert found["found"] == []
    assert found["messages"] > 15
