"""Private user, mount and network namespaces, in which tests imitate a container."""

import contextlib
import subprocess

import pytest

from support.testenv import WAIT_S


@contextlib.contextmanager
def namespace(script, *options):
    """Runs a shell script as root of new user and mount namespaces, and of those that the unshare
    `options` add. Yields the command prefix that runs a program there."""
    with subprocess.Popen(["unshare", "--user", "--map-root-user", "--mount", *options, "sh", "-ec",
                           f"echo started; {script}; echo ready; read end"],
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        if holder.stdout.readline() != b"started\n":
            pytest.skip("cannot create a user namespace")
        assert holder.stdout.readline() == b"ready\n", script
        yield ["nsenter", "--target", str(holder.pid), "--user", "--mount", *options,
               "--preserve-credentials"]
        holder.stdin.close()
        holder.wait(WAIT_S)


def read_only(path):
    """Returns the script that mounts `path` read-only."""
    return f"mount --rbind {path} {path}; mount -o remount,bind,ro {path}"


def own_hosts_file(directory, text):
    """Returns the script that makes DIRECTORY/hosts the only source of host names."""
    (directory / "hosts").write_text(text)
    (directory / "nsswitch.conf").write_text("hosts: files\n")
    return "; ".join(f"mount --bind {directory}/{name} /etc/{name}"
                     for name in ("hosts", "nsswitch.conf"))
