"""Runs quipuctl as an operator on another machine would."""

import json
import os
import subprocess

from support.testenv import BUILD, WAIT_S


class Laptop:
    """Runs quipuctl with its own working directory and contexts."""

    def __init__(self, directory):
        self.dir = directory
        self.env = {**os.environ, "XDG_CONFIG_HOME": str(directory / "config")}

    def run(self, *args, status=0, **env):
        result = subprocess.run([BUILD / "quipuctl", *map(str, args)], cwd=self.dir, text=True,
                                env={**self.env, **env}, capture_output=True, timeout=WAIT_S)
        assert status is None or result.returncode == status, result
        return result

    def json(self, *args, status=0, **env):
        return json.loads(self.run("--json", *args, status=status, **env).stdout)

    def addresses(self, context):
        return self.json("context", "list")["contexts"][context]["addresses"]

    def states(self, *args, status=None):
        return {n["id"]: n["state"] for n in self.json("status", *args, status=status)["nodes"]}

    def findings(self):
        """Omits the findings that depend on the load and the disk of the test machine."""
        return [f for f in self.json("doctor", status=None)["findings"]
                if f["id"] not in ("fsync-slow", "disk", "uneven-leaders", "checkpoint-lag")
                and "media disk" not in f["detail"]]
