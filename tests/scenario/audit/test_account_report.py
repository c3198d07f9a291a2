"""Tests `quipu-audit report` and its account bundles (decision 111)."""

import contextlib
import datetime
import json
import os
import pathlib
import shutil
import time

import pytest

from support.api.device import device_in_shard, hex_id, new_accounts
from support.api.group import ADD, CREATE, REMOVE, Group, publish_devices
from support.api.http_client import call
from support.api.phones import Phone, code_reader
from support.api.traffic import send
from support.audit import history
from support.audit.account_bundle import AccountBundle
from support.audit.audit_api import Witness
from support.audit.forgery import read_bundle, sign_cut, write_bundle
from support.audit.msglog import HAS_SOURCE, MESSAGE, OPERATOR, TRIM, load_key
from support.audit.verify import (DELETED, FAILED, SETTINGS, UNCHECKED, USAGE, VERIFIED, Auditor,
                                  next_second)
from support.presets import FAST_RETENTION, running
from support.programs import ctl, json_lines, run_program
from support.server import AdminError
from support.waiting import until

GOLDEN = pathlib.Path(__file__).parents[2] / "golden/format"
RECEIPT, GROUP_KEY = 2, 4
# The fields of a send to a recipient with a device list.
LISTED = {"list": 1, "keys": [{"device": 1, "kind": 2, "bytes": b"key"}]}


def report(auditor, device, *args, source=None, status=VERIFIED):
    return json.loads(auditor.run("report", hex_id(device), "--json", *args,
                                  *(source or auditor.server()), status=status).stdout)


def events(result, *types):
    return [e for e in result["timeline"] if e["type"] in types]


def messages(result):
    return [(e["type"], e["from"], e.get("to")) for e in events(result, "sent", "received")]


def next_instant():
    """Returns a time that separates the records so far from all later ones."""
    ms = time.time_ns() // 10 ** 6 + 2
    until(lambda: time.time_ns() // 10 ** 6 > ms, "the clock", interval=0.001)
    return datetime.datetime.fromtimestamp(ms // 1000, datetime.timezone.utc).replace(
        microsecond=ms % 1000 * 1000).isoformat(timespec="milliseconds")


class Story(Auditor):
    """Alice writes before, in and after a period. She is in shard 0, and Bob in shard 1."""

    def __init__(self, node, directory):
        super().__init__(node, directory)
        self.alice, self.bob, self.carol, self.eve, self.frank = (
            device_in_shard(node, shard) for shard in (0, 1, 1, 0, 1))
        alice, bob = self.alice, self.bob
        keys, self.group = publish_devices(node, [bob]), Group()
        publish_devices(node, [alice])
        self.group.apply(node, bob, keys, CREATE, [alice])
        self.talk()
        self.older = directory / "older"
        report(self, alice, "--save", self.older)
        since = next_instant()
        self.talk()
        send(node, alice, [(bob.account, b"receipt")], cls=RECEIPT, **LISTED)
        send(node, bob, [(alice.account, b"key")], cls=GROUP_KEY, **LISTED)
        self.group.apply(node, bob, keys, ADD, [self.frank])
        self.group.apply(node, bob, keys, REMOVE, [alice])
        self.await_inbox(lambda records: sum(r["kind"] == "directory" for r in records) == 4)
        ctl(node, "account", "hold", hex_id(alice), "on", "--name", "c1", "--reason", "<b>court")
        with pytest.raises(AdminError):
            node.admin("account-hold", account=hex_id(alice), on=False, name="none")
        with pytest.raises(AdminError):
            node.admin("account-hold", account=hex_id(self.eve), on=False, name="none")
        until(lambda: self.run("replay", *self.server(), "--kind=operator").stdout.count(
            "failure") == 2, "the records of the failures")
        self.period = ["--since", since, "--until", next_instant()]
        send(node, self.carol, [(alice.account, b"later")] * 2, **LISTED)
        self.saved = directory / "saved"
        next_second()
        self.result = report(self, alice, *self.period, "--save", self.saved)

    def await_inbox(self, condition):
        until(lambda: condition([r for r in json_lines(self.run(
            "replay", *self.server(), "--format=jsonl").stdout)
            if r.get("to") == hex_id(self.alice)]), "the fan-out")

    def talk(self):
        # These fill several segments.
        send(self.node, self.eve, [(self.frank.account, os.urandom(30000))] * 5)
        send(self.node, self.frank, [(self.eve.account, os.urandom(30000))] * 5)
        send(self.node, self.alice, [(self.carol.account, b"direct")])
        send(self.node, self.carol, [(self.alice.account, b"reply")], **LISTED)
        for sender in self.alice, self.bob:
            ack, = send(self.node, sender, [(self.group.id, b"to all")], gepoch=1)
            self.await_inbox(lambda records: any(
                (r.get("source_shard"), r.get("source_offset")) == (ack["shard"], ack["offset"])
                for r in records))

    def check(self, bundle, status):
        return self.run("check-report", bundle.write(self.directory / "forged"), "--json",
                        status=status)


@pytest.fixture(scope="module")
def story(tmp_path_factory):
    directory = tmp_path_factory.mktemp("story")
    with running(directory / "data", [*SETTINGS, "shards.count=2", "retain.enabled=no"]) as node:
        yield Story(node, directory)


# ---- The answer

def test_report_lists_each_message_of_the_period_once(story):
    alice, bob, carol = map(hex_id, (story.alice, story.bob, story.carol))
    group, result = f"{story.group.id:016x}", story.result
    assert messages(result) == [("sent", alice, carol), ("received", carol, alice),
                                ("sent", alice, group), ("received", bob, group)]
    assert (result["sent"], result["received"], events(result, "control")) == (2, 2, [])
    everything = report(story, story.alice, *story.period, "--all")
    assert messages(everything) == messages(result)
    assert [e["class"] for e in events(everything, "control")] == [RECEIPT, GROUP_KEY, 7]
    assert any("from the start of the period to the end of the period" in p
               for p in result["proven"])


def test_inbox_that_ends_before_the_period_proves_nothing_about_it(story):
    since = next_instant()
    next_second()
    result = report(story, story.alice, "--since", since)
    assert result["timeline"] == [] and not any("received" in p for p in result["proven"])
    assert "received messages is complete" in result["not_proven"][0]


def test_report_has_devices_groups_and_operators(story):
    result, alice = story.result, hex_id(story.alice)
    (device,), (group,) = result["devices"], result["groups"]
    assert (device["device"], device["sent"], "listed" in device) == (story.alice.number, 2, True)
    assert group["joined"] <= group["left"] and (group["sent"], group["received"]) == (1, 1)
    assert events(result, "membership")[0]["text"].startswith("Was removed from group")
    actions = [e["text"] for e in events(result, "operator")]
    assert len(actions) == 4 and "failed with the error" in actions[3]
    assert actions[0].endswith(f'to place a legal hold on account {alice} (name: c1). '
                               'The stated reason is "<b>court".')
    assert f"to release a legal hold on account {alice} (name: none)." in actions[2]
    assert actions[1] == (f'The legal hold "c1" on account {alice} was placed. '
                          'Its reason is "<b>court".')
    assert f"a request to create account {alice}." in result["outside_period"][0]["text"]


def test_index_agrees_with_a_scan_of_each_source(story):
    story.run("export", *story.server(), story.directory / "log")
    for source in ([*story.server(), "--scan"], ["--bundle", story.directory / "log"],
                   ["--backup", story.back_up("backup")]):
        result = report(story, story.alice, *story.period, source=source)
        for field in "timeline", "outside_period", "devices", "groups":
            assert result[field] == story.result[field]
        assert "has scanned every" in result["proven"][-1] and "--scan" not in str(result)
        assert "bundle_sha256" not in result
    assert "SHA-256 of the bundle" not in story.run("report", hex_id(story.alice),
                                                    *story.server()).stdout


def test_pages_have_sentences_and_no_local_paths(story):
    page = story.directory / "page.html"
    text = story.run("check-report", story.saved, "--report", page).stdout
    for output in text, page.read_text():
        assert story.result["period"] in output and "What is not proven" in output
        assert f"Sent a message to {hex_id(story.carol)}" in output
        assert str(story.directory) not in output
    assert "<b>" not in page.read_text()
    story.run("export", *story.server(), story.directory / "whole")
    story.run("verify", "--bundle", story.directory / "whole", "--state", story.state, "--report",
              page)
    assert str(story.directory) not in page.read_text()
    assert f"a request to add a device to account {hex_id(story.eve)}." in page.read_text()


def test_invalid_questions_are_explained(story):
    for args, message in [(["12"], "16 lowercase hex"), ([f"{story.group.id:016x}"], "a group"),
                          (["+1"], "invalid phone number"),
                          ([hex_id(story.bob), "--since=1h", "--until=2h"], "later than")]:
        assert message in story.run("report", *args, *story.server(), status=USAGE).stderr
    assert "was not written by" in story.run("check-report", story.trust, status=USAGE).stderr


# ---- Bundles

def test_bundle_gives_the_same_report_and_reveals_nothing_unrelated(story):
    assert json.loads(story.run("check-report", story.saved, "--json").stdout) == story.result
    data = story.saved.read_bytes()
    for other in story.eve, story.frank:
        for form in (other.account.to_bytes(8, "little"), other.account.to_bytes(8, "big"),
                     hex_id(other).encode()):
            assert form not in data
    records = [page.record for page in AccountBundle(story.saved).pages()]
    assert sum(r.kind == OPERATOR and b"failure" in r.payload for r in records) == 1
    # Beyond the period's messages: the account's own copy, and one on each side of the period.
    assert [r.payload for r in records if r.kind == MESSAGE and r.cls == 1] == [None] * 7


@pytest.mark.parametrize("bound", ["--since", "--until"])
def test_period_in_the_future_has_the_same_verdict_live_and_saved(story, tmp_path, bound):
    saved = tmp_path / "saved"
    live = report(story, story.alice, bound, "2200-01-01", "--save", saved, status=DELETED)
    assert live["verdict"] == "outdated"
    assert json.loads(story.run("check-report", saved, "--json", status=DELETED).stdout) == live


def test_changed_record_is_refused(story):
    for i in range(len(AccountBundle(story.saved).pages())):
        bundle = AccountBundle(story.saved)
        page = bundle.pages()[i]
        page.record = page.record.changed(time=page.record.time + 1)
        assert "(changed)" in story.check(bundle, FAILED).stderr


def test_dropped_record_is_refused_or_weakens_the_statement(story):
    refused = set()
    for i in range(len(AccountBundle(story.saved).pages())):
        bundle = AccountBundle(story.saved)
        page = bundle.pages()[i]
        record = page.record
        bundle.remove(page)
        run = story.check(bundle, (VERIFIED, FAILED))
        in_inbox = record.key == story.alice.account and record.n
        if run.returncode == FAILED:
            refused.add(record.time)
        elif in_inbox and record.time >= bundle.until:
            assert any("received nothing in the period after" in sentence
                       for sentence in json.loads(run.stdout)["not_proven"])
        elif record.time >= bundle.since:
            assert not in_inbox and record.key != story.group.id
    assert len(refused) >= 6


def test_added_and_spliced_parts_are_refused(story):
    def forge(change, message):
        bundle = AccountBundle(story.saved)
        change(bundle)
        assert message in story.check(bundle, FAILED).stderr

    report(story, story.eve, "--save", story.directory / "eve")
    older, eve = AccountBundle(story.older), AccountBundle(story.directory / "eve")
    story.check(AccountBundle(story.saved), VERIFIED)
    forge(lambda b: b.shards.__setitem__(1, older.shards[1]), "older than the signed cut")
    forge(lambda b: b.shards.__setitem__(1, eve.shards[1]), "does not concern")
    forge(lambda b: b.remove(next(p for p in b.pages() if b'"none"' in (p.record.payload or b""))),
          "action does not concern")
    forge(lambda b: b.shards.reverse(), "verification failed")
    forge(lambda b: b.shards.pop(), "lacks this shard")
    forge(lambda b: b.shards[0].pages.append(b.shards[0].pages[0]), "malformed")
    forge(lambda b: setattr(b, "account", story.carol.account), "does not concern")
    forge(lambda b: setattr(b, "since", 0), "withheld")
    forge(lambda b: setattr(b, "cut", b.cut.replace(b"time 1", b"time 2")), "(cut)")


def test_invented_deletion_is_not_a_clean_result(story):
    bundle = AccountBundle(story.saved)
    bundle.remove(next(p for p in bundle.pages() if p.record.flags & HAS_SOURCE and
                       p.record.time >= bundle.since))
    bundle.shards[0].start = 1
    assert "no signed record explains" in story.check(bundle, DELETED).stdout


def test_golden_bundle_gives_its_report(story):
    if os.environ.get("QUIPU_GOLDEN"):
        shutil.copyfile(story.saved, GOLDEN / "account.bundle")
        shutil.copyfile(story.trust, GOLDEN / "account.trust")
        (GOLDEN / "account.txt").write_text(story.run("check-report", story.saved).stdout)
    output = run_program("quipu-audit", "check-report", GOLDEN / "account.bundle", "--trust",
                         GOLDEN / "account.trust").stdout
    assert output == (GOLDEN / "account.txt").read_text()


def test_report_ends_where_verify_does_while_a_witness_lags(work_dir):
    with contextlib.closing(Witness("a.example")) as witness, running(work_dir / "data", [
            *SETTINGS, "shards.count=1", "retain.enabled=no", "witness.quorum=1",
            f"witness.servers={witness.setting}", "witness.interval=20ms"]) as node:
        auditor, path, saved = Auditor(node, work_dir), work_dir / "log", work_dir / "saved"
        (alice,), (bob,) = new_accounts(node, 2)
        witness.register(node)
        began = next_second()
        new_accounts(node, 1)       # The latest witnessed record does not concern Alice.
        auditor.run("export", *auditor.server(), path)
        witnessed, _ = read_bundle(path)

        witness.fault = 503
        send(node, bob, [(alice.account, b"not witnessed")])
        ended = next_second()
        lenient, trust = work_dir / "lenient", auditor.trust.read_text()
        lenient.write_text(trust.replace("witness-quorum 1", "witness-quorum 0"))
        auditor.run("export", *auditor.server(), "--trust", lenient, path)
        # The log key signs a current cut that lacks the message.
        write_bundle(path, read_bundle(path)[0],
                     sign_cut(witnessed, int(time.time()), load_key(node.data / "log.key")))

    source = ["--bundle", path]
    result = report(auditor, alice, "--until", ended, "--save", saved, source=source,
                    status=DELETED)
    assert (result["verdict"], result["received"]) == ("outdated", 0)
    assert result["as_of"] == auditor.verify(*source)["complete_until"]
    auditor.run("check-report", saved, status=DELETED)
    report(auditor, alice, "--until", began, source=source)


# ---- Retention, moves and restores

def test_deleted_period_has_status_5_and_keeps_the_permanent_records(work_dir):
    with running(work_dir / "data", [*SETTINGS, *FAST_RETENTION, "shards.count=1"]) as node:
        auditor = Auditor(node, work_dir)
        (alice,), (bob,) = new_accounts(node, 2)
        node.admin("retention-ttl", seconds=1)
        ack = send(node, bob, [(alice.account, b"old")] * 3)[-1]
        until(lambda: node.admin("retention")["shards"][0]["oldest"] > ack["offset"], "the trim")
        node.admin("retention-ttl", seconds=86400)
        node.stop()
        node.set("retain.period=24h", "retain.roll_age=24h")
        node.start()
        since = next_instant()
        send(node, bob, [(alice.account, b"new")])
        next_second()
        for extra in [], ["--scan"]:
            result = report(auditor, alice, *extra, status=DELETED)
            assert "retention has deleted" in result["missing"][0] and result["received"] == 1
            assert "create account" in result["timeline"][0]["text"]
            result = report(auditor, alice, *extra, "--since", since, "--save", work_dir / "saved")
            assert result["received"] == 1
            assert extra or "before number 4" in result["not_proven"][0]
        bundle = AccountBundle(work_dir / "saved")
        bundle.remove(next(p for p in bundle.pages() if p.record.kind == TRIM))
        auditor.run("check-report", bundle.write(work_dir / "forged"), status=DELETED)

        ctl(node, "account", "erase", hex_id(alice), "--permanent")
        erase, = json_lines(auditor.run("replay", *auditor.server(), "--kind=erase", "--since",
                                        since, "--format=jsonl").stdout)
        sentence = f"Account {hex_id(alice)} was closed, and its erasure began."
        text = auditor.run("report", hex_id(alice), *auditor.server(), "--since", since).stdout
        assert sentence in text and f"to erase account {hex_id(alice)}.\n" in text
        (work_dir / "proof").write_text(auditor.run("prove", *auditor.server(), "--shard=0",
                                                    "--offset", erase["offset"]).stdout)
        assert sentence in auditor.run("check-proof", work_dir / "proof", *auditor.server()).stdout


def test_report_spans_a_split_a_move_and_a_restore(work_dir):
    with running(work_dir / "data", history.SETTINGS) as node:
        h = history.History(node, work_dir)
        for stage, rounds in ("later", 2), ("split", 3), ("restored", 3):
            result = report(h, h.erin, "--save", work_dir / "saved",
                            source=["--bundle", h.stages[stage].bundle])
            assert messages(result) == [("received", hex_id(h.alice), hex_id(h.erin))] * rounds
            checked = json.loads(h.run("check-report", work_dir / "saved", "--json").stdout)
            assert checked["timeline"] == result["timeline"]
        # Alice has two devices, so her own inbox has a copy of each message.
        result = report(h, h.alice, source=["--bundle", h.stages["split"].bundle])
        assert sum(to == hex_id(h.erin) for _, _, to in messages(result)) == 3
        assert all(to for _, _, to in messages(result))
        node.stop()
        node.set("retain.enabled=no")
        node.start()
        for device in h.alice, h.bob, h.erin:
            indexed, scanned = (report(h, device, "--all", *extra, status=DELETED)
                                for extra in ([], ["--scan"]))
            assert indexed["timeline"] == scanned["timeline"]
            assert len({e["mid"] for e in events(indexed, "sent", "received")}) == len(
                messages(indexed)) > 0


# ---- Phone numbers

def test_phone_number_leads_to_the_account_for_auditors_and_operators_only(work_dir):
    with running(work_dir / "data", [*SETTINGS, "registration.provider=log"]) as node:
        auditor, number = Auditor(node, work_dir), "+46701234567"
        phone = Phone(number, code_reader(node)).register(node.address)
        result = auditor.run("report", "+46 70 123 45 67", "--json", *auditor.server())
        assert json.loads(result.stdout)["account"] == phone.account
        assert "no account has" in auditor.run("report", "+46701234568", *auditor.server(),
                                               status=UNCHECKED).stderr
        assert phone.account in run_program("quipuctl", "--data", node.data, "account", "show",
                                            number).stdout
        hold = run_program("quipuctl", "--data", node.data, "account", "hold", number, "on")
        assert f"{number} belongs to account {phone.account}" in hold.stderr
        assert [h["account"] for h in node.admin("account-holds")["holds"]] == [phone.account]
        for command in (["account", "erase", number, "--permanent"],
                        ["device", "remove", number, "2", "--lost"]):
            run_program("quipuctl", "--data", node.data, *command, status=2)
        with pytest.raises(AdminError, match="no account has"):
            node.admin("account", number="+46701234568")
        for token in None, phone.token:
            assert call(node.address, "POST", "/v1/audit/number", {"number": number},
                        token).status == 401
            assert call(node.address, "GET", f"/v1/audit/0/accounts/{phone.account}?size=1", None,
                        token).status == 401
