"""The OCI image: its user, its labels, its SBOM, and a single node without privileges."""

import json

from debian_host import LIMITS, PODMAN, run
from support.testenv import ROOT
from support.waiting import until

CONFINED = [*LIMITS, "--network=none", "--read-only", "--read-only-tmpfs=false", "--cap-drop=all",
            "--security-opt=no-new-privileges"]


def shell(image, script):
    return run(*PODMAN, "run", "--rm", *CONFINED, "--entrypoint=bash", image, "-c", script)


def test_single_node_delivers_a_message_on_a_read_only_root_without_capabilities(image):
    container = run(*PODMAN, "run", "--detach", *CONFINED, "--volume=/var/lib/quipu",
                    "--volume=/etc/quipu/keys", image).strip()
    try:
        until(lambda: "event=ready" in run(*PODMAN, "logs", container, check=False).stderr,
              "quipud is ready")
        assert run(*PODMAN, "exec", container, "id", "-u") == "65532\n"
        run(*PODMAN, "exec", "--interactive", container, "bash", "-s", "ws://127.0.0.1:8080",
            "--data", "/var/lib/quipu", input=(ROOT / "tools/deploy/smoke-test").read_text())
        run(*PODMAN, "stop", "--time=30", container)
        assert run(*PODMAN, "wait", container) == "0\n"
    finally:
        run(*PODMAN, "rm", "--force", "--volumes", "--time=0", container)


def test_labels_name_the_version_and_the_commit(image):
    labels = json.loads(run(*PODMAN, "image", "inspect", image))[0]["Labels"]
    version = labels["org.opencontainers.image.version"]
    assert shell(image, "quipud --version") == f"quipud {version}\n"
    run("git", "-C", ROOT, "cat-file", "-e", labels["org.opencontainers.image.revision"])


def test_image_has_no_setuid_program_and_no_key(image):
    assert shell(image, "find /usr /etc/quipu -type f '(' -perm /6000 -o -name '*.key' ')'") == ""


def test_sbom_and_notices_cover_debian_packages_static_libraries_and_the_web_app(image):
    components = json.loads(shell(image, "cat /usr/share/quipu/image-sbom.cdx.json"))["components"]
    debian = {c["name"] for c in components if c["purl"].startswith("pkg:deb/")}
    assert debian == set(shell(image, r"dpkg-query -W -f '${Package}\n'").split())

    embedded = {c["name"]: c["version"] for c in components if "licenses" in c}
    assert embedded["raft"] == "0.22.1"
    if (ROOT / "build/web").exists():
        npm = json.loads((ROOT / "client/web/package.json").read_text())["dependencies"]
        assert npm.items() <= embedded.items()
        assert {"sqlite3", "libsodium", "bearssl", "wasi-libc"} <= set(embedded)
    notices = shell(image, "cat /usr/share/quipu/third-party-notices")
    assert [name for name in embedded if f"==== {name} " not in notices] == []
