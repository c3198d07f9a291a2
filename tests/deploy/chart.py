"""Renders the Helm chart."""

import json
import subprocess

import pytest
import yaml

from support.testenv import ROOT, WAIT_S

CHART = ROOT / "tools/deploy/helm/quipu"
RELEASE, NAMESPACE = "prod", "chat"


@pytest.fixture(scope="session")
def helm(conda_tool):
    return Helm(conda_tool("kubernetes-helm=4.2", "helm"))


class Helm:
    def __init__(self, program):
        self.program = program

    def run(self, *args, values={}):
        """Runs a command that takes values, and returns its output. Raises if it fails."""
        result = subprocess.run([self.program, *args, "--namespace", NAMESPACE, "--values", "-"],
                                input=json.dumps(values), capture_output=True, text=True,
                                timeout=4 * WAIT_S)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    def render(self, values={}):
        """Returns the manifests as {(kind, name): manifest}."""
        text = self.run("template", RELEASE, CHART, values=values)
        return {(m["kind"], m["metadata"]["name"]): m for m in yaml.safe_load_all(text) if m}


def name_of(role):
    return f"{RELEASE}-quipu-{role}"


def workload(manifests, role):
    return manifests["StatefulSet" if role == "log" else "Deployment", name_of(role)]
