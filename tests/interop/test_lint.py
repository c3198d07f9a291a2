"""Validates the OpenAPI and AsyncAPI documents with third-party linters."""
import json
import os
import subprocess

import pytest

from javascript import HERE, install_packages
from support.testenv import BUILD, ROOT

# Accepted findings of Redocly's strictest rule set, with the reason for each.
ACCEPTED_FINDINGS = {
    ("info-license", "#/info"): "the project has no license to name",
    ("operation-2xx-response", "#/paths/~1v1~1stream/get/responses"):
        "a WebSocket upgrade responds with 101",
}
QUIET = {"REDOCLY_TELEMETRY": "off", "REDOCLY_SUPPRESS_UPDATE_NOTICE": "true"}


@pytest.fixture(scope="module")
def lint_dir():
    return install_packages(HERE / "lint", BUILD / "interop-lint")


def run_node(directory, *args):
    return json.loads(subprocess.run(["node", *args], cwd=directory, stdout=subprocess.PIPE,
                                     env={**os.environ, **QUIET}, timeout=120).stdout)


def test_openapi_document_passes_redocly(lint_dir):
    report = run_node(lint_dir, "node_modules/@redocly/cli/bin/cli.js", "lint",
                      ROOT / "docs/reference/openapi.yaml", "--extends=recommended-strict",
                      "--format=json")["problems"]
    findings = {(p["ruleId"], p["location"][0]["pointer"]) for p in report}
    assert findings == set(ACCEPTED_FINDINGS), report


def test_asyncapi_document_parses_cleanly(lint_dir):
    report = run_node(lint_dir, "asyncapi.mjs", ROOT / "docs/reference/asyncapi.yaml")
    assert report["diagnostics"] == []
    assert report["messages"] > 15
