"""Installs programs from conda-forge for the optional test suites."""

import fcntl
import os
import re
import shutil
import subprocess

import pytest

from support.testenv import ROOT

CONDA_DIR = ROOT / "build/conda"
INSTALL_TIMEOUT_S = 900


def conda_program(package, program=None):
    """Returns the path of a program, and installs its package under build/conda on first use.

    The program's name defaults to the package's. The test is skipped if micromamba is missing.
    """
    prefix = CONDA_DIR / re.sub(r"[^\w.-]+", "-", package)
    path = prefix / "bin" / (program or re.match(r"[\w-]+", package).group())
    CONDA_DIR.mkdir(parents=True, exist_ok=True)
    with open(CONDA_DIR / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (prefix / "installed").exists():
            install_package(package, prefix)
    assert os.access(path, os.X_OK), f"the package {package} has no program {path.name}"
    return path


def install_package(package, prefix):
    if not shutil.which("micromamba"):
        pytest.skip(f"needs {package} from conda-forge, and micromamba is not on the PATH")
    shutil.rmtree(prefix, ignore_errors=True)   # an interrupted installation
    subprocess.run(["micromamba", "create", "--yes", "--prefix", prefix, "--override-channels",
                    "--channel", "conda-forge", package], check=True, timeout=INSTALL_TIMEOUT_S)
    (prefix / "installed").touch()
