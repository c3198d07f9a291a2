"""Fixtures of the load tests."""

import pytest

from support.corpus import CORPUS


@pytest.fixture
def corpus_notice(capsys):
    if not CORPUS.exists():
        with capsys.disabled():
            print(f"\n{CORPUS} is absent; using synthetic messages", end=" ")
