"""Runs the pods of rendered manifests with podman, in place of a kubelet and the cluster's DNS.

Each pod has its own network namespace, and a new address whenever it starts. A bridge in another
new namespace connects the pods to the test. Arguments, environment, user, capabilities, memory
limit and volumes come from the manifests. Volumes have the layout, owners and modes that a kubelet
gives them.
"""

import contextlib
import ctypes
import itertools
import os
import re
import shutil
import signal
import subprocess
import time

from chart import NAMESPACE
from support.api.http_client import call_raw
from support.server import Process
from support.testenv import WAIT_S
from support.waiting import until

HOST = "10.244.0.1"     # the test and the DNS server, as seen from the pods
DOMAIN = f"{NAMESPACE}.svc.cluster.local"
PODMAN = ["podman", "--runtime=runc", "--cgroup-manager=cgroupfs", "--events-backend=file"]
CLONE_NEWNET = 0x40000000
START_S = 3 * WAIT_S


def ip(*commands, namespace=None):
    subprocess.run(["ip", *(["-netns", namespace] if namespace else []), "-batch", "-"],
                   input="\n".join(commands), text=True, check=True)


@contextlib.contextmanager
def pod_network():
    """Moves this thread, and the threads and processes that it starts, to a new namespace."""
    libc = ctypes.CDLL(None, use_errno=True)
    with open("/proc/thread-self/ns/net") as original:
        assert libc.unshare(CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())
        try:
            ip("link set lo up", "link add pods address 02:00:00:00:00:01 type bridge",
               f"address add {HOST}/24 dev pods", "link set pods up")
            yield
        finally:
            assert libc.setns(original.fileno(), CLONE_NEWNET) == 0


def apply_fs_group(volume, group, writable):
    """Changes the ownership of a volume as a kubelet does for securityContext.fsGroup."""
    for path in volume, *volume.rglob("*"):
        if not path.is_symlink():
            os.chown(path, -1, group)
            path.chmod(path.stat().st_mode | (0o660 if writable else 0o440) |
                       (0o2110 if path.is_dir() else 0))


def write_projection(volume, files, mode):
    """Writes {name: bytes} into a hidden directory, behind the symbolic link ..data."""
    version = time.strftime("..%Y_%m_%d_%H_%M_%S")
    (volume / version).mkdir(0o755, parents=True)
    volume.chmod(0o1777)
    (volume / "..data").symlink_to(version)
    for name, content in files.items():
        (volume / version / name).write_bytes(content)
        (volume / version / name).chmod(mode)
        (volume / name).symlink_to(f"..data/{name}")


class Pod:
    def __init__(self, name, template, number):
        self.name, self.spec = name, template["spec"]
        self.labels = dict(template["metadata"]["labels"])
        (self.container,) = self.spec["containers"]
        self.id = f"quipu-{os.getpid()}-{number}"   # of the container and its network namespace
        self.link = f"pod{number}"
        self.ip = HOST.rsplit(".", 1)[0] + f".{number}"
        self.mounts = {}    # path in the container -> path on the host
        self.process = None
        self.ready = False

    def environment(self):
        def value(variable):
            if "value" in variable:
                return variable["value"]
            path = variable["valueFrom"]["fieldRef"]["fieldPath"]
            return self.labels.get(re.fullmatch(r"metadata\.labels\['(.*)'\]", path)[1], "")

        assert self.spec["enableServiceLinks"] is False
        return {variable["name"]: value(variable) for variable in self.container.get("env", [])}

    def podman_arguments(self, image):
        pod, container = self.spec["securityContext"], self.container["securityContext"]
        environment = self.environment()
        return [
            "run", "--rm", f"--name={self.id}", f"--hostname={self.name}", "--pull=never",
            f"--network=ns:/run/netns/{self.id}", "--no-hosts", "--http-proxy=false",
            "--ulimit=nofile=20000:20000", "--ulimit=nproc=4096:4096",
            f"--memory={self.container['resources']['limits']['memory'].removesuffix('i')}",
            f"--user={pod['runAsUser']}:{pod['runAsGroup']}", f"--group-add={pod['fsGroup']}",
            f"--read-only={container['readOnlyRootFilesystem']}", "--read-only-tmpfs=false",
            f"--security-opt=no-new-privileges={not container['allowPrivilegeEscalation']}",
            *[f"--entrypoint={program}" for program in self.container.get("command", [])],
            *[f"--cap-drop={name}" for name in container["capabilities"]["drop"]],
            *[f"--env={name}={value}" for name, value in environment.items()],
            *[f"--volume={self.mounts[m['mountPath']]}:{m['mountPath']}" +
              ":ro" * m.get("readOnly", False) for m in self.container["volumeMounts"]],
            f"--volume={self.mounts['/etc/resolv.conf']}:/etc/resolv.conf:ro", image,
            *[re.sub(r"\$\((\w+)\)", lambda m: environment[m[1]], argument)
              for argument in self.container["args"]]]

    def probe(self, kind):
        assert self.process.process.poll() is None, f"{self.name} exited:\n{self.process.log}"
        get = self.container[kind]["httpGet"]
        (port,) = [p["containerPort"] for p in self.container["ports"] if p["name"] == get["port"]]
        try:
            return call_raw(f"{self.ip}:{port}", "GET", get["path"]).status == 200
        except ConnectionError:
            return False

    def exec(self, *command):
        """Runs a command in the container, like `kubectl exec`, and returns its output."""
        return subprocess.check_output([*PODMAN, "exec", self.id, *command], text=True,
                                       timeout=START_S)


class Kubelet(contextlib.ExitStack):
    """Leaving the `with` block removes all pods and the network.

    `secrets` maps the name of each Secret to a directory with its files. Changes to it and to
    `manifests` apply to the pods that start afterwards.
    """

    def __init__(self, directory, image, manifests, secrets):
        super().__init__()
        self.dir, self.image, self.manifests, self.secrets = directory, image, manifests, secrets
        self.pods = {}
        self.numbers = itertools.count(2)

    def start_network(self):
        self.enter_context(pod_network())
        (self.dir / "hosts").touch()
        (self.dir / "resolv.conf").write_text(
            f"search {DOMAIN} svc.cluster.local cluster.local\nnameserver {HOST}\n"
            "options ndots:5\n")
        self.dns = Process([
            "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--local=/#/",
            f"--addn-hosts={self.dir}/hosts", f"--listen-address={HOST}", "--bind-interfaces"],
            program="dnsmasq")
        self.callback(self.dns.kill)
        self.dns.wait_line("read .*hosts")

    def publish(self):
        """Updates the DNS records of the headless Services."""
        records = []
        for (kind, name), manifest in self.manifests.items():
            spec = manifest.get("spec")
            if kind != "Service" or spec.get("clusterIP") != "None":
                continue
            for pod in self.pods.values():
                if spec["selector"].items() <= pod.labels.items() and (
                        pod.ready or spec.get("publishNotReadyAddresses")):
                    records.append(f"{pod.ip} {name}.{DOMAIN}\n")
                    if pod.spec.get("subdomain") == name:
                        records.append(f"{pod.ip} {pod.name}.{name}.{DOMAIN}\n")
        (self.dir / "hosts.new").write_text("".join(records))
        (self.dir / "hosts.new").replace(self.dir / "hosts")
        self.dns.process.send_signal(signal.SIGHUP)

    # ---- Volumes ----

    def secret_files(self, source):
        directory = self.secrets[source["name"]]
        items = source.get("items") or [{"key": f.name, "path": f.name}
                                        for f in directory.iterdir()]
        return {item["path"]: (directory / item["key"]).read_bytes() for item in items
                if not source.get("optional") or (directory / item["key"]).exists()}

    def prepare_volume(self, pod, volume):
        group, path = pod.spec["securityContext"]["fsGroup"], self.dir / pod.id / volume["name"]
        if "persistentVolumeClaim" in volume:
            path = self.dir / volume["persistentVolumeClaim"]["claimName"]
            if not path.exists():   # a new file system
                (path / "lost+found").mkdir(0o700, parents=True)
                apply_fs_group(path, group, writable=True)
            assert pod.spec["securityContext"]["fsGroupChangePolicy"] == "OnRootMismatch"
            return path
        if "configMap" in volume:
            data = self.manifests["ConfigMap", volume["configMap"]["name"]]["data"]
            write_projection(path, {name: text.encode() for name, text in data.items()}, 0o644)
        else:
            files = {name: content for source in volume["projected"]["sources"]
                     for name, content in self.secret_files(source["secret"]).items()}
            write_projection(path, files, volume["projected"]["defaultMode"])
        apply_fs_group(path, group, writable=False)
        return path

    # ---- Pods ----

    def start(self, workload, ordinal=None):
        """Starts a pod of a Deployment, or the pod of a StatefulSet that has `ordinal`."""
        spec, number = workload["spec"], next(self.numbers)
        pod = Pod(f"{workload['metadata']['name']}-{ordinal or number}", spec["template"], number)
        if ordinal:
            pod.labels["apps.kubernetes.io/pod-index"] = str(ordinal)
            claims = [claim["metadata"]["name"] for claim in spec["volumeClaimTemplates"]]
            pod.spec = {**pod.spec, "subdomain": spec["serviceName"], "volumes": [
                *pod.spec["volumes"],
                *[{"name": c, "persistentVolumeClaim": {"claimName": f"{c}-{pod.name}"}}
                  for c in claims]]}
        volumes = {v["name"]: self.prepare_volume(pod, v) for v in pod.spec["volumes"]}
        pod.mounts = {m["mountPath"]: volumes[m["name"]] for m in pod.container["volumeMounts"]}
        pod.mounts["/etc/resolv.conf"] = self.dir / "resolv.conf"
        ip(f"netns add {pod.id}")
        self.callback(self.remove, pod)
        ip(f"link add {pod.link} type veth peer name eth0 netns {pod.id}",
           f"link set {pod.link} master pods up")
        ip("link set lo up", f"address add {pod.ip}/24 dev eth0", "link set eth0 up",
           namespace=pod.id)
        pod.process = Process([*PODMAN[1:], *pod.podman_arguments(self.image)], program=PODMAN[0])
        self.pods[pod.name] = pod
        self.publish()
        return pod

    def wait_ready(self, *pods):
        for pod in pods:
            for kind in "startupProbe", "readinessProbe", "livenessProbe":
                until(lambda: pod.probe(kind), f"the {kind} of {pod.name}", START_S)
            pod.ready = True
        self.publish()

    def delete(self, *pods):
        """Terminates pods, each of which must exit cleanly within its grace period. As in
        Kubernetes, the signal does not wait for load balancers to notice the change in DNS."""
        for pod in pods:
            pod.process.process.send_signal(signal.SIGTERM)
            pod.ready = False
        self.publish()
        for pod in pods:
            assert pod.process.end(pod.spec["terminationGracePeriodSeconds"]) == 0, pod.process.log
            del self.pods[pod.name]
            self.remove(pod)
        self.publish()

    def remove(self, pod):
        if not os.path.exists(f"/run/netns/{pod.id}"):
            return
        if pod.process:
            subprocess.run([*PODMAN, "rm", "--force", "--ignore", "--time=0", pod.id],
                           stdout=subprocess.DEVNULL, timeout=START_S)
            pod.process.kill()
            (self.dir / f"{pod.name}.{pod.link}.log").write_text(pod.process.log)
        ip(f"netns delete {pod.id}")
        shutil.rmtree(self.dir / pod.id)
