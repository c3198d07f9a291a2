"""Checks the message guarantees of docs/internals/testing.md, using only the events that the
clients recorded (history.py). `n` is an inbox number and `mid` is a message ID.

Violations:

    lost        an acked message is missing from the recipient's or the sender's inbox
    duplicated  one message has two numbers in an inbox
    reordered   a device's messages to one account are not in send order
    changed     an inbox number, log position or body differs between observations
    gap         a device never received an inbox number, and no truncation was reported
    unexpected  an inbox contains a message that was never sent, or was rejected
    causality   an ack's Lamport timestamp is not above all that its device had seen
    cursor      the server's cursor for a device decreased, or was ahead of the device
    rejected    a valid message was permanently rejected
    stuck       the server refused to resume from the device's cursor
"""

import collections

OWN = 1         # flag of a sender's own copy
EXPIRED = 16
VIOLATION_NAMES = ("lost", "duplicated", "reordered", "changed", "gap", "unexpected", "causality",
                   "cursor", "rejected", "stuck")
# Problems with which the server may permanently reject a valid message.
ALLOWED_REJECTIONS = {"unknown-recipient"}


class Device:
    def __init__(self):
        self.seen = 0           # highest lamport or stamp value received
        self.cursor = None      # highest cursor that the device acknowledged
        self.numbers = set()    # inbox numbers received by delivery or in a page
        self.first = None       # inbox number at which its first session started
        self.end = 0            # highest end of the inbox that the server reported
        self.scanned = set()    # inbox numbers in the current inbox scan
        self.server_cursor = 0  # highest cursor that the server reported for the device


class Checker:
    def __init__(self, max_examples=40, expect_scans=False):
        self.expect_scans = expect_scans   # the history ends with a scan of every inbox
        self.violations = {name: [] for name in VIOLATION_NAMES}
        self.counts = collections.Counter()
        self.max_examples = max_examples
        self.sends = {}                 # mid -> (event, Device.seen at that time)
        self.acks = {}                  # mid -> event
        self.rejections = {}              # mid -> event
        self.inbox = collections.defaultdict(dict)      # account -> n -> content
        self.number_of = collections.defaultdict(dict)      # account -> (mid, own) -> n
        self.positions = {}             # (shard, offset) -> mid
        self.devices = collections.defaultdict(Device)
        self.accounts = collections.defaultdict(set)    # account -> devices
        self.oldest = collections.defaultdict(lambda: 1)    # account -> oldest retained n
        self.scans = 0
        self.final_scan = collections.defaultdict(set)   # account -> numbers in final scans

    def report(self, name, text):
        self.counts[name] += 1
        if len(self.violations[name]) < self.max_examples:
            self.violations[name].append(text)

    # ---- Event handlers. Each device's events arrive in order.

    def observe(self, e):
        getattr(self, f"_on_{e.kind}", lambda e: None)(e)

    def _on_send(self, e):
        self.sends[e.mid] = (e, self.devices[e.dev].seen)

    def _on_ack(self, e):
        send, seen = self.sends.get(e.mid, (None, 0))
        if not send:
            self.report("unexpected", f"{e.dev} received an ack for {e.mid}, which it never sent")
            return
        if e.mid in self.acks:
            return
        self.acks[e.mid] = e
        if e.lamport <= seen:
            self.report("causality", f"{e.dev} seq {e.seq}: lamport {e.lamport}, "
                        f"but it had seen {seen}")
        position = (e.shard, e.offset)
        if self.positions.setdefault(position, e.mid) != e.mid:
            self.report("changed", f"shard {e.shard} offset {e.offset} was assigned to "
                        f"{self.positions[position]} and to {e.mid}")
        d = self.devices[e.dev]
        d.seen = max(d.seen, e.lamport, e.stamp)

    def _on_rejected(self, e):
        self.rejections[e.mid] = e
        if e.problem not in ALLOWED_REJECTIONS:
            self.report("rejected", f"{e.dev} seq {e.seq}: {e.problem}")

    def _record(self, e):
        account = e.dev.split("/")[0]
        self.accounts[account].add(e.dev)
        d = self.devices[e.dev]
        d.numbers.add(e.n)
        if e.flags & EXPIRED:
            return
        content = (e.mid, e.frm, e.fdev, e.seq, e.lamport, e.stamp, e.flags & OWN,
                   e.crc)
        before = self.inbox[account].setdefault(e.n, content)
        if before != content:
            self.report("changed", f"{e.dev} n {e.n}: {content}, previously {before}")
            return
        key = (e.mid, e.flags & OWN)
        first = self.number_of[account].setdefault(key, e.n)
        if first != e.n:
            self.report("duplicated", f"{account}: {e.mid} is n {first} and n {e.n}")

    def _on_deliver(self, e):
        d = self.devices[e.dev]
        if d.cursor is not None and e.n <= d.cursor and e.n not in d.numbers:
            self.report("gap", f"{e.dev} n {e.n} was delivered below its cursor {d.cursor}")
        self._record(e)
        d.seen = max(d.seen, e.lamport, e.stamp)

    def _on_page(self, e):
        self.devices[e.dev].scanned.add(e.n)
        self._record(e)

    def _on_recv(self, e):
        d = self.devices[e.dev]
        d.cursor = max(d.cursor or 0, e.cursor)

    def _on_welcome(self, e):
        account = e.dev.split("/")[0]
        self.accounts[account].add(e.dev)
        d = self.devices[e.dev]
        if e.reason in ("ahead", "rollback", "epoch"):
            self.report("stuck", f"{e.dev} could not resume at cursor {d.cursor}: '{e.reason}', "
                        f"inbox ends at {e.n}")
        if d.cursor is not None and e.n < d.cursor:
            self.report("lost", f"{e.dev} has n {d.cursor}, the inbox ends at {e.n}")
        if e.truncated:
            self.oldest[account] = max(self.oldest[account], e.truncated)
        if e.cursor is not None:
            if e.cursor < d.server_cursor:
                self.report("cursor",
                            f"{e.dev}: server cursor fell from {d.server_cursor} to {e.cursor}")
            if e.cursor > (d.cursor or 0):
                self.report("cursor", f"{e.dev}: server cursor is {e.cursor}, "
                            f"but the device acknowledged {d.cursor}")
            d.server_cursor = max(d.server_cursor, e.cursor)
        if d.first is None:
            d.first = (e.cursor or 0) + 1
        d.end = max(d.end, e.n)

    def _on_scanned(self, e):
        account = e.dev.split("/")[0]
        self.scans += 1
        # Numbers below the start of a scan were removed by retention.
        self.oldest[account] = max(self.oldest[account], e.first)
        d = self.devices[e.dev]
        for n in range(e.first, e.end + 1):
            if n not in d.scanned:
                self.report("gap", f"{e.dev} scanned {e.first} to {e.end} via "
                            f"{e.gateway}, and n {n} was missing")
        self.final_scan[account] |= d.scanned
        d.scanned.clear()
        if d.first is None:
            d.first = e.first
        d.end = max(d.end, e.end)

    # ---- Final checks

    def finish(self):
        self._check_acked_present()
        self._check_records_match_sends()
        self._check_order()
        self._check_gaps()
        return self

    def _inbox_number(self, account, mid, own):
        return self.number_of[account].get((mid, own))

    def _missing(self, account, mid, own):
        """Describes how a message is missing from an inbox, or returns None if it is present.
        A record that retention has removed counts as present if it was delivered."""
        n = self._inbox_number(account, mid, own)
        if n is None:
            return "not in the inbox"
        if self.expect_scans and n >= self.oldest[account] and \
                n not in self.final_scan[account]:
            return f"delivered as n {n}, but missing from the final scan"
        return None

    def _check_acked_present(self):
        """Each acked message must be in the recipient's inbox, and the sender's own copy in
        the sender's inbox."""
        for mid, ack in self.acks.items():
            send = self.sends[mid][0]
            missing = self._missing(send.to, mid, 0)
            if missing and (self.accounts[send.to] or self.expect_scans):
                self.report("lost", f"{send.dev} seq {send.seq} to {send.to}: acked at "
                            f"shard {ack.shard} offset {ack.offset}, {missing}")
            if ack.n is None:
                continue
            account = send.dev.split("/")[0]
            missing = self._missing(account, mid, OWN)
            n = self._inbox_number(account, mid, OWN)
            if missing:
                self.report("lost", f"{send.dev} seq {send.seq}: own copy {missing}")
            elif n != ack.n:
                self.report("changed", f"{send.dev} seq {send.seq}: own copy was acked as "
                            f"n {ack.n} and is n {n}")

    def _check_records_match_sends(self):
        for account, inbox in self.inbox.items():
            for n, (mid, frm, fdev, seq, lamport, _, own, crc) in inbox.items():
                send = self.sends.get(mid, (None,))[0]
                if not send:
                    self.report("unexpected", f"{account} n {n}: {mid} was never sent")
                    continue
                if mid in self.rejections:
                    self.report("unexpected", f"{account} n {n}: {mid} was rejected")
                want = (send.dev, send.seq, send.crc)
                if (f"{frm}/{fdev}", seq, crc) != want:
                    self.report("changed", f"{account} n {n}: {frm}/{fdev} seq {seq} crc "
                                f"{crc}, expected {want}")
                owner = frm if own else send.to
                if account != owner:
                    self.report("changed", f"{account} n {n}: was sent to {send.to}")
                ack = self.acks.get(mid)
                if ack and ack.lamport != lamport:
                    self.report("changed", f"{account} n {n}: lamport {lamport}, the ack "
                                f"had {ack.lamport}")

    def _check_order(self):
        for account, inbox in self.inbox.items():
            last = {}
            for n in sorted(inbox):
                _, frm, fdev, seq, *_, own, _ = inbox[n]
                if own:
                    continue
                before = last.get((frm, fdev))
                if before and before[0] >= seq:
                    self.report("reordered", f"{account}: {frm}/{fdev} seq {seq} is n {n}, "
                                f"seq {before[0]} is n {before[1]}")
                last[frm, fdev] = (seq, n)

    def _check_gaps(self):
        """Each device must have received every number from its first, unless truncated."""
        for account, names in self.accounts.items():
            oldest = self.oldest[account]
            for name in names:
                d = self.devices[name]
                end = max(d.end, max(d.numbers, default=0))
                for n in range(max(d.first or 1, oldest), end + 1):
                    if n not in d.numbers:
                        self.report("gap", f"{name} never received n {n} of {end}")
                if d.cursor is not None and d.cursor > end:
                    self.report("gap", f"{name} acknowledged {d.cursor}, beyond the end {end}")


def check_history(events, max_examples=40, expect_scans=False):
    checker = Checker(max_examples, expect_scans)
    for e in events:
        checker.observe(e)
    return checker.finish()
