"""Finds the child processes of a program under test."""

from pathlib import Path

from support.waiting import until


def children(pid):
    return [int(p) for p in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def wait_for_child(pid, program):
    """Returns the PID of the only child, once it runs `program`. Between fork() and exec(), a
    signal would reach the handlers of the parent's program."""
    (child,) = until(lambda: children(pid), "a child process")
    until(lambda: Path(f"/proc/{child}/comm").read_text().strip() == program, program)
    return child
