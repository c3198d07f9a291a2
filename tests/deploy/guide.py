"""Reads the commands of the guides, so that tests run exactly what they print."""

import re

from support.testenv import ROOT

GUIDE = ROOT / "docs/operations/installation.md"


def blocks_of(heading, guide=GUIDE):
    """Returns the shell blocks in a section."""
    section = re.search(rf"^## {heading}\n(.*?)^## ", guide.read_text(), re.M | re.S)[1]
    return re.findall(r"```sh\n(.*?)```", section, re.S)


def commands_of(heading):
    """Returns the lines of all shell blocks in a section of the installation guide."""
    return [line.strip() for block in blocks_of(heading) for line in block.strip().splitlines()]
