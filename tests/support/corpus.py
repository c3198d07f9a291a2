"""Message texts from the file that the environment variable CORPUS names.

Without it, synthetic texts with the length distribution of real SMS messages are generated.
"""

import gzip
import random
import re

from support.testenv import data_file

CORPUS = data_file("CORPUS")
CORPUS_ARGS = [CORPUS] if CORPUS else []    # for quipu-harness
# Length distribution of the corpus as (quantile, bytes) pairs.
LENGTH_QUANTILES = ((0.0, 1), (0.5, 36), (0.99, 255), (1.0, 910))
ESCAPES = {"t": "\t", "n": "\n", "r": "\r", "\\": "\\"}


def _synthetic(n):
    rng = random.Random(1)
    for _ in range(n):
        quantile = rng.random()
        (a, low), (b, high) = next(
            pair for pair in zip(LENGTH_QUANTILES, LENGTH_QUANTILES[1:]) if quantile <= pair[1][0])
        size = int(low + (high - low) * (quantile - a) / (b - a))
        yield bytes(rng.choices(b"abcdefghij klmno pqrst uvwxyz.", k=size))


def _from_corpus(n):
    with gzip.open(CORPUS, "rt", encoding="utf-8", newline="\n") as rows:
        next(rows)
        for _, row in zip(range(n), rows):
            text = row.rstrip("\n").split("\t")[4]
            text = re.sub(r"\\(.)", lambda m: ESCAPES[m.group(1)], text)
            yield text.encode()


def texts(n=20000):
    return list(_from_corpus(n) if CORPUS else _synthetic(n))
