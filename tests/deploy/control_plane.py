"""A Kubernetes control plane: etcd, the API server and the controller manager.

There is no scheduler and no kubelet, so pods are admitted and stored but never run.
kube/kube_cluster.py adds those.
"""

import contextlib
import json
import secrets
import subprocess

from support.host.ports import free_port
from support.testenv import WAIT_S
from support.waiting import until

SERVER_PACKAGE, CLIENT_PACKAGE = "kubernetes-server=1.34", "kubernetes-client=1.34"
START_S = 120


class ControlPlane(contextlib.ExitStack):
    """Leaving the `with` block stops all processes."""

    def __init__(self, directory, conda_tool, address="127.0.0.1", server_options=()):
        super().__init__()
        self.dir, self.address, self.server_options = directory, address, server_options
        self.kubeconfig = directory / "kubeconfig"
        self.kubectl = conda_tool(CLIENT_PACKAGE, "kubectl")
        self.bin = conda_tool(SERVER_PACKAGE, "kube-apiserver").parent
        self.processes = {}

    def spawn(self, name, *args, **popen):
        with open(self.dir / f"{name}.log", "w") as log:
            process = self.processes[name] = subprocess.Popen(args, stdout=log, stderr=log, **popen)
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def start(self):
        etcd, port, token = f"http://127.0.0.1:{free_port()}", free_port(), secrets.token_hex()
        key, tokens = self.dir / "accounts.key", self.dir / "tokens.csv"
        subprocess.run(["openssl", "genrsa", "-out", key, "2048"], check=True, capture_output=True)
        tokens.write_text(f"{token},admin,1,system:masters\n")
        self.kubeconfig.touch(0o600)
        self.kubeconfig.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {
                "server": f"https://{self.address}:{port}",
                "certificate-authority": f"{self.dir}/certs/apiserver.crt"}}],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}))
        self.spawn("etcd", "etcd", f"--data-dir={self.dir}/etcd", f"--listen-client-urls={etcd}",
                   f"--advertise-client-urls={etcd}", "--unsafe-no-fsync",
                   f"--listen-peer-urls=http://127.0.0.1:{free_port()}")
        self.spawn("apiserver", self.bin / "kube-apiserver", f"--etcd-servers={etcd}",
                   f"--bind-address={self.address}", f"--advertise-address={self.address}",
                   *self.server_options,
                   f"--secure-port={port}", "--endpoint-reconciler-type=none",
                   f"--cert-dir={self.dir}/certs", f"--token-auth-file={tokens}",
                   "--authorization-mode=RBAC", "--service-account-issuer=https://localhost",
                   f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}")
        until(self.is_ready, "the API server", START_S)
        self.spawn("controllers", self.bin / "kube-controller-manager", "--secure-port=0",
                   f"--kubeconfig={self.kubeconfig}", "--leader-elect=false")
        return self

    def is_ready(self):
        for name, process in self.processes.items():
            assert process.poll() is None, (self.dir / f"{name}.log").read_text()
        return self.run("get", "--raw", "/readyz", check=False).returncode == 0

    def run(self, *args, check=True, timeout=2 * WAIT_S):
        result = subprocess.run([self.kubectl, f"--kubeconfig={self.kubeconfig}",
                                 f"--cache-dir={self.dir}/cache", *args],
                                capture_output=True, text=True, timeout=timeout)
        assert not check or result.returncode == 0, result.stderr
        return result

    def get(self, *args):
        return json.loads(self.run("get", "--output=json", *args).stdout)
