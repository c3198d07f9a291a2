"""Parses the options of a benchmark."""

import argparse


def positive(text):
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def names_from(choices):
    """Returns an argparse type for a comma-separated list."""
    def names(text):
        if not set(text.split(",")) <= set(choices):
            raise argparse.ArgumentTypeError(f"choose from {', '.join(choices)}")
        return text.split(",")
    return names


def make_parser(name, description, **numbers):
    """Each keyword argument adds a numeric option, given as (default, help)."""
    parser = argparse.ArgumentParser(prog=f"bench {name} --", description=description,
                                     allow_abbrev=False,
                                     formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    for option, (default, text) in numbers.items():
        parser.add_argument("--" + option.replace("_", "-"), type=positive, default=default,
                            metavar="N", help=text)
    return parser
