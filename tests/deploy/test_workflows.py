"""The GitHub Actions workflows. They are checked statically, because only GitHub can run them."""

import os
import re

import yaml

from debian_host import run
from support.testenv import ROOT

PATHS = sorted((ROOT / ".github/workflows").glob("*.yml"))
# BaseLoader keeps the key "on" a string.
WORKFLOWS = {path.stem: yaml.load(path.read_text(), yaml.BaseLoader) for path in PATHS}
JOBS = [(name, job) for name, workflow in WORKFLOWS.items() for job in workflow["jobs"].values()]


def test_actionlint_reports_no_errors(conda_tool):
    # The arguments of make are split into words on purpose.
    run(conda_tool("actionlint=1.7"), "-ignore", "SC2086", *PATHS, cwd=ROOT)


def test_workflows_run_only_documented_make_targets():
    commands = [step["run"] for _, job in JOBS for step in job.get("steps", []) if "run" in step]
    commands.remove("make $ARGUMENTS")
    commands += [f"make {arguments}" for _, job in JOBS if "uses" in job
                 for arguments in job["strategy"]["matrix"]["arguments"]]
    targets = {re.fullmatch(r"make ([\w-]+)( \w+=\S+)*", command)[1] for command in commands}
    documented = re.findall(r"^#   make ([\w-]+)", (ROOT / "Makefile").read_text(), re.M)
    assert {"test", "sanitize", "torture", "image", "rollout"} <= targets <= set(documented)


def test_only_a_tag_can_write_and_only_an_environment_has_secrets():
    assert all(workflow["permissions"] == {"contents": "read"} for workflow in WORKFLOWS.values())
    assert [name for name, job in JOBS if "permissions" in job] == ["release"]
    assert WORKFLOWS["release"]["on"] == {"push": {"tags": ["v*"]}}
    assert all("environment" in job for _, job in JOBS if "secrets" in str(job))


def test_publish_refuses_a_tag_that_is_not_the_version(work_dir):
    environment = {**os.environ, "TAG": "v2.0.0", "REPOSITORY": "example.org/q", "GH_TOKEN": "x"}
    result = run(ROOT / "tools/deploy/publish", work_dir, "1.0.0", env=environment, check=False)
    assert result.returncode == 1 and "has the version 1.0.0" in result.stderr
