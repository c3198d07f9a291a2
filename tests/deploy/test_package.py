"""The Debian packages and the systemd unit, on a minimal Debian host that boots systemd."""

import json
import os
import re

import pytest
from PIL import Image

from debian_host import Host, run
from support.testenv import BUILD, ROOT, WAIT_S
from support.waiting import until

UNITS = sorted((ROOT / "tools/deploy/systemd").glob("*.service"))
CTL = "quipuctl --data /var/lib/quipu"
EXPOSURE_MAX = 15   # tenths of the score of `systemd-analyze security`, where 100 is unconfined


def test_lintian_reports_no_errors_or_warnings(packages):
    run("lintian", "--allow-root", "--fail-on", "error,warning", *packages.values())


@pytest.mark.parametrize("unit", UNITS, ids=lambda path: path.stem)
def test_systemd_analyze_rates_the_unit_as_confined(unit):
    run("systemd-analyze", "security", "--offline=true", f"--threshold={EXPOSURE_MAX}", unit)


@pytest.fixture(scope="module")
def host(host_image, packages):
    """A host on which the packages have been installed, and the service has been started."""
    with Host(host_image) as instance:
        instance.wait_booted()
        instance.copy(*(path for name, path in packages.items() if name != "quipu-video"))
        instance.sh("apt install ./*.deb")
        # A start would bind the data directory to a cluster that the operator has not chosen.
        assert instance.sh("ls -A /var/lib/quipu") == ""
        assert instance.service("UnitFileState") == "disabled"
        instance.sh(f"""systemctl enable --now quipud
                        {CTL} invite alice; {CTL} invite bob; {CTL} introduce alice bob""")
        yield instance


def http(host, *curl_arguments, **options):
    return run("nsenter", "--net", "--target", host.pid, "curl", "--silent", "--show-error",
               "--fail-with-body", "--noproxy", "*", *curl_arguments, **options)


def test_systemd_accepts_the_installed_unit(host):
    result = host.sh("systemd-analyze verify --recursive-errors=no --man=no quipud.service 2>&1")
    assert result == ""


def test_backup_service_runs_confined_and_is_restarted(host):
    def property_of(name):
        return host.sh(f"systemctl show --value --property {name} quipu-backup").strip()

    verify = "quipuctl backup verify /var/lib/quipu-backup/live"
    host.sh("""mkdir /etc/quipu-backup
               echo LOCATION=/var/lib/quipu-backup/live >/etc/quipu-backup/environment
               echo OPTIONS=--data /var/lib/quipu --interval 1s >>/etc/quipu-backup/environment
               systemctl start quipu-backup""")
    try:
        until(lambda: host.sh(verify, check=False).returncode == 0, "the first backup")
        host.sh(f"kill -KILL {property_of('MainPID')}")
        stopped_at = host.sh(verify)
        until(lambda: host.sh(verify) != stopped_at, "a later restore point", 3 * WAIT_S)
        assert property_of("NRestarts") == "1"
    finally:
        # The nodes remember the backup, and doctor would report it.
        host.sh("systemctl stop quipu-backup; systemctl restart quipud")


def test_server_runs_confined_with_its_keys_outside_the_data_directory(host):
    pid = host.service("MainPID")
    status = dict(re.findall(r"(\w+):\s+(\w+)", host.sh(f"cat /proc/{pid}/status")))
    assert (status["NoNewPrivs"], status["Seccomp"]) == ("1", "2")
    assert status["Uid"] == host.sh("id -u quipu").strip()
    assert "Read-only" in host.sh(f"touch /proc/{pid}/root/etc/quipu/x", check=False).stderr
    assert host.sh("find /var/lib/quipu -name '*.key'") == ""
    assert host.sh("stat -c '%U %a' /etc/quipu/keys/token.key") == "quipu 600\n"
    host.sh(f"systemctl reload quipud; {CTL} doctor")
    assert host.service("MainPID") == pid


def test_server_feeds_the_watchdog(host):
    override = "/run/systemd/system/quipud.service.d"
    host.sh(f"mkdir {override}; cat >{override}/test.conf; systemctl daemon-reload; "
            "systemctl restart quipud", input="[Service]\nWatchdogSec=6\n")
    pid, started = host.service("MainPID"), int(host.service("ActiveEnterTimestampMonotonic"))
    until(lambda: int(host.service("WatchdogTimestampMonotonic")) > started + 1e6, "a keepalive")
    assert host.service("MainPID") == pid
    host.sh(f"rm -r {override}; systemctl daemon-reload; systemctl restart quipud")


def test_server_serves_the_web_app(host):
    if not (ROOT / "build/web").exists():
        pytest.skip("the web app has not been built")
    assert http(host, "http://127.0.0.1:8080/") == (ROOT / "build/web/index.html").read_text()


def test_image_converter_can_enter_its_sandbox_inside_the_service(host, packages, work_dir):
    if "quipu-image" not in packages:
        pytest.skip("quipu-image has not been built")
    Image.new("RGB", (2048, 1024), "teal").save(work_dir / "photo.jpg")
    token = host.sh("quipu --home people/alice token").strip()
    picture = json.loads(http(host, "-H", f"Authorization: Bearer {token}",
                              "-H", "Content-Type: image/jpeg", "--data-binary",
                              f"@{work_dir}/photo.jpg", "http://127.0.0.1:8080/v1/pictures"))
    assert (picture["width"], picture["height"]) == (1024, 512)


def test_every_program_has_a_man_page(host):
    files = host.sh("dpkg --listfiles quipu").split()
    programs = [path.removeprefix("/usr/bin/") for path in files if path.startswith("/usr/bin/")]
    assert {"quipu", "quipud", "quipuctl"} <= set(programs)
    assert [name for name in programs if f"/usr/share/man/man1/{name}.1.gz" not in files] == []


def test_messages_and_keys_survive_upgrade_removal_and_purge(host, work_dir):
    run(ROOT / "tools/deploy/debian/build", work_dir, "99.0", "quipud", "quipuctl", "quipu",
        env={**os.environ, "B": str(BUILD)})
    host.sh("mkdir new; echo '; a local change' >>/etc/quipu/quipud.conf")
    host.copy(*work_dir.glob("*.deb"), to="/root/new")
    keys = host.sh("sha256sum /etc/quipu/keys/*")
    host.sh("quipu --home people/alice send bob 'before the upgrade'")

    old_pid = host.service("MainPID")
    host.sh("apt install ./new/*.deb")
    assert host.service("ActiveState") == "active" and host.service("MainPID") != old_pid
    assert "a local change" in host.sh("cat /etc/quipu/quipud.conf")
    host.sh("quipu --home people/alice send bob 'after the upgrade'")

    host.sh("apt remove quipu")
    assert host.service("MainPID") == "0"
    host.sh("test -e /etc/quipu/quipud.conf; test ! -e /usr/bin/quipud")
    assert "Keeping /var/lib/quipu" in host.sh("apt purge quipu")
    host.sh("test ! -e /etc/quipu/quipud.conf")
    assert host.sh("find /etc/systemd -name quipud.service") == ""
    assert "event=stopped" in host.sh("journalctl -u quipud --grep event= --lines 1")

    # Bob has been offline all along, so only the server can have kept the messages.
    host.sh("apt install ./new/*.deb; systemctl start quipud")
    history = host.sh("quipu --home people/bob history alice --sync")
    assert re.findall(r"(\w+) the upgrade", history) == ["before", "after"]
    assert host.sh("sha256sum /etc/quipu/keys/*") == keys
