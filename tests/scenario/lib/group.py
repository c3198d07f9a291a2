"""A chat group as one who makes its changes sees it, written from the header of
base/proto/group_change.h alone."""

import hashlib
import os

import cbor2

from .keyring import Keyring, data, rest, sign, text

CREATE, ADD, REMOVE, LEAVE, ROLE, TITLE, TIMER, RULES, LINK, JOIN = range(1, 11)
APPROVE = 14
MEMBER, ADMIN, OWNER = 1, 2, 3
ONLY_ADMINS_ADD, ONLY_ADMINS_NAME, ONLY_ADMINS_SEND = 1, 2, 4


def listed(node, devices):
    """A keyring whose list the account's shard has."""
    keys = Keyring(devices[0].account, [d.number for d in devices])
    status, answer = rest(node, devices[0], "PUT", "/v1/devices/list",
                          {"list": text(keys.list())})
    assert status == 200, answer
    return keys


class Group:
    def __init__(self):
        self.id = int.from_bytes(os.urandom(8), "big") | 1 << 63
        self.gepoch = 0
        self.last = None        # the change's bytes

    @property
    def path(self):
        return f"/v1/groups/{self.id:016x}"

    def change(self, device, keys, action, targets=(), role=0, data=b"", number=0,
               link=None):
        """The next one, signed, for a join by the link's key too; it counts when the shard
        has taken it."""
        body = {1: self.id, 2: self.gepoch + 1, 3: self.hash, 4: action,
                5: sorted(d.account for d in targets), 6: role, 7: device.account,
                8: device.number, 9: data, 10: number}
        body = cbor2.dumps({key: value for key, value in body.items() if value},
                           canonical=True)
        signers = [keys.devices[device.number][0]] + [link] * (link is not None)
        return body + b"".join(sign(key, "quipu/1 group-change", body) for key in signers)

    @property
    def hash(self):
        """Of the last change."""
        return hashlib.sha256(self.last).digest() if self.last else bytes(32)

    def post(self, node, device, made):
        return rest(node, device, "POST",
                    self.path + "/changes" if self.gepoch else "/v1/groups",
                    {"change": text(made), "seen": device.clock})

    def make(self, node, device, keys, action, targets=(), **more):
        made = self.change(device, keys, action, targets, **more)
        status, answer = self.post(node, device, made)
        assert status == (200 if self.gepoch else 201), answer
        self.gepoch += 1
        self.last = made
        assert answer == {"group": f"{self.id:016x}", "gepoch": self.gepoch}

    def history(self, node, device):
        status, answer = rest(node, device, "GET", self.path + "/changes?from=1")
        assert status == 200 and answer["complete"], answer
        return [data(change) for change in answer["changes"]]
