"""A Kubernetes cluster with a scheduler, DNS and three machines that run real kubelets.

The test's thread and the control plane share a new network namespace, whose bridge connects the
machines. Each machine is a process tree with its own namespaces and cgroups (see the script
`machine`), which the kernel removes when the test's process exits. Machine N is in the zone
`zone-N`, and its pods have the addresses 10.244.N.0/24.
"""

import json
import os
import subprocess
from pathlib import Path

from control_plane import START_S, ControlPlane
from pods import HOST, ip, pod_network
from support.waiting import until

MACHINES = (1, 2, 3)
SERVICES = "10.96.0.0/16"
SANDBOX_IMAGE = "localhost/sandbox:1"
DNS_CACHE_S = 30    # as in most clusters
KUBELET_SYSCTLS = ["vm.overcommit_memory", "vm.panic_on_oom", "kernel.panic",
                   "kernel.panic_on_oops", "kernel.keys.root_maxkeys", "kernel.keys.root_maxbytes"]


def machine_wide_settings():
    return {name: Path("/proc/sys", *name.split(".")).read_text() for name in KUBELET_SYSCTLS}


def own_cgroups():
    """Returns the directory of this process in each hierarchy of cgroup v1."""
    entries = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    return [Path("/sys/fs/cgroup", controllers.removeprefix("name=") + path)
            for _, controllers, path in entries if controllers]


def remove_cgroup(path):
    """Returns False while it still has processes."""
    try:
        for directory, _, _ in os.walk(path, topdown=False):
            os.rmdir(directory)
    except OSError:
        return False
    return True


def buildah(*args):
    return subprocess.check_output(["buildah", *args], text=True, timeout=4 * START_S).strip()


class KubeCluster(ControlPlane):
    """Leaving the `with` block stops everything."""

    def __init__(self, directory, conda_tool):
        super().__init__(directory, conda_tool, HOST, [
            f"--service-cluster-ip-range={SERVICES}",
            "--feature-gates=PodTopologyLabelsAdmission=true"])
        self.coredns = conda_tool("coredns=1.8")

    def start(self, image, name):
        """Starts the cluster, with the image with that ID on each machine under `name`."""
        archives = [self.dir / "image.tar", self.dir / "sandbox.tar"]
        buildah("push", "--quiet", image, f"docker-archive:{archives[0]}:{name}")
        self.build_sandbox_image(archives[1])
        self.enter_context(pod_network())
        super().start()
        self.spawn("scheduler", self.bin / "kube-scheduler", f"--kubeconfig={self.kubeconfig}",
                   "--secure-port=0", "--leader-elect=false")
        (self.dir / "Corefile").write_text(
            f". {{\n kubernetes cluster.local {{\n kubeconfig {self.kubeconfig} test\n"
            f" ttl {DNS_CACHE_S}\n }}\n cache {DNS_CACHE_S}\n}}\n")
        self.spawn("dns", self.coredns, "-conf", self.dir / "Corefile")
        subprocess.run(["sysctl", "-qw", "net.ipv4.ip_forward=1",
                        "net.ipv4.conf.all.send_redirects=0",
                        "net.ipv4.conf.pods.send_redirects=0"], check=True)
        for n in MACHINES:
            self.start_machine(n, archives)
        ip(f"route add {SERVICES} via {self.address_of(1)}")
        until(lambda: self.is_ready() and len(self.ready_machines()) == len(MACHINES),
              "the kubelets", 4 * START_S, 1)
        for n in MACHINES:
            self.run("label", "node", f"machine-{n}", f"topology.kubernetes.io/zone=zone-{n}")
        return self

    def build_sandbox_image(self, archive):
        """A pod's namespaces are held by a process that does nothing."""
        subprocess.run(["cc", "-static", "-xc", "-o", self.dir / "idle", "-"], check=True,
                       text=True, input="#include <unistd.h>\nint main(void) { return pause(); }")
        container = buildah("from", "scratch")
        buildah("copy", container, self.dir / "idle", "/idle")
        buildah("config", "--entrypoint", '["/idle"]', container)
        buildah("commit", "--quiet", "--rm", container, f"docker-archive:{archive}:{SANDBOX_IMAGE}")

    # ---- Machines ----

    @staticmethod
    def address_of(n):
        return f"{HOST}{n}"

    def ready_machines(self):
        return [node["metadata"]["name"] for node in self.get("nodes")["items"]
                if any(c["type"] == "Ready" and c["status"] == "True"
                       for c in node["status"]["conditions"])]

    def configure_machine(self, n, home):
        for directory in "cni", "sysctl":
            (home / directory).mkdir(parents=True)
        for name, value in machine_wide_settings().items():
            (home / "sysctl" / name).write_text(value)
        (home / "cni/pods.conflist").write_text(json.dumps({
            "cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": {
                "type": "host-local", "subnet": f"10.244.{n}.0/24",
                "routes": [{"dst": "0.0.0.0/0"}]}}]}))
        (home / "containerd.toml").write_text(
            'version = 2\n[plugins."io.containerd.grpc.v1.cri"]\n'
            f'sandbox_image = "{SANDBOX_IMAGE}"\nrestrict_oom_score_adj = true\n'
            f'cni = {{ bin_dir = "/usr/lib/cni", conf_dir = "{home}/cni" }}\n')
        (home / "kubelet.json").write_text(json.dumps({
            "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
            "enableServer": False, "authentication": {"webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"}, "clusterDomain": "cluster.local",
            "clusterDNS": [HOST], "resolvConf": "", "failSwapOn": False, "oomScoreAdj": 0,
            # Each machine offers two CPUs, whatever the real one has.
            "systemReserved": {"cpu": str(max(os.cpu_count() - 2, 0))},
            # A deleted image could not be pulled again.
            "imageGCHighThresholdPercent": 100, "evictionHard": {"nodefs.available": "1Gi"}}))

    def create_cgroups(self, n):
        """Returns the files through which a process enters them."""
        paths = [parent / f"quipu-kube-{os.getpid()}-{n}" for parent in own_cgroups()]
        for path in paths:
            path.mkdir()
            self.callback(until, lambda path=path: remove_cgroup(path), f"the removal of {path}")
            for name in "cpuset.cpus", "cpuset.mems":
                if (path / name).exists():
                    (path / name).write_text((path.parent / name).read_text())
        return [path / "cgroup.procs" for path in paths]

    def start_machine(self, n, archives):
        name, home = f"machine-{n}", self.dir / f"machine-{n}"
        self.configure_machine(n, home)
        enter = "".join(f"echo $$ >{procs}; " for procs in self.create_cgroups(n))
        process = self.spawn(
            name, "sh", "-ec", enter + 'exec "$@"', "sh", "setpriv", "--pdeathsig", "KILL",
            "unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "--net", "--uts",
            "--cgroup", Path(__file__).with_name("machine"), home, name, self.kubeconfig, *archives,
            stdin=subprocess.PIPE, env={"PATH": f"{self.bin}:{os.environ['PATH']}"})
        namespace = f"/proc/{process.pid}/ns/net"
        until(lambda: os.readlink(namespace) != os.readlink("/proc/thread-self/ns/net"),
              f"the network namespace of {name}")
        ip(f"link add {name} type veth peer name eth0 netns {process.pid}",
           f"link set {name} master pods up", f"route add 10.244.{n}.0/24 via {self.address_of(n)}")
        subprocess.run(["nsenter", f"--net={namespace}", "ip", "-batch", "-"], check=True,
                       input=f"link set lo up\naddress add {self.address_of(n)}/24 dev eth0\n"
                             f"link set eth0 up\nroute add default via {HOST}\n", text=True)
        process.stdin.write(b"\n")
        process.stdin.close()

    def destroy_machine(self, n):
        """Cuts the network first, so that no connection is closed in an orderly way."""
        ip(f"link set machine-{n} down")
        self.processes.pop(f"machine-{n}").kill()

    # ---- Storage ----

    def add_volume(self, name, mode, machines):
        """Adds a directory as a volume of the class `local`. Returns its path."""
        path = self.dir / "volumes" / name
        path.mkdir(parents=True)
        self.create("v1", "PersistentVolume", name, spec={
            "capacity": {"storage": "100Gi"}, "accessModes": [mode], "storageClassName": "local",
            "local": {"path": str(path)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{
                "key": "kubernetes.io/hostname", "operator": "In",
                "values": [f"machine-{n}" for n in machines]}]}]}}})
        return path

    def create(self, version, kind, name, **fields):
        path = self.dir / f"{name}.json"
        path.write_text(json.dumps({"apiVersion": version, "kind": kind,
                                    "metadata": {"name": name}, **fields}))
        self.run("create", "--filename", path)
