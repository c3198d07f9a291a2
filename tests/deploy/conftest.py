"""Shared fixtures for `make test-deploy`, which checks tools/deploy/ with the real tools."""

import os
import subprocess

import pytest

from debian_host import build_host_image
from support.conda import conda_program
from support.testenv import BUILD, ROOT

DEPLOY_DIR = ROOT / "build/deploy"
INSTALL_TIMEOUT_S = 900

# These take precedence over the contexts that the tests save, and could name a real cluster.
for variable in ("QUIPU_CONTEXT", "QUIPU_NODE_DATA"):
    os.environ.pop(variable, None)


@pytest.fixture(scope="session")
def conda_tool():
    """Returns a function that provides a program from conda-forge; see conda_program()."""
    return conda_program


def make(target):
    if os.geteuid():
        pytest.skip(f"the tests of `make {target}` need root")
    subprocess.run(["make", "-s", "-C", ROOT, f"MODE={BUILD.name}", target], check=True,
                   timeout=INSTALL_TIMEOUT_S)


@pytest.fixture(scope="session")
def packages():
    """Runs `make deb`, and returns the path of each package by its name."""
    make("deb")
    return {path.name.split("_")[0]: path for path in DEPLOY_DIR.glob("*.deb")}


@pytest.fixture(scope="session")
def image():
    """Runs `make image`, and returns the image's ID, which no other build can change."""
    make("image")
    return (DEPLOY_DIR / "image.id").read_text().strip().removeprefix("sha256:")


@pytest.fixture(scope="session")
def host_image(packages):
    """The image of a debian_host.Host on which quipu and quipu-image can be installed."""
    return build_host_image(path for name, path in sorted(packages.items())
                            if name != "quipu-video")
