"""Network and disk setup: each node gets a network namespace, connected to a bridge by a veth
pair, and a loop-mounted ext4 file system.

tools/dev/suites/torture runs the harness in private mount, network and PID namespaces. Nothing
created here is visible outside them, and the kernel removes it all when the harness exits.
"""

import fcntl
import os
import shutil
import struct
import subprocess
from pathlib import Path

NET = "10.9.0"
SHUTDOWN, NO_FLUSH = 0x8004587D, 2      # the FS_IOC_SHUTDOWN ioctl; discards unsynced data


def run(*args, **kwargs):
    result = subprocess.run(args, timeout=120, capture_output=True, text=True, **kwargs)
    if result.returncode:
        raise RuntimeError(f"{' '.join(args)}: {result.stderr.strip()}")
    return result.stdout


def address(n):
    return f"{NET}.{n}"


def peer_host(n, suffix=1):
    """Returns an address of node n for its peers. Unlike its address for clients, it can change."""
    return f"10.9.{n}.{suffix}"


HARNESS = address(254)
CLIENTS = [address(n) for n in range(100, 250)]     # nodes use the addresses below 100
CLIENT_RANGE = f"{address(100)}-{HARNESS}"


def client(i):
    """Returns the address of the ith client. Clients use different addresses because the
    gateways limit connections per address."""
    return CLIENTS[i % len(CLIENTS)]


def bridge():
    """Creates the bridge, with the addresses of the harness and of the clients."""
    # Named network namespaces are mounts under /run/netns. Keep them apart from the host's.
    Path("/run/netns").mkdir(parents=True, exist_ok=True)
    run("mount", "-t", "tmpfs", "none", "/run/netns")
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "br0", "type", "bridge")
    run("ip", "link", "set", "br0", "up")
    for addr in (HARNESS, *CLIENTS):
        run("ip", "addr", "add", f"{addr}/24", "dev", "br0")


class NetNamespace:
    """The network namespace of node n."""

    def __init__(self, n):
        self.n = n
        self.name = f"q{n}"
        self.address = address(n)
        self.peer_host = peer_host(n)
        self.peer_range = f"{peer_host(n, 0)}/24"
        run("ip", "netns", "add", self.name)
        run("ip", "link", "add", f"p{n}", "type", "veth", "peer", "name", "v0",
            "netns", self.name)
        run("ip", "link", "set", f"p{n}", "master", "br0", "up")
        self._ip("addr", "add", f"{self.address}/24", "dev", "v0")
        self._ip("addr", "add", f"{self.peer_host}/16", "dev", "v0")
        self._ip("link", "set", "v0", "up")
        self._ip("link", "set", "lo", "up")

    def _ip(self, *args):
        run("ip", "-n", self.name, *args)

    def change_peer_host(self):
        """Packets to the old address get no response, not even a reset."""
        self._ip("addr", "del", f"{self.peer_host}/16", "dev", "v0")
        self.peer_host = peer_host(self.n, int(self.peer_host.split(".")[3]) % 250 + 1)
        self._ip("addr", "add", f"{self.peer_host}/16", "dev", "v0")

    @property
    def command_prefix(self):
        """The command prefix that runs a program in this namespace."""
        return ["nsenter", f"--net=/run/netns/{self.name}"]

    def rules(self, incoming, outgoing):
        """Replaces the nftables rules for incoming and outgoing packets."""
        text = "flush ruleset\n"
        for hook, lines in (("input", incoming), ("output", outgoing)):
            if lines:
                text += (f"table inet quipu_{hook} {{\nchain quipu {{\n"
                         f"type filter hook {hook} priority 0;\n"
                         + "".join(f"{line}\n" for line in lines) + "}\n}\n")
        run(*self.command_prefix, "nft", "-f", "-", input=text)

    def rate(self, kbit):
        """Limits the outgoing bandwidth, or removes the limit if `kbit` is None."""
        if kbit is None:
            run("tc", "-n", self.name, "qdisc", "del", "dev", "v0", "root")
        else:
            run("tc", "-n", self.name, "qdisc", "add", "dev", "v0", "root", "tbf",
                "rate", f"{kbit}kbit", "burst", "16kb", "latency", "200ms")


class Disk:
    """An ext4 file system in an image file, mounted at `path`."""

    def __init__(self, directory, name, mib):
        self.image = Path(directory) / f"{name}.img"
        self.path = Path(directory) / name
        self.mib = mib
        self.mounted = False
        self.path.mkdir()
        self.format()

    def format(self):
        assert not self.mounted
        self.image.unlink(missing_ok=True)
        with open(self.image, "wb") as f:
            f.truncate(self.mib << 20)
        run("mkfs.ext4", "-q", "-m", "0", "-E", "lazy_itable_init=0", str(self.image))
        self.mount()

    def mount(self):
        run("mount", "-o", "loop,errors=remount-ro", str(self.image), str(self.path))
        self.mounted = True

    def unmount(self):
        run("umount", str(self.path))
        self.mounted = False

    def cut(self):
        """Simulates a power cut: unsynced data is lost, and further writes fail. An fsync that
        is in progress may lose its data and still return success, so no process may survive one."""
        fd = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.ioctl(fd, SHUTDOWN, struct.pack("I", NO_FLUSH))
        finally:
            os.close(fd)

    def free(self):
        s = os.statvfs(self.path)
        return s.f_bavail * s.f_frsize


def missing(shim):
    """Returns the first prerequisite that this machine lacks, or None."""
    if os.geteuid() != 0:
        return "root"
    for tool in ("ip", "nsenter", "unshare", "mkfs.ext4", "mount"):
        if not shutil.which(tool):
            return tool
    if not Path("/sys/fs/ext4").exists() and not _has_filesystem("ext4"):
        return "ext4"
    if not Path(shim).exists():
        return f"{shim} (make)"
    return None


def _has_filesystem(name):
    return name in Path("/proc/filesystems").read_text().split()
