"""Minimal Debian hosts for the tests of the packages: containers that boot systemd.

A host has no route to the outside. Its apt cache holds the packages' dependencies, which are not
installed, so that `apt install ./quipu.deb` must resolve them as on a new machine.
"""

import subprocess
import tempfile
from pathlib import Path

from support.testenv import ROOT, WAIT_S
from support.waiting import until

# crun does not support the hybrid cgroup layout, and a build machine may lack systemd.
PODMAN = ["podman", "--runtime", "runc", "--cgroup-manager", "cgroupfs", "--events-backend", "file"]
LIMITS = ["--ulimit", "nofile=20000:20000", "--ulimit", "nproc=4096:4096"]
COMMAND_TIMEOUT_S = 300

HOST_IMAGE = """
FROM scratch
ADD debian.tar /
ENV PATH=/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive
RUN echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/fast && \\
    echo 'APT { Get::Assume-Yes true; Install-Recommends false; };' >/etc/apt/apt.conf.d/test && \\
    apt-get update && apt-get install systemd dbus openssh-server sudo && apt-get clean
# The operator is `admin`, who can log in to every host and use sudo.
RUN useradd -m -s /bin/bash admin && echo 'admin ALL=NOPASSWD: ALL' >/etc/sudoers.d/admin && \\
    su admin -c 'ssh-keygen -q -t ed25519 -N "" -f ~/.ssh/id_ed25519 && cd ~/.ssh && \\
        cp id_ed25519.pub authorized_keys && echo StrictHostKeyChecking accept-new >config'
ARG DEPENDS
RUN apt-get satisfy --download-only "$DEPENDS"
CMD ["/lib/systemd/systemd"]
"""


def run(*args, check=True, **options):
    """Runs a command, and returns its standard output, or the whole result if `check` is false."""
    result = subprocess.run([str(arg) for arg in args], capture_output=True, text=True,
                            timeout=COMMAND_TIMEOUT_S, **options)
    if not check:
        return result
    assert result.returncode == 0, f"{args} failed:\n{result.stdout}{result.stderr}"
    return result.stdout


def build_image(containerfile, **arguments):
    """Builds an image whose context has debian.tar, a minimal Debian root. Returns its ID."""
    run("make", "-s", "-C", ROOT, "build/deploy/debian.tar")
    with tempfile.TemporaryDirectory(dir=ROOT / "build/deploy") as directory:
        context = Path(directory)
        (context / "debian.tar").hardlink_to(ROOT / "build/deploy/debian.tar")
        (context / "Containerfile").write_text(containerfile)
        run("buildah", "bud", "--isolation", "chroot", "--layers", "--iidfile", context / "id",
            *(f"--build-arg={name}={value}" for name, value in arguments.items()), context)
        return (context / "id").read_text().strip().removeprefix("sha256:")


def build_host_image(packages):
    depends = [run("dpkg-deb", "--field", path, "Depends").strip() for path in packages]
    return build_image(HOST_IMAGE, DEPENDS=", ".join(depends))


class Host:
    """A booted host within a `with` block. `names` maps host names to addresses."""

    def __init__(self, image, name="host", names=None):
        # systemd needs CAP_SYS_ADMIN to build the sandbox of a service. Without a seccomp filter
        # on the container, only the service's own filter applies.
        self.id = run(*PODMAN, "run", "--detach", *LIMITS, "--systemd=always", "--network=none",
                      "--hostname", name, "--cap-add=SYS_ADMIN,SYS_PTRACE",
                      "--security-opt=seccomp=unconfined", "--security-opt=apparmor=unconfined",
                      *(f"--add-host={n}:{address}" for n, address in (names or {}).items()),
                      image).strip()
        self.pid = run(*PODMAN, "inspect", "--format", "{{.State.Pid}}", self.id).strip()

    def __enter__(self):
        return self

    def __exit__(self, failure, *details):
        if failure:
            print(self.sh("journalctl -u quipud | grep -v shard_state | tail", check=False).stdout)
        run(*PODMAN, "rm", "--force", "--time=0", self.id)

    def wait_booted(self):
        until(lambda: self.sh("systemctl is-active ssh multi-user.target", check=False).stdout
              .split() == ["active"] * 2, "systemd has booted", WAIT_S)

    def sh(self, script, user="root", **options):
        """Runs a shell script in the user's home directory."""
        return run(*PODMAN, "exec", "--interactive", "--user", user, self.id,
                   "bash", "-euo", "pipefail", "-c", f"cd; {script}",
                   **{"input": "", **options})

    def service(self, name):
        """Returns a property of quipud.service."""
        return self.sh(f"systemctl show --value --property {name} quipud").strip()

    def copy(self, *paths, to="/root"):
        for path in paths:
            run(*PODMAN, "cp", path, f"{self.id}:{to}/")

    def ip(self, *commands):
        run("nsenter", "--net", "--target", self.pid, "ip", "-batch", "-",
            input="\n".join(commands))


def connect(hosts_by_address):
    """Joins the hosts in a /24 network. Its bridge is in the namespace of the first host."""
    (address, first), *others = hosts_by_address.items()
    first.ip("link add eth0 up type bridge", f"address add {address}/24 dev eth0")
    for i, (address, host) in enumerate(others):
        first.ip(f"link add port{i} up master eth0 type veth peer name eth0 netns {host.pid}")
        host.ip(f"address add {address}/24 dev eth0", "link set eth0 up")
