"""Starts the Compose file as the installation guide describes, on Podman's Docker API."""

import os

from debian_host import PODMAN, build_image, run
from guide import commands_of
from support.testenv import BUILD, ROOT, WAIT_S

COMPOSE_FILE = ROOT / "tools/deploy/compose/compose.yaml"

HAPROXY_IMAGE = """
FROM scratch
ADD debian.tar /
ENV PATH=/usr/sbin:/usr/bin:/sbin:/bin
RUN apt-get update && apt-get -y --no-install-recommends install haproxy
"""

# This Podman has its own containers and networks, and only reads the machine's images.
CONTAINERS_CONF = """
[containers]
default_ulimits = ["nofile=20000:20000", "nproc=4096:4096"]
[network]
network_backend = "netavark"
network_config_dir = "{dir}/networks"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
tmp_dir = "{dir}/tmp"
"""
STORAGE_CONF = """
[storage]
driver = "overlay"
graphroot = "{dir}/storage"
runroot = "{dir}/run"
[storage.options]
additionalimagestores = ["{images}"]
"""

# The commands run in private namespaces, so the published ports and the firewall rules do not
# touch the machine, and no process outlives the test.
SCRIPT = """
ip link set lo up
mount -t tmpfs tmpfs /run
eventually() {{
    local end=$((SECONDS + {wait_s}))
    until "$@"; do [ $SECONDS -lt $end ] || return 1; sleep 0.2; done
}}
docker() {{ shift; {compose} "$@"; }}
podman system service --time 0 "$DOCKER_HOST" &
eventually test -S podman.sock
trap '[ $? = 0 ] || docker compose logs --tail 8; docker compose down --timeout 0' EXIT

{guide}

GATEWAY_CA=compose/pki/bundle.crt {smoke_test} wss://localhost:8443
quipuctl invite bob --ca compose/pki/bundle.crt
quipuctl introduce alice bob
head -c 100000 /dev/urandom >attachment
eventually quipu --home people/alice --timeout 10 send --file attachment bob
docker compose up --detach --scale gateway=3
gateways() {{ [ "$(quipuctl --node 1 workers | grep -c gateway)" = 3 ]; }}
eventually gateways
for container in $(podman ps --quiet --filter ancestor="$QUIPU_IMAGE"); do
    eventually podman healthcheck run "$container"
    echo healthy
done
"""


def test_compose_cluster_delivers_messages_and_attachments(image, conda_tool, work_dir):
    images = run(*PODMAN, "info", "--format", "{{.Store.GraphRoot}}").strip()
    (work_dir / "containers.conf").write_text(CONTAINERS_CONF.format(dir=work_dir))
    (work_dir / "storage.conf").write_text(STORAGE_CONF.format(dir=work_dir, images=images))
    environment = {
        **os.environ, "PATH": f"{BUILD}:{os.environ['PATH']}", "HOME": str(work_dir),
        "XDG_CONFIG_HOME": str(work_dir), "COMPOSE_FILE": str(COMPOSE_FILE),
        "QUIPU_IMAGE": image, "HAPROXY_IMAGE": build_image(HAPROXY_IMAGE),
        "CONTAINERS_CONF": f"{work_dir}/containers.conf",
        "CONTAINERS_STORAGE_CONF": f"{work_dir}/storage.conf",
        "DOCKER_HOST": f"unix://{work_dir}/podman.sock"}
    guide = [f"eventually {command}" if command == "quipuctl status" else command
             for command in commands_of("Run a cluster with Compose")]
    script = SCRIPT.format(wait_s=2 * WAIT_S, guide="\n".join(guide),
                           compose=conda_tool("docker-compose=5"),
                           smoke_test=ROOT / "tools/deploy/smoke-test")
    output = run("unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc",
                 "bash", "-euc", script, cwd=work_dir, env=environment)
    assert output.splitlines().count("healthy") == 8
