"""Runs `quipu group` commands, and reads a group's history."""


def group_command(users, name, *args):
    """Runs `quipu group ARGS` and returns the group state that it prints."""
    return next(e for e in users.json(name, "group", *args) if e["event"] == "group")


def roles(state):
    return {m["name"]: m["role"] for m in state["members"]}


def assert_refused(users, name, problem, *args):
    (error,) = [e for e in users.json(name, "group", *args, want=1) if e["event"] == "error"]
    assert error["error"] == problem, error
    assert " " in error["detail"], error    # a sentence, not only an error code


def texts(users, name, group="friends"):
    return [(m["authorName"], m["text"])
            for m in users.json(name, "history", "--sync", group)
            if m["event"] == "message"]
