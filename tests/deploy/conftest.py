"""Shared fixtures for `make test-deploy`, which checks tools/deploy/ with the real tools."""

import fcntl
import os
import re
import shutil
import subprocess

import pytest

from debian_host import build_host_image
from support.testenv import BUILD, ROOT

CONDA_DIR = ROOT / "build/conda"
DEPLOY_DIR = ROOT / "build/deploy"
INSTALL_TIMEOUT_S = 900

# These take precedence over the contexts that the tests save, and could name a real cluster.
for variable in ("QUIPU_CONTEXT", "QUIPU_NODE_DATA"):
    os.environ.pop(variable, None)


@pytest.fixture(scope="session")
def conda_tool():
    """Returns a function that provides a program from conda-forge.

    conda_tool("kubernetes-helm=4.2", "helm") returns the path of the program, and installs the
    package under build/conda on first use. The program's name defaults to the package's. The test
    is skipped if micromamba is missing.
    """
    def provide(package, program=None):
        prefix = CONDA_DIR / re.sub(r"[^\w.-]+", "-", package)
        path = prefix / "bin" / (program or re.match(r"[\w-]+", package).group())
        CONDA_DIR.mkdir(parents=True, exist_ok=True)
        with open(CONDA_DIR / "lock", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not (prefix / "installed").exists():
                install_conda_package(package, prefix)
        assert os.access(path, os.X_OK), f"the package {package} has no program {path.name}"
        return path
    return provide


def install_conda_package(package, prefix):
    if not shutil.which("micromamba"):
        pytest.skip(f"needs {package} from conda-forge, and micromamba is not on the PATH")
    shutil.rmtree(prefix, ignore_errors=True)   # an interrupted installation
    subprocess.run(["micromamba", "create", "--yes", "--prefix", prefix, "--override-channels",
                    "--channel", "conda-forge", package], check=True, timeout=INSTALL_TIMEOUT_S)
    (prefix / "installed").touch()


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
