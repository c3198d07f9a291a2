"""Reads the commands of the installation guide, so that tests run exactly what it prints."""

import re

from support.testenv import ROOT

GUIDE = ROOT / "docs/operations/installation.md"


def commands_of(heading):
    """Returns the lines of all shell blocks in a section."""
    section = re.search(rf"^## {heading}\n(.*?)^## ", GUIDE.read_text(), re.M | re.S)[1]
    return [line.strip() for block in re.findall(r"```sh\n(.*?)```", section, re.S)
            for line in block.strip().splitlines()]
