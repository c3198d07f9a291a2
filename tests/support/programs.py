"""Runs the programs of the build under test to completion, and checks their exit status."""

import json
import subprocess

from support.testenv import BUILD, WAIT_S

QUIPU = BUILD / "quipu"
CTL = BUILD / "quipuctl"


def run(args, stdin=None, want=0, timeout=WAIT_S * 2):
    """Runs a program, checks that its exit status is `want`, and returns the result."""
    result = subprocess.run([str(a) for a in args], input=stdin, text=True,
                            capture_output=True, timeout=timeout)
    assert result.returncode == want, (args, result.returncode, result.stdout[-800:], result.stderr)
    return result


def json_lines(text):
    return [json.loads(line) for line in text.splitlines()]


def ctl(node, *args, want=0):
    return run([CTL, "--data", node.data, *args], want=want)


def run_program(program, *args, status=0):
    p = subprocess.run([BUILD / program, *map(str, args)], capture_output=True, text=True,
                       timeout=4 * WAIT_S)
    assert p.returncode in (status if isinstance(status, tuple) else [status]), p.stdout + p.stderr
    return p


def run_wrapped(wrap, program, *args, want=0):
    result = subprocess.run([*wrap, BUILD / program, *map(str, args)], capture_output=True,
                            text=True, timeout=WAIT_S, stdin=subprocess.DEVNULL)
    assert result.returncode == want, (program, args, result.returncode, result.stderr)
    return result.stdout + result.stderr


def quipuctl(*args):
    return subprocess.run([BUILD / "quipuctl", *map(str, args)], capture_output=True,
                          text=True, timeout=4 * WAIT_S)


def ctl_json(node, *args):
    result = quipuctl("--json", "--data", node.data, *args)
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def ctl_output(node, *args, status=0):
    p = subprocess.run([BUILD / "quipuctl", "--socket", node.data / "admin.sock",
                        *map(str, args)],
                       capture_output=True, text=True, timeout=4 * WAIT_S)
    assert p.returncode == status, (args, p.stdout + p.stderr)
    return p.stdout + p.stderr
