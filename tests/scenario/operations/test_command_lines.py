"""Checks that every program follows the command-line conventions of tools/lib/cli.h.

The commands are discovered from the programs' own output, so new commands are covered
automatically. No test starts a server.
"""

import functools
import re
import shlex
import shutil
import subprocess

import pytest

from support.testenv import BUILD, ROOT, WAIT_S

PROGRAMS = sorted(source.parent.name for source in ROOT.glob("tools/*/main.c"))
PROGRAMS.append("quipu-harness")
OPTIONAL_PROGRAMS = ("quipu-image", "quipu-video")
PROGRAMS_WITH_COMMANDS = ("quipu", "quipu-bench", "quipu-harness", "quipuctl")
OVERVIEW_LINES_MAX = 70


@pytest.fixture(params=PROGRAMS)
def program(request):
    if request.param in OPTIONAL_PROGRAMS and not (BUILD / request.param).exists():
        pytest.skip(f"{request.param} is not part of this build")
    return request.param


def run(program, *args):
    return subprocess.run([BUILD / program, *args], stdin=subprocess.DEVNULL,
                          capture_output=True, text=True, timeout=WAIT_S)


@functools.cache
def output(program, *args):
    result = run(program, *args)
    assert (result.returncode, result.stderr) == (0, ""), args
    return result.stdout


def usage_error(program, *args):
    result = run(program, *args)
    assert (result.returncode, result.stdout) == (2, ""), args
    return result.stderr


def commands(program):
    """Return every command and subcommand as a list of words."""
    page = output(program, "--help=markdown")
    return [name.split() for name in re.findall(rf"^### {program} (.*)", page, re.M)]


def requires_subcommand(program, command):
    return "] COMMAND" in output(program, *command, "--help").splitlines()[0]


def with_option(program, command, option):
    """Return the command with an option, which must come first if free text follows the name."""
    if "[OPTIONS]" in output(program, *command, "--help").splitlines()[0]:
        return [*command, option]
    return [option, *command]


def options(program, command):
    """Map each option in a command's help to the name of its value, or to "" for a flag."""
    text = output(program, *command, "--help")
    return dict(re.findall(r"^  (?:-\w,|   ) (--[\w-]+)(?: (\S+))?", text, re.M))


def complete(program, *words):
    """Return the completions that bash offers for the last word."""
    script = output(program, "--help=bash") + f"""
        COMP_WORDS=({shlex.join([program, *words])}) COMP_CWORD={len(words)}
        _{program}
        echo "${{COMPREPLY[@]}}"
    """
    return set(subprocess.check_output(["bash", "-c", script], text=True).split())


def test_version_names_the_program(program):
    assert re.fullmatch(rf"{program} \d+\.\d+\.\d+\n", output(program, "--version"))


def test_overview_is_short(program):
    lines = output(program, "--help").splitlines()
    assert lines[0].startswith(f"usage: {program} ")
    assert len(lines) <= OVERVIEW_LINES_MAX and max(map(len, lines)) <= 80
    assert output(program, "-h").splitlines() == lines


@pytest.mark.parametrize("program", PROGRAMS_WITH_COMMANDS)
def test_every_command_is_listed_by_its_parent_and_has_help(program):
    assert commands(program)
    for command in commands(program):
        assert f"\n  {command[-1]} " in output(program, *command[:-1], "--help")
        text = output(program, *command, "--help")
        assert text.startswith(f"usage: {program} {' '.join(command)} ")
        assert output(program, "help", *command) == text


def test_every_command_has_an_example_that_uses_its_own_options(program):
    for command in [[], *commands(program)]:
        text = output(program, *command, "--help")
        if requires_subcommand(program, command):
            assert usage_error(program, *command) == text
            continue
        examples = text.partition("\nExample")[2]
        calls = re.findall(rf"{program} (.*{' '.join(command)}.*)", examples)
        assert calls, command
        assert set(re.findall(r"--[\w-]+", calls[0])) <= set(options(program, command)), command


@pytest.mark.parametrize("program", PROGRAMS_WITH_COMMANDS)
def test_mistyped_command_gets_a_suggestion(program):
    for *parent, name in commands(program):
        # Under any other parent, an unknown word may be an argument.
        if requires_subcommand(program, parent):
            typo = name[0] + "x" + name[1:]
            assert f'did you mean "{name}"?' in usage_error(program, *parent, typo)
    assert "did you mean" not in usage_error(program, "x" * 500)


def test_mistyped_option_gets_a_suggestion(program):
    owners = {option: command for command in [[], *commands(program)]
              for option in options(program, command)}
    for option, command in owners.items():
        typo = with_option(program, command, "--x" + option[2:])
        assert f"did you mean {option}?" in usage_error(program, *typo)


@pytest.mark.parametrize("program", PROGRAMS_WITH_COMMANDS)
def test_option_of_another_command_is_rejected(program):
    known = {option: value for command in commands(program)
             for option, value in options(program, command).items()}
    for command in commands(program):
        if not requires_subcommand(program, command):
            option = min(known.keys() - options(program, command).keys())
            given = option + ("=1" if known[option] else "")
            error = usage_error(program, *with_option(program, command, given))
            assert f"{option} does not apply" in error


@pytest.mark.parametrize("line, message", [
    ("shard move 1 2", "missing argument: expected SHARD FROM TO"),
    ("ca issue gateway", "missing argument: expected HOST..."),
    ("replica list 1 2", 'unexpected argument "2"'),
    ("status -- --json", 'unexpected argument "--json"'),
    ("consumers puase", 'did you mean "pause"?'),
    ("help statsu", 'did you mean "status"?'),
    ("status --data", "--data requires a value"),
    ("status --json=yes", "--json does not take a value"),
    ("status --version", "--version does not apply to this command"),
    ("status --d x", "--d is ambiguous; did you mean --data?"),
    ("status -Zj", "unknown option -Z"),
    ("--days 0 ca init test", 'from 1 to 36500 (see "quipuctl ca init --help")'),
    ("backup --rate -1", 'invalid value "-1" for --rate'),
    ("account erase 0000000000000001", "confirm with --permanent"),
    ("--help=pdf", "unknown help format"),
])
def test_usage_error_names_the_cause(line, message):
    assert message in usage_error("quipuctl", *line.split())


def test_man_page_covers_every_command_and_option(program):
    page = output(program, "--help=man")
    text = page.replace("\\-", "-").replace("\\&", "")
    for command in [[], *commands(program)]:
        assert not command or f".SS {program} {' '.join(command)}\n" in text
        assert all(option in text for option in options(program, command))
    if shutil.which("groff"):
        result = subprocess.run(["groff", "-k", "-man", "-Tutf8", "-ww", "-z"], input=page,
                                capture_output=True, text=True)
        assert (result.returncode, result.stderr) == (0, "")


def test_completion_offers_every_command_and_exactly_its_options(program):
    for command in [[], *commands(program)]:
        assert not command or command[-1] in complete(program, *command[:-1], "")
        assert complete(program, *command, "--") == set(options(program, command))


def test_completion_skips_option_values():
    assert complete("quipuctl", "--data", "node", "doc") == {"doctor"}
    assert complete("quipuctl", "--data", "=", "node", "doc") == {"doctor"}
    assert complete("quipuctl", "help", "node", "d") == {"drain", "decommission"}
    assert complete("quipuctl", "-d", "") == set()
