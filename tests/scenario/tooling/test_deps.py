"""Source selection in tools/dev/deps, with the real apt and a local signed repository.

The libraries are miniatures whose only function returns their version.
"""

import hashlib
import json
import os
import shutil
import subprocess

import pytest

from support.testenv import ROOT

SCRIPT = ROOT / "tools/dev/deps"
CONFIGURE = r"""#!/bin/sh
PACKAGE_STRING='lib{name} {version}'
prefix=${{2#--prefix=}}
mkdir -p $prefix/lib $prefix/include src/microhttpd src/include
echo install: | tee src/Makefile src/microhttpd/Makefile > src/include/Makefile
echo 'const char *version(void);' > $prefix/include/{name}.h
echo 'const char *version(void) {{ return "{version}"; }}' | gcc -x c -c -o v.o -
ar rcs $prefix/lib/lib{name}.a v.o
"""


def run(*args, **options):
    return subprocess.run(args, check=True, capture_output=True, **options).stdout


def write(path, content):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content.encode() if isinstance(content, str) else content)
    return path


def sha256(path):
    return hashlib.sha256(path.read_bytes()).hexdigest()


def checksum_line(path, base):
    return f" {sha256(path)} {path.stat().st_size} {path.relative_to(base)}\n"


@pytest.fixture(scope="module")
def gpg(tmp_path_factory):
    home = tmp_path_factory.mktemp("gpg")

    def call(*args):
        return run("gpg", "--homedir", home, "--batch", "--passphrase", "", *args)

    for key in "current", "future":
        call("--quick-generate-key", key, "ed25519", "sign", "never")
    yield call
    run("gpgconf", "--homedir", home, "--kill", "gpg-agent")


class Checkout:
    """A copy of the script with its own cache, mirror and system libraries."""

    def __init__(self, root, gpg):
        self.root, self.gpg, self.mirror = root, gpg, root / "mirror"
        self.script = write(root / "tools/dev/deps", SCRIPT.read_bytes())
        self.env = {"PATH": os.environ["PATH"], "QUIPU_CACHE": root / "cache",
                    "PKG_CONFIG_LIBDIR": root / "system", "QUIPU_DEPS_SUITES": "stable unstable",
                    "QUIPU_DEPS_MIRROR": f"copy:{self.mirror}",
                    "QUIPU_DEPS_KEYRING": write(root / "keys.gpg", gpg("--export", "current"))}

    def tarball(self, library, version):
        text = CONFIGURE.format(name=library.removeprefix("lib"), version=version)
        write(self.root / "source/configure", text).chmod(0o755)
        path = write(self.mirror / f"pool/{library}_{version}.orig.tar.gz", b"")
        run("tar", "czf", path, "-C", self.root, "source")
        return path

    def keyring_package(self, distribution, package):
        """Publishes the future key, and returns the package's entry for the index."""
        tree, deb = self.root / package, self.mirror / f"{package}.deb"
        control = f"Package: {package}\nVersion: 1\nArchitecture: all\n"
        write(tree / "DEBIAN/control", control)
        write(tree / f"usr/share/keyrings/{distribution}-archive-keyring.gpg",
              self.gpg("--export", "future"))
        run("dpkg-deb", "--nocheck", "--build", tree, deb)
        return (f"{control}Filename: {deb.name}\nSize: {deb.stat().st_size}\n"
                f"SHA256: {sha256(deb)}\n\n")

    def publish(self, suite, library, version, key="current", packages=""):
        tarball = self.tarball(library, version.split(":")[-1].split("-")[0])
        dist = self.mirror / "dists" / suite
        arch = run("dpkg", "--print-architecture", text=True).strip()
        indexes = [write(dist / f"main/binary-{arch}/Packages", packages),
                   write(dist / "main/source/Sources",
                         f"Package: {library}\nBinary: {library}-dev\nVersion: {version}\n"
                         "Directory: pool\nChecksums-Sha256:\n"
                         + checksum_line(tarball, tarball.parent))]
        release = write(self.root / "Release",
                        f"Suite: {suite}\nComponents: main\nArchitectures: {arch}\n"
                        "Date: Mon, 01 Jan 2024 00:00:00 UTC\n"
                        "Valid-Until: Mon, 08 Jan 2024 00:00:00 UTC\nSHA256:\n"
                        + "".join(checksum_line(index, dist) for index in indexes))
        write(dist / "InRelease", self.gpg("-u", key, "-o", "-", "--clearsign", release))
        return tarball

    def install_system(self, library, version):
        system = self.root / "system"
        write(system / f"{library}.pc", f"libdir={system}\nincludedir={system}\n"
              f"Name: {library}\nDescription: test\nVersion: {version}\n")
        run("gcc", "-shared", "-fPIC", "-x", "c", "-", "-o", system / f"{library}.so", text=True,
            input=f'const char *version(void) {{ return "system {version}"; }}')
        return write(system / f"{library.removeprefix('lib')}.h",
                     "const char *version(void); /* system */\n")

    def provide(self, library, **env):
        """Returns the version that a linked program reports, or the script's error output."""
        done = subprocess.run(["bash", self.script, library], env=self.env | env,
                              capture_output=True, text=True)
        if done.returncode:
            return done.stderr
        run("gcc", "-Ibuild/deps/include", "-x", "c", "-", "-x", "none",
            f"build/deps/lib/{library}.a", cwd=self.root, text=True,
            input=f"#include <{library.removeprefix('lib')}.h>\n#include <stdio.h>\n"
            "int main(void) { puts(version()); }")
        return run(self.root / "a.out", text=True).strip()


@pytest.fixture
def checkout(tmp_path, gpg):
    return Checkout(tmp_path, gpg)


def test_a_source_above_the_minimum_is_built_and_cached(checkout):
    checkout.install_system("libsodium", "1.0.18")
    checkout.publish("stable", "libsodium", "1:1.0.22~rc1-30")
    checkout.publish("unstable", "libsodium", "1.0.100+dfsg-2+deb99u1")
    assert checkout.provide("libsodium") == "1.0.100+dfsg"
    shutil.rmtree(checkout.mirror)
    shutil.rmtree(checkout.root / "build")
    assert checkout.provide("libsodium") == "1.0.100+dfsg"


def test_a_missing_suite_is_skipped(checkout):
    checkout.publish("unstable", "libmicrohttpd", "1.0.9-1")
    assert checkout.provide("libmicrohttpd") == "1.0.9"


def test_a_new_signing_key_must_come_from_a_verified_suite(checkout):
    checkout.mirror.mkdir()
    keys = (checkout.keyring_package("debian", "debian-archive-keyring")
            + checkout.keyring_package("ubuntu", "ubuntu-keyring"))
    checkout.publish("unstable", "libsodium", "1.0.23-1", key="future", packages=keys)
    assert "no verified source" in checkout.provide("libsodium")
    checkout.publish("stable", "libsodium", "1.0.18-1", packages=keys)
    assert checkout.provide("libsodium") == "1.0.23"


def test_a_modified_download_is_rejected(checkout):
    published = checkout.publish("stable", "libsodium", "1.0.23-1")
    checkout.tarball("libsodium", "1.0.24").replace(published)
    assert "no verified source" in checkout.provide("libsodium", QUIPU_DEPS_SUITES="stable")


def test_a_system_library_is_used_unless_a_tarball_is_named(checkout):
    header = checkout.install_system("libsodium", "1.0.22")
    assert checkout.provide("libsodium") == "system 1.0.22"
    old, new = checkout.tarball("libsodium", "1.0.9"), checkout.tarball("libsodium", "1.1.0")
    assert "is 1.0.9, the minimum" in checkout.provide("libsodium", QUIPU_TARBALL_LIBSODIUM=old)
    assert checkout.provide("libsodium", QUIPU_TARBALL_LIBSODIUM=new) == "1.1.0"
    assert checkout.provide("libsodium") == "1.1.0"
    assert "system" in header.read_text()


def test_raft_stays_pinned(checkout):
    checkout.install_system("raft", "0.22.1")
    other = checkout.publish("stable", "raft", "0.22.1-1")
    write(checkout.mirror / "pool/main/r/raft" / other.name, other.read_bytes())
    assert "cannot fetch raft 0.22.1:" in checkout.provide("raft", QUIPU_DEPS_SUITES="stable")
    assert "raft is pinned" in checkout.provide("raft", QUIPU_TARBALL_RAFT=other)


def test_every_npm_package_is_pinned_by_hash():
    """`npm ci` verifies a hash only if the lock file has one."""
    manifests = subprocess.check_output(["git", "ls-files", "*/package.json"], cwd=ROOT, text=True)
    locks = [ROOT / name.replace("package.json", "package-lock.json") for name in manifests.split()]
    assert ROOT / "client/web/package-lock.json" in locks
    for lock in locks:
        packages = json.loads(lock.read_text())["packages"]
        assert not [name for name, package in packages.items() if name and
                    not package.get("inBundle") and "sha512-" not in package.get("integrity", "")]
