"""Builds and submits signed group changes.

This is an independent implementation of the format in base/proto/group_change.h.
"""

import hashlib
import os

import cbor2

from support.api.keyring import Keyring, b64, rest, sign, unb64

CREATE, ADD, REMOVE, LEAVE, ROLE, TITLE, TIMER, RULES, LINK, JOIN = range(1, 11)
APPROVE, REKEY = 14, 15
ANY_EPOCH = 2 ** 32 - 1
MEMBER, ADMIN = 1, 2
ONLY_ADMINS_ADD, ONLY_ADMINS_NAME, ONLY_ADMINS_SEND = 1, 2, 4


def publish_devices(node, devices):
    """Creates a Keyring for one account's devices and publishes its device list."""
    keys = Keyring(devices[0].account, [d.number for d in devices])
    status, response = rest(node, devices[0], "PUT", "/v1/devices/list",
                            {"list": b64(keys.list())})
    assert status == 200, response
    return keys


def identity_of(account):
    keys = Keyring.by_account.get(account)
    return keys.fingerprint + keys.epoch.to_bytes(4, "big") if keys else bytes(20)


def derive_id(keys, nonce):
    digest = hashlib.sha256(b"quipu/1 group-id" + keys.fingerprint + nonce).digest()
    return int.from_bytes(digest[:8], "big") | 1 << 63


class Group:
    def __init__(self):
        self.id = None          # known once the first change is built
        self.nonce = os.urandom(32)
        self.gepoch = 0
        self.last = None        # encoding of the last accepted change
        self.seal = None        # the server's, of that change

    @property
    def path(self):
        return f"/v1/groups/{self.id:016x}"

    def change(self, device, keys, action, targets=(), role=0, data=b"", number=0,
               link=None):
        """Returns the next signed change without submitting it or advancing the epoch.

        For a join, `link` is the invite's private key, which adds a second signature.
        """
        if action == CREATE:
            self.id = derive_id(keys, self.nonce)
        body = {1: self.id, 2: self.gepoch + 1, 3: self.hash, 4: action,
                5: sorted(d.account for d in targets), 6: role, 7: device.account,
                8: device.number, 9: data, 10: number, 12: keys.last}
        if action in (CREATE, ADD, APPROVE):
            body[11] = b"".join(map(identity_of, body[5]))
        body = cbor2.dumps({key: value for key, value in body.items() if value},
                           canonical=True)
        signers = [keys.devices[device.number][0]] + [link] * (link is not None)
        return body + b"".join(sign(key, "quipu/1 group-change", body) for key in signers)

    @property
    def hash(self):
        """The SHA-256 of the last change, or the nonce before the first one."""
        return hashlib.sha256(self.last).digest() if self.last else self.nonce

    def post(self, node, device, change):
        return rest(node, device, "POST",
                    self.path + "/changes" if self.gepoch else "/v1/groups",
                    {"change": b64(change), "seen": device.clock})

    def apply(self, node, device, keys, action, targets=(), **options):
        """Submits the next change and asserts that the server accepts it."""
        change = self.change(device, keys, action, targets, **options)
        status, response = self.post(node, device, change)
        assert status == (200 if self.gepoch else 201), response
        self.gepoch += 1
        self.last = change
        self.seal = response.pop("seal")
        assert response == {"group": f"{self.id:016x}", "gepoch": self.gepoch}

    def history(self, node, device):
        status, response = rest(node, device, "GET", self.path + "/changes?from=1")
        assert status == 200 and response["complete"], response
        return [unb64(change) for change in response["changes"]]


def group_records(device, group):
    """Returns the group's records in the device's inbox as (lamport, from, body), in order."""
    records = [device.inbox[n] for n in sorted(device.inbox)]
    return [(r["lamport"], r["from"], r.get("body")) for r in records
            if r.get("group") == group.id]


async def wait_records(device, group, n):
    await device.until(lambda: len(group_records(device, group)) >= n)
