"""The fuzzer's accounts, devices, groups and uploads, and valid requests that use them.

A schema cannot produce a signature or the next epoch of a group.  An operation that needs such
values has a builder here, which completes the request before boundary values are put into it.
A builder may return a function, which is called with the response if the request succeeds.
It sets request["sender"] if another device must send the request.

A distorted or abandoned request can change the server in ways that the model does not predict,
so builders read the current state from the server where that is possible.
"""

import hashlib
from collections import deque
from types import SimpleNamespace
from urllib.parse import parse_qsl, urlsplit

import cbor2
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from apifuzz.values import INTEGERS
from support.api import group as groups, tus, wire
from support.api.keyring import Keyring, b64, pubkey, sign, unb64
from support.api.phones import Phone
from support.mocks.push_service import Browser

ACTIVE_ACCOUNTS = 6
SIGNATURE_BYTES = 64
DIRECT_IO_BYTES = 9 << 20       # above HTTP_DIRECT_MIN of gateway/http/http.h
BUILDERS = {}


def builds(*operations):
    def register(function):
        BUILDERS.update(dict.fromkeys(operations, function))
        return function
    return register


class Device(Phone):
    def __init__(self, number, codes):
        super().__init__(number, codes)
        self.seq = 0
        self.after = {}         # recipient -> seq of the last acknowledged send
        self.received = 0       # highest inbox number delivered
        self.stream = None

    def disconnect(self):
        if self.stream:
            self.stream.socket.transport.abort()
            self.stream = None


class Account:
    def __init__(self, primary):
        self.id, self.number = primary.account, primary.number
        self.devices = [primary]
        self.keys = Keyring(int(self.id, 16), [])
        self.listed = []        # numbers of the devices that a sender must encrypt for
        self.groups = deque(maxlen=3)
        self.uploads = deque(maxlen=3)


class Model:
    def __init__(self, values, perform, sms, push, victim):
        """perform(name, device, **parts) sends a valid request and returns its response.
        `victim` is the ID of an account that receives from the fuzzer but never acts for it."""
        self.values, self.rng, self.perform = values, values.rng, perform
        self.sms, self.push, self.victim = sms, push, victim
        self.accounts = {}      # by ID, including the retired ones
        self.active = []
        self.pictures = deque(maxlen=4)
        self.link_key = Ed25519PrivateKey.generate()
        self.numbers = 0
        self.distorting = False     # whether builders put boundary values under signatures

    def pick_device(self):
        """Returns a device of an active account, or None if registration fails."""
        for _ in range(ACTIVE_ACCOUNTS - len(self.active)):
            self.perform("POST /v1/accounts", None)
        return self.rng.choice(self.rng.choice(self.active).devices) if self.active else None

    def retire(self, account):
        """Stops acting for an account.  Its replacement starts with full rate limits."""
        if account in self.active:
            self.active.remove(account)
        account.uploads.clear()
        for device in account.devices:
            device.disconnect()

    def peer(self):
        if self.rng.random() < 0.1:
            return self.rng.choice(list(self.accounts))
        return self.rng.choice([account.id for account in self.active] + [self.victim])

    def build(self, operation, device, request):
        """Completes `request`.  Returns the builder's success callback, or None."""
        account = self.accounts[device.account] if device else None
        for part in request.get("path", {}), request.get("query", request):
            if "account" in part:
                part["account"] = self.peer()
            if "group" in part:
                part["group"] = self.group(account, device)
            if "picture" in part and self.pictures:
                part["picture"] = self.rng.choice(self.pictures)
        builder = BUILDERS.get(str(operation))
        return builder(self, account, device, request) if builder else None

    def signed(self, fields, label, *keys):
        if self.distorting:
            fields = self.values.distort(fields)
        body = cbor2.dumps(fields, canonical=True)
        return b64(body + b"".join(sign(key, label, body) for key in keys))

    # ---- registration and devices

    def new_phone(self, steps, number=None):
        """Returns a device that has taken `steps` of the three steps of verification."""
        self.numbers += 1
        phone = Device(number or f"+4670{self.numbers:07d}", self.sms.code)
        phone.verification, phone.code = "none", "000000"
        if steps > 0:
            response = self.perform("POST /v1/verification", None, body={"number": phone.number})
            phone.verification = response.body.get("id", "none")
        route, path = "/v1/verification/{verification}/code", {"verification": phone.verification}
        if steps > 1 and self.perform(f"POST {route}", None, path=path).ok:
            phone.code = self.sms.code(phone.number)
        if steps > 2:
            self.perform(f"PUT {route}", None, path=path, body={"code": phone.code})
        return phone

    @builds("POST /v1/verification")
    def start_verification(self, account, device, request):
        request["body"]["number"] = self.new_phone(0).number

    @builds("POST /v1/verification/{verification}/code")
    def request_code(self, account, device, request):
        request["path"]["verification"] = self.new_phone(1).verification

    @builds("PUT /v1/verification/{verification}/code")
    def submit_code(self, account, device, request):
        phone = self.new_phone(2)
        request["path"]["verification"], request["body"]["code"] = phone.verification, phone.code

    @builds("POST /v1/accounts")
    def register(self, account, device, request):
        phone = self.new_phone(3, account.number if account and self.rng.random() < 0.5 else None)
        request["body"].update(phone.registration_body())

        def registered(response):
            phone.account, phone.device, phone.token = (
                response.body[name] for name in ("account", "device", "token"))
            previous = self.accounts.get(phone.account)
            self.accounts[phone.account] = Account(phone)
            if previous:
                self.retire(previous)
                self.accounts[phone.account].groups = previous.groups
            if len(self.active) < ACTIVE_ACCOUNTS:
                self.active.append(self.accounts[phone.account])
            self.perform("PUT /v1/devices/list", phone)
            for name in "PUT /v1/keys", "PUT /v1/push", *["PUT /v1/contacts/{account}"] * 4:
                self.perform(name, phone)
        return registered

    @builds("PUT /v1/accounts/me/number")
    def change_number(self, account, device, request):
        phone = self.new_phone(3)
        request["body"]["verification"] = phone.verification
        return lambda _: setattr(account, "number", phone.number)

    @builds("PUT /v1/accounts/me/lock")
    def set_lock(self, account, device, request):
        request["body"] = self.rng.choice(({}, {"salt": b64(bytes(16)), "lock": b64(bytes(32))}))

    @builds("POST /v1/tokens/refresh")
    def refresh(self, account, device, request):
        following = self.rng.randbytes(32)
        request["body"] = device.refresh_body(following)

        def refreshed(response):
            device.refresh_secret, device.token = following, response.body["token"]
        return refreshed

    def link_request(self, phone):
        form = phone.registration_body(xwing=b64(self.rng.randbytes(1216)))
        del form["verification"]
        return form

    @builds("POST /v1/devices/link")
    def request_link(self, account, device, request):
        request["body"] = self.link_request(self.new_phone(0))

    @builds("GET /v1/devices/link/{link}", "PUT /v1/devices/link/{link}/offer")
    def name_link(self, account, device, request):
        self.link(account, device, request)

    @builds("PUT /v1/devices/link/{link}/acceptance")
    def accept_link(self, account, device, request):
        self.link(account, device, request)
        self.perform("PUT /v1/devices/link/{link}/offer", device, path=request["path"])

    @builds("PUT /v1/devices/link/{link}/grant")
    def grant_link(self, account, device, request):
        self.accept_link(account, device, request)
        self.perform("PUT /v1/devices/link/{link}/acceptance", device, path=request["path"])

    @builds("PUT /v1/devices/link/{link}")
    def link(self, account, device, request):
        phone = self.new_phone(0)
        response = self.perform("POST /v1/devices/link", None, body=self.link_request(phone))
        request["path"]["link"] = response.body.get("id", "none")

        def linked(response):
            phone.account, phone.device = account.id, response.body["device"]
            if self.perform("POST /v1/tokens/refresh", phone).ok:
                account.devices.append(phone)
                self.perform("PUT /v1/devices/list", device)
        return linked

    @builds("DELETE /v1/devices/{device}")
    def remove_device(self, account, device, request):
        request["path"]["device"] = account.devices[-1].device
        return lambda _: self.perform("PUT /v1/devices/list", account.devices[0])

    @builds("DELETE /v1/tokens", "DELETE /v1/accounts/me")
    def leave(self, account, device, request):
        request["sender"] = self.rng.choice((device, account.devices[0]))
        return lambda _: self.retire(account)

    # ---- keys

    @builds("PUT /v1/devices/list")
    def publish_devices(self, account, device, request):
        keys, current = account.keys, self.perform("GET /v1/devices", device)
        if current.ok:
            live = {entry["device"] for entry in current.body["devices"]}
            account.devices = [d for d in account.devices if d.device in live]
            keys.epoch, keys.last = current.body["epoch"], unb64(current.body.get("list", ""))
        keys.devices = {d.device: (d.identity, d.auth) for d in account.devices}
        fields = cbor2.loads(keys.list()[:-SIGNATURE_BYTES])
        request["body"]["list"] = self.signed(fields, "quipu/1 device-list", keys.aik)
        return lambda _: setattr(account, "listed", sorted(keys.devices))

    @builds("PUT /v1/keys")
    def publish_prekeys(self, account, device, request):
        keys, counts = account.keys, (3, 2)
        keys.devices[device.device] = device.identity, device.auth
        ids = dict(keys.ids)
        if self.distorting:
            counts = self.rng.choice((0, 32, 33, 100, 101)), self.rng.choice((0, 1, 20, 21))
            kind, used = self.rng.choice((("signed", 1), ("onetime", counts[0]),
                                          ("kem", counts[1] + 1)))
            keys.ids[kind] = self.rng.choice((-1, ids[kind], 2 ** 32 - 1 - used))
        request["body"]["keys"] = b64(keys.prekeys(device.device, *counts))
        if self.distorting:
            keys.ids = ids

    @builds("POST /v1/keys/check")
    def check_keys(self, account, device, request):
        request["body"]["contacts"] = {self.peer(): b64(bytes(32)) for _ in range(8)}

    @builds("POST /v1/discovery/evaluate")
    def evaluate(self, account, device, request):
        # The generator of ristretto255 (RFC 9496, appendix A.1).
        point = bytes.fromhex("e2f2ae0a6abc4e71a884a961c500515f58e30b6aa582dd8db6a65945e08d2d76")
        request["body"]["elements"] = [b64(point)] * self.rng.choice((1, 2, 200, 201))

    # ---- groups

    def group(self, account, device):
        if not account.groups:
            self.perform("POST /v1/groups", device)
        return self.rng.choice(account.groups or ["8000000000000001"])

    def group_state(self, account, device, group):
        response = self.perform("GET /v1/groups/{group}", device, path={"group": group})
        if response.ok:
            return response.body
        if group in account.groups:
            account.groups.remove(group)
        return {"gepoch": 1, "hash": b64(b"\1" * 32), "members": [{"account": account.id}]}

    def group_change(self, device, request, group, state, action, fields):
        """The numbers of the fields are those of base/proto/group_change.h."""
        targets = list(fields.get(5, ()))
        fields |= {1: int(group, 16), 2: state["gepoch"] + 1, 3: unb64(state["hash"]), 4: action,
                   5: sorted(int(target, 16) for target in targets),
                   7: int(device.account, 16), 8: device.device,
                   12: self.accounts[device.account].keys.last}
        if action in (groups.CREATE, groups.ADD, groups.APPROVE):
            fields[11] = b"".join(map(groups.identity_of, fields[5]))
        if action == groups.LEAVE and self.rng.random() < 0.3:
            fields[2] = groups.ANY_EPOCH
        request["body"]["change"] = self.signed(
            {key: value for key, value in fields.items() if value}, "quipu/1 group-change",
            device.identity, *[self.link_key] * (action == groups.JOIN))

        def changed(_):
            for member in filter(None, map(self.accounts.get, (device.account, *targets))):
                if group not in member.groups:
                    member.groups.append(group)
        return changed

    @builds("POST /v1/groups")
    def create_group(self, account, device, request):
        nonce = self.rng.randbytes(32)
        group = f"{groups.derive_id(account.keys, nonce):016x}"
        members = {self.peer() for _ in range(4)} - {account.id}
        return self.group_change(device, request, group, {"gepoch": 0, "hash": b64(nonce)},
                                 groups.CREATE, {5: members, 9: b"title"})

    @builds("POST /v1/groups/{group}/changes")
    def change_group(self, account, device, request):
        rng, group = self.rng, request["path"]["group"]
        state = self.group_state(account, device, group)
        member = rng.choice(state["members"])["account"]
        action, fields = rng.choice((
            (groups.ADD, {5: [self.peer()]}), (groups.REMOVE, {5: [member]}), (groups.LEAVE, {}),
            (groups.ROLE, {5: [member], 6: rng.randint(1, 3)}), (groups.TITLE, {9: b"title"}),
            (groups.TIMER, {10: 60}), (groups.RULES, {10: rng.randrange(9)}),
            (groups.LINK, {9: pubkey(self.link_key)}), (groups.JOIN, {}),
            (groups.APPROVE, {5: [member]})))
        admins = {m["account"] for m in state["members"] if m.get("role") != "member"}
        senders = [a for a in self.active if (a.id in admins) != (action == groups.JOIN)]
        if senders and rng.random() < 0.7:
            device = request["sender"] = rng.choice(senders).devices[0]
        return self.group_change(device, request, group, state, action, fields)

    @builds("GET /v1/groups/{group}/messages")
    def read_group_message(self, account, device, request):
        group, send = request["path"]["group"], {}
        self.compose(account, device, send, group)
        ack = self.perform("PUT /v1/groups/{group}/messages", device, path={"group": group},
                           body=send)
        request["query"]["offset"] = ack.body.get("offset", 0)

    # ---- messages

    def compose(self, account, device, send, to):
        def keys_for(owner):
            return [{"device": number, "kind": rng.randint(1, 2), "bytes": b64(bytes(size))}
                    for number in (owner.listed if owner else range(1, 9))
                    if (owner, number) != (account, device.device)]

        rng, size = self.rng, self.rng.choice((0, 48, 48, 48, 2040))
        seq = device.seq = device.seq + 1
        send.update({"seq": seq, "after": device.after.get(to, 0), "mid": b64(rng.randbytes(16)),
                     "seen": rng.choice(self.values.seen["stamp"] or [0]),
                     "class": rng.choice((0, 1, 1, 1, 2, 3, 4, 5, 6 if to == account.id else 1))})
        for name in "body", "keys", "own":
            send.pop(name, None)
        if send["class"]:
            send["body"] = b64(rng.randbytes(rng.choice((1, 100, 100, 100, 5000, 61440))))
        if int(to, 16) >> 63:
            send["gepoch"] = self.group_state(account, device, to)["gepoch"]
        elif send["class"]:
            send.update(keys=keys_for(self.accounts.get(to)), own=keys_for(account))

        def acknowledged(response):
            if response.body["seq"] == seq:
                device.after[to] = seq
        device.after.pop(to, None)      # so that one missing predecessor does not block the rest
        return acknowledged

    @builds("PUT /v1/messages/{account}", "PUT /api/messages/{account}",
            "PUT /v1/groups/{group}/messages")
    def send_rest(self, account, device, request):
        return self.compose(account, device, request["body"], *request["path"].values())

    @builds("frame send")
    def send_frame(self, account, device, frame):
        frame["to"] = self.group(account, device) if self.rng.random() < 0.3 else self.peer()
        return self.compose(account, device, frame, frame["to"])

    @builds("GET /v1/stream")
    def upgrade(self, account, device, request):
        request["header"] = {
            "Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": 13,
            "Sec-WebSocket-Key": tus.b64(bytes(16)), "Sec-WebSocket-Protocol": wire.JSON}

    @builds("frame hello", "frame auth")
    def authenticate(self, account, device, frame):
        frame["token"] = device.token

    @builds("frame recv", "POST /v1/sync/ack")
    def acknowledge(self, account, device, request):
        request.get("body", request)["cursor"] = device.received

    @builds("frame signal")
    def signal(self, account, device, frame):
        frame.update(to=self.peer(), ttl=5)

    @builds("PUT /v1/contacts/{account}")
    def set_contact(self, account, device, request):
        request["body"]["accepted"] = True

    @builds("PUT /v1/push")
    def subscribe(self, account, device, request):
        self.push.status = self.rng.choice((201, 201, 201, 301, 400, 401, 410, 429, 500))
        request["body"].update(Browser(self.push, account.id).subscription())

    @builds("admin plan")
    def plan(self, account, device, request):
        request.update(id=self.rng.randint(1, 4), state=self.rng.choice(
            ("none", "active", "cordoned", "leaving", "gone")))

    # ---- media

    @builds("POST /v1/media")
    def create_upload(self, account, device, request):
        rng = self.rng
        size = rng.choice((0, 1, 4096, 4097, 70000, 300000))
        content = rng.randbytes(DIRECT_IO_BYTES if rng.random() < 0.02 else size)
        request["header"].update({
            "Upload-Length": len(content),
            "Upload-Metadata": f"digest {tus.b64(hashlib.sha256(content).digest())}"})
        if rng.random() < 0.5:
            request["body"] = content[:rng.choice((1, None, None))].decode("latin-1")
            request["header"]["Content-Type"] = tus.OCTETS

        def created(response):
            url = urlsplit(response.headers["Location"])
            account.uploads.append(SimpleNamespace(
                id=url.path.rsplit("/", 1)[-1], ticket=dict(parse_qsl(url.query)), signature={},
                content=content, offset=int(response.headers["Upload-Offset"])))
        return created

    def select_upload(self, account, device, request):
        if not account.uploads or self.rng.random() < 0.2:
            self.perform("POST /v1/media", device)
        upload = self.rng.choice(account.uploads or [SimpleNamespace(
            id="0" * 32, ticket={}, signature={}, content=b"", offset=0)])
        request["path"]["media"], request["query"] = upload.id, dict(upload.ticket)
        return upload

    @builds("PATCH /v1/media/{media}", "HEAD /v1/media/{media}")
    def continue_upload(self, account, device, request):
        upload = self.select_upload(account, device, request)
        if "body" in request:
            part = upload.content[upload.offset:][:self.rng.choice((0, 1, 4096, None, None))]
            request["body"] = part.decode("latin-1")
            request["header"]["Upload-Offset"] = upload.offset
            if self.rng.random() < 0.5:
                digest = tus.b64(hashlib.sha1(part).digest())
                request["header"]["Upload-Checksum"] = f"sha1 {digest}"
        return lambda response: setattr(upload, "offset",
                                        int(response.headers.get("Upload-Offset", 0)))

    @builds("POST /v1/media/{media}/url", "DELETE /v1/media/{media}")
    def use_upload(self, account, device, request):
        upload = self.select_upload(account, device, request)
        return lambda response: upload.signature.update(
            parse_qsl(urlsplit(response.body.get("url", "")).query))

    @builds("GET /v1/media/{media}")
    def download(self, account, device, request):
        upload = self.select_upload(account, device, request)
        request["query"] = dict(upload.signature)
        size = len(upload.content)
        first, last = self.rng.choices(("", 0, size - 1, size, self.rng.choice(INTEGERS)), k=2)
        request["header"]["Range"] = f"bytes={first}-{last}"

    @builds("POST /v1/pictures")
    def upload_picture(self, account, device, request):
        return lambda response: self.pictures.append(response.body["id"])
