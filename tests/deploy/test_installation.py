"""Follows docs/operations/installation.md on a workstation and three hosts that have only SSH."""

import contextlib
import json
import re
import time

import pytest

from debian_host import Host, connect
from guide import blocks_of, commands_of
from support.testenv import ROOT
from support.waiting import until

COMMANDS_MAX = 10
NODES = [f"node{n}.example.org" for n in (1, 2, 3)]
ADDRESSES = {name: f"192.0.2.{n}" for n, name in enumerate(["workstation", *NODES], 1)}
CLUSTER_COMMANDS = commands_of("Install a three-node cluster")
BACKUP_GUIDE = ROOT / "docs/operations/backup.md"
SMOKE_TEST = (ROOT / "tools/deploy/smoke-test").read_text()

WORKER_CONF = """
[node]
cluster = prod
roles = gateway
keys = /etc/quipu/keys
[peers]
seeds = node2.example.org:9081
[tls]
ca = /etc/quipu/ca.crt
cert = /etc/quipu/worker-gateway.crt
key = /etc/quipu/worker-gateway.key
[gateway]
listen = 127.0.0.1:80
"""


def test_guide_needs_at_most_ten_simple_commands():
    commands = commands_of("Build the packages") + CLUSTER_COMMANDS
    assert len(commands) <= COMMANDS_MAX
    # Lists, pipelines, loops and substitutions would hide further commands.
    assert [command for command in commands if not re.fullmatch(r"[\w ./*-]+", command)] == []


@pytest.fixture(scope="module")
def hosts(host_image, packages):
    """The hosts by name, after the guide's commands have run."""
    with contextlib.ExitStack() as stack:
        by_name = {name: stack.enter_context(Host(host_image, name, ADDRESSES))
                   for name in ADDRESSES}
        connect({ADDRESSES[name]: host for name, host in by_name.items()})
        for host in by_name.values():
            host.wait_booted()
        workstation = by_name["workstation"]
        workstation.copy(*packages.values(), to="/home/admin")
        for command in CLUSTER_COMMANDS:
            if command == "quipuctl status":
                until(lambda: all(by_name[n].service("ActiveState") == "active" for n in NODES),
                      "the leaders have been elected")
            workstation.sh(command, "admin")
        yield by_name


def test_guide_creates_a_tls_cluster_that_survives_the_loss_of_a_node(hosts):
    operator = hosts["workstation"]
    profile = json.loads(operator.sh("cat people/alice/profile.json", "admin"))
    assert re.findall(r"wss://([\w.]+):8443", str(profile)) == NODES
    for name in NODES:
        assert hosts[name].service("UnitFileState") == "enabled"
        modes = hosts[name].sh("find /etc/quipu -name '*.key' -printf '%u %m\\n'")
        assert set(modes.splitlines()) == {"quipu 600"}
        assert hosts[name].sh("find /tmp /home /var/lib/quipu -name '*.key'") == ""

    hosts[NODES[0]].sh("systemctl stop quipud")
    operator.sh(f"GATEWAY_CA=prod/pki/bundle.crt bash -s wss://{NODES[1]}:8443", "admin",
                input=SMOKE_TEST)
    hosts[NODES[0]].sh("systemctl start quipud")


def test_install_host_refuses_to_replace_the_keys_of_another_cluster(hosts):
    node = hosts[NODES[0]]
    before = node.sh("grep -r '' /etc/quipu | sort"), node.service("MainPID")
    result = hosts["workstation"].sh(f"""
        XDG_CONFIG_HOME=$PWD/other-contexts quipuctl cluster init other {NODES[0]}
        quipu-install-host --ssh admin@{NODES[0]} other/{NODES[0]}""", "admin", check=False)
    assert result.returncode == 1 and "already has a different /etc/quipu/keys" in result.stderr
    assert (node.sh("grep -r '' /etc/quipu | sort"), node.service("MainPID")) == before


def test_install_host_can_prepare_a_host_without_starting_it(hosts):
    node, operator = hosts[NODES[0]], hosts["workstation"]
    node.sh("systemctl disable --now quipud; rm /etc/quipu/node.key")
    operator.sh(f"quipu-install-host --no-start prod/{NODES[0]}", "admin")
    node.sh("test -e /etc/quipu/node.key")
    assert (node.service("ActiveState"), node.service("UnitFileState")) == ("inactive", "disabled")
    operator.sh(f"quipu-install-host prod/{NODES[0]}", "admin")
    until(lambda: node.service("ActiveState") == "active", "the node is ready")


def test_unit_runs_a_worker_and_install_host_reports_a_failed_start(hosts):
    host = hosts["workstation"]
    host.sh(f"""mkdir worker; cat >worker/quipud.conf
                cp -r prod/{NODES[0]}/keys prod/secrets/worker-gateway.* worker/""",
            "admin", input=WORKER_CONF)
    result = host.sh("sudo quipu-install-host --local worker", "admin", check=False)
    assert result.returncode == 1 and "/etc/quipu/ca.crt" in result.stderr

    host.sh("cp prod/secrets/ca.crt worker/; sudo quipu-install-host --local worker", "admin")
    until(lambda: host.service("ActiveState") == "active", "the worker is ready")
    host.sh("bash -s ws://127.0.0.1:80", "admin", input=SMOKE_TEST)
    assert host.sh("ls -A /var/lib/quipu") == ""


def test_backup_guide_restores_its_continuous_backup(hosts):
    """The workstation is the backup host, and the last node is lost with its installation."""
    operator, nodes = hosts["workstation"], [hosts[name] for name in NODES]
    _, start_backup = blocks_of("Back up continuously", BACKUP_GUIDE)
    change_owner, restore, start_node = blocks_of("Restore a backup", BACKUP_GUIDE)
    verify = """quipuctl backup verify /var/lib/quipu-backup/live \\
                    --encryption-key /etc/quipu-backup/backup.key --json"""

    def wait_backed_up():
        now_ms = time.time() * 1000
        until(lambda: json.loads(operator.sh(verify, check=False).stdout or "{}")
              .get("complete_ms", 0) > now_ms, "a later restore point", 120)

    def wait_active():
        until(lambda: all(node.service("ActiveState") == "active" for node in nodes), "the nodes")

    operator.sh("""quipuctl ca issue admin backup --dir prod/pki
                   cp prod/pki/{admin-backup.crt,admin-backup.key,bundle.crt} .""", "admin")
    operator.sh(re.sub(r"10\.0\.0\.(\d)", r"node\1.example.org", start_backup), "admin")
    for name in NODES:
        operator.sh(f"""printf '[backup]\\nlocation = /var/lib/quipu-backup/live\\n' \\
                            >>prod/{name}/quipud.conf
                        quipu-install-host prod/{name}""", "admin")
        wait_active()
    operator.sh("quipuctl invite bob; quipu --home people/bob devices", "admin")
    wait_backed_up()

    operator.sh("systemctl stop quipu-backup")
    for node in nodes:
        node.sh("systemctl stop quipud")
    nodes[-1].sh("systemctl disable quipud; rm -rf /var/lib/quipu /etc/quipu; apt-get purge quipu")
    operator.sh(f"quipu-install-host --no-start prod/{NODES[-1]} quipu_*.deb", "admin")
    epoch, restore_ids = int(time.time()), set()
    for name in NODES:
        operator.sh(f"""sudo tar -c -C /var/lib/quipu-backup live -C /etc/quipu-backup backup.key |
                        ssh {name} 'sudo mkdir /backup && sudo tar -xo -C /backup'""", "admin")
        output = hosts[name].sh(f"EPOCH={epoch}\n{change_owner}{restore}", "admin")
        restore_ids.add(re.search(r"restore ID, (\w+)", output)[1])
    assert len(restore_ids) == 1
    for node in nodes:
        node.sh(start_node, "admin")
    wait_active()
    operator.sh("quipu --home people/bob devices", "admin")
    operator.sh("systemctl start quipu-backup")
    wait_backed_up()
